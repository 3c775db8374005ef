package smtp

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/textproto"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

const probation = "554 Your account is on probation and domains are limited to 100 messages / hour. Account will be enabled in 341 seconds"

// examples are replies from the table's sources or from real servers, with their outcomes.
var examples = []struct {
	step, reply string
	outcome
	scope notifyq.Scope
}{
	// Amazon SES
	{".", "454 Throttling failure: Daily message quota exceeded.", misconfigured, notifyq.ScopeProvider},
	{".", "454 Throttling failure: Maximum sending rate exceeded.", throttled, notifyq.ScopeProvider},
	{".", "554 Message rejected: Email address is not verified. The following identities failed the check in region X", misconfigured, ""},
	{".", "554 Access denied: User X is not authorized to perform ses:SendRawEmail on resource Y", misconfigured, ""},
	{".", "554 Message rejected: Sending suspended for this account.", misconfigured, notifyq.ScopeProvider},
	{".", "554 Message rejected: Sending paused for this account.", misconfigured, notifyq.ScopeProvider},
	{"connect", "421 Too many concurrent SMTP connections", throttled, notifyq.ScopeProvider},
	{".", "451 Temporary service failure", retried, ""},
	{"EHLO", "454 Temporary service failure", unavailable, notifyq.ScopeProvider},
	{"RCPT", "530 Authentication required", misconfigured, ""},
	{".", "552 Message is too long.", permanent, ""},

	// Gmail
	{"RCPT", "550-5.4.5 Daily user sending limit exceeded. For more information on Gmail\r\n550 5.4.5 sending limits go to …", misconfigured, notifyq.ScopeProvider},
	{"RCPT", "550 Daily user sending limit exceeded", misconfigured, notifyq.ScopeProvider},
	{"RCPT", "550 5.7.1 Daily SMTP relay sending limit exceeded for this customer.", misconfigured, notifyq.ScopeProvider},
	{"RCPT", "550-5.7.1 Invalid credentials\r\n550 5.7.1 for relay", misconfigured, notifyq.ScopeProvider},
	{"RCPT", "450 4.2.1 Peak SMTP relay limit exceeded for customer. This is a temporary error.", throttled, notifyq.ScopeProvider},
	{".", "421-4.7.28 Our system has detected an unusual rate\r\n421 4.7.28 of unsolicited mail", throttled, ""},
	{".", "421-4.7.0 Our system has detected an unusual\r\n421 4.7.0 rate of unsolicited mail", throttled, ""},
	{"RCPT", "421 4.4.5 Server busy, try again later.", throttled, ""},
	{"RCPT", "450 4.2.1 The user you are trying to contact is receiving mail too quickly.", retried, notifyq.ScopeRecipient},
	{"RCPT", "450 User is receiving mail too quickly", retried, notifyq.ScopeRecipient},
	{"RCPT", "452 4.2.2 The recipient's inbox is out of storage space", retried, notifyq.ScopeRecipient},
	{"RCPT", "550 5.1.1 The email account that you tried to reach does not exist.", permanent, ""},
	{".", "550 5.7.26 This mail has been blocked because the sender is unauthenticated.", misconfigured, ""},

	// Microsoft 365
	{"MAIL", "432 4.3.2 Concurrent connections limit exceeded.", throttled, ""},
	{".", "432 4.3.2 STOREDRV.ClientSubmit; sender thread limit exceeded", throttled, notifyq.ScopeProvider},
	{".", "451 4.7.500 Server busy. Please try again later", throttled, ""},
	{".", "451 4.7.650 The mail server [x] has been temporarily rate limited due to IP reputation.", throttled, ""},
	{".", "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException", misconfigured, notifyq.ScopeProvider},
	{".", "554 5.2.2 mailbox full; STOREDRV.Submission.Exception:QuotaExceededException.MapiExceptionShutoffQuotaExceeded", misconfigured, ""},
	{".", "554 5.2.0 STOREDRV.Submission.Exception:SendAsDeniedException.MapiExceptionSendAsDenied", misconfigured, ""},
	{".", "550 5.1.90 Your message can't be sent because you've reached your daily limit for message recipients", misconfigured, notifyq.ScopeProvider},
	{".", "550 The message can't be submitted because the sender's submission quota was exceeded", misconfigured, notifyq.ScopeProvider},
	{"DATA", "530 5.7.57 Client was not authenticated to send anonymous mail during MAIL FROM", misconfigured, notifyq.ScopeProvider},
	{".", "550 5.7.60 Client does not have permissions to send as this sender", misconfigured, ""},
	{".", "550 5.7.501 Access denied, spam abuse detected", misconfigured, ""},
	{".", "550 5.7.705 Access denied, tenant has exceeded threshold", misconfigured, notifyq.ScopeProvider},
	{".", "550 5.7.12 Sender was not authenticated by organization", permanent, ""}, // the recipient accepts only internal mail
	{".", "550 5.7.515 Access denied, sending domain does not meet the required authentication level", misconfigured, ""},

	// SendGrid and Postmark
	{"MAIL", "403 You are not authorized to send from that email address", misconfigured, ""},
	{".", "550 The from address does not match a verified Sender Identity. Mail cannot be sent until this error is resolved.", misconfigured, ""},
	{"MAIL", "451 Authentication failed: Maximum credits exceeded", misconfigured, notifyq.ScopeProvider},
	{"MAIL", "550 Unauthenticated senders not allowed", misconfigured, notifyq.ScopeProvider},
	{".", "550 The 'From' address you supplied is not a Sender Signature on your account.", misconfigured, ""},
	{".", "550 While your account is pending approval, all recipient addresses must share the domain of the 'From' address", misconfigured, ""},
	{".", "550 You tried to send to recipient(s) that have been marked as inactive.", permanent, ""},

	// Limits and account problems with a permanent code. The first three are quoted; the rest vary the wording.
	{".", probation, throttled, notifyq.ScopeProvider},
	{".", "550 5.4.6 Unusual sending activity detected.", misconfigured, notifyq.ScopeProvider},
	{"RCPT", "550 Domain shop.example has exceeded the max defers and failures per hour (5/5 (100%)) allowed", throttled, ""},
	{".", "554 5.7.0 Your message could not be sent. The limit on the number of allowed outgoing messages was exceeded. Try again later.", throttled, ""},
	{"MAIL", "554 Limit reached, try again later", throttled, ""},
	{"connect", "554 Too many connections", throttled, notifyq.ScopeProvider},
	{"DATA", "554 Sending is re-enabled in 60 seconds", throttled, ""},
	{"RCPT", "554 5.7.1 <u@example.test>: Recipient address rejected: Rate limit reached", throttled, ""},
	{"RCPT", "552 5.2.2 Sending quota exceeded", throttled, ""},
	{".", "451 4.7.1 Ratelimit exceeded", throttled, ""},
	{".", "550 You have reached your monthly email quota", misconfigured, ""},
	{".", "550 The shop.example domain is not verified", misconfigured, ""},
	{".", "550 5.7.233 Your tenant exceeded its limit", misconfigured, ""},
	{"MAIL", "550 5.1.1 Sender does not exist", misconfigured, ""},

	// Refusals of the client or the sender, which many servers delay until RCPT.
	{"RCPT", "554 5.7.1 <unknown[192.0.2.1]>: Client host rejected: Access denied", misconfigured, ""},
	{"RCPT", "554 5.7.1 Service unavailable; Client host [192.0.2.1] blocked using dnsbl.example", misconfigured, ""},
	{"RCPT", "504 5.5.2 <shop>: Helo command rejected: need fully-qualified hostname", misconfigured, ""},
	{"RCPT", "550 5.7.54 SMTP; Unable to relay recipient in non-accepted domain", misconfigured, ""},
	{"RCPT", "550 5.7.0 Mail relay denied [192.0.2.1].", misconfigured, ""},
	{"RCPT", "550 SMTP AUTH is required for message submission on port 587", misconfigured, ""},
	{"RCPT", "553 sorry, that domain isn't in my list of allowed rcpthosts (#5.7.1)", misconfigured, ""},
	{"RCPT", "550 5.7.606 Access denied, banned sending IP [192.0.2.1]", misconfigured, ""},
	{".", "550 5.7.0 Mail sending denied.", misconfigured, ""},
	{".", "550 5.7.30 This message was blocked because it didn't pass DKIM authentication.", misconfigured, ""},
	{".", "550 5.7.0 From address is not one of your addresses", misconfigured, ""},
	{".", "554 Transaction failed: Configuration set <news> does not exist.", misconfigured, ""},

	// Similar wording that concerns the recipient or the message.
	{"RCPT", "552 5.2.2 Quota exceeded, try again later", permanent, ""},
	{"RCPT", "552 Mailbox full, try again in 2 hours", permanent, ""},
	{"RCPT", "550 5.2.121 Recipient's per hour message receive limit exceeded", permanent, ""},
	{"RCPT", "550 5.1.1 Unable to relay: no such user", permanent, ""},
	{"RCPT", "550 5.4.1 Recipient address rejected: Access denied", permanent, ""},
	{"RCPT", "550 Check the address and try again", permanent, ""},
	{"RCPT", "550 This mailbox is not enabled in the directory", permanent, ""},
	{".", "552 Message size exceeds the message limit", permanent, ""},

	// Others
	{"RCPT", "451 Try again later", retried, ""},
	{"RCPT", "450 4.1.2 Recipient address rejected: Domain not found", retried, notifyq.ScopeDestination},
	{"MAIL", "451 4.2.0 Try again later", retried, ""},
	{"RCPT", "550 5.4.5 Mail system congestion", misconfigured, ""},
	{"RCPT", "450 4.2.0 <u@example.test>: Recipient address rejected: Greylisted, see http://postgrey.example", retried, notifyq.ScopeRecipient},
	{"RCPT", "451 4.7.1 Greylisting in action, please come back later", retried, notifyq.ScopeRecipient},
	{"RCPT", "451 You are greylisted, please try again in 300 s.", retried, notifyq.ScopeRecipient},
	{"RCPT", "450 4.7.1 Error: too much mail from 192.0.2.1", throttled, ""},
	{"connect", "421 4.7.0 mail.example.test Error: too many connections from 192.0.2.1", throttled, notifyq.ScopeProvider},
	{"RCPT", "450 too frequent connects from 192.0.2.1, please try again later.", throttled, ""},
	{"RCPT", "452 4.1.1 <u@example.test> too many recent messages; Try again later", retried, notifyq.ScopeRecipient},
	{"MAIL", "432 4.7.12 A password transition is needed", misconfigured, notifyq.ScopeProvider},
	{"MAIL", "550 5.1.8 Sender address rejected: Domain not found", misconfigured, ""},
	{"MAIL", "450 4.1.8 Sender address rejected: Domain not found", retried, ""},
	{"RCPT", "550 5.1.8 Sender domain not found", misconfigured, ""},
	{"RCPT", "553 5.7.1 <shop@example.test>: Sender address rejected: not owned by user u", misconfigured, ""},
	{"RCPT", "554 5.7.1 <u@example.test>: Relay access denied", misconfigured, ""},
	{"RCPT", "524 5.2.4 Mailing list expansion problem: <u@example.test>", permanent, ""},
	{"RCPT", "550 5.7.68 TenantInboundAttribution; Direct Send not allowed for this organization from unauthorized sources", misconfigured, ""},
	{"RCPT", "550 5.7.51 TenantInboundAttribution; There is a partner connector configured", misconfigured, ""},
	{"RCPT", "550 5.7.64 TenantAttribution; Relay Access Denied", misconfigured, ""},
	{".", "554 5.2.252 SendAsDenied; shop@example.test not allowed to send as b@example.test", misconfigured, ""},
	{"connect", "421 4.3.2 Service shutting down", unavailable, notifyq.ScopeProvider},
	{"connect", "554 5.7.1 Your host is blocked", misconfigured, notifyq.ScopeProvider},
	{"MAIL", "550 Sender rejected", misconfigured, ""},
	{"RCPT", "354 what?", retried, ""},
	{".", "251 will forward", accepted, ""},
	{".", "354 what?", ambiguous, ""},
}

