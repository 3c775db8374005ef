package notifyqtest

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
)

// emailChecks check what message.ComposeEmail does for a provider. Each feature that a vendor may lack has its own, so that
// it can be waived alone.
func emailChecks() []providerCheck {
	return []providerCheck{
		{"EmailHasAnAllowedSender", withEmail(checkEmailSender)},
		{"EmailRecipientMayHaveAName", withEmail(checkEmailRecipient)},
		{"EmailKeepsHeaders", withEmail(checkEmailHeaders)},
		{"EmailKeepsSubject", withEmail(checkEmailSubject)},
		{"EmailKeepsHTML", withEmail(checkEmailHTML)},
		{"EmailKeepsTextBesideHTML", withEmail(checkEmailTextBesideHTML)},
		{"EmailKeepsReplyTo", withEmail(checkEmailReplyTo)},
		{"EmailKeepsCc", withEmail(checkEmailCc)},
		{"EmailKeepsBcc", withEmail(checkEmailBcc)},
		{"EmailKeepsAttachments", withEmail(checkEmailAttachments)},
		{"EmailKeepsInlineImages", withEmail(checkEmailInlineImages)},
		{"EmailKeepsTemplate", withEmail(checkEmailTemplate)},
	}
}

// withEmail runs check only if the harness sets Request.Email.
func withEmail(check func(*providerTrial)) func(*providerTrial) {
	return func(tr *providerTrial) {
		a := tr.newAttempt("")
		tr.expectAccepted(a)
		if tr.emailRequest(a).Email == nil {
			tr.note = "not checked: the harness does not set Request.Email"
			return
		}

		check(tr)
	}
}

func checkEmailHeaders(tr *providerTrial) {
	a := tr.newEmail("headers", `{"X-Order":"42"}`)
	a.UnsubscribeURL = "https://shop.example/unsubscribe/" + Canary
	tr.expectAccepted(a)

	got := http.Header{}
	for name, value := range tr.receivedEmail(a).Headers {
		got.Set(name, value)
	}

	want := map[string]string{
		"List-Unsubscribe":      "<" + a.UnsubscribeURL + ">",
		"List-Unsubscribe-Post": "List-Unsubscribe=One-Click",
		"X-Order":               "42",
	}
	for name, value := range want {
		if !strings.Contains(got.Get(name), value) {
			tr.faultf("the header %s is %q, want %q; see message.ComposeEmail", name, got.Get(name), value)
		}
	}
}

func checkEmailSender(tr *providerTrial) {
	const from = "billing@tenant.example"

	plain := tr.newAttempt("")
	tr.expectAccepted(plain)
	if tr.receivedEmail(plain).From.Email == "" {
		tr.faultf("an email without \"from\" has no sender, want the configured one; see message.ComposeEmail")
	}

	listed := tr.newEmail("from", `"`+from+`"`)
	listed.Senders = []string{from}
	tr.expectAccepted(listed)
	if got := tr.receivedEmail(listed).From.Email; got != from {
		tr.faultf("the sender is %q, want %q, which Delivery.Senders allows", got, from)
	}

	unlisted := tr.newEmail("from", `"`+from+`"`)
	unlisted.Senders = []string{"other.example"}
	if err := tr.deliverInTime(unlisted); !notifyq.IsPermanent(err) {
		tr.faultf("the sender is not in Delivery.Senders: want notifyq.Permanent, got: %v", err)
	}
	tr.expectRequests(unlisted, 0)

	withoutList := tr.newEmail("from", `"`+from+`"`)
	tr.expectAccepted(withoutList)
	if got := tr.receivedEmail(withoutList).From.Email; got == from || got == "" {
		tr.faultf("a tenant without an allow-list sent from %q, want the configured sender; see message.ComposeEmail", got)
	}
}

func checkEmailRecipient(tr *providerTrial) {
	a := tr.newAttempt("")
	bare := a.Recipient
	a.Recipient = "Ann Lee <" + bare + ">"
	if err := tr.deliverInTime(a); err != nil {
		tr.faultf("a recipient with a name was refused: %w", err)
		return
	}

	if got := tr.emailRequest(a).Recipient; got != bare {
		tr.faultf("the recipient's address is %q, want %q; see message.ComposeEmail", got, bare)
	}
}

func checkEmailSubject(tr *providerTrial) {
	tr.expectPart("subject", `"Order 42"`, func(e message.Email) bool { return e.Subject == "Order 42" })
}

func checkEmailHTML(tr *providerTrial) {
	const html = "<p>Hi</p>"
	hasHTML := func(e message.Email) bool { return strings.Contains(e.HTML, html) }
	tr.expectIntact(tr.newHTMLEmail(html), "html", hasHTML)

	// A provider that refuses two bodies and drops the HTML would send this one blank.
	alone := tr.newHTMLEmail(html)
	alone.Payload = strictjson.WithoutMembers(alone.Payload, func(name string, _ []byte) bool { return name == "text" || name == "body" })
	tr.expectIntact(alone, "html", hasHTML)
}

