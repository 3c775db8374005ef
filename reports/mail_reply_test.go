package reports

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// failed returns a recipient's block without a Diagnostic-Code. An extra Action or Status replaces the default.
func failed(user string, extra ...string) string {
	block := "Final-Recipient: rfc822; " + user + "@example.com\n"
	for _, field := range []string{"Action: failed", "Status: 5.0.0"} {
		if name, _, _ := strings.Cut(field, " "); !strings.Contains(strings.Join(extra, "\n"), name) {
			block += field + "\n"
		}
	}
	return block + strings.Join(append(extra, "\n"), "\n")
}

// noticeDSN returns a bounce with these blocks. The notice may start with the header fields of its part.
func noticeDSN(notice string, blocks ...string) string {
	if !strings.HasPrefix(notice, "Content-") {
		notice = "\n" + notice
	}
	return changedDSN("\nYour message was not delivered.", notice, sampleStatus, "Reporting-MTA: dns; mx.example.com\n\n"+strings.Join(blocks, ""))
}

type replyCase struct{ mail, want string }

func requireReplies(t *testing.T, cases map[string]replyCase) {
	t.Helper()
	for name, c := range cases {
		for _, mail := range []string{c.mail, strings.ReplaceAll(c.mail, "\n", "\r\n")} {
			var got []string
			for _, r := range must(ParseMail(strings.NewReader(mail))) {
				got = append(got, strings.ReplaceAll(fmt.Sprintf("%s %s [%s]", r.Kind, r.Address, r.Detail), "@example.com", "@"))
			}
			assert.Equal(t, c.want, strings.Join(got, ", "), name)
		}
	}
}

const (
	annIsDead     = "bounced ann@ [550 No such user]"
	annIsUnclear  = "soft_bounced ann@ []"
	annIsRejected = "soft_bounced ann@ [550 Rejected]"
	bobIsFull     = "soft_bounced bob@ [552 Mailbox full]"
)

func extensionCases() map[string]replyCase {
	const reply = "X-Supplementary-Info: <mx.example.com #5.0.0 smtp;550 No such\n user>"
	const dead = "bounced ann@ [smtp;550 No such user]"
	return map[string]replyCase{
		"Exchange":        {noticeDSN("", failed("ann", reply, "X-Display-Name: Spam Desk")), dead},
		"any name":        {noticeDSN("", failed("ann", "X-Remote-Said: 550 No such user")), annIsDead},
		"forwarded":       {noticeDSN("", failed("ann", "X-Reason: 550 <bob@example.com> User unknown")), "soft_bounced ann@ [550 <bob@> User unknown]"},
		"no code":         {noticeDSN("", failed("ann", "X-Reason: User unknown")), "bounced ann@ [User unknown]"},
		"first field":     {noticeDSN("", reply+"\n"+failed("ann")), dead},
		"misused status":  {noticeDSN("", failed("bob", "Status: 5.1.1", "X-Reason: 552 Mailbox full")), bobIsFull},
		"two recipients":  {noticeDSN("", failed("ann", reply), failed("bob")), dead + ", soft_bounced bob@ []"},
		"no empty line":   {noticeDSN("", strings.TrimSpace(failed("ann", reply))+"\n", failed("bob")), dead + ", soft_bounced bob@ []"},
		"only a status":   {noticeDSN("ann@example.com: 550 No such user", failed("ann", "X-Supplementary-Info: < #5.0.0>")), annIsDead},
		"Diagnostic-Code": {noticeDSN("ann@example.com: 550 No such user", failed("ann", reply, "Diagnostic-Code: 550 Rejected")), annIsRejected},
		"no reply":        {noticeDSN("ann@example.com: 550 No such user", failed("ann", "X-Queue-Info: 4Xyz12")), "bounced ann@ [550 No such user 4Xyz12]"},
		"display name":    {noticeDSN("", failed("ann", "X-Display-Name: 550 No such user", "X-Original-Subject: 550 User unknown")), annIsUnclear},
		"message's block": {noticeDSN("", reply+"\n\n", failed("ann")), annIsUnclear},
		"message's field": {changedDSN(sampleStatus, "Reporting-MTA: dns; mx\n"+reply+"\n"+failed("ann")), annIsUnclear},
	}
}

func TestReplyInAnExtensionField(t *testing.T) {
	t.Parallel()
	requireReplies(t, extensionCases())
}

