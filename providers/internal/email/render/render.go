// Package render builds MIME messages for providers that send raw email. It encodes every part directly into one buffer,
// so a large attachment is copied only once.
package render

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"maps"
	"mime"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
)

const (
	lineLength = 76
	// base64LineBytes is the input that fills one line.
	base64LineBytes = lineLength / 4 * 3
)

// Message renders m with CRLF line endings and without a Bcc header. id is the Message-ID without angle brackets.
func Message(id string, m email.Message) []byte {
	return Append(make([]byte, 0, estimateSize(m)), id, m) // slices.Grow allocates twice under the race detector
}

// Append is like [Message], but appends to buf.
func Append(buf []byte, id string, m email.Message) []byte {
	b := bytes.NewBuffer(slices.Grow(buf, estimateSize(m)))
	writeFolded(b, "Date", time.Now().Format(time.RFC1123Z))
	writeFolded(b, "Message-ID", "<"+id+">")
	writeFolded(b, "From", addressList(m.From))
	writeFolded(b, "To", addressList(m.To))
	writeFolded(b, "Cc", addressList(m.Cc...))
	writeFolded(b, "Reply-To", addressList(m.ReplyTo...))
	writeFolded(b, "Subject", encodeHeader(m.Subject))
	b.WriteString("Auto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n")

	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		b.WriteString(name + ": " + m.Headers[name] + "\r\n")
	}

	writeBody := body(m)
	writeBody(b)
	if m.HTML != "" && !m.Legacy && !bytes.HasSuffix(b.Bytes(), []byte("\r\n")) {
		b.WriteString("=\r\n") // a soft line break, so that SMTP's final CRLF does not become part of the HTML
	}

	return b.Bytes()
}

func estimateSize(m email.Message) int {
	const headerBytes = 1024
	size := headerBytes + (len(m.Text)+len(m.HTML))*5/4
	invitation, _ := m.Invitation()
	for _, a := range append(slices.Clip(m.Attachments), invitation) {
		size += headerBytes + len(a.Content)/base64LineBytes*(lineLength+2)
	}
	return size + size/64
}

// part writes a MIME entity: its content headers, an empty line and its content.
type part func(*bytes.Buffer)

func body(m email.Message) part {
	var texts, inline, files []part
	if m.Text != "" {
		texts = append(texts, text("text/plain", m.Text))
	}
	if m.HTML != "" {
		texts = append(texts, text("text/html", m.HTML))
	}

	for _, a := range m.Attachments {
		if a.ContentID != "" {
			inline = append(inline, file("inline", a, &m))
		} else {
			files = append(files, file("attachment", a, &m))
		}
	}

	if invitation, ok := m.Invitation(); ok {
		// Outlook looks for the calendar among the top-level alternatives. Other clients use the attached copy.
		last := len(texts) - 1
		texts[last] = multipart("related", texts[last], inline)
		inline = nil
		texts = append(texts, binary(invitation.Type, invitation, &m))
	}

	alternatives := multipart("alternative", texts[0], texts[1:])
	related := multipart("related", alternatives, inline)
	return multipart("mixed", related, files)
}

// multipart combines parts. If there is only the first, it needs no container.
func multipart(subtype string, first part, rest []part) part {
	if len(rest) == 0 {
		return first
	}

	return func(b *bytes.Buffer) {
		boundary := rand.Text()
		b.WriteString("Content-Type: multipart/" + subtype + ";\r\n boundary=" + boundary + "\r\n")

		for _, write := range append([]part{first}, rest...) {
			b.WriteString("\r\n--" + boundary + "\r\n")
			write(b)
		}
		b.WriteString("\r\n--" + boundary + "--\r\n")
	}
}

