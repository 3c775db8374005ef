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
	toMail     moment = "in reply to MAIL" // which has only the configured sender, unless the recipient requires SMTPUTF8
	afterMail  moment = "after MAIL"       // only in the table; matches every later reply
	afterDot   moment = "after the message body"
)

// response is a row of the classification table. A reply must match its code, its moment and, if any are listed, one
// enhanced code or text.
//
// The reply code decides whether to retry, unless the enhanced code or text identifies an account problem or a limit.
type response struct {
	code     string // codes, or classes such as 4yz. Empty is 4yz and 5yz
	moment   moment
	enhanced string   // x.7.28, or x.2.z to match a prefix
	texts    []string // parts of the text, in lower case
	outcome
	scope  notifyq.Scope // only if every matching reply proves it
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
	mailgun    = "[Mailgun, as reported](https://github.com/pivorakmeetup/pivorak-web-app/issues/711)"
	zoho       = "[Zoho, as reported](https://help.zoho.com/portal/en/community/topic/" +
		"unable-to-send-message-reason-550-5-4-6-unusual-sending-activity-detected)"
	generic = "Generic wording"
	outlook = "[Outlook.com](https://dmarcian.com/microsoft-enforces-spf-dkim-dmarc)"
)

// responses is matched in order; the first matching row applies. docs/providers/smtp.md shows the same table.
var responses = []response{
	// A sending limit that ends by itself. It is also reported in reply to AUTH, as 535.
	{
		texts:   []string{"account is on probation", "account will be enabled in"},
		outcome: throttled,
		scope:   notifyq.ScopeProvider,
		source:  mailgun,
	},

	// Account problems: quota, credit, sender or suspension.
	{
		texts: []string{
			"daily message quota exceeded", "sending paused for this account", "sending suspended for this account",
		},
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  amazonSES,
	},
	{
		texts:   []string{"email address is not verified", "is not authorized to perform", "configuration set"},
		outcome: misconfigured,
		source:  amazonSES,
	},
	{
		code: "5yz",
		texts: []string{
			"daily user sending", "daily smtp relay", "invalid credentials for relay",
		},
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  gmail,
	},
	{
		code:     "5yz",
		enhanced: "x.4.5, x.7.29, x.7.30, x.7.32, x.7.40",
		texts:    []string{"mail sending denied"},
		outcome:  misconfigured,
		source:   gmail,
	},
	{
		code:     "5yz",
		enhanced: "x.1.90, x.7.57, x.7.705",
		texts:    []string{"submission quota"},
		outcome:  misconfigured,
		scope:    notifyq.ScopeProvider,
		source:   microsoft,
	},
	{
		code:     "5yz",
		enhanced: "x.7.60, x.7.232, x.7.233, x.7.501, x.7.502, x.7.503, x.7.509, x.7.708, x.7.750",
		texts:    []string{"daily limit for", "banned send"},
		outcome:  misconfigured,
		source:   microsoft,
	},
	{
		texts:   []string{"exception:submissionquotaexceeded"},
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  submission,
	},
	{texts: []string{"exception:quotaexceeded", "exception:sendasdenied"}, outcome: misconfigured, source: submission},
	{code: "5yz", enhanced: "x.7.515", outcome: misconfigured, source: outlook},
	{
		code:     "5yz",
		enhanced: "x.2.252, x.7.51, x.7.64, x.7.68",
		texts: []string{
			"relay access denied", "relay not permitted", "relaying denied", "sender address rejected", "sendasdenied",
			"client host", "helo command rejected",
		},
		outcome: misconfigured,
		source:  postfix + "; " + microsoft,
	},
	{
		texts: []string{
			"maximum credits exceeded", "unauthenticated senders not allowed",
		},
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  sendGrid,
	},
	{
		texts: []string{
			"not authorized to send from that email address", "does not match a verified sender identity",
		},
		outcome: misconfigured,
		source:  sendGrid,
	},
	{texts: []string{"sender signature", "account is pending approval"}, outcome: misconfigured, source: postmark},
	{code: "524", enhanced: "x.2.4", outcome: permanent, source: "OpenSMTPD, for an unknown virtual user"},
	{code: "523, 524, 525, 530, 534, 535, 538", outcome: misconfigured, source: "RFC 4954, 6; " + registry},
	{code: "432", enhanced: "x.7.12", outcome: misconfigured, scope: notifyq.ScopeProvider, source: "RFC 4954, 6"},
	{
		code:     "5yz",
		enhanced: "x.1.7, x.1.8, x.7.8, x.7.9, x.7.10, x.7.11, x.7.14",
		outcome:  misconfigured,
		source:   "RFC 3463, 3.2; " + registry,
	},
	{
		code:     "5yz",
		enhanced: "x.7.20, x.7.21, x.7.22, x.7.23, x.7.24, x.7.25, x.7.26, x.7.27",
		outcome:  misconfigured,
		source:   "RFC 7372, 3; RFC 7505, 4.2",
	},

	// Limits that servers report as 5yz. Wording that can only concern the sender comes first. Vaguer wording applies
	// unless the reply blames the recipient or the message, as in "mailbox full, try again later".
	{
		code:    "5yz",
		texts:   []string{"unusual sending activity"},
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  zoho,
	},
	{
		code:     "5yz",
		enhanced: "x.7.28",
		texts: []string{
			"sending limit", "send limit", "sending rate", "sender rate", "submission rate", "sending quota", "send quota", "sender quota",
			"relay quota", "relay limit", "messaging limit", "outgoing limit", "outbound limit",
		},
		outcome: throttled,
		source:  generic,
	},
	{
		code:     "5yz",
		moment:   afterMail,
		enhanced: "x.1.1, x.1.2, x.1.3, x.1.6, x.1.10, x.2.1, x.2.2, x.2.3, x.2.121, x.2.122, x.3.4",
		texts: []string{
			"mailbox full", "mailbox is full", "mailbox quota", "over quota", "user unknown", "unknown user", "no such user", "does not exist",
			"receiving mail", "receiving email", "message size", "too large", "too big",
		},
		outcome: permanent,
		source:  "RFC 3463, 3.2 to 3.4",
	},
	{
		code: "5yz",
		texts: []string{
			"rate limit", "ratelimit", "rate-limit", "rate exceeded", "throttl", "too many messages", "too many emails", "too many mails",
			"too many connections", "too many requests", "too much mail", "too fast", "too quickly", "per second", "per minute", "per hour",
			"per day", "per session", "per connection", "hourly", "message limit", "try again later", "try again in",
			"try again after", "try later", "retry later", "retry in", "retry after",
		},
		outcome: throttled,
		source:  generic,
	},
	{
		code: "5yz",
		texts: []string{
			"daily limit", "daily quota", "monthly", "insufficient credit", "not enough credit", "out of credit", "your account",
			"your smtp account", "your plan", "is not allowed to send:", "domain is not verified", "sender verify failed",
		},
		outcome: misconfigured,
		source:  generic,
	},
	// Many servers refuse the client or the sender only in reply to RCPT.
	{
		code: "5yz",
		texts: []string{
			"to relay", "relay denied", "relaying disallowed", "relaying not allowed", "allowed rcpthosts", "authentication required",
			"smtp auth", "from address", "sending domain",
		},
		outcome: misconfigured,
		source:  generic,
	},

	// Rate limits and deferrals. A relay may pass on one domain's reply, so only known account limits have the provider scope.
	{
		code: "4yz",
		texts: []string{
			"maximum sending rate exceeded", "peak smtp relay limit", "sender thread limit exceeded",
		},
		outcome: throttled,
		scope:   notifyq.ScopeProvider,
		source:  amazonSES + "; " + gmail + "; " + submission,
	},
	{code: "4yz", enhanced: "x.7.28", texts: []string{"unusual rate"}, outcome: throttled, source: gmail},
	{code: "432", outcome: throttled, source: submission},
	{code: "4yz", enhanced: "x.1.0, x.1.7, x.1.8", outcome: retried, source: "RFC 3463, 3.2"}, // may concern the sender
	{code: "4yz", enhanced: "x.1.2", outcome: retried, scope: notifyq.ScopeDestination, source: "RFC 3463, 3.2"},
	{
		code:     "4yz",
		enhanced: "x.1.z, x.2.z",
		texts:    []string{"greylist", "graylist", "receiving mail", "receiving email"},
		outcome:  retried,
		scope:    notifyq.ScopeRecipient,
		source:   "RFC 3463, 3.2, 3.3; RFC 6647; " + gmail,
	},
	{code: "4yz", enhanced: "x.4.5", outcome: throttled, source: "RFC 3463, 3.5"},
	{
		code: "4yz",
		texts: []string{
			"too many", "too much", "too fast", "too quickly", "too frequent", "rate limit", "rate exceeded", "concurrent connections",
			"throttl", "server busy",
		},
		outcome: throttled,
		source:  amazonSES + "; " + microsoft + "; " + fieldManual,
	},

	{
		code: "4yz",
		texts: []string{
			"sending limit", "send limit", "sending quota", "ratelimit", "per second", "per minute", "per hour", "per day", "is not allowed to send:",
		},
		outcome: throttled,
		source:  generic,
	},

	// Defaults.
	{
		code:    "4yz",
		moment:  beforeMail,
		outcome: unavailable,
		scope:   notifyq.ScopeProvider,
		source:  "RFC 5321, 3.1, 4.2.1",
	},
	{
		code:    "5yz",
		moment:  beforeMail,
		outcome: misconfigured,
		scope:   notifyq.ScopeProvider,
		source:  "RFC 5321, 3.1, 4.2.1",
	},
	{code: "5yz", moment: toMail, outcome: misconfigured, source: "RFC 5321, 3.3"},
	{code: "4yz", outcome: retried, source: "RFC 5321, 4.2.1"},
	{code: "5yz", outcome: permanent, source: "RFC 5321, 4.2.1"},
	{code: "2yz", moment: afterDot, outcome: accepted, source: "RFC 5321, 4.2.1"},
	{code: anyOtherCode, moment: afterDot, outcome: ambiguous, source: "RFC 5321, 4.2.1"},
	{code: anyOtherCode, outcome: retried, source: "RFC 5321, 4.2.1"},
}

