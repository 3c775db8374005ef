package vendortest

import (
	"bytes"
	"encoding/base64"
	"io"
	"mime"
	"mime/multipart"
	"mime/quotedprintable"
	"net/mail"
	"net/textproto"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/message"
)

// ReadEmail parses a MIME message as a mail client would. Bcc gets the envelope's recipients that no header names.
func ReadEmail(raw []byte, envelope []string) (*message.Email, error) {
	m, err := mail.ReadMessage(bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}

	e := &message.Email{
		Subject: m.Header.Get("Subject"),
		Cc:      addresses(m.Header, "Cc"),
		ReplyTo: addresses(m.Header, "Reply-To"),
		Headers: map[string]string{},
	}
	for _, from := range addresses(m.Header, "From") {
		e.From = from
	}
	for name := range m.Header {
		e.Headers[name] = m.Header.Get(name)
	}

	named := slices.Concat(addresses(m.Header, "To"), e.Cc, addresses(m.Header, "Bcc"))
	for _, recipient := range envelope {
		if !slices.ContainsFunc(named, func(a message.Address) bool { return a.Email == recipient }) {
			e.Bcc = append(e.Bcc, message.Address{Email: recipient})
		}
	}

	return e, readPart(e, textproto.MIMEHeader(m.Header), m.Body)
}

func addresses(header mail.Header, name string) []message.Address {
	parsed, _ := header.AddressList(name) // a missing or malformed header has none

	var list []message.Address
	for _, a := range parsed {
		list = append(list, message.Address{Name: a.Name, Email: a.Address})
	}
	return list
}

func readPart(e *message.Email, header textproto.MIMEHeader, body io.Reader) error {
	mediaType, params, err := mime.ParseMediaType(header.Get("Content-Type"))
	if err != nil {
		return err
	}
	if strings.HasPrefix(mediaType, "multipart/") {
		return readParts(e, multipart.NewReader(body, params["boundary"]))
	}

	switch header.Get("Content-Transfer-Encoding") {
	case "base64":
		body = base64.NewDecoder(base64.StdEncoding, body)
	case "quoted-printable":
		body = quotedprintable.NewReader(body)
	}

	content, err := io.ReadAll(body)
	if err != nil {
		return err
	}

	switch {
	case header.Get("Content-Disposition") != "":
		_, file, _ := mime.ParseMediaType(header.Get("Content-Disposition")) // a malformed header has no name
		id := strings.Trim(header.Get("Content-Id"), "<>")
		e.Attachments = append(e.Attachments, message.Attachment{Name: file["filename"], Content: content, ContentID: id})
	case mediaType == "text/html":
		e.HTML = string(content)
	default:
		e.Text = strings.ReplaceAll(string(content), "\r\n", "\n")
	}
	return nil
}

func readParts(e *message.Email, parts *multipart.Reader) error {
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { //nolint:errorlint // a wrapped EOF means a truncated message
			return nil
		}
		if err != nil {
			return err
		}

		if err := readPart(e, part.Header, part); err != nil {
			return err
		}
	}
}
