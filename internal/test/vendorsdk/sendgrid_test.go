package vendorsdk

import (
	"net/http"
	"testing"

	"github.com/sendgrid/rest"
	client "github.com/sendgrid/sendgrid-go"
	message "github.com/sendgrid/sendgrid-go/helpers/mail"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/sendgrid"
)

func TestSendGrid(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := sendgrid.New(sendgrid.Config{Key: "SG.123", From: from, URL: r.URL})
	require.NoError(t, err)
	theirs := rest.Client{HTTPClient: r.client()}
	begin := func() (*message.SGMailV3, *message.Personalization) {
		m, person := message.NewV3Mail(), message.NewPersonalization()
		m.SetFrom(message.NewEmail("Shop", "no-reply@shop.example"))
		person.AddTos(message.NewEmail("", "ann@example.test"))
		person.SetCustomArg("notifyq", key.String())
		return m.AddPersonalizations(person), person
	}
	whole, _ := begin()
	whole.Subject = "Grüße"
	whole.AddContent(message.NewContent("text/plain", "Hello"), message.NewContent("text/html", "<p>Hello</p>"))
	whole.SetReplyTo(message.NewEmail("", "help@shop.example")).SetHeader("X-Order", "7")
	whole.AddAttachment(
		message.NewAttachment().SetFilename("a.pdf").SetType("application/pdf").SetContent("aGk=").SetDisposition("attachment"),
		message.NewAttachment().SetFilename("b.png").SetType("image/png").SetContent("aGk=").SetDisposition("inline").SetContentID("logo"),
	)
	filled, person := begin()
	person.AddCCs(message.NewEmail("", "cc@example.test"))
	person.AddBCCs(message.NewEmail("", "bcc@example.test"))
	filled.SetTemplateID("welcome")
	person.SetDynamicTemplateData("name", "Ann")

	accepted := response{Status: 202, Header: http.Header{"X-Message-Id": {"14c5d75ce93"}}}
	for payload, m := range map[string]*message.SGMailV3{mail: whole, copied: filled} {
		var id string
		want := r.sent(accepted, func() {
			call := client.NewSendClient("SG.123").Request
			call.Body = message.GetRequestBody(m)
			receipt, err := theirs.SendWithContext(t.Context(), call)
			require.NoError(t, err)
			id = http.Header(receipt.Headers).Get("X-Message-Id")
		})
		got, outcome := r.deliver(ours, "ann@example.test", payload, accepted)
		same(t, want, got, "Authorization", "Content-Type")
		require.Equal(t, sendgrid.DefaultURL, "https://"+want.Host)
		require.Equal(t, id, outcome)
	}
}
