package notifyqtest

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

// checkEmail checks what message.ComposeEmail does for a provider, if the harness sets Request.Email.
func checkEmail(tr *providerTrial) {
	a := tr.newAttempt("")
	tr.expectAccepted(a)
	if tr.emailRequest(a).Email == nil {
		return
	}
	if tr.receivedEmail(a).From.Email == "" {
		tr.faultf("an email without \"from\" has no sender, want the configured one; see message.ComposeEmail")
	}

	checkEmailHeaders(tr)
	checkEmailSender(tr)
	checkEmailRecipient(tr)
	checkEmailParts(tr)
	checkEmailTemplate(tr)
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

func checkEmailParts(tr *providerTrial) {
	const address = "bob@example.com"
	only := func(list []message.Address) bool { return len(list) == 1 && list[0].Email == address }

	tr.expectPart("subject", `"Order 42"`, func(e message.Email) bool { return e.Subject == "Order 42" })
	tr.expectPart("html", `"<p>Hi</p>"`, func(e message.Email) bool { return strings.Contains(e.HTML, "<p>Hi</p>") })
	tr.expectPart("replyTo", `"`+address+`"`, func(e message.Email) bool { return only(e.ReplyTo) })
	tr.expectPart("cc", `"`+address+`"`, func(e message.Email) bool { return only(e.Cc) })
	tr.expectPart("bcc", `"`+address+`"`, func(e message.Email) bool {
		disclosed := slices.ContainsFunc(e.Cc, func(a message.Address) bool { return a.Email == address })
		return only(e.Bcc) && !disclosed
	})
	tr.expectPart("attachments", `[{"name":"note.txt","content":"aGk="}]`, func(e message.Email) bool {
		return len(e.Attachments) == 1 && e.Attachments[0].Name == "note.txt" && string(e.Attachments[0].Content) == "hi"
	})

	inline := tr.newEmail("attachments", `[{"name":"logo.png","content":"aGk=","contentId":"logo"}]`)
	tr.setMember(&inline, "html", `"<img src=\"cid:logo\">"`)
	tr.expectIntact(inline, "contentId", func(e message.Email) bool { return len(e.Attachments) == 1 && e.Attachments[0].ContentID == "logo" })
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