func text(mediaType, content string) part {
	return func(b *bytes.Buffer) {
		b.WriteString("Content-Type: " + mediaType + "; charset=UTF-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
		b.Write(appendQuotedPrintable(b.AvailableBuffer(), content))
	}
}

// isLiteral marks the bytes that quoted-printable does not escape within a line.
var isLiteral = func() (table [256]bool) {
	for c := range table {
		table[c] = c == '\t' || (c >= ' ' && c <= '~' && c != '=')
	}
	return table
}()

// appendQuotedPrintable encodes like mime/quotedprintable, but copies whole runs. CR, LF and CRLF are each one line break.
func appendQuotedPrintable(b []byte, s string) []byte {
	const (
		hex   = "0123456789ABCDEF"
		width = lineLength - len("=")
	)

	room := width // left in the current line
	for s != "" {
		n := literalPrefix(s, room)
		b = append(b, s[:n]...)
		s = s[n:]
		room -= n

		if s == "" {
			break
		}

		switch c := s[0]; {
		case c == '\r' && len(s) > 1 && s[1] == '\n':
			s = s[1:]
		case c == '\r' || c == '\n':
			b = append(b, "\r\n"...)
			s = s[1:]
			room = width
		case room < len("=00"):
			b = append(b, "=\r\n"...)
			room = width
		default:
			b = append(b, '=', hex[c>>4], hex[c&15])
			s = s[1:]
			room -= len("=00")
		}
	}

	return b
}

// literalPrefix counts the leading bytes of s, up to limit, that need no escape. White space at the end of a line needs one.
func literalPrefix(s string, limit int) int {
	head := s[:min(limit, len(s))]
	n := 0

	// For speed, check four bytes at a time first.
	rest := head
	for len(rest) >= 4 && isLiteral[rest[0]] && isLiteral[rest[1]] && isLiteral[rest[2]] && isLiteral[rest[3]] {
		n += 4
		rest = rest[4:]
	}
	for n < len(head) && isLiteral[head[n]] {
		n++
	}

	endsInSpace := n > 0 && s[n-1] <= ' '
	if endsInSpace && (n == len(s) || s[n] == '\r' || s[n] == '\n') {
		n--
	}
	return n
}

// file names the attachment twice: by RFC 2231, and with encoded words for clients that do not support it.
func file(disposition string, a message.Attachment, m *email.Message) part {
	return func(b *bytes.Buffer) {
		header := disposition + `; filename="` + a.Name + `"`
		encoded := mime.BEncoding.Encode("UTF-8", a.Name)
		if encoded != a.Name {
			header = mime.FormatMediaType(disposition, map[string]string{"filename": a.Name})
		}

		b.WriteString("Content-Disposition: " + header + "\r\n")
		if a.ContentID != "" {
			b.WriteString("Content-ID: <" + a.ContentID + ">\r\n")
		}

		name := `; name="` + encoded + `"`

		// An attached email must not be base64-encoded (RFC 2046, section 5.2.1), and many parsers do not decode it.
		base, _, _ := mime.ParseMediaType(a.Type)
		switch {
		case base != "message/rfc822" || m.Legacy:
			binary(a.Type+name, a, m)(b)
		case is7Bit(a.Content):
			b.WriteString("Content-Type: " + a.Type + name + "\r\nContent-Transfer-Encoding: 7bit\r\n\r\n")
			b.Write(a.Content)
		default:
			binary("application/octet-stream"+name, a, m)(b)
		}
	}
}

// is7Bit reports whether SMTP can transfer content unchanged without an encoding.
func is7Bit(content []byte) bool {
	const maxLineBytes = 998
	needsEncoding := func(c byte) bool { return c == 0 || c == '\r' || c == '\n' || c >= utf8.RuneSelf }
	for line := range bytes.SplitSeq(content, []byte("\r\n")) {
		if len(line) > maxLineBytes || slices.ContainsFunc(line, needsEncoding) {
			return false
		}
	}
	return true
}

func binary(mediaType string, a message.Attachment, m *email.Message) part {
	return func(b *bytes.Buffer) {
		b.WriteString("Content-Type: " + mediaType + "\r\nContent-Transfer-Encoding: base64\r\n\r\n")
		if encoded := m.Encoded(a); encoded != nil {
			for line := range slices.Chunk(encoded, lineLength) {
				b.Write(line)
				b.WriteString("\r\n")
			}
			return
		}

		for line := range slices.Chunk(a.Content, base64LineBytes) {
			b.Write(base64.StdEncoding.AppendEncode(b.AvailableBuffer(), line))
			b.WriteString("\r\n")
		}
	}
}
