// Package render builds MIME messages for providers that send raw email.
package render

import (
	"bytes"
	"encoding/base64"
	"net/mail"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	gomail "github.com/wneessen/go-mail"

	"github.com/notifyq/notifyq/providers/internal/email"
)

// Message is what a server is given. id is the Message-ID without its brackets, and to an address whose domain is ASCII.
func Message(id string, from mail.Address, to string, content email.Payload) ([]byte, error) {
	m := gomail.NewMsg(gomail.WithNoDefaultUserAgent())
	m.FromMailAddress(&from)
	m.ToMailAddress(&mail.Address{Address: to})
	if content.ReplyTo.Wire != "" {
		m.ReplyToMailAddress(&mail.Address{Address: content.ReplyTo.Wire})
	}
	m.SetGenHeader(gomail.HeaderSubject, encodeHeader(content.Subject))
	m.SetMessageIDWithValue(id)
	m.SetDateWithValue(time.Now())
	m.SetGenHeader("Auto-Submitted", "auto-generated")
	for name, value := range content.Headers {
		m.SetGenHeaderPreformatted(gomail.Header(name), value)
	}
	switch {
	case content.HTML == "":
		m.SetBodyString(gomail.TypeTextPlain, content.Text)
	case content.Text == "":
		m.SetBodyString(gomail.TypeTextHTML, content.HTML)
	default:
		m.SetBodyString(gomail.TypeTextPlain, content.Text)
		m.AddAlternativeString(gomail.TypeTextHTML, content.HTML)
	}
	for _, a := range content.Attachments {
		if err := attach(m, a); err != nil {
			return nil, err
		}
	}
	var rendered bytes.Buffer
	if _, err := m.WriteTo(&rendered); err != nil {
		return nil, err
	}
	return withFullFirstLines(rendered.Bytes()), nil
}

func attach(m *gomail.Msg, a email.Attachment) error {
	fileType := gomail.WithFileContentType(gomail.ContentType(a.Type))
	if a.ContentID == "" {
		return m.AttachReader(a.Name, bytes.NewReader(a.Content), fileType)
	}
	return m.EmbedReader(a.Name, bytes.NewReader(a.Content), fileType, gomail.WithFileContentID("<"+a.ContentID+">"))
}

// encodedWordBytes is how much text goes into an encoded word. A line with one has at most 76 characters (RFC 2047): 12 are
// around the base64, and 9 are "Subject: ".
const encodedWordBytes = 39

// encodeHeader makes header text of s: as it is if that survives folding, else as encoded words split between
// characters. go-mail would write an ASCII value as it is even if a word of it is longer than a line, its spaces get
// lost in folding, or a reader would take it for an encoded word.
func encodeHeader(s string) string {
	if isPlainHeader(s) {
		return s
	}
	var words []string
	for s != "" {
		end := 0
		for end < len(s) {
			_, size := utf8.DecodeRuneInString(s[end:])
			if end+size > encodedWordBytes {
				break
			}
			end += size
		}
		words = append(words, "=?UTF-8?B?"+base64.StdEncoding.EncodeToString([]byte(s[:end]))+"?=")
		s = s[end:]
	}
	return strings.Join(words, " ")
}

func isPlainHeader(s string) bool {
	if strings.Contains(s, "=?") || strings.TrimSpace(s) != s || strings.Contains(s, "  ") {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	for word := range strings.SplitSeq(s, " ") {
		if len(word) > encodedWordBytes {
			return false
		}
	}
	return true
}

// emptyFirstLine is what go-mail makes of a value whose first word does not fit beside the name. That is legal, and some
// servers and readers take the header for an empty one.
var emptyFirstLine = regexp.MustCompile(`(?m)^([A-Za-z][A-Za-z0-9-]*:)\r\n[ \t]+`)

// withFullFirstLines joins such lines in the header of a message.
func withFullFirstLines(message []byte) []byte {
	end := strings.Index(string(message), "\r\n\r\n")
	if end < 0 {
		return message
	}
	return append(emptyFirstLine.ReplaceAll(message[:end], []byte("$1 ")), message[end:]...)
}
