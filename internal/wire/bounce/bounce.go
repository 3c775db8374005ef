// Package bounce decides whether a mail server's failure proves that the recipient's address is invalid. SMTP replies,
// delivery reports and imported lists share it, so that a failure has the same effect from every source.
package bounce

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// maxDiagnosticBytes bounds the text that is searched for the cause.
const maxDiagnosticBytes = 2048

// These patterns name causes other than the address. They outweigh any evidence, because servers also send 5.1.1 for them.
const (
	fullMailbox = `quota|(\b|box|folder)full\b|storage|\b(space|exceed\w*|limits?|size|voll|pleine?|llen[oa]|pien[ao]|chei[ao])\b|too (large|big|many)|` +
		`\b(capacity|over(flow|load)|saturée|satur[ao]\b|cuota|excedid|speicher)|überfüllt|überschritten|переполнен|已满|一杯|いっぱい|容量`
	block = `spam|black.?list|polic(y|ies)|\b(junk|virus|malware|phish|spoof|abus|block|(deny|allow|white).?list|listed (at|by|on)\b|dnsbl|rbl\b|` +
		`reputation|filter|content|rate\b|unsolicited|suspicious|preference|denied|banned|forbid|prohibit|not (allowed|permitted|authori[sz]ed)|` +
		`bloque[aio]|bloqué|bloccat|geblokkeerd|quarantin|infected|as bulk|bulk e?-?mail|throttl|(rejected|refused) by (the )?(recipient|user)s?($|[^\w ]))`
	badSender = `\b(spf\b|dkim|dmarc|(un)?authenticat|tls\b|reverse dns|rdns\b|ptr\b|helo\b|ehlo\b|sender|mail from|from address|not verified|` +
		`550-verification failed for|starttls|return-path|your account (is|was|has)\b|(your|client|sending) ip\b|relaying|relay not|to relay)`
	serverFault = `^(smtp; ?)?4\d\d\b|: 4[25]\d[ -]|\b(temporar|(again|try) later|gr[ae]ylist|(message|envelope) expired|queue too long|timed out|timeout|loop|` +
		`(internal|configuration|database) (server )?error|(cannot|can't|couldn't|unable to) (create|open|write))`
	automaticReply = `\b(out.of.(the.)?office|vacation|auto(matic|mated)?.?(reply|respon)|i('m| am) (\w+ )?(away|on)\b|abwesenheit)`
)

// These patterns only hint at another cause, so they count only if nothing says that the address is dead.
const (
	// The reply codes for protocol errors, storage and authorization, and a failed delivery program.
	faultCode   = `(^|[;:] ?)(50[02-4]|52[1-3]|53\d|552|571)\b|^x-unix; ?\d+$`
	likelyFull  = `\b(disk|room|allocation|allowance|maximum|insufficient|too (much|long|quickly|fast|often))\b|\bvol\b`
	likelyBlock = `\b(compliant|headers?\b|valid from\b|ip\b|your (\w+ )?(address|domain|host|server|network|account)\b.{0,20}(reject|refus|list)|` +
		`sending (\w+ )?(suspended|paused)|not want|unwanted|unauthori[sz]ed|restricted|permission|not a member|listed in|rules?\b|security|score|fraud|uce\b|` +
		`attachment|url\b|mime\b|message-id|duplicate|no relay|relay access|encrypt|auth\b|log ?in\b|` +
		`nachricht\b.{0,20}ab(gelehnt|gewiesen)|messaggio rifiutato|mensaje rechazado|mensagem re(jeitada|cusada))`
	likelyFault = `\b(protocol|sequence|not implemented|(transaction|connection) failed|(service|server|system) (\w+ )?(unavailable|not available|down)|` +
		`(unknown|system|server|local|mailer|i/o|processing) error|error in processing|name server reply|connect(ions?)?\b|` +
		`host (is )?(not |un)reachable|retries|been failing|for the last \d|memory|busy|maintenance|misconfigur|(ldap|sql|database) (\w+ )?(fail|error)|` +
		`command died|hop count)`
)

