package render

import (
	"bytes"
	"encoding/base64"
	"errors"
	"io"
	"mime"
	mimemultipart "mime/multipart"
	"mime/quotedprintable"
	"net/mail"
	"net/textproto"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
)

// outline describes the MIME tree of a part, and collects the decoded base64 parts by type.
func outline(t *testing.T, header textproto.MIMEHeader, content io.Reader, decoded map[string]string) string {
	base, params, err := mime.ParseMediaType(header.Get("Content-Type"))
	require.NoError(t, err)
	if header.Get("Content-Transfer-Encoding") == "base64" {
		b, err := io.ReadAll(base64.NewDecoder(base64.StdEncoding, content))
		require.NoError(t, err)
		decoded[header.Get("Content-Type")] = string(b)
	}
	if params["boundary"] == "" {
		return base
	}
	var children []string
	for reader := mimemultipart.NewReader(content, params["boundary"]); ; {
		child, err := reader.NextPart()
		if errors.Is(err, io.EOF) {
			return strings.TrimPrefix(base, "multipart/") + "(" + strings.Join(children, " ") + ")"
		}
		require.NoError(t, err)
		children = append(children, outline(t, child.Header, child, decoded))
	}
}

func TestInvitation(t *testing.T) {
	t.Parallel()
	const calendar = "BEGIN:VCALENDAR\r\nMETHOD:REQUEST\r\nEND:VCALENDAR\r\n"
	raw, err := message.Email{Subject: "s", Text: "t", HTML: "h", Bcc: []message.Address{{Email: "hidden@x.test"}}, Attachments: []message.Attachment{
		{Name: "a.PNG", Content: []byte("png"), ContentID: "logo"}, {Name: "a.ics", Type: "text/calendar", Content: []byte(calendar)},
	}}.Payload()
	require.NoError(t, err)
	for legacy, want := range map[bool]string{
		false: "mixed(alternative(text/plain related(text/html image/png) text/calendar) text/calendar)",
		true:  "mixed(related(alternative(text/plain text/html) application/octet-stream) text/calendar)",
	} {
		m, err := email.PrepareForSMTP(notifyq.Delivery{Recipient: "a@x.test", Payload: raw, Legacy: legacy}, email.Sender{})
		require.NoError(t, err)
		rendered := Message("id@x.test", m)
		require.NotContains(t, string(rendered), "hidden")
		parsed, err := mail.ReadMessage(bytes.NewReader(rendered))
		require.NoError(t, err)
		decoded := map[string]string{}
		require.Equal(t, want, outline(t, textproto.MIMEHeader(parsed.Header), parsed.Body, decoded))
		if !legacy {
			require.Equal(t, calendar, decoded["text/calendar; charset=UTF-8; method=REQUEST"])
			require.Equal(t, calendar, decoded[`text/calendar; method=REQUEST; name="a.ics"`])
		}
	}
}

// FuzzDisplayName checks that a name stays text and cannot add an address or overflow a line.
func FuzzDisplayName(f *testing.F) {
	for _, seed := range []string{"Lee, Ann", `a" <b@x.test>, "c`, `ü\`, "=?utf-8?q?x?=", strings.Repeat("ü", 160), strings.Repeat(`"`, 320)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if !mailaddr.IsHeaderSafe(name) || len(name) > 320 || strings.Join(strings.Fields(name), " ") != name {
			return
		}
		a := message.Address{Name: name, Email: "a@x.test"}
		two := []message.Address{a, a}
		rendered := Message("id@x.test", email.Message{To: a, Email: message.Email{From: a, Cc: two, ReplyTo: two, Text: "t"}})
		for line := range bytes.Lines(rendered) {
			require.LessOrEqual(t, len(line), 1000)
			if bytes.Contains(line, []byte("=?")) { // RFC 2047
				require.LessOrEqual(t, len(line), 76+len("\r\n"), "%s", line)
			}
		}
		parsed, err := mail.ReadMessage(bytes.NewReader(rendered))
		require.NoError(t, err)
		cc, err := parsed.Header.AddressList("Cc")
		require.NoError(t, err)
		require.Equal(t, []*mail.Address{{Name: name, Address: a.Email}, {Name: name, Address: a.Email}}, cc)
	})
}

func TestHTMLKeepsItsLineBreaks(t *testing.T) {
	t.Parallel()
	full := strings.Repeat("x", lineLength-1)
	for html, want := range map[string]string{"<p>a</p> ": "<p>a</p> ", full: full, "a\ré\nb\r\n": "a\r\né\r\nb\r\n"} {
		_, encoded, _ := strings.Cut(string(Message("id@x.test", email.Message{Email: message.Email{HTML: html}})), "\r\n\r\n")
		require.True(t, strings.HasSuffix(encoded, "\r\n"), "SMTP would add a line break")
		got, err := io.ReadAll(quotedprintable.NewReader(strings.NewReader(encoded)))
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
}

func TestAttachedEmail(t *testing.T) {
	t.Parallel()
	attach := func(content string) string {
		files := []message.Attachment{{Name: "a.eml", Type: "message/rfc822", Content: []byte(content)}}
		return string(Message("id@x.test", email.Message{Email: message.Email{Text: "t", Attachments: files}}))
	}
	const inner = "Subject: inner\r\n\r\nHi\r\n"
	require.Contains(t, attach(inner), "message/rfc822; name=\"a.eml\"\r\nContent-Transfer-Encoding: 7bit\r\n\r\n"+inner+"\r\n--")
	for _, rest := range []string{"é", "\n.\n", "\r", "\x00", strings.Repeat("x", 999)} {
		require.Contains(t, attach(inner+rest), "application/octet-stream; name=\"a.eml\"\r\nContent-Transfer-Encoding: base64")
	}
}

// Some parsers, such as Python's, show a space between the encoded words of a name.
func TestALongNameIsSplitBetweenItsWords(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][]string{
		"株式会社サンプル":                  {"株式会社サンプル"},
		"Служба поддержки магазина": {"Служба поддержки ", "магазина"},
	} {
		var got []string
		for word := range strings.FieldsSeq(strings.TrimSuffix(Address(message.Address{Name: name, Email: "a@x.test"}), "<a@x.test>")) {
			decoded, err := new(mime.WordDecoder).Decode(word)
			require.NoError(t, err)
			got = append(got, decoded)
		}
		require.Equal(t, want, got)
	}
}
