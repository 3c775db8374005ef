package vendorapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"iter"
	"net/http"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq"
)

const (
	// maxMessageBytes is the maximum length of a stored error message.
	maxMessageBytes = 300
	// maxMessageWords bounds the work of redacting a message.
	maxMessageWords = 100
	// maxWordBytes is the length above which a word is treated as a token.
	maxWordBytes = 40
	// hidden replaces redacted text.
	hidden = "…"
)

// ErrorMessage returns the unredacted error message of a JSON (RFC 9457 or similar) or plain-text response.
func ErrorMessage(body []byte) string {
	body = bytes.TrimSpace(body)
	switch {
	case len(body) == 0, body[0] == '<', body[0] == '[', body[0] == '"': // HTML is probably from a proxy
		return ""
	case body[0] == '{':
		return jsonMessage(body, 4)
	default:
		return string(body)
	}
}

// jsonMessage searches at most depth levels of value.
func jsonMessage(value json.RawMessage, depth int) (text string) {
	if depth == 0 || len(value) == 0 || json.Unmarshal(value, &text) == nil {
		return text
	}

	var list []json.RawMessage
	if json.Unmarshal(value, &list) == nil && len(list) > 0 {
		return jsonMessage(list[0], depth-1)
	}

	var o struct{ Detail, Message, Description, Error, Errors, Title json.RawMessage }
	_ = json.Unmarshal(value, &o)
	for _, member := range []json.RawMessage{o.Detail, o.Message, o.Description, o.Error, o.Errors, o.Title} {
		text = cmp.Or(text, jsonMessage(member, depth-1))
	}
	return text
}

// secretsOf returns the lowercase words of a request's URL and headers, any of which may be a credential.
func secretsOf(req *http.Request) (words []string) {
	if req == nil {
		return nil
	}

	_, password, _ := req.BasicAuth()
	all := []string{password, req.URL.Path}
	for segment := range strings.FieldsFuncSeq(req.URL.Path, func(r rune) bool { return r == '/' || r == ':' }) {
		if len(segment) >= 16 { // shorter segments are ordinary words, such as "messages"
			all = append(all, segment)
		}
	}

	for _, values := range req.URL.Query() {
		all = append(all, values...)
	}

	for name, values := range req.Header {
		if name != "Accept" && name != "Content-Type" && name != "User-Agent" {
			all = append(all, values...)
		}
	}

	for word := range strings.FieldsSeq(strings.ToLower(strings.Join(all, " "))) {
		if len(word) > 3 && word != "basic" && word != "bearer" {
			words = append(words, word)
		}
	}
	return words
}

// redact removes secrets, likely addresses and numbers, and quotations of the notification from message.
func redact(message string, d notifyq.Delivery, secrets []string) string {
	words := strings.FieldsFunc(message, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) })
	if len(words) == 0 {
		return ""
	}

	words = words[:min(len(words), maxMessageWords)]
	personal := inNumbers(words)
	lower := make([]string, len(words))
	for i, word := range words {
		lower[i] = strings.ToLower(word)
		personal[i] = personal[i] || looksPersonal(word) || containsAny(lower[i], secrets)
	}

	markQuoted(personal, lower, d.Recipient)
	markQuoted(personal, lower, d.Tenant)

	for text := range stringValues(d.Payload) {
		markQuoted(personal, lower, text)
	}

	var kept []string
	for i, word := range words {
		switch {
		case !personal[i]:
			kept = append(kept, word)
		case i == 0 || !personal[i-1]:
			kept = append(kept, hidden)
		}
	}

	text := strings.ToValidUTF8(strings.Join(kept, " "), "")
	if text == hidden {
		return ""
	}

	if len(text) > maxMessageBytes {
		text = strings.ToValidUTF8(text[:maxMessageBytes], "") + hidden
	}
	return text
}

// looksPersonal reports whether word resembles an address, a phone number or a token.
func looksPersonal(word string) bool {
	return strings.ContainsRune(word, '@') || digits(word) > maxDigits || len(word) > maxWordBytes
}

// The most digits considered harmless in one word, and in consecutive words such as 550 5.1.1.
const (
	maxDigits        = 4
	maxGroupedDigits = 6
)

func digits(text string) (n int) {
	for _, r := range text {
		if unicode.IsDigit(r) {
			n++
		}
	}
	return n
}

// inNumbers marks the words of phone numbers that are written in groups.
func inNumbers(words []string) []bool {
	marks := make([]bool, len(words))
	for begin := 0; begin < len(words); begin++ {
		end := begin
		all := 0
		for ; end < len(words) && digits(words[end]) > 0 && !strings.ContainsFunc(words[end], unicode.IsLetter); end++ {
			all += digits(words[end])
		}

		for i := begin; i < end; i++ {
			marks[i] = all > maxGroupedDigits
		}
		begin = max(begin, end-1)
	}

	return marks
}

func containsAny(word string, texts []string) bool {
	for _, text := range texts {
		if strings.Contains(word, text) {
			return true
		}
	}
	return false
}

// markQuoted marks the words that quote text: the whole of it, two consecutive words, or a number such as a PIN.
func markQuoted(marks []bool, words []string, text string) {
	text = strings.ToLower(strings.Join(strings.Fields(text), " "))
	if len(text) < 3 {
		return
	}

	punctuation := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for i, word := range words {
		bare := strings.TrimFunc(word, punctuation)
		if strings.Contains(word, text) || (digits(bare) == maxDigits && strings.Contains(text, bare)) {
			marks[i] = true
		}

		if i == 0 || bare == "" {
			continue
		}

		previous := cmp.Or(strings.TrimLeftFunc(words[i-1], punctuation), words[i-1])
		if strings.Contains(text, previous+" "+bare) {
			marks[i-1], marks[i] = true, true
		}
	}
}

// stringValues yields the string values of a JSON document. It skips long strings without spaces, so that attachments
// are not copied.
func stringValues(document []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		start := -1
		for i := 0; i < len(document); i++ {
			switch c := document[i]; {
			case c == '\\':
				i++
			case c == '"' && start < 0:
				start = i
			case c == '"':
				literal := document[start : i+1]
				start = -1

				isName := bytes.HasPrefix(bytes.TrimSpace(document[i+1:]), []byte(":"))
				if isName || (len(literal) > 4<<10 && bytes.IndexByte(literal, ' ') < 0) {
					continue
				}

				var text string
				if json.Unmarshal(literal, &text) == nil && !yield(text) {
					return
				}
			}
		}
	}
}