const anyOtherCode = "any other"

// matchingRow returns the first matching row. The last row matches every reply.
func matchingRow(reply *ReplyError, when moment) response {
	i := slices.IndexFunc(responses, func(row response) bool { return row.matches(reply, when) })
	return responses[i]
}

// classify attaches the outcome, code and scope to a reply. wait is the configured minimum retry delay.
func classify(reply *ReplyError, when moment, wait time.Duration) error {
	row := matchingRow(reply, when)

	// A stated delay overrides a row in which only the code suggests that the refusal is final.
	stated := statedDelay(reply.Text, time.Now())
	permanentByCodeOnly := row.outcome == permanent && row.moment == ""
	if permanentByCodeOnly && stated > 0 {
		row.outcome = throttled
	}

	err := notifyq.WithCode(reply, reply.code())
	err = row.mark(err, max(wait, stated))
	if row.outcome == permanent && reply.isUnknownMailbox() {
		return notifyq.Suppress(err, notifyq.SuppressionBounce)
	}

	delay, _ := notifyq.RetryDelay(err)
	switch {
	case when == beforeMail:
		// The server knows nothing about the message yet.
		return notifyq.WithScope(err, notifyq.ScopeProvider)
	case row.scope == "":
		return err
	case when == toMail && row.scope != notifyq.ScopeProvider:
		// The server has not seen the recipient.
		return err
	case delay > stated && row.scope != notifyq.ScopeRecipient:
		// The configured delay is meant for one job, but would pause the whole scope.
		return err
	default:
		return notifyq.WithScope(err, row.scope)
	}
}