// providerReplies are how large mailbox providers and gateways reject a dead address. Their words or codes alone would prove nothing.
var providerReplies = []string{
	`5\.5\.0 requested action not taken: mailbox unavailable`,             // Outlook.com
	`mailbox unavailable \((s2017062302|-?\d+:\d+:-?\d+)\)`,               // Outlook.com, without the code
	`this mailbox is disabled \(554\.30\)`,                                // Yahoo and AOL
	`delivery error: dd .*(is no longer valid|account has been disabled)`, // Yahoo
	`blank mailhost - invalid address`,                                    // AT&T
	`5\.7\.1 no such user!`,                                               // Yandex
	`5\.7\.1 .*recipient address rejected: user unknown`,                  // SFR
	`#5\.1\.0 address rejected`,                                           // Cisco Secure Email
	`is not a registered gateway user`,
}

type patterns struct {
	providerReply *regexp.Regexp
	gmxServer     *regexp.Regexp
	enhancedCode  *regexp.Regexp
	name          *regexp.Regexp
	otherCause    *regexp.Regexp
	unknownUser   *regexp.Regexp
	unknownDomain *regexp.Regexp

	// supposition is a clause such as "if the user does not exist", which is no evidence.
	supposition *regexp.Regexp

	// These count only against a stated hard bounce that has no evidence.
	likelyOtherCause *regexp.Regexp
	refusal          *regexp.Regexp
	recipient        *regexp.Regexp
	blocklistURL     *regexp.Regexp

	// likelyDead confirms a stated hard bounce, but is too weak to infer one.
	likelyDead *regexp.Regexp
}

var compiledPatterns = sync.OnceValue(func() patterns {
	return patterns{
		providerReply: regexp.MustCompile(strings.Join(providerReplies, "|")),
		gmxServer:     regexp.MustCompile(`(?i)\.(gmx\.(net|com)|web\.de)\.?($|\s)`),
		// An RFC 3463 status code, but not part of an IP address.
		enhancedCode: regexp.MustCompile(`(?:^|[^\w.])([245]\.[0-7]\.\d{1,3})\.?(?:$|[^\w.])`),
		// An address, quoted user name, host, URL or closing phrase, whose words say nothing about the cause.
		name:       regexp.MustCompile(`[^\s<:(]+@[^\s:>)]+|"[^"\s]+"|[\w-]+(\.[\w-]+)+(/\S*)?|return(ed|ing)? to (the )?sender`),
		otherCause: regexp.MustCompile(strings.Join([]string{fullMailbox, block, badSender, serverFault, automaticReply}, "|")),
		unknownUser: regexp.MustCompile(`(unknown|invalid|no such|non-?existent)[ -](user|recipient|mailbox|local.part)|no mailbox here|` +
			`(user|recipient|mailbox|addressee) (is )?(unknown|not found|not exist)|(mailbox|address) is no longer valid|` +
			`(user|recipient|mailbox|account)\b.{0,40}(does not|doesn't) exist|user doesn't have an? .{0,40}account`),
		supposition: regexp.MustCompile(`\b(if|whether|unless) (the|this|that|an?|your?)\b[^.,;:]*`),
		// A relay with broken DNS says this about every domain.
		unknownDomain:    regexp.MustCompile(`recipient domain|(domain|host) (does not|doesn't) exist`),
		likelyOtherCause: regexp.MustCompile(strings.Join([]string{faultCode, likelyFull, likelyBlock, likelyFault}, "|")),
		likelyDead: regexp.MustCompile(`no such (person|address|account|e-?mail)|unknown (account|e-?mail)|` +
			`address (does not|doesn't) exist|(account|mailbox|user) (is |was |has been )?(disabled|deactivated|deleted|closed)`),
		refusal:      regexp.MustCompile(`\b(reject|refus|declin|not accept)`),
		recipient:    regexp.MustCompile(`\b(recipient|rcpt|address|user|mailbox|account|domain)`),
		blocklistURL: regexp.MustCompile(`://\S*(spam|block|black|rbl|dnsbl|reputation)`),
	}
})

