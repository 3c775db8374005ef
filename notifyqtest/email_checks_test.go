package notifyqtest

import (
	"context"
	"encoding/json"
	"net/http"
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
	run := func(s HTTPService) error {
		return providerCheck{try: checkEmail}.run(t.Context(), s.Open(t), defaultLimits())
	}
	drops := func(header string) emailMistake {
		return func(m *message.OutgoingEmail, _ notifyq.Delivery) { delete(m.Headers, header) }
	}

	none := func(*message.OutgoingEmail, notifyq.Delivery) {}
	require.NoError(t, run(emailService(true, none)))

	err := run(emailService(false, none))
	require.ErrorContains(t, err, "which Delivery.Senders allows")
	require.ErrorContains(t, err, "not in Delivery.Senders")

	for want, mistake := range map[string]emailMistake{
		"List-Unsubscribe is":      drops("List-Unsubscribe"),
		"List-Unsubscribe-Post is": drops("List-Unsubscribe-Post"),
		"X-Order is":               drops("X-Order"),
		`"subject" must`:           func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Subject = "" },
		`"html" must`:              func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.HTML = "" },
		`"replyTo" must`:           func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.ReplyTo = nil },
		`"cc" must`:                func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Cc = nil },
		`"bcc" must`:               func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Cc = append(m.Cc, m.Bcc...) },
		`"attachments" must`:       func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Attachments = nil },
		`"template" must`:          func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.Template = nil },
		"has no sender":            func(m *message.OutgoingEmail, _ notifyq.Delivery) { m.From = message.Address{} },
		`"contentId" must`: func(m *message.OutgoingEmail, _ notifyq.Delivery) {
			for i := range m.Attachments {
				m.Attachments[i].ContentID = ""
			}
		},
		"the recipient's address": func(m *message.OutgoingEmail, d notifyq.Delivery) { m.To.Email = d.Recipient },
		"without an allow-list": func(m *message.OutgoingEmail, d notifyq.Delivery) {
			requested, _ := message.ParseEmail(d.Payload)
			m.From = requested.From
		},
	} {
		require.ErrorContains(t, run(emailService(true, mistake)), want)
	}
}
