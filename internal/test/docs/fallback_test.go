package docs_test

import (
	"context"
	"time"

	"github.com/notifyq/notifyq"
)

// The snippets of docs/guides/fallback.md.
func _(ctx context.Context, client *notifyq.Client, deviceToken, phone string, push, sms []byte, op notifyq.Operation) error {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "table-ready-1042",
		Channel:        notifyq.ChannelPush,
		Recipient:      deviceToken,
		Payload:        push,
		Fallback: &notifyq.Fallback{
			After:     30 * time.Second,
			Channel:   notifyq.ChannelSMS,
			Recipient: phone,
			Payload:   sms,
		},
	})
	if err == nil {
		err = client.Policies().Update(ctx, "login", func(p *notifyq.Policy) { p.Essential, p.FallbackOnUndelivered = true, time.Minute }, op)
	}
	return err
}

// The snippet of docs/guides/sensitive.md.
func _(ctx context.Context, client *notifyq.Client, loginID, phone string, sms []byte, codeExpiresAt time.Time) error {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "login-" + loginID,
		Channel:        notifyq.ChannelSMS,
		Recipient:      phone,
		Payload:        sms,
		Priority:       notifyq.PriorityHigh,
		ExpiresAt:      codeExpiresAt,
		Sensitive:      true,
	})
	return err
}
