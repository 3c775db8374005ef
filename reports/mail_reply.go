package reports

import (
	"cmp"
	"mime"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/bounce"
)

// A delivery status without Diagnostic-Code may have the server's reply in an extension field, or only in the notice:
//
//	<ann@example.com>: host mx.example.com said:
//	    550 No such user
//	<bob@example.com>: Mailbox full
//
//	If the user does not exist, remove the address.
//
// This file divides such a notice into passages about one address each. Text whose address is uncertain belongs to nobody,
// because a wrong suppression does more harm than a second bounce.

const maxNoticeBytes = 512 << 10

var (
	replyCode = lazyRegexp(`(?i)(^\W*|[:;#'"(<\]] ?|(returned|said|replied|responded with|error) )` +
		`([45][0-7]\d([ -]|$)|[45]\.[0-7]\.\d{1,3}($|[^\d.]))|\b[45][0-7]\d[ -][45]\.[0-7]\.\d`)
	// unfinishedReply matches a line of a reply that announces another line.
	unfinishedReply = lazyRegexp(`^(<<< )?[45]\d\d-`)
	sendmailVerdict = lazyRegexp(`^[45]\d\d (\d\.\d\.\d+ )?\S+@\S+\.\.\. `)

	replyField    = lazyRegexp(`info|diagnos|reason|error|reply|response|detail`)
	identityField = lazyRegexp(`-(name|recipient|sender|id|from|to|mta|host)$|subject|header`)
	exchangeReply = lazyRegexp(`^<\S* ?#\d\.\d\.\d+ ?(.*)>$`) // <mx.example.com #5.0.0 smtp;550 No such user>

	// returnedStart matches a header field, a quoted line, or a sentence that introduces the returned message.
	returnedStart = lazyRegexp(`(?i)^(>($|[^>])|(return-path|received|dkim-signature|message-id|mime-version|content-type|from|to|cc|subject) ?:)|` +
		`\b(below is a copy|copy of (the|your) (\w+ )?(message|e?-?mail)|(message|headers?|text|body) follows?\b)|` +
		`^\W*(\w+ ){0,4}(original|returned|undelivered|unsent|forwarded) (message|e?-?mail)( (headers?|text|body|was|is|below))*\W*$|` +
		`(^|here is |of )(your|the) (message|e?-?mail)( (was|were|said|read))?:$|\b(wrote|(message|mail) (body|content)):$|` +
		`original (message|e?-?mail) is (\w+ )?below`)
	// replyFollows matches a sentence that resembles those, but introduces the reply or refers to another part.
	replyFollows = lazyRegexp(`(?i)^(an?|the) (transcript of|(error|diagnostic) (message|text))|^\w[^:]* is attached\b[^:]*\.$`)
	// headerSummary matches the line before the indented header fields that Exchange, Domino and Oracle's server put first.
	headerSummary = lazyRegexp(`(?i)^your message$|following header fields:$`)
	sectionTitle  = lazyRegexp(`(?i)following (address|recipient)|transcript|(error|diagnostic) (details|information)|` +
		`delivery (errors|report)|server('s)? (reply|response)`)

	anyAddress = lazyRegexp(`[^\s<>"'*():;,\[\]][^\s<>"():;,\[\]]*@[\pL\pN_-]+(\.[\pL\pN_-]+)*`)
	entryLabel = lazyRegexp(`(?i)^\W*((final |original |failed )?(recipient|address|recipient address):\W*)?$`)
	replyLabel = lazyRegexp(`(?i)^\W*(the )?(reason|error|response|because|technical details|diagnostic code)( [\w ]{1,40})?:`)
	advice     = lazyRegexp(`^\W*(If|Please|Check|Make sure|Verify|Either|Note|Tip|Learn more|How to|For (more|further|help|example)|To (fix|resolve)|` +
		`(Possible|Common|Typical|Likely|Usual|Most)\w*|(This|It|You|That|The \w+) (\w+ )?(may|might|can|usually|often|typically))\b`)
	quotedSubject = lazyRegexp(`(?i)(mail|message|titled) ["“][^"”@]*["”]`)
	aliasOf       = lazyRegexp(`(?:generated|expanded) (?:from|by):? <?(` + listedAddress + `)`)
	attribution   = lazyRegexp(`(?i)\b(from|sent by|contact) <?` + listedAddress)
	helpAddress   = lazyRegexp(`(?i)^(postmaster|mailer-daemon|abuse|support|help|helpdesk|admin)@`)
)