func TestRepliesHaveTheirOutcomeAndScope(t *testing.T) {
	t.Parallel()
	for _, c := range examples {
		t.Run(c.step+" "+c.reply[:min(len(c.reply), 60)], func(t *testing.T) {
			t.Parallel()
			replies := map[string]string{c.step: c.reply}
			if c.step == "EHLO" {
				replies["HELO"] = c.reply
			}
			s := (&script{replies: replies}).start(t)
			_, err := newProvider(t, s.config()).Deliver(t.Context(), delivery(t))
			require.Equal(t, c.outcome, outcomeOf(err), "%v", err)
			require.Equal(t, c.scope, notifyq.ScopeOf(err))
		})
	}
}

func TestRetryDelayDoesNotPauseTheProvider(t *testing.T) {
	t.Parallel()
	err := classify(&ReplyError{Code: 454, Text: "Maximum sending rate exceeded"}, afterDot, time.Minute)
	require.Equal(t, throttled, outcomeOf(err))
	require.Empty(t, notifyq.ScopeOf(err))
	err = classify(&ReplyError{Code: 452, EnhancedCode: "4.2.2"}, afterDot, time.Minute)
	require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(err))
}

func TestScopeOfSessionErrors(t *testing.T) {
	t.Parallel()
	p := newProvider(t, (&script{}).start(t).config())
	msg, err := p.compose(delivery(t))
	require.NoError(t, err)
	for _, c := range []struct {
		at   stage
		err  error
		want notifyq.Scope
	}{
		{stageConnect, io.EOF, notifyq.ScopeProvider},
		{stageSTARTTLS, notifyq.Misconfigured(errNoStartTLS), notifyq.ScopeProvider},
		{stageAUTH, &textproto.Error{Code: 535, Msg: "5.7.8 Bad credentials"}, notifyq.ScopeProvider},
		{stageRCPT, io.EOF, ""},
		{stageDot, io.EOF, ""},
	} {
		s := &session{provider: p, msg: msg, stage: c.at, dotSent: c.at == stageDot}
		require.Equal(t, c.want, notifyq.ScopeOf(s.classifyFailure(t.Context(), c.err)), c.at)
	}
}

