package rawemail_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/mail"
	"net/textproto"
	"regexp"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/email/render"
	"github.com/notifyq/notifyq/providers/rawemail"
	"github.com/notifyq/notifyq/reports"
)

var shop = message.Address{Name: "Müller & Söhne", Email: "orders@shop.example"}

func fullEmail() message.Email {
	return message.Email{
		Cc:      []message.Address{{Name: "李, 明", Email: "li@bücher.example"}},
		Bcc:     []message.Address{{Name: "Hidden", Email: "hidden@shop.example"}},
		ReplyTo: []message.Address{{Email: "help@shop.example"}},
		Subject: "Grüße 😀",
		Text:    "Grüße",
		HTML:    `<img src="cid:logo">`,
		Headers: map[string]string{"X-Order": "42"},
		Attachments: []message.Attachment{
			{Name: "logo.png", Content: []byte("\x89PNG\x00"), ContentID: "logo"},
			{Name: "Übersicht.csv", Content: []byte("größe,1")},
		},
	}
}

func compose(t *testing.T, e message.Email) (notifyq.Delivery, message.OutgoingEmail) {
	t.Helper()
	payload, err := e.Payload()
	require.NoError(t, err)

	d := notifyq.Delivery{
		Key:            uuid.Must(uuid.NewV7()),
		Recipient:      "Zoë <zoe@example.com>",
		Payload:        payload,
		UnsubscribeURL: "https://shop.example/unsubscribe/abc",
	}
	composed, err := message.ComposeEmail(d, shop, nil)
	require.NoError(t, err)
	return d, composed
}

func mustRender(t *testing.T, d notifyq.Delivery, m message.OutgoingEmail) (rawemail.Message, *mail.Message) {
	t.Helper()
	raw, err := rawemail.Render(d, m)
	require.NoError(t, err)

	parsed, err := mail.ReadMessage(bytes.NewReader(raw.Data))
	require.NoError(t, err)
	return raw, parsed
}

// leaves describes each part that is not a container.
func leaves(t *testing.T, header textproto.MIMEHeader, body io.Reader) []string {
	mediaType, params, err := mime.ParseMediaType(header.Get("Content-Type"))
	require.NoError(t, err)

	if params["boundary"] == "" {
		if header.Get("Content-Transfer-Encoding") == "base64" {
			body = base64.NewDecoder(base64.StdEncoding, body)
		}
		content, err := io.ReadAll(body)
		require.NoError(t, err)

		disposition, file, _ := mime.ParseMediaType(header.Get("Content-Disposition"))
		return []string{strings.Join([]string{mediaType, disposition, file["filename"], header.Get("Content-Id"), string(content)}, "|")}
	}

	var found []string
	for parts := multipart.NewReader(body, params["boundary"]); ; {
		part, err := parts.NextPart()
		if errors.Is(err, io.EOF) {
			return found
		}
		require.NoError(t, err)
		found = append(found, leaves(t, part.Header, part)...)
	}
}

func TestEveryPartArrivesAndBccIsOnlyInTheEnvelope(t *testing.T) {
	t.Parallel()
	d, composed := compose(t, fullEmail())
	raw, parsed := mustRender(t, d, composed)

	require.Equal(t, "orders@shop.example", raw.Sender)
	require.Equal(t, []string{"zoe@example.com", "li@xn--bcher-kva.example", "hidden@shop.example"}, raw.Recipients)
	require.NotRegexp(t, `(?i)hidden|bcc:|[^\x00-\x7f]`, string(raw.Data))

	for name, want := range map[string]mail.Address{
		"From":     {Name: "Müller & Söhne", Address: "orders@shop.example"},
		"To":       {Name: "Zoë", Address: "zoe@example.com"},
		"Cc":       {Name: "李, 明", Address: "li@xn--bcher-kva.example"},
		"Reply-To": {Address: "help@shop.example"},
	} {
		got, err := parsed.Header.AddressList(name)
		require.NoError(t, err)
		require.Equal(t, []*mail.Address{&want}, got)
	}

	subject, err := new(mime.WordDecoder).DecodeHeader(parsed.Header.Get("Subject"))
	require.NoError(t, err)
	require.Equal(t, "Grüße 😀", subject)
	require.Equal(t, "42", parsed.Header.Get("X-Order"))

	require.Equal(t, []string{
		"text/plain||||Grüße",
		`text/html||||<img src="cid:logo">`,
		"image/png|inline|logo.png|<logo>|\x89PNG\x00",
		"text/csv|attachment|Übersicht.csv||größe,1",
	}, leaves(t, textproto.MIMEHeader(parsed.Header), parsed.Body))
}

