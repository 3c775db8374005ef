package smtp

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// outcome is the classification of a reply, as named in the documentation.
type outcome string

const (
	accepted      outcome = "accepted"
	retried       outcome = "retried"
	throttled     outcome = "throttled"
	unavailable   outcome = "unavailable"
	misconfigured outcome = "misconfigured"
	permanent     outcome = "permanent"
	ambiguous     outcome = "ambiguous"
)

// moment is the point in the session at which a reply arrived. Empty matches any.
type moment string

const (
	beforeMail moment = "before MAIL"
	toMail     moment = "in reply to MAIL" // which names only the configured sender, unless the recipient made it ask for SMTPUTF8
	afterDot   moment = "after the message body"
)

// response is a row of the classification table. A reply must match its code, its moment and, if any are listed, one
// enhanced code or text.
//
// The reply code decides whether to retry. The enhanced code and text identify the cause: message, recipient or
// account.
type response struct {
	code     string // codes, or classes such as 4yz. Empty is 4yz and 5yz
	moment   moment
	enhanced string   // x.7.28, or x.2.z for all that begin so
	texts    []string // parts of the text, in lower case
	outcome
	source string
}

const (
	amazonSES   = "[Amazon SES](https://docs.aws.amazon.com/ses/latest/dg/troubleshoot-smtp.html)"
	gmail       = "[Gmail](https://support.google.com/a/answer/3726730)"
	postmark    = "[Postmark](https://postmarkapp.com/developer/api/overview#error-codes)"
	sendGrid    = "[SendGrid](https://sendgrid.com/docs/for-developers/sending-email/smtp-errors-and-troubleshooting/)"
	fieldManual = "[SMTP Field Manual](https://smtpfieldmanual.com)"
	microsoft   = "[Microsoft 365](https://learn.microsoft.com/en-us/exchange/mail-flow-best-practices/" +
		"non-delivery-reports-in-exchange-online/non-delivery-reports-in-exchange-online)"
	submission = "[Microsoft 365](https://learn.microsoft.com/en-us/exchange/troubleshoot/send-emails/smtp-submission-improvements)"
	registry   = "[IANA](https://www.iana.org/assignments/smtp-enhanced-status-codes)"
	postfix    = "[Postfix](https://www.postfix.org/SMTPD_ACCESS_README.html)"
	outlook    = "[Outlook.com](https://dmarcian.com/microsoft-enforces-spf-dkim-dmarc)"
)

