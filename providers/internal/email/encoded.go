package email

import (
	"bytes"
	"encoding/base64"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
)

// Encoded returns the standard base64 of one of m's attachments, if the payload already has it in that form, and otherwise nil.
// Most payloads do, so a file that many mails share is encoded only once, by the application.
func (m *Message) Encoded(a message.Attachment) []byte {
	if len(a.Content) == 0 {
		return nil
	}
	return m.encoded[&a.Content[0]]
}

// findEncoded fills m.encoded from the valid payload of which m was parsed.
func (m *Message) findEncoded(payload []byte) {
	if len(m.Attachments) == 0 {
		return
	}

	m.encoded = map[*byte][]byte{}
	files := m.Attachments
	for _, object := range strictjson.Elements(strictjson.Member(payload, "attachments")) {
		value := strictjson.Member(object, "content")

		// An attachment without content is meant for a chat, and is not in m.Attachments.
		if value == nil {
			continue
		}

		if content := files[0].Content; isStandardBase64(value, len(content)) {
			m.encoded[&content[0]] = value[1 : len(value)-1]
		}
		files = files[1:]
	}
}

// isStandardBase64 reports whether a JSON value that was decoded to size bytes is a string of plain, standard base64.
func isStandardBase64(value []byte, size int) bool {
	// Line breaks or a prefix would make it longer.
	wantLength := len(`""`) + base64.StdEncoding.EncodedLen(size)
	if value[0] != '"' || len(value) != wantLength {
		return false
	}

	// It must have no JSON escapes, and none of the URL-safe alphabet.
	has := func(b byte) bool { return bytes.IndexByte(value, b) >= 0 }
	return !has('\\') && !has('-') && !has('_')
}
