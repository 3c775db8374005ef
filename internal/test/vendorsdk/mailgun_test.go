package vendorsdk

import (
	"io"
	"strings"
	"testing"

	client "github.com/mailgun/mailgun-go/v4"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/mailgun"
)

func TestMailgun(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := mailgun.New(mailgun.Config{Key: "key-123", Domain: "mg.shop.example", From: from, URL: r.URL})
	require.NoError(t, err)
	theirs := client.NewMailgun("mg.shop.example", "key-123")
	theirs.SetClient(r.client())

	whole := client.NewMessage(from, "Grüße", "Hello", "ann@example.test")
	whole.SetHTML("<p>Hello</p>")
	whole.SetReplyTo("help@shop.example")
	whole.AddHeader("X-Order", "7")
	whole.AddBufferAttachment("a.pdf", []byte("hi"))
	whole.AddReaderInline("logo", io.NopCloser(strings.NewReader("hi")))
	filled := client.NewMessage(from, "for SMTP", "", "ann@example.test")
	filled.AddCC("cc@example.test")
	filled.AddBCC("bcc@example.test")
	filled.SetTemplate("welcome")
	require.NoError(t, filled.AddTemplateVariable("name", "Ann"))

	const withLogo = `{"subject":"Logo","html":"<img src=cid:logo@shop.example.com>",
		"attachments":[{"name":"b.png","content":"aGk=","contentId":"logo@shop.example.com"}]}`
	renamed := client.NewMessage(from, "Logo", "", "ann@example.test")
	renamed.SetHTML("<img src=cid:logo_shop_example_com.png>")
	renamed.AddReaderInline("logo_shop_example_com.png", io.NopCloser(strings.NewReader("hi")))

	accepted := response{Status: 200, Body: `{"id":"<20111114174239.25659.5817@samples.mailgun.org>","message":"Queued. Thank you."}`}
	for payload, m := range map[string]*client.Message{mail: whole, copied: filled, withLogo: renamed} {
		require.NoError(t, m.AddVariable("notifyq", key.String()))
		var id string
		want := r.sent(accepted, func() {
			_, id, err = theirs.Send(t.Context(), m)
			require.NoError(t, err)
		})
		got, outcome := r.deliver(ours, "ann@example.test", payload, accepted)
		// Mailgun accepts template variables under either name.
		want.Body = []byte(strings.Replace(string(want.Body), "h:X-Mailgun-Variables", "t:variables", 1))
		same(t, want, got, "Authorization")
		require.Equal(t, mailgun.DefaultURL, "https://"+want.Host)
		require.Equal(t, strings.Trim(id, "<>"), outcome)
	}
}