// responses is matched in order; the first matching row applies. docs/providers/smtp.md shows the same table.
var responses = []response{
	// The account: its quota, its credit, its sender, or that it is blocked.
	{texts: []string{
		"daily message quota exceeded", "email address is not verified", "is not authorized to perform",
		"sending paused for this account", "sending suspended for this account",
	}, outcome: misconfigured, source: amazonSES},
	{code: "5yz", enhanced: "x.4.5", texts: []string{
		"daily user sending", "daily smtp relay", "invalid credentials for relay",
	}, outcome: misconfigured, source: gmail},
	{
		code: "5yz", enhanced: "x.1.90, x.7.57, x.7.60, x.7.501, x.7.502, x.7.503, x.7.509, x.7.705, x.7.708, x.7.750",
		texts: []string{"daily limit for", "submission quota"}, outcome: misconfigured, source: microsoft,
	},
	{texts: []string{
		"exception:submissionquotaexceeded", "exception:quotaexceeded", "exception:sendasdenied",
	}, outcome: misconfigured, source: submission},
	{code: "5yz", enhanced: "x.7.515", outcome: misconfigured, source: outlook},
	{code: "5yz", enhanced: "x.2.252, x.7.64", texts: []string{
		"relay access denied", "relay not permitted", "relaying denied", "sender address rejected", "sendasdenied",
	}, outcome: misconfigured, source: postfix + "; " + microsoft},
	{texts: []string{
		"maximum credits exceeded", "not authorized to send from that email address",
		"does not match a verified sender identity", "unauthenticated senders not allowed",
	}, outcome: misconfigured, source: sendGrid},
	{texts: []string{"sender signature", "account is pending approval"}, outcome: misconfigured, source: postmark},
	{code: "523, 524, 525, 530, 534, 535, 538", outcome: misconfigured, source: "RFC 4954, 6; " + registry},
	{code: "432", enhanced: "x.7.12", outcome: misconfigured, source: "RFC 4954, 6"},
	{
		code: "5yz", enhanced: "x.1.7, x.1.8, x.7.8, x.7.9, x.7.10, x.7.11, x.7.14", outcome: misconfigured,
		source: "RFC 3463, 3.2; " + registry,
	},
	{
		code: "5yz", enhanced: "x.7.20, x.7.21, x.7.22, x.7.23, x.7.24, x.7.25, x.7.26, x.7.27", outcome: misconfigured,
		source: "RFC 7372, 3; RFC 7505, 4.2",
	},

	// Rate limits. A per-recipient limit does not throttle the channel.
	{code: "4yz", enhanced: "x.7.28", texts: []string{"unusual rate", "peak smtp relay limit"}, outcome: throttled, source: gmail},
	{code: "432", outcome: throttled, source: submission},
	{
		code: "4yz", enhanced: "x.1.z, x.2.z", texts: []string{"greylist", "graylist", "receiving mail", "receiving email"},
		outcome: retried, source: "RFC 3463, 3.2, 3.3; RFC 6647; " + gmail,
	},
	{code: "4yz", enhanced: "x.4.5", outcome: throttled, source: "RFC 3463, 3.5"},
	{code: "4yz", texts: []string{
		"too many", "too much", "too fast", "too quickly", "too frequent", "rate limit", "rate exceeded", "concurrent connections",
		"throttl", "server busy",
	}, outcome: throttled, source: amazonSES + "; " + microsoft + "; " + fieldManual},

	// All else.
	{code: "4yz", moment: beforeMail, outcome: unavailable, source: "RFC 5321, 3.1, 4.2.1"},
	{code: "5yz", moment: beforeMail, outcome: misconfigured, source: "RFC 5321, 3.1, 4.2.1"},
	{code: "5yz", moment: toMail, outcome: misconfigured, source: "RFC 5321, 3.3"},
	{code: "4yz", outcome: retried, source: "RFC 5321, 4.2.1"},
	{code: "5yz", outcome: permanent, source: "RFC 5321, 4.2.1"},
	{code: "2yz", moment: afterDot, outcome: accepted, source: "RFC 5321, 4.2.1"},
	{code: others, moment: afterDot, outcome: ambiguous, source: "RFC 5321, 4.2.1"},
	{code: others, outcome: retried, source: "RFC 5321, 4.2.1"},
}

const others = "any other"

// outcomeOf looks a reply up.
func outcomeOf(reply *ReplyError, when moment) outcome {
	return responses[slices.IndexFunc(responses, func(a response) bool { return a.fits(reply, when) })].outcome
}

func (a response) fits(reply *ReplyError, when moment) bool {
	if a.moment != "" && a.moment != when || !a.fitsCode(strconv.Itoa(reply.Code)) {
		return false
	}
	if a.enhanced == "" && len(a.texts) == 0 {
		return true
	}
	text := strings.ToLower(reply.Text)
	return a.fitsEnhanced(reply.EnhancedCode) ||
		slices.ContainsFunc(a.texts, func(part string) bool { return strings.Contains(text, part) })
}

func (a response) fitsCode(code string) bool {
	class := code[:1] + "yz"
	switch a.code {
	case others:
		return true
	case "":
		return class == "4yz" || class == "5yz"
	default:
		return slices.ContainsFunc(strings.Split(a.code, ", "), func(listed string) bool { return listed == code || listed == class })
	}
}

func (a response) fitsEnhanced(code string) bool {
	if code == "" || a.enhanced == "" {
		return false
	}
	code = "x" + code[1:]
	subject := code[:strings.LastIndexByte(code, '.')+1] + "z"
	return slices.ContainsFunc(strings.Split(a.enhanced, ", "), func(listed string) bool { return listed == code || listed == subject })
}

// mark classifies err. wait is the minimum retry delay.
func (o outcome) mark(err error, wait time.Duration) error {
	switch o {
	case misconfigured:
		return notifyq.Misconfigured(err)
	case permanent:
		return notifyq.Permanent(err)
	case ambiguous:
		return notifyq.Ambiguous(err)
	case unavailable:
		return notifyq.Unavailable(err)
	case throttled:
		return notifyq.SlowDown(err, wait)
	case accepted:
		return nil
	case retried:
	}
	err = notifyq.Rejected(err)
	if wait > 0 {
		return notifyq.RetryAfter(err, wait) // delays only this job
	}
	return err
}