func noticeCases() map[string]replyCase {
	ann := func(notice string, extra ...string) string { return noticeDSN(notice, failed("ann", extra...)) }
	both := func(notice string) string { return noticeDSN(notice, failed("ann"), failed("bob")) }
	titled := func(subject, notice string) string {
		return strings.Replace(ann(notice), "To: Bob", "Subject: "+subject+"\nTo: Bob", 1)
	}
	const entry, html = "ann@example.com: 550 No such user\n", "Content-Type: text/html\n\n"
	const neither = annIsUnclear + ", soft_bounced bob@ []"
	return map[string]replyCase{
		"one line":             {ann("Unzustellbar:\n\n" + entry), annIsDead},
		"refused relay":        {ann("ann@example.com: 550 Invalid recipient: <ann@example.com>"), "soft_bounced ann@ [550 Invalid recipient: <ann@>]"},
		"specific status":      {ann(entry, "Status: 5.1.1"), annIsDead},
		"misused status":       {noticeDSN("bob@example.com: 552 Mailbox full", failed("bob", "Status: 5.1.1")), bobIsFull},
		"other status":         {ann(entry, "Status: 5.7.1"), "soft_" + annIsDead},
		"delay":                {ann(entry, "Action: delayed", "Status: 4.0.0"), "delayed ann@ [550 No such user]"},
		"success":              {ann(entry, "Action: delivered", "Status: 2.0.0"), "delivered ann@ []"},
		"upper case":           {ann("<ANN@Example.com>:\n550 No such user"), annIsDead},
		"wrapped":              {ann("<ann@example.com>: 550 5.1.1\n    Please empty the full\n    mailbox"), "soft_bounced ann@ [550 5.1.1 Please empty the full mailbox]"},
		"later paragraph":      {ann("ann@example.com\n\nThe response was:\n\nUser unknown\n\nOur policy is online."), "bounced ann@ [The response was: User unknown]"},
		"local part":           {ann("Failed:\n\n  ann\n    No such user"), "bounced ann@ [No such user]"},
		"qmail's envelope":     {ann("<ann@example.com>:\nFrom: <> RCPT: <ann@example.com>\n550 No such user"), "bounced ann@ [From: <> RCPT: <ann@> 550 No such user]"},
		"indented paragraph":   {ann("We could not deliver your message to:\n\nann@example.com\n\n  550 No such user"), annIsDead},
		"technical details":    {ann("  ann@example.com\n\nTechnical details:\nUser unknown"), "bounced ann@ [Technical details: User unknown]"},
		"reply follows":        {ann("The error message follows.\n\n--- Error details ---\n" + entry), annIsDead},
		"names the sender":     {ann("Mail to ann@example.com sent by shop@example.com failed", "Status: 5.1.1"), "bounced ann@ [Mail to ann@ sent by shop@ failed]"},
		"sender first":         {ann("Message from shop@example.com to ann@example.com:\n550 No such user"), "bounced ann@ [Message from shop@ to ann@: 550 No such user]"},
		"server's address":     {ann("This is a message from postmaster@example.com.\n\n550 No such user"), annIsDead},
		"code after a word":    {ann("ann@example.com\n\nSMTP error 550 No such user"), "bounced ann@ [SMTP error 550 No such user]"},
		"both codes":           {ann("ann@example.com\n\nAntwort 550 5.1.1 Unbekannt"), "bounced ann@ [Antwort 550 5.1.1 Unbekannt]"},
		"mentions the copy":    {ann("A copy of your message is attached.\n\n" + entry), annIsDead},
		"mentions the subject": {ann("Your mail with the subject \"Hi\" failed:\n\n550 No such user"), annIsDead},
		"title of the reply":   {ann("ann@example.com\n\n--- Server response ---\n550 No such user"), annIsDead},
		"list, then replies": {
			both("ann@example.com\nbob@example.com\n\nDiagnostics\n\nann@example.com\n550 No such user\n\nbob@example.com\n552 Mailbox full"),
			annIsDead + ", " + bobIsFull,
		},
		"no address":     {ann("Delivery failed.\n\n550 No such user"), annIsDead},
		"header summary": {ann("Your message\n\n  To: ann@example.com\n  Subject: Spam\n\ndid not reach:\n\n" + entry), annIsDead},
		"Exchange": {
			ann("ann@example.com<mailto:ann@example.com>\nAsk about the policy.\n\nDiagnostic information:\n\nann@example.com\n#550 No such user ##\n\n" +
				"Original message headers:\n\nSubject: Spam"), "bounced ann@ [#550 No such user ##]",
		},

		"base64":           {ann("Content-Transfer-Encoding: base64\n\n" + b64([]byte(entry))), annIsDead},
		"quoted-printable": {ann("Content-Transfer-Encoding: quoted-printable\n\nann=40exam=\nple.com: 550 No such user"), annIsDead},
		"Latin-1":          {ann("Zur\xfcck:\n" + entry), annIsDead},
		"HTML": {
			both(html + "<style>p { content: 'spam' }</style><p><b>&lt;ann@example.com&gt;</b><br>\n550 No&nbsp;such\nuser</p>" +
				"<table><tr><td>bob@example.com</td><td>552 Mailbox full</td></tr></table>"), annIsDead + ", " + bobIsFull,
		},
		"preformatted": {both(html + "<pre><ann@example.com>: 550 No such user\n<bob@example.com>: 552 Mailbox full"), annIsDead + ", " + bobIsFull},

		"two causes":             {both("<bob@example.com>: 552 Mailbox full\n<ann@example.com>: 550 No such user"), annIsDead + ", " + bobIsFull},
		"one is not listed":      {both("bob@example.com: 552 Mailbox full\n\n550 No such user"), annIsUnclear + ", " + bobIsFull},
		"two, no address":        {both("550 No such user"), neither},
		"one of a list":          {both("ann@example.com\nbob@example.com\n550 No such user"), neither},
		"one of a line":          {both("ann@example.com, bob@example.com: 550 No such user"), neither},
		"replies first":          {both("552 Mailbox full\nann@example.com\n550 No such user\nbob@example.com"), neither},
		"headings":               {both("Mailbox full:\nann@example.com\nUser unknown:\nbob@example.com"), neither},
		"plain headings":         {both("Rejected\nann@example.com\nUnknown users\nbob@example.com"), neither},
		"a name for the other":   {both("ann@example.com: 550 Rejected\nBob Lee: 550 No such user"), annIsRejected + ", soft_bounced bob@ []"},
		"the other's local part": {both("Failed:\n  ann@example.com\n    550 Rejected\n  bob\n    No such user"), annIsRejected + ", soft_bounced bob@ []"},
		"longer addresses":       {ann("joann@example.com: 550 No such user\n\nann@example.com.au: 550 No such user\n\no'ann@example.com: 550 No such user"), annIsUnclear},
		"reply from another":     {ann("Failure from eve@example.com: 550 No such user"), annIsUnclear},
		"another address":        {ann("<ann@example.com>: 550 Rejected\n<eve@example.com>: 550 No such user"), annIsRejected},
		"pipelining": {
			both(">>> RCPT TO:<bob@example.com>\n>>> RCPT TO:<ann@example.com>\n<<< 550 No such user\n<<< 550 Rejected"),
			"soft_bounced ann@ [>>> RCPT TO:<ann@>], soft_bounced bob@ [>>> RCPT TO:<bob@>]",
		},
		"transcript": {
			both("--- Transcript of session follows ---\n<<< 550 No such user\n550 5.1.1 <ann@example.com>... User unknown\n" +
				"<<< 550 Blocked\n550 5.1.1 <bob@example.com>... User unknown\n<<< 503 Need RCPT"),
			"bounced ann@ [<<< 550 No such user], soft_bounced bob@ [<<< 550 Blocked]",
		},

		"alias": {
			ann("<bob@example.com>\n  (reason: 550 No such user)\n  (expanded from: <ann@example.com>)", "Status: 5.1.1"),
			"soft_bounced ann@ [(reason: 550 No such user) (expanded from: <ann@>)]",
		},
		"forwarded": {ann("ann@example.com: 550 <bob@example.com> User unknown"), "soft_bounced ann@ [550 <bob@> User unknown]"},
		"contact":   {ann("ann@example.com: 550 No such user, ask postmaster@example.com"), "bounced ann@ [550 No such user, ask postmaster@]"},

		"advice":                  {ann("ann@example.com: 550 Rejected\nCommon causes are an unknown user or a typo."), annIsRejected},
		"advice by name":          {ann("Please check that the user ann@example.com is no unknown user."), annIsUnclear},
		"advice in reply":         {ann("ann@example.com: 550 Ask if the user does not exist"), "soft_bounced ann@ [550 Ask if the user does not exist]"},
		"advice after a sentence": {ann("ann@example.com: Failed. This can mean an unknown user."), "soft_bounced ann@ [Failed.]"},
		"list of replies":         {ann("ann@example.com\n\nPossible replies:\n\n550 No such user"), annIsUnclear},
		"only a list":             {ann("Possible replies:\n\n550 No such user"), annIsUnclear},
		"closing sentence":        {ann("It could not be delivered:\n\nann@example.com: 550 Rejected\n\nWe do not keep mail for an unknown user."), annIsRejected},

		"copy":                    {ann("Below is a copy of the original message:\n\n" + entry), annIsUnclear},
		"copy after a rule":       {ann("ann@example.com\n\n----- Ursprüngliche Nachricht -----\n\n" + entry), annIsUnclear},
		"copy with a header":      {ann("It could not be delivered:\n\nann@example.com\n\nTo: ann@example.com\nSubject: User unknown\n\n" + entry), annIsUnclear},
		"copy with a title":       {ann("Your message was:\n" + entry), annIsUnclear},
		"copy after a sentence":   {ann("The original message is included below.\n\n" + entry), annIsUnclear},
		"start of a copy":         {ann("The first lines of the message were:\n\n" + entry), annIsUnclear},
		"unmarked copy":           {ann("ann@example.com\n\nHello,\nthe import failed.\nError: user not found"), annIsUnclear},
		"copy after an HTML rule": {ann(html + "<p>ann@example.com</p><hr>Error: user not found"), annIsUnclear},
		"translated subject":      {titled("User not found", "ann@example.com\n  Betreff: User not found"), annIsUnclear},
		"encoded subject":         {titled("=?utf-8?q?Invalid_user_J=C3=B6rg?=", "ann@example.com: «Invalid user Jörg»"), "soft_bounced ann@ [«»]"},
		"quoted copy":             {ann("ann@example.com\n> 550 No such user"), annIsUnclear},
		"quoted in HTML":          {ann(html + "<p>ann@example.com</p><blockquote>" + entry), annIsUnclear},
		"subject":                 {ann(`Your mail to ann@example.com with the subject "User unknown" failed.`), annIsUnclear},
		"quoted subject":          {ann(`Your mail "User unknown" to ann@example.com failed.`), "soft_bounced ann@ [Your mail to ann@ failed.]"},
		"attached copy":           {strings.NewReplacer("message/rfc822", "text/plain", "Hello", entry).Replace(ann("")), annIsUnclear},
		"attached HTML":           {strings.NewReplacer("message/rfc822", "text/html", "Hello", entry).Replace(ann("")), annIsUnclear},
		"copy in plain text": {
			strings.Replace(qmailBounce, qmailEntry, "<ann@example.com>:\n550 Rejected\n\nSubject: User unknown\n", 1), annIsRejected,
		},
	}
}

