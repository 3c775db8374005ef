package notifyqtest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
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

// ReadMIME returns the Request of a vendor that takes a MIME message, such as one from rawemail.Render. recipients is the
// envelope: bare addresses, starting with the job's recipient.
//
// Key is the part of the Message-ID before the @. Email.Cc has only the addresses that are also in the envelope. Email.Bcc has
// the envelope's addresses that no header names, so a Bcc header fails the suite. Text is read as UTF-8, with "\n" for each CRLF.
func ReadMIME(data []byte, recipients []string) (Request, error) {
	if len(recipients) == 0 {
		return Request{}, errors.New("notifyqtest: the envelope has no recipients")
	}

	e, err := readEmail(data, recipients)
	if err != nil {
		return Request{}, fmt.Errorf("notifyqtest: invalid MIME message: %w", err)
	}

	key, _, _ := strings.Cut(strings.Trim(e.Headers["Message-Id"], "<>"), "@")
	return Request{Key: key, Recipient: recipients[0], Text: e.Text, Email: e}, nil
}

func readEmail(data []byte, envelope []string) (*message.Email, error) {
	m, err := mail.ReadMessage(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}

	subject, err := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if err != nil {
		return nil, err
	}

	e := &message.Email{
		Subject: subject,
		ReplyTo: addresses(m.Header, "Reply-To"),
		Headers: map[string]string{},
	}
	for _, from := range addresses(m.Header, "From") {
		e.From = from
	}
	for name := range m.Header {
		e.Headers[name] = m.Header.Get(name)
	}

	readCopies(e, m.Header, envelope)
	return e, readPart(e, textproto.MIMEHeader(m.Header), m.Body)
}

// readCopies starts from the envelope, because a header alone delivers nothing.
func readCopies(e *message.Email, header mail.Header, envelope []string) {
	cc := addresses(header, "Cc")
	others := slices.Concat(addresses(header, "To"), addresses(header, "Bcc"))

	for _, recipient := range envelope {
		unquoted := strings.ReplaceAll(recipient, `"`, "") // as net/mail returns it
		matches := func(a message.Address) bool { return a.Email == unquoted }

		if i := slices.IndexFunc(cc, matches); i >= 0 {
			e.Cc = append(e.Cc, message.Address{Name: cc[i].Name, Email: recipient})
		} else if !slices.ContainsFunc(others, matches) {
			e.Bcc = append(e.Bcc, message.Address{Email: recipient})
		}
	}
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
	mediaType, params, err := mime.ParseMediaType(cmp.Or(header.Get("Content-Type"), "text/plain"))
	if err != nil {
		return err
	}
	if strings.HasPrefix(mediaType, "multipart/") {
		return readParts(e, multipart.NewReader(body, params["boundary"]))
	}

	switch strings.ToLower(header.Get("Content-Transfer-Encoding")) {
	case "base64":
		body = base64.NewDecoder(base64.StdEncoding, body)
	case "quoted-printable":
		body = quotedprintable.NewReader(body)
	}

	content, err := io.ReadAll(body)
	if err != nil {
		return err
	}

	disposition, file, _ := mime.ParseMediaType(header.Get("Content-Disposition")) // a missing or malformed header has no name
	switch {
	case disposition == "attachment" || file["filename"] != "":
		e.Attachments = append(e.Attachments, message.Attachment{
			Name:      file["filename"],
			Type:      mediaType,
			Content:   content,
			ContentID: strings.Trim(header.Get("Content-Id"), "<>"),
		})
	case mediaType == "text/html":
		e.HTML = strings.ReplaceAll(string(content), "\r\n", "\n")
	case mediaType == "text/plain":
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
