package notifyqtest

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/message"
)

type emailMistake func(*message.OutgoingEmail, notifyq.Delivery)

// emailService has a provider that makes a mistake after composing its email.
func emailService(useSenders bool, mistake emailMistake) HTTPService {
	type body struct {
		Key string
		message.OutgoingEmail
	}

	deliver := func(p *reference, ctx context.Context, d notifyq.Delivery) error {
		if !useSenders {
			d.Senders = nil
		}
		m, err := message.ComposeEmail(d, message.Address{Email: "shop@shop.example"}, nil)
		if err != nil {
			return notifyq.Permanent(err)
		}

		mistake(&m, d)
		return p.post(ctx, body{d.Key.String(), m})
	}

	s := referenceService(func(p *reference) { p.deliver = deliver })
	s.Notification = func(text string) notifyq.Delivery {
		payload, _ := message.Email{Subject: "Hi", Text: text}.Payload()
		return notifyq.Delivery{Recipient: "ann@example.test", Payload: payload}
	}
	s.Request = func(_ *http.Request, raw []byte) Request {
		var b body
		_ = json.Unmarshal(raw, &b)
		return Request{Key: b.Key, Recipient: b.To.Email, Text: b.Text, Email: &b.Email}
	}
	return s
}

func TestBrokenEmailProvidersAreCaught(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	drops := func(header string) emailMistake {
		return func(m *message.OutgoingEmail, _ notifyq.Delivery) { delete(m.Headers, header) }
	}
	expect := func(s HTTPService, name, want string) {
		checks := emailChecks()
		i := slices.IndexFunc(checks, func(check providerCheck) bool { return check.name == name })
		require.ErrorContains(t, checks[i].run(t.Context(), s.Open(t), defaultLimits()).joinedError(), want)
	}

	none := func(*message.OutgoingEmail, notifyq.Delivery) {}
	require.Empty(t, failedChecks(t, emailService(true, none).Open, "Email"))

	expect(emailService(false, none), "EmailHasAnAllowedSender", "which Delivery.Senders allows")
	expect(emailService(false, none), "EmailHasAnAllowedSender", "not in Delivery.Senders")

	mistakes := map[string]map[string]emailMistake{
		"EmailHasAnAllowedSender": {
			"has no sender": func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.From = message.Address{} },
			"without an allow-list": func(m *message.OutgoingEmail, d notifyq.Delivery) {
				requested, _ := message.ParseEmail(d.Payload)
				m.From = requested.From
			},
		},
		"EmailRecipientMayHaveAName": {
			"the recipient's address": func(m *message.OutgoingEmail, d notifyq.Delivery) { m.To.Email = d.Recipient },
		},
		"EmailKeepsHeaders": {
			"List-Unsubscribe is":      drops("List-Unsubscribe"),
			"List-Unsubscribe-Post is": drops("List-Unsubscribe-Post"),
			"X-Order is":               drops("X-Order"),
		},
		"EmailKeepsSubject": {`"subject" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Subject = "" }},
		"EmailKeepsHTML": {
			`"html" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.HTML = "" },
			`"html" must arrive`: func(m *message.OutgoingEmail, _ notifyq.Delivery) {
				if m.Text == "" {
					m.HTML = ""
				}
			},
		},
		"EmailKeepsTextBesideHTML": {
			`"text" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) {
				if m.HTML != "" {
					m.Text = ""
				}
			},
		},
		"EmailKeepsReplyTo":     {`"replyTo" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.ReplyTo = nil }},
		"EmailKeepsCc":          {`"cc" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Cc = nil }},
		"EmailKeepsBcc":         {`"bcc" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Cc = append(m.Cc, m.Bcc...) }},
		"EmailKeepsAttachments": {`"attachments" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Attachments = nil }},
		"EmailKeepsTemplate":    {`"template" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Template = nil }},
		"EmailKeepsInlineImages": {
			`"contentId" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) {
				for i := range m.Attachments {
					m.Attachments[i].ContentID = ""
				}
			},
		},
	}
	for _, check := range emailChecks() {
		require.NotEmpty(t, mistakes[check.name], check.name)
		for want, mistake := range mistakes[check.name] {
			expect(emailService(true, mistake), check.name, want)
		}
	}
}