// extensionReply returns the server's reply if an X- field of a recipient holds it.
func extensionReply(name, value string) string {
	if !strings.HasPrefix(name, "x-") || identityField().MatchString(name) {
		return ""
	}
	if match := exchangeReply().FindStringSubmatch(value); match != nil {
		return match[1]
	}
	if replyField().MatchString(name) || replyCode().MatchString(value) {
		return value
	}
	return ""
}

// noticeLines returns the lines before the returned message.
func noticeLines(text string) (lines []string) {
	if len(text) > maxNoticeBytes {
		text = text[:strings.LastIndexByte(text[:maxNoticeBytes], '\n')+1]
	}

	var inSummary, afterAddress bool
	for line := range strings.Lines(text) {
		words := strings.TrimSpace(line)
		if inSummary && (words == "" || indentOf(line) > 0) {
			continue
		}

		inSummary = !afterAddress && headerSummary().MatchString(words)
		if inSummary {
			continue
		}

		isRule := strings.HasPrefix(words, "---")
		switch {
		case isRule && (sectionTitle().MatchString(words) || (!afterAddress && strings.Trim(words, "-") == "")):
			line = "\n"
		case replyFollows().MatchString(words):
		case strings.HasPrefix(words, "From:") && strings.Contains(words, " RCPT: "): // some versions of qmail list the envelope
		case isRule, returnedStart().MatchString(words):
			return lines
		}

		lines = append(lines, line)
		afterAddress = afterAddress || strings.Contains(line, "@")
	}

	return lines
}

func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " \t")) }

// passage is consecutive text about one address.
type passage struct {
	address string // in lower case, or empty if it is uncertain
	lines   []string
	indent  int

	// closed means that only indented lines may continue the passage, because other text could be about another recipient.
	closed bool
}

func (p *passage) text() string {
	return strings.Join(strings.Fields(strings.Join(p.lines, " ")), " ")
}

func (p *passage) lastLine() string {
	if len(p.lines) == 0 {
		return ""
	}
	return p.lines[len(p.lines)-1]
}

// awaitsReply reports whether the passage ends with a label such as "The response was:".
func (p *passage) awaitsReply() bool {
	return strings.HasSuffix(p.lastLine(), ":") && replyLabel().MatchString(p.lastLine())
}

// passageReader divides a notice into passages.
type passageReader struct {
	recipients map[string]int // the index of each address's report
	several    bool

	// only is the recipient's address, unless there are several.
	only, localPart string

	passages []*passage
	last     *passage // the latest passage, or nil after advice
	adjacent bool     // no empty line has followed last
	strayed  bool     // text that belongs to nobody has followed last
	replied  bool     // last has a reply code
	listing  bool     // no text has followed the address of last
	inAdvice bool
	leading  bool     // replies, or examples of them, stand before the first address
	received []string // the replies in Sendmail's transcript, which precede its verdict on an address
}

func (r *passageReader) read(line string) {
	words := strings.TrimSpace(line)
	indent := indentOf(line)
	at := r.findAddress(words)
	isEntry := at != nil && entryLabel().MatchString(words[:at[0]]) && !strings.HasPrefix(words, "<<<")

	switch {
	case words == "":
		r.adjacent = false
		r.inAdvice = false
	case r.localPart != "" && indent > 0 && strings.EqualFold(words, r.localPart): // Exim omits its own domain
		r.start(r.only, "", indent)
	case r.adjacent && indent > r.last.indent && !r.namesOther(words, r.last.address):
		r.extend(words)
		r.last.closed = r.last.closed || r.several
	case isEntry && r.adjacent && r.replied && strings.EqualFold(words[at[0]:at[1]], r.last.address): // a wrapped reply
		r.extend(words)
	case isEntry:
		r.start(words[at[0]:at[1]], strings.TrimLeft(words[at[1]:], `>"'*:;.- `), indent)
	case r.inAdvice || advice().MatchString(words) || strings.Contains(strings.ToLower(words), "subject"):
		r.adjacent = false
		r.listing = false
		r.inAdvice = true
		if strings.HasSuffix(words, ":") && !strings.ContainsAny(words, `"“`) { // a list of possible replies may follow
			r.last = nil
			r.leading = r.leading || (len(r.passages) == 0 && !r.several)
		}
	case at != nil && sendmailVerdict().MatchString(words):
		r.readVerdict(words[at[0]:at[1]], words, indent)
	case at != nil && !(r.adjacent && !r.last.closed && strings.EqualFold(words[at[0]:at[1]], r.last.address)):
		r.start(words[at[0]:at[1]], quotedSubject().ReplaceAllString(words, "$1"), indent)
		// In a transcript, the next reply may be for the next recipient.
		r.last.closed = r.last.closed || (r.several && strings.ContainsAny(words[:1], "45<"))
		r.listing = strings.HasPrefix(words, ">>>") // pipelined commands are a list too
	default:
		r.readUnaddressed(words, indent)
	}
}

