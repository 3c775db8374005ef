package vendorsdk

import (
	"bytes"
	"net/http"
	"testing"

	client "github.com/resend/resend-go/v3"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/resend"
)

func TestResend(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := resend.New(resend.Config{Key: "re_123", From: from, URL: r.URL})
	require.NoError(t, err)
	theirs := client.NewCustomClient(r.client(), "re_123")
	common := client.SendEmailRequest{
		From: from, To: []string{"ann@example.test"}, Tags: []client.Tag{{Name: "notifyq", Value: key.String()}},
	}
	whole, filled := common, common
	whole.Subject = "Grüße"
	whole.Text = "Hello"
	whole.Html = "<p>Hello</p>"
	whole.ReplyTo = "help@shop.example"
	whole.Headers = map[string]string{"X-Order": "7"}
	whole.Attachments = []*client.Attachment{
		{Filename: "a.pdf", ContentType: "application/pdf", Content: []byte("hi")},
		{Filename: "b.png", ContentType: "image/png", Content: []byte("hi"), ContentId: "logo"},
	}
	filled.Subject = "for SMTP"
	filled.Template = &client.EmailTemplate{Id: "welcome", Variables: map[string]any{"name": "Ann"}}
	accepted := response{Status: 200, Body: `{"id":"49a3999c"}`}
	for payload, message := range map[string]client.SendEmailRequest{mail: whole, templated: filled} {
		var id string
		want := r.sent(accepted, func() {
			receipt, err := theirs.Emails.SendWithOptions(t.Context(), &message, &client.SendEmailOptions{IdempotencyKey: key.String()})
			require.NoError(t, err)
			id = receipt.Id
		})
		got, outcome := r.deliver(ours, "ann@example.test", payload, accepted)
		want.Body = bytes.ReplaceAll(want.Body, []byte("[104,105]"), []byte(`"aGk="`)) // Resend accepts byte arrays or base64
		same(t, want, got, "Authorization", "Content-Type", "Idempotency-Key")
		require.Equal(t, resend.DefaultURL, "https://"+want.Host)
		require.Equal(t, id, outcome)
	}

	batch := response{Status: 200, Body: `{"data":[{"id":"a"},{"id":"b"}]}`}
	filled.Cc, filled.Bcc = []string{"cc@example.test"}, []string{"bcc@example.test"}
	same(t, r.sent(batch, func() {
		options := &client.BatchSendEmailOptions{BatchValidation: "permissive"}
		_, err := theirs.Batch.SendWithOptions(t.Context(), []*client.SendEmailRequest{&filled, &filled}, options)
		require.NoError(t, err)
	}), r.deliverTwice(ours, copied, batch), "Authorization", "X-Batch-Validation")

	failed := response{Status: 422, Body: `{"statusCode":422,"name":"validation_error","message":"No such thing"}`}
	r.sent(failed, func() {
		_, err := theirs.Emails.Send(&whole)
		require.ErrorContains(t, err, "No such thing")
	})
	_, outcome := r.deliver(ours, "ann@example.test", mail, failed)
	require.Equal(t, "resend: 422 Unprocessable Entity: validation_error: No such thing", outcome)

	failed = response{Status: 429, Header: http.Header{"Retry-After": {"3"}}, Body: `{"statusCode":429,"name":"rate_limit_exceeded","message":"Slow down"}`}
	r.sent(failed, func() {
		_, err := theirs.Emails.Send(&whole)
		var limited *client.RateLimitError
		require.ErrorAs(t, err, &limited)
		require.Equal(t, "3", limited.RetryAfter)
	})
}