// Failure is a mail server's reason for not delivering a message. Any field may be empty.
type Failure struct {
	Status     string
	Diagnostic string
	Server     string
}

// text returns the diagnostic on one line, in lower case.
func (f Failure) text() string {
	start := f.Diagnostic[:min(len(f.Diagnostic), maxDiagnosticBytes)]
	line := strings.Join(strings.Fields(start), " ")
	return strings.ToLower(line)
}

// Code returns the most specific enhanced status code, or "". The destination's own reply takes precedence over a relay's
// summary.
func (f Failure) Code() string {
	const maxCodes = 10
	matches := compiledPatterns().enhancedCode.FindAllStringSubmatch(f.text()+"  "+f.Status, maxCodes)

	code := ""
	for _, match := range matches {
		next := match[1]
		isVague := code == "" || strings.HasSuffix(code, ".0.0")
		if isVague || (code == "5.1.0" && next != "5.0.0") {
			code = next
		}
	}
	return code
}

// Enhanced status codes, from RFC 3463 and RFC 7505.
const (
	codeBadMailbox      = "5.1.1"
	codeMailboxMoved    = "5.1.6"
	codeNullMX          = "5.1.10"
	codeMailboxDisabled = "5.2.1"
)

// inconclusiveCodes lists the codes that an invalid address shares with other causes.
var inconclusiveCodes = []string{"", "5.0.0", "5.1.0", "5.1.2", "5.1.3", "5.1.351", "5.2.0", "5.2.1", "5.3.0", "5.4.4", "5.5.0"}

// misusedCodes lists the codes for other causes with which some servers reject an unknown user.
var misusedCodes = []string{"5.4.1", "5.5.1", "5.5.4", "5.7.1"}

// Hard reports whether the address itself is invalid, which needs evidence in the status or the diagnostic. If a vendor or a
// file states that the bounce is hard, it is enough that nothing indicates another cause. Vendors use that term for blocks
// too, and wrongly suppressing an address does more harm than a second bounce.
func (f Failure) Hard(statedHard bool) bool {
	if strings.HasPrefix(f.Status, "4") {
		return false
	}

	p := compiledPatterns()
	text := f.text()
	code := f.Code()
	words := p.name.ReplaceAllString(text, "")

	// This evidence decides on its own.
	switch {
	case isDirectoryRejection(code, words):
		return true
	case p.otherCause.MatchString(words):
		return false
	case p.providerReply.MatchString(text):
		return true
	case p.gmxServer.MatchString(f.Server) && strings.HasSuffix(text, "550 requested action not taken: mailbox unavailable"):
		return true // GMX and WEB.DE add a line for every other cause
	case code == codeBadMailbox, code == codeMailboxMoved, code == codeNullMX:
		return true
	case code == codeMailboxDisabled && (strings.Contains(words, "disabled") || strings.Contains(words, "inactive")):
		return true
	}

	// Words about a dead address count unless the code contradicts them.
	statements := p.supposition.ReplaceAllString(words, "")
	unknownUser := p.unknownUser.MatchString(statements) && !p.unknownDomain.MatchString(words)
	if unknownUser || (statedHard && p.likelyDead.MatchString(words)) {
		return slices.Contains(inconclusiveCodes, code) || (statedHard && slices.Contains(misusedCodes, code))
	}

	// Without evidence, only a stated hard bounce counts, and any hint of another cause outweighs it.
	if !statedHard || !slices.Contains(inconclusiveCodes, code) {
		return false
	}
	refusesMessage := p.refusal.MatchString(words) && !p.recipient.MatchString(words)
	likelyOther := p.likelyOtherCause.MatchString(words) || p.likelyOtherCause.MatchString(f.Status)
	return !refusesMessage && !likelyOther && !p.blocklistURL.MatchString(text)
}

// isDirectoryRejection recognizes how Microsoft 365 rejects an address that is not in the directory.
func isDirectoryRejection(code, words string) bool {
	if code != "5.4.1" {
		return false
	}
	return strings.Contains(words, "recipient address rejected: access denied") ||
		strings.Contains(words, "all recipient addresses rejected : access denied")
}