// findAddress returns the position of the address that a line is about, or nil. It skips the sender's.
func (r *passageReader) findAddress(words string) []int {
	all := anyAddress().FindAllStringIndex(words, 2)
	if len(all) == 0 {
		return nil
	}

	_, isRecipient := r.recipients[strings.ToLower(words[all[0][0]:all[0][1]])]
	switch {
	case isRecipient || !attribution().MatchString(words[:all[0][1]]):
		return all[0]
	case len(all) == 2:
		return all[1]
	case replyCode().MatchString(words):
		return all[0]
	}
	return nil
}

// namesOther reports whether the text names a recipient other than addr. An alias that led to addr does not count.
func (r *passageReader) namesOther(text, addr string) bool {
	own, known := r.recipients[addr]
	return slices.ContainsFunc(anyAddress().FindAllString(aliasOf().ReplaceAllString(text, ""), -1), func(other string) bool {
		index, found := r.recipients[strings.ToLower(other)]
		return found && (!known || index != own)
	})
}

func (r *passageReader) start(addr, words string, indent int) {
	p := &passage{address: strings.ToLower(addr), indent: indent}
	inList := r.listing && r.last.address != p.address
	p.closed = r.several && (inList || r.leading)
	if r.namesOther(words, p.address) {
		p.address = ""
	}

	r.passages = append(r.passages, p)
	r.last = p
	r.listing = true
	r.replied = false
	r.inAdvice = false
	r.received = nil
	r.extend(words)
}

// readVerdict prefers the reply before Sendmail's verdict, because that says "User unknown" even after a block.
func (r *passageReader) readVerdict(addr, words string, indent int) {
	if len(r.received) > 0 {
		words = strings.Join(r.received, " ")
	} else if r.adjacent && strings.HasPrefix(r.last.lastLine(), "<<<") {
		words = ""
	}

	r.start(addr, words, indent)
	r.last.closed = true
}

func (r *passageReader) extend(words string) {
	r.adjacent = true
	r.strayed = false
	if words != "" {
		r.last.lines = append(r.last.lines, words)
		r.listing, r.replied = false, r.replied || replyCode().MatchString(words)
	}
}

// readUnaddressed handles a line that names no new address.
func (r *passageReader) readUnaddressed(words string, indent int) {
	hasCode := replyCode().MatchString(words)
	isReply := hasCode || replyLabel().MatchString(words)
	open := r.last != nil && !r.last.closed
	isReply = isReply || (r.listing && indent > r.last.indent)
	r.listing = false

	switch {
	case r.namesOther(words, cmp.Or(r.last, &passage{}).address):
		r.start("", words, indent)
	case r.adjacent && unfinishedReply().MatchString(r.last.lastLine()):
		r.extend(words)
	case r.several && r.replied && strings.HasPrefix(words, "<<<"):
		r.adjacent = false
		r.received = append(r.received, words)
	case open && r.adjacent && indent >= r.last.indent && !(r.several && r.replied && hasCode):
		r.extend(words)
	case open && !r.replied && (hasCode || (!r.strayed && (isReply || r.last.awaitsReply()))):
		r.last.indent = indent
		r.extend(words)
	case strings.HasPrefix(words, "<<<"):
		r.adjacent = false
		r.received = append(r.received, words)
	case len(r.passages) == 0 && isReply && !r.several && !r.leading:
		r.start(r.only, words, indent)
	default:
		r.adjacent = false
		r.strayed = true
		r.leading = r.leading || (len(r.passages) == 0 && isReply)
	}
}

