package bounce

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestNamesSayNothingAboutTheCause(t *testing.T) {
	t.Parallel()
	for _, diagnostic := range []string{
		`X-Postfix; unknown user: "spam-desk"`,
		"smtp; 550 <sender@full.example>: no such user",
		"smtp; 550 No such user, see https://help.example/policy",
	} {
		assert.True(t, Failure{Status: "5.1.1", Diagnostic: diagnostic}.Hard(false), diagnostic)
	}
}

func TestOtherCausesAreNeverHard(t *testing.T) {
	t.Parallel()
	for _, diagnostic := range []string{
		// Full mailboxes
		"552 5.1.1 Recipient overquota", "550 5.1.1 MailboxFull", "550 5.1.1 Postfach voll", "550 No space left for this user",
		"550 User has exceeded the allocation", "552 Try a smaller one",
		// Blocks
		"554 Message not allowed", "bounce  554 Message not allowed", "550 Rejected", "550 5.2.0 Mail refused (code 17)",
		"550 5.1.1 Declined because of the user's preferences", "550 Mail was rejected by the recipient.", "550 5.2.0 Filtered",
		"550 Looks spoofed", "550 failed (ann@example.com:blocked)", "553 See https://blocklist.example/lookup",
		"550 Your IP has a bad name", "550 Antispam verdict", "554 Sending address is not verified", "571 Go away",
		"550 Administrative prohibition", "550 Recipient is not accepting mail from you",
		"error after MAIL FROM:<shop@example.com>: 550 5.1.1 User unknown",
		// Server faults
		"554 Transaction failed", "554 Service unavailable", "550 Internal error", "503 Say that later", "550 Protocol violation",
		"5.4.4 Malformed name server reply", "x-unix; 70", "550 5.1.1 Cannot create the mailbox file", "551 5.3.0 Unknown error",
		"Gave up after 20 retries", "Could not connect to the host",
		"The host said: 450 User unknown", "User unknown. The message was in the queue too long.",
		// Automatic replies
		"I am out of the office", "Auto-reply: this account does not exist on Fridays",
	} {
		for _, statedHard := range []bool{false, true} {
			assert.False(t, Failure{Diagnostic: diagnostic}.Hard(statedHard), "%s (stated: %t)", diagnostic, statedHard)
		}
	}
}

func TestOnlyAnInferredBounceNeedsEvidence(t *testing.T) {
	t.Parallel()
	for diagnostic, evidence := range map[string]bool{
		"550 5.1.1 Rejected":                         true,
		"550 Message rejected: no such mailbox":      true,
		"552 Aborted, mailbox not found":             true,
		"550 5.2.1 Addressee unknown":                true,
		"550 Sorry, no mailbox here by that name":    true,
		"554 This address is no longer valid":        true,
		"550 Unknown local part":                     true,
		"":                                           false,
		"hard bounce":                                false,
		"550":                                        false,
		"550 Empfaenger gibt es hier nicht":          false,
		"550 Recipient address rejected":             false,
		"550 Unrouteable address":                    false,
		"554 This mailbox is disabled":               false,
		"501 5.1.3 Syntax error in the address":      false,
		"550 5.7.1 No such user":                     false,
		"5.4.4 Name service error: Host not found":   false,
		"550 Action not taken: mailbox unavailable":  false,
		"550 Delivery failed: the domain is unknown": false,
	} {
		assert.Equal(t, evidence, Failure{Diagnostic: diagnostic}.Hard(false), diagnostic)
		assert.True(t, Failure{Diagnostic: diagnostic}.Hard(true), diagnostic)
	}
}

func TestReplyCodeInTheStatusCounts(t *testing.T) {
	t.Parallel()
	assert.False(t, Failure{Status: "552"}.Hard(true))
	assert.True(t, Failure{Status: "550"}.Hard(true))
}