func TestBytesMatchThoseOfTheBuiltInProviders(t *testing.T) {
	t.Parallel()
	varying := regexp.MustCompile(`(?m)^Date: .*|(boundary=|^--)[A-Z2-7]{26}`)

	e := fullEmail()
	e.Cc = nil // which adds the unsubscribe headers
	e.Attachments = append(e.Attachments,
		message.Attachment{Name: "a.ics", Content: []byte("METHOD:REQUEST\r\nSUMMARY:Café\r\n")},
		message.Attachment{Name: "b.txt", Type: "text/plain", Content: []byte("Café")},
		message.Attachment{Name: "c.eml", Type: "message/rfc822", Content: []byte("Subject: Hi\r\n\r\nHi")},
	)

	for _, legacy := range []bool{false, true} {
		d, _ := compose(t, e)
		d.Legacy = legacy
		composed, err := message.ComposeEmail(d, shop, nil)
		require.NoError(t, err)
		raw, _ := mustRender(t, d, composed)

		builtIn, err := email.PrepareForSMTP(d, email.Sender{From: mail.Address{Name: shop.Name, Address: shop.Email}})
		require.NoError(t, err)
		want := render.Message(d.Key.String()+"@shop.example", builtIn)
		require.Equal(t, varying.ReplaceAllString(string(want), ""), varying.ReplaceAllString(string(raw.Data), ""))
	}
}

func TestBounceOfAnyAttemptNamesTheJob(t *testing.T) {
	t.Parallel()
	d, composed := compose(t, fullEmail())

	for d.Attempt = 1; d.Attempt <= 2; d.Attempt++ {
		raw, parsed := mustRender(t, d, composed)
		require.Equal(t, "<"+d.Key.String()+"@shop.example>", parsed.Header.Get("Message-ID"))

		bounce := "From: MAILER-DAEMON@example.com\r\n" +
			"Content-Type: multipart/report; report-type=delivery-status; boundary=b\r\n\r\n" +
			"--b\r\nContent-Type: message/delivery-status\r\n\r\nReporting-MTA: dns; example.com\r\n\r\n" +
			"Final-Recipient: rfc822; zoe@example.com\r\nAction: failed\r\nStatus: 5.1.1\r\n\r\n" +
			"--b\r\nContent-Type: message/rfc822\r\n\r\n" + string(raw.Data) + "\r\n--b--\r\n"
		found, err := reports.ParseMail(strings.NewReader(bounce))
		require.NoError(t, err)
		require.Len(t, found, 1)
		require.Equal(t, d.Key, found[0].JobID)
	}
}

func TestInvalidEmailIsRefused(t *testing.T) {
	t.Parallel()
	const injected = "x\r\nBcc: eve@example.com"
	const control = "x\x00Bcc: eve@example.com"
	type outgoing = message.OutgoingEmail

	for _, c := range []struct {
		want   string
		change func(*outgoing)
	}{
		{"sender is required", func(m *outgoing) { *m = outgoing{} }},
		{"sender must", func(m *outgoing) { m.From.Name = control }},
		{"sender must", func(m *outgoing) { m.From.Email += injected }},
		{"sender must be ASCII", func(m *outgoing) { m.From.Email = "ève@shop.example" }},
		{"recipient must", func(m *outgoing) { m.To = message.Address{} }},
		{"recipient must", func(m *outgoing) { m.To.Name = control }},
		{"recipient must", func(m *outgoing) { m.To.Name = strings.Repeat("a", 1000) }},
		{"recipient must", func(m *outgoing) { m.To.Email += ", eve@example.com" }},
		{"payload: cc[0]", func(m *outgoing) { m.Cc[0].Name = control }},
		{"payload: bcc[0]", func(m *outgoing) { m.Bcc[0].Email += injected }},
		{"payload: replyTo[0]", func(m *outgoing) { m.ReplyTo[0].Email += injected }},
		{"payload: subject", func(m *outgoing) { m.Subject = control }},
		{"payload: subject", func(m *outgoing) { m.Subject = "" }},
		{"payload: text", func(m *outgoing) { m.Email = message.Email{From: shop, Subject: "Hi"} }},
		{"payload: html", func(m *outgoing) { m.HTML = "\xff" }},
		{"payload: template", func(m *outgoing) { m.Template = &message.Template{ID: "welcome"} }},
		{"payload: headers", func(m *outgoing) { m.Headers["X-Order"] = injected }},
		{"payload: headers", func(m *outgoing) { m.Headers[injected] = "1" }},
		{"payload: headers", func(m *outgoing) { m.Headers["bcc"] = "eve@example.com" }},
		{"payload: headers", func(m *outgoing) { m.Headers["Message-ID"] = "<1@example.com>" }},
		{"payload: headers", func(m *outgoing) { m.Headers["x-order"] = "43" }},
		{"payload: attachments[0].name", func(m *outgoing) { m.Attachments[0].Name = control }},
		{"payload: attachments[0].type", func(m *outgoing) { m.Attachments[0].Type += injected }},
		{"payload: attachments[0].contentId", func(m *outgoing) { m.Attachments[0].ContentID = injected }},
		{"payload: attachments[0].content", func(m *outgoing) { m.Attachments[0].Content = nil }},
		{"payload: attachments[0].content", func(m *outgoing) { m.Attachments[0].Content = []byte{} }},
	} {
		d, m := compose(t, fullEmail())
		c.change(&m)

		raw, err := rawemail.Render(d, m)
		require.ErrorContains(t, err, c.want)
		require.NotContains(t, err.Error(), "example")
		require.Zero(t, raw)

		ofSender := strings.HasPrefix(c.want, "sender")
		require.Equal(t, ofSender, notifyq.IsMisconfigured(err), err)
		require.Equal(t, !ofSender, notifyq.IsPermanent(err), err)
	}
}