// outcomeOf returns the outcome that err is marked with.
func outcomeOf(err error) outcome {
	switch {
	case err == nil:
		return accepted
	case notifyq.IsMisconfigured(err):
		return misconfigured
	case notifyq.IsPermanent(err):
		return permanent
	case vendortest.Marked(err, notifyq.AmbiguousResponse):
		return ambiguous
	case notifyq.IsUnavailable(err):
		return unavailable
	case notifyq.IsRejected(err):
		return retried
	default:
		return throttled
	}
}

func TestEachResponseHasAnExample(t *testing.T) {
	t.Parallel()
	found := map[int]bool{}
	for _, c := range examples {
		at := map[string]stage{"connect": stageGreeting, "EHLO": stageEHLO, ".": stageDot}[c.step]
		if at == "" {
			at = stage(c.step)
		}
		_, _, err := textproto.NewReader(bufio.NewReader(strings.NewReader(c.reply + "\r\n"))).ReadResponse(999)
		reply := replyError(at, err, func(text string) string { return text })
		require.NotNil(t, reply, c.reply)
		found[slices.IndexFunc(responses, func(a response) bool { return a.matches(reply, at.moment(false)) })] = true
	}
	for i, a := range responses {
		require.True(t, found[i], "no example, or an earlier row hides %+v", a)
	}
}