func TestReplyInTheNotice(t *testing.T) {
	t.Parallel()
	requireReplies(t, noticeCases())
}

func TestOnlyTheStartOfALongNoticeIsRead(t *testing.T) {
	t.Parallel()
	notice := "ann@example.com: 550 No such user\n" + strings.Repeat("\n", maxNoticeBytes) + "bob@example.com: 550 No such user"
	require.Equal(t, []listedFailure{{address: "ann@example.com", diagnostic: "550 No such user"}, {address: "bob@example.com"}},
		noticeReplies(notice, recipientGroups(failed("ann")+failed("bob"))))
}

// Reading the long line again for each later line would take minutes.
func TestLongLineIsReadOnce(t *testing.T) {
	t.Parallel()
	notice := "ann@example.com\n" + strings.Repeat("=", 100_000) + ":\n" + strings.Repeat("\n<<<\n", 20_000) + strings.Repeat("\nx\n", 20_000)
	start := time.Now()
	require.Empty(t, noticeReplies(notice, recipientGroups(failed("ann")))[0].diagnostic)
	require.Less(t, time.Since(start), 30*time.Second)
}

// FuzzReturnedMessage checks that no text in the returned message changes a report, whether it is inline or attached.
func FuzzReturnedMessage(f *testing.F) {
	f.Add("ann@example.com\n", "ann@example.com: 550 No such user")
	f.Add("It could not be delivered:\n\n<bob@example.com>: 552 Mailbox full\n<ann@example.com>:", "550 5.1.1 User unknown")
	f.Add("Your message", "  ann@example.com\n\nann@example.com: 550 No such user")
	f.Fuzz(func(t *testing.T, notice, returned string) {
		if strings.Contains(notice+returned, "b/1") || strings.HasPrefix(notice, "Content-") {
			return // the input would change the MIME structure
		}
		parse := func(body string) any {
			mail := noticeDSN(notice+"\n\nReceived: by mx.example.com\n\n"+body, failed("ann"), failed("bob"))
			return must(ParseMail(strings.NewReader(strings.Replace(mail, "Hello\n--b/1--", body, 1))))
		}
		require.Equal(t, parse("Hello"), parse(returned))
	})
}