func checkEmailTextBesideHTML(tr *providerTrial) {
	const rule = `"text" must arrive beside "html", because most templates have both. ` +
		"If the vendor takes only one body, send the HTML and waive this check"

	a := tr.newHTMLEmail("<p>Hi</p>")
	if err := tr.deliverInTime(a); err != nil {
		tr.faultf("%s. Deliver returned: %v", rule, err)
		return
	}
	if !strings.Contains(tr.emailRequest(a).Text, a.marker) {
		tr.faultf("%s", rule)
	}
}

const copyAddress = "bob@example.com"

func isCopyAddress(a message.Address) bool { return a.Email == copyAddress }

func hasOnlyCopyAddress(list []message.Address) bool { return len(list) == 1 && isCopyAddress(list[0]) }

func checkEmailReplyTo(tr *providerTrial) {
	tr.expectPart("replyTo", `"`+copyAddress+`"`, func(e message.Email) bool { return hasOnlyCopyAddress(e.ReplyTo) })
}

func checkEmailCc(tr *providerTrial) {
	tr.expectPart("cc", `"`+copyAddress+`"`, func(e message.Email) bool { return hasOnlyCopyAddress(e.Cc) })
}

func checkEmailBcc(tr *providerTrial) {
	tr.expectPart("bcc", `"`+copyAddress+`"`, func(e message.Email) bool {
		disclosed := slices.ContainsFunc(e.Cc, isCopyAddress) || strings.Contains(e.Headers["Bcc"], copyAddress)
		if disclosed {
			tr.faultf(`"bcc" must not appear in a header, where the other recipients would see it`)
		}
		return hasOnlyCopyAddress(e.Bcc)
	})
}

func checkEmailAttachments(tr *providerTrial) {
	tr.expectPart("attachments", `[{"name":"note.txt","content":"aGk="}]`, func(e message.Email) bool {
		return len(e.Attachments) == 1 && e.Attachments[0].Name == "note.txt" && string(e.Attachments[0].Content) == "hi"
	})
}

func checkEmailInlineImages(tr *providerTrial) {
	a := tr.newHTMLEmail(`<img src="cid:logo">`)
	tr.setMember(&a, "attachments", `[{"name":"logo.png","content":"aGk=","contentId":"logo"}]`)
	tr.expectIntact(a, "contentId", func(e message.Email) bool { return len(e.Attachments) == 1 && e.Attachments[0].ContentID == "logo" })
}

// checkEmailTemplate catches a blank email. Its request has no text to be found by.
func checkEmailTemplate(tr *providerTrial) {
	a := tr.newAttempt("")
	a.Payload = []byte(`{"template":{"id":"welcome"}}`)

	earlier := len(tr.Requests())
	err := tr.deliverInTime(a)
	requests := tr.Requests()[earlier:]

	refused := notifyq.IsPermanent(err) && len(requests) == 0
	hasTemplate := func(r Request) bool {
		return r.Email != nil && r.Email.Template != nil && r.Email.Template.ID == "welcome"
	}
	if !refused && !slices.ContainsFunc(requests, hasTemplate) {
		tr.faultf(`"template" %s`, intactRule)
	}
}

const intactRule = "must arrive intact in Request.Email, or be refused with notifyq.Permanent"

// expectPart sends an email with the given member, which must arrive or be refused.
func (tr *providerTrial) expectPart(member, value string, intact func(message.Email) bool) {
	tr.expectIntact(tr.newEmail(member, value), member, intact)
}

func (tr *providerTrial) expectIntact(a attempt, member string, intact func(message.Email) bool) {
	err := tr.deliverInTime(a)
	if notifyq.IsPermanent(err) { // the vendor does not support it
		tr.expectRequests(a, 0)
		return
	}

	if err != nil {
		tr.faultf("%q %s; Deliver returned: %v", member, intactRule, err)
		return
	}
	if !intact(tr.receivedEmail(a)) {
		tr.faultf("%q %s", member, intactRule)
	}
}

// newEmail returns a new attempt whose payload has a member with the given JSON value.
func (tr *providerTrial) newEmail(member, value string) attempt {
	a := tr.newAttempt("")
	tr.setMember(&a, member, value)
	return a
}

// newHTMLEmail returns a new attempt with text and HTML. Both have the marker, so its request is found if the vendor takes only one.
func (tr *providerTrial) newHTMLEmail(html string) attempt {
	a := tr.newAttempt("")
	value, _ := json.Marshal(html + a.marker)
	tr.setMember(&a, "html", string(value))
	return a
}

func (tr *providerTrial) setMember(a *attempt, member, value string) {
	var payload map[string]json.RawMessage
	_ = json.Unmarshal(a.Payload, &payload) // anything but an object leaves it nil
	if payload == nil {
		tr.faultf("invalid harness: an email's payload must be a JSON object")
		return
	}

	payload[member] = json.RawMessage(value)
	a.Payload, _ = json.Marshal(payload)
}

// emailRequest returns the first request for a, or the zero value.
func (tr *providerTrial) emailRequest(a attempt) Request {
	if requests := tr.requestsFor(a); len(requests) > 0 {
		return requests[0]
	}
	return Request{}
}

// receivedEmail returns the email that the service received for a, or the zero value.
func (tr *providerTrial) receivedEmail(a attempt) message.Email {
	if e := tr.emailRequest(a).Email; e != nil {
		return *e
	}
	return message.Email{}
}