func TestDocumentationHasTheTableOfResponses(t *testing.T) {
	t.Parallel()
	var table strings.Builder
	table.WriteString("| Reply | Outcome | Scope | Source |\n|---|---|---|---|\n")
	for _, a := range responses {
		scope := cmp.Or(a.scope, "inferred")
		if a.outcome == accepted || a.outcome == permanent {
			scope = "–"
		}
		fmt.Fprintf(&table, "| %s | %s | %s | %s |\n", a.inWords(), a.outcome, scope, a.source)
	}
	vendortest.DocumentedTable(t, "smtp.md", table.String())
}

// inWords describes what the row matches.
func (a response) inWords() string {
	words := a.code
	if words == "" {
		words = "4yz, 5yz"
	}
	if a.moment != "" {
		words += " " + string(a.moment)
	}
	var either []string
	if a.enhanced != "" {
		either = append(either, a.enhanced)
	}
	for _, text := range a.texts {
		either = append(either, "“"+text+"”")
	}
	if len(either) > 0 {
		words += " with " + strings.Join(either, ", ")
	}
	return words
}

func TestTheGoLiveGuideAsksForSenderAuthentication(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/go-live.md")
	require.NoError(t, err)
	for _, record := range []string{"SPF", "DKIM", "DMARC"} {
		require.Contains(t, string(page), record)
	}
}