func (r response) matches(reply *ReplyError, when moment) bool {
	if !r.matchesMoment(when) || !r.matchesCode(strconv.Itoa(reply.Code)) {
		return false
	}
	if r.enhanced == "" && len(r.texts) == 0 {
		return true
	}

	text := strings.ToLower(reply.Text)
	return r.matchesEnhanced(reply.EnhancedCode) ||
		slices.ContainsFunc(r.texts, func(part string) bool { return strings.Contains(text, part) })
}

func (r response) matchesMoment(when moment) bool {
	if r.moment == afterMail {
		return when != beforeMail && when != toMail
	}
	return r.moment == "" || r.moment == when
}

func (r response) matchesCode(code string) bool {
	class := code[:1] + "yz"
	switch r.code {
	case anyOtherCode:
		return true
	case "":
		return class == "4yz" || class == "5yz"
	default:
		listed := strings.Split(r.code, ", ")
		return slices.Contains(listed, code) || slices.Contains(listed, class)
	}
}

// matchesEnhanced reports whether the row lists a code such as 5.2.1, either as x.2.1 or as x.2.z.
func (r response) matchesEnhanced(code string) bool {
	if code == "" || r.enhanced == "" {
		return false
	}

	exact := "x" + code[1:]
	subject := exact[:strings.LastIndexByte(exact, '.')+1] + "z"

	listed := strings.Split(r.enhanced, ", ")
	return slices.Contains(listed, exact) || slices.Contains(listed, subject)
}

// mark classifies err. wait is the minimum retry delay.
func (o outcome) mark(err error, wait time.Duration) error {
	switch o {
	case misconfigured:
		return notifyq.Misconfigured(err)
	case permanent:
		return notifyq.Permanent(err)
	case ambiguous:
		return notifyq.AmbiguousResponse(err)
	case unavailable:
		return notifyq.Unavailable(err)
	case throttled:
		return notifyq.SlowDown(err, wait)
	case accepted:
		return nil
	default: // retried
		err = notifyq.Rejected(err)
		if wait > 0 {
			return notifyq.RetryAfter(err, wait) // delays only this job
		}
		return err
	}
}