// noticeReplies returns what a notice says about each recipient of a delivery status.
func noticeReplies(text string, groups []fields) []listedFailure {
	r := passageReader{recipients: map[string]int{}, several: len(groups) > 1}
	for _, name := range []string{"original-recipient", "final-recipient"} {
		for i, group := range groups {
			if addr := statusAddress(group[name]); addr != "" {
				r.recipients[strings.ToLower(addr)] = i
			}
		}
	}

	if len(groups) == 1 {
		r.only = groupAddress(groups[0])
		r.localPart, _, _ = strings.Cut(r.only, "@")
	}

	for _, line := range noticeLines(text) {
		r.read(line)
	}

	passages := make([][]*passage, len(groups))
	for _, p := range r.passages {
		index, found := r.recipients[p.address]
		if parent := aliasOf().FindStringSubmatch(p.text()); !found && parent != nil {
			index, found = r.recipients[strings.ToLower(parent[1])]
		}
		if found {
			passages[index] = append(passages[index], p)
		}
	}

	failures := make([]listedFailure, len(groups))
	for i, group := range groups {
		failures[i] = joinPassages(passages[i], groupAddress(group))
	}

	if r.listing {
		// The last address has no text, so each reason may stand before its address.
		if index, found := r.recipients[r.last.address]; found && failures[index].diagnostic == "" {
			for i := range failures {
				failures[i].diagnostic = ""
			}
		}
	}
	return failures
}

func groupAddress(group fields) string {
	return cmp.Or(statusAddress(group["final-recipient"]), statusAddress(group["original-recipient"]))
}

// joinPassages prefers the passages with a reply code to the notice's own explanations.
func joinPassages(passages []*passage, addr string) listedFailure {
	f := listedFailure{address: addr}
	var replies, others []string
	for _, p := range passages {
		for strings.HasSuffix(p.lastLine(), ":") && !replyCode().MatchString(p.lastLine()) {
			p.lines = p.lines[:len(p.lines)-1] // the heading of what follows
		}

		if slices.ContainsFunc(p.lines, replyCode().MatchString) {
			replies = append(replies, p.text())
		} else if len(p.lines) > 0 {
			others = append(others, withoutAdvice(p.text()))
		}
		f.behindAlias = f.behindAlias || !sameMailbox(p.address, addr)
	}

	if len(replies) > 0 && strings.HasPrefix(replies[0], "(reason: ") { // Sendmail's transcript adds earlier attempts
		replies = replies[:1]
	}

	f.diagnostic = serverWords(cmp.Or(strings.Join(replies, " "), strings.Join(others, " ")))
	return f
}

func suggestsDeadAddress(text string) bool { return bounce.Failure{Diagnostic: text}.Hard(false) }

// withoutAdvice removes sentences such as "This can happen when the user does not exist."
func withoutAdvice(text string) string {
	sentences := slices.DeleteFunc(strings.SplitAfter(text, ". "), func(sentence string) bool {
		return advice().MatchString(sentence) && suggestsDeadAddress(sentence)
	})
	return strings.TrimSpace(strings.Join(sentences, ""))
}

// withExtension prefers a recipient's X- fields to the notice. A field without a reply code only adds to a reply that has one.
func withExtension(reply, extension string) string {
	if replyCode().MatchString(reply) && !replyCode().MatchString(extension) {
		return strings.TrimSpace(reply + " " + extension)
	}
	return cmp.Or(extension, reply)
}

// withoutSubject removes the returned message's subject if it could pass for a reply, such as "User not found".
func withoutSubject(text, subject string) string {
	if decoded, err := new(mime.WordDecoder).DecodeHeader(subject); err == nil {
		subject = decoded
	}

	if !suggestsDeadAddress(subject) {
		return text
	}

	return strings.ReplaceAll(text, subject, "")
}

// namesOtherMailbox reports whether a reply may concern the sender, or a destination that addr forwards to.
func namesOtherMailbox(reply, addr string) bool {
	return slices.ContainsFunc(anyAddress().FindAllString(attribution().ReplaceAllString(reply, ""), -1), func(other string) bool {
		return !sameMailbox(other, addr) && !helpAddress().MatchString(other)
	})
}