func TestALineBreakInASubjectOrNameAddsNoHeader(t *testing.T) {
	t.Parallel()
	const injected = "x\r\nBcc: eve@example.com"
	d, m := compose(t, fullEmail())
	for _, text := range []*string{&m.From.Name, &m.To.Name, &m.Cc[0].Name, &m.Subject, &m.Attachments[0].Name} {
		*text = injected
	}

	raw, err := rawemail.Render(d, m)
	require.NoError(t, err)
	require.Contains(t, string(raw.Data), "Subject: x Bcc: eve@example.com\r\n")
	require.NotContains(t, string(raw.Data), "\nBcc")
	require.NotContains(t, raw.Recipients, "eve@example.com")
}

func TestDeliveryWithoutAKeyIsRefused(t *testing.T) {
	t.Parallel()
	_, composed := compose(t, fullEmail())

	_, err := rawemail.Render(notifyq.Delivery{}, composed)
	require.ErrorContains(t, err, "no key")
	require.True(t, notifyq.IsPermanent(err))
}

func TestProviderMayAddToTheEmail(t *testing.T) {
	t.Parallel()
	e := message.Email{Subject: "Hi", Text: "Hi", Headers: map[string]string{}}
	for i := range 20 {
		e.Headers[fmt.Sprint("X-", i)] = "1"
	}

	d, m := compose(t, e)
	m.Headers["X-ACME-Tag"] = "orders"
	m.Bcc = []message.Address{{Email: "ZOE@example.com"}, {Email: "archive@bücher.example"}}
	m.Attachments = []message.Attachment{{Name: `a"; b="c.pdf`, Content: []byte("%PDF")}}
	before, err := json.Marshal(m)
	require.NoError(t, err)

	raw, parsed := mustRender(t, d, m)
	require.Equal(t, []string{"zoe@example.com", "archive@xn--bcher-kva.example"}, raw.Recipients)
	require.Contains(t, string(raw.Data), "\r\nX-ACME-Tag: orders\r\n")
	require.Equal(t, "<"+d.UnsubscribeURL+">", parsed.Header.Get("List-Unsubscribe"))
	require.Contains(t, leaves(t, textproto.MIMEHeader(parsed.Header), parsed.Body), "application/pdf|attachment|a_; b=_c.pdf||%PDF")

	after, err := json.Marshal(m)
	require.NoError(t, err)
	require.Equal(t, before, after, "Render changed its argument")
}

func TestCheckRefusesWhatRenderCannotSend(t *testing.T) {
	t.Parallel()
	require.NoError(t, rawemail.Check([]byte(`{"subject": "Hi", "text": "Hello"}`)))
	require.ErrorContains(t, rawemail.Check([]byte(`{"text": "Hello"}`)), "subject")
	require.ErrorContains(t, rawemail.Check([]byte(`{"template": {"id": "welcome"}}`)), "template")
	require.ErrorContains(t, rawemail.Check([]byte(`{"subject": "Hi", "text": "Hello", "template": {"id": "welcome"}}`)), "template")
}