func TestAStatedBounceWithAnotherCauseInOtherWordsIsSoft(t *testing.T) {
	t.Parallel()
	for _, diagnostic := range []string{
		// Full mailboxes
		"Mailbox is at capacity", "Mailbox has reached its maximum", "Insufficient disk allocation", "5.1.1 Mailbox overflow",
		"Not enough room", "Postfach ist überfüllt", "Boîte aux lettres saturée", "Cuota excedida", "Ящик переполнен", "邮箱已满",
		// Blocks
		"Mensaje bloqueado", "Nachricht abgelehnt", "Your address has been rejected", "Recipient does not want your mail",
		"Message rejected for this recipient by rule 17", "Unauthorized", "Sending to this group is restricted", "Listed in SORBS",
		"5.1.1 Message rejected as bulk", "Message quarantined", "Dangerous attachment", "Bad URL in the body", "No relay",
		"Must issue a STARTTLS command first", "SMTP AUTH is required", "Throttled", "Line too long", "Malformed MIME",
		"Return-Path domain does not exist", "Sending suspended for your account", "5.7.1 Your account has been disabled",
		// Server faults
		"Out of memory", "Server busy", "Down for maintenance", "I/O error", "LDAP failure", "Server misconfigured", "Command died",
		// Automatic replies
		"I am away until Monday", "I am on annual leave", "Abwesenheitsnotiz", "Out-of-office",
	} {
		assert.False(t, Failure{Diagnostic: "550 " + diagnostic}.Hard(true), diagnostic)
	}
}

func TestAStatedDeadAddressStaysHard(t *testing.T) {
	t.Parallel()
	for _, diagnostic := range []string{
		"552 Account disabled", "550 5.1.1 Mailbox does not exist. Returning to sender", "550 Mail rejected: no such person here",
		"550 Rejected: unknown email", "550 Address does not exist, connection closed", "521 No such address",
		"550 5.7.1 Email address does not exist", "550 5.4.1 No such user", "550 5.5.1 User unknown", "550 5.5.4 Invalid recipient",
		"554 Your message cannot be delivered. This mailbox is disabled", "550 Your message could not be delivered",
		"The address is on the suppression list for your account",
	} {
		assert.True(t, Failure{Diagnostic: diagnostic}.Hard(true), diagnostic)
	}
}

func TestLargeProvidersDeadAddressesAreHard(t *testing.T) {
	t.Parallel()
	const unavailable = "Requested action not taken: mailbox unavailable"
	for provider, diagnostic := range map[string]string{
		"Outlook.com":          "550 5.5.0 " + unavailable + " (S2017062302). [AM4PEPF00027A66.eurprd04.prod.outlook.com 2026-01-05T10:11:12.131Z 08DC0D]",
		"Outlook.com, relayed": "5.1.0 - Unknown address error 550-'5.5.0 " + unavailable + ".'",
		"Hotmail":              "550 " + unavailable + " (-1234:3450:-2147467259)",
		"Microsoft 365":        "550 5.4.1 All recipient addresses rejected : Access denied",
		"Gmail":                "550-5.1.1 The email account that you tried to reach does not exist.",
		"iCloud":               "550 5.1.1 <ann@example.com>: inactive email address",
		"Yahoo":                "552 1 Requested mail action aborted, mailbox not found",
		"Yahoo, disabled":      "554 30 Sorry, your message to ann@example.com cannot be delivered. This mailbox is disabled (554.30).",
		"Yahoo, closed":        "554 delivery error: dd ann@example.com is no longer valid. [-20]",
		"AT&T":                 "550 5.2.1 <ann@example.com>... blank mailhost - invalid address, relay=[192.0.2.1]",
		"Yandex":               "550 5.7.1 No such user!",
		"SFR":                  "550 5.7.1 <ann@example.com>: Recipient address rejected: User unknown",
		"QQ":                   "550 Mailbox not found.",
		"GoDaddy":              "550 Recipient not found",
		"Mimecast":             "550 Invalid Recipient - https://community.mimecast.com/docs/DOC-1369#550",
		"Cisco":                "550 #5.1.0 Address rejected.",
	} {
		assert.True(t, Failure{Diagnostic: "smtp; " + diagnostic}.Hard(false), provider)
		assert.False(t, Failure{Status: "4.0.0", Diagnostic: diagnostic}.Hard(false), provider)
	}
	assert.False(t, Failure{Diagnostic: "550 5.5.0 " + unavailable + ": your IP is on a block list"}.Hard(false))
	assert.True(t, Failure{Diagnostic: "550 " + unavailable, Server: "dns; mx00.emig.gmx.net"}.Hard(false))
	assert.False(t, Failure{Diagnostic: "550-" + unavailable, Server: "dns; mx00.emig.gmx.net"}.Hard(false), "the relay cut off the cause")
	assert.False(t, Failure{Diagnostic: "550 " + unavailable, Server: "dns; mx.example.com"}.Hard(false))
}
