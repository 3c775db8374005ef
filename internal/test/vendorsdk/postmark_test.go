package vendorsdk

import (
	"strconv"
	"testing"

	client "github.com/mrz1836/postmark"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/postmark"
)

func TestPostmark(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := postmark.New(postmark.Config{Token: "t0ken", From: from, Stream: "orders", URL: r.URL})
	require.NoError(t, err)
	theirs := client.NewClient("t0ken", "")
	theirs.HTTPClient = r.client()
	whole := client.Email{
		From: from, To: "ann@example.test", Subject: "Grüße", TextBody: "Hello", HTMLBody: "<p>Hello</p>", ReplyTo: "help@shop.example",
		Headers: []client.Header{{Name: "X-Order", Value: "7"}}, MessageStream: "orders", Metadata: map[string]string{"notifyq": key.String()},
		Attachments: []client.Attachment{
			{Name: "a.pdf", ContentType: "application/pdf", Content: "aGk="},
			{Name: "b.png", ContentType: "image/png", Content: "aGk=", ContentID: "cid:logo"},
		},
	}
	filled := client.TemplatedEmail{
		From: from, To: "ann@example.test", MessageStream: "orders", Metadata: map[string]any{"notifyq": key.String()},
		TemplateAlias: "welcome", TemplateModel: map[string]any{"name": "Ann"},
	}
	accepted := response{Status: 200, Body: `{"To":"ann@example.test","MessageID":"b7bc2f4a","ErrorCode":0,"Message":"OK"}`}
	for payload, send := range map[string]func() (client.EmailResponse, error){
		mail:      func() (client.EmailResponse, error) { return theirs.SendEmail(t.Context(), whole) },
		templated: func() (client.EmailResponse, error) { return theirs.SendTemplatedEmail(t.Context(), filled) },
	} {
		var id string
		want := r.sent(accepted, func() {
			receipt, err := send()
			require.NoError(t, err)
			id = receipt.MessageID
		})
		got, outcome := r.deliver(ours, "ann@example.test", payload, accepted)
		same(t, want, got, "X-Postmark-Server-Token", "Content-Type")
		require.Equal(t, postmark.DefaultURL, "https://"+want.Host)
		require.Equal(t, id, outcome)
	}

	batch := response{Status: 200, Body: "[" + accepted.Body + "," + accepted.Body + "]"}
	filled.Cc, filled.Bcc = "cc@example.test", "bcc@example.test"
	same(t, r.sent(batch, func() {
		_, err := theirs.SendTemplatedEmailBatch(t.Context(), []client.TemplatedEmail{filled, filled})
		require.NoError(t, err)
	}), r.deliverTwice(ours, copied, batch), "X-Postmark-Server-Token")
	same(t, r.sent(batch, func() {
		_, err := theirs.SendEmailBatch(t.Context(), []client.Email{whole, whole})
		require.NoError(t, err)
	}), r.deliverTwice(ours, mail, batch))

	failed := response{Status: 422, Body: `{"ErrorCode":406,"Message":"You tried to send to a recipient that has been marked as inactive."}`}
	var refused client.APIError
	r.sent(failed, func() {
		_, err := theirs.SendEmail(t.Context(), whole)
		require.ErrorAs(t, err, &refused)
	})
	_, outcome := r.deliver(ours, "ann@example.test", mail, failed)
	require.Equal(t, "postmark: 422 Unprocessable Entity: "+strconv.FormatInt(refused.ErrorCode, 10)+": "+refused.Message, outcome)
}
