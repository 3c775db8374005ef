package httpprovider

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq"
)

// maxWords is the maximum length of a stored error message, in bytes.
const maxWords = 300

// hidden replaces redacted text.
const hidden = "…"

// wordsOf returns the redacted error message of a JSON (RFC 9457 or similar) or plain-text response.
func wordsOf(body []byte, d notifyq.Delivery, secrets ...string) string {
	body = bytes.TrimSpace(body)
	var said string
	switch {
	case len(body) == 0 || body[0] == '<': // HTML, probably from a proxy
		return ""
	case body[0] == '{':
		said = member(body)
	case body[0] != '[' && body[0] != '"':
		said = string(body[:min(len(body), 4*maxWords)])
	}
	return withoutPersonal(said, d, secrets)
}

func member(object []byte) string {
	var found struct{ Detail, Message, Error, Title json.RawMessage }
	if json.Unmarshal(object, &found) != nil {
		return ""
	}
	text := func(raw json.RawMessage) (s string) {
		_ = json.Unmarshal(raw, &s)
		return s
	}
	said := cmp.Or(text(found.Detail), text(found.Message), text(found.Error), text(found.Title))
	if said == "" && len(found.Error) > 0 && found.Error[0] == '{' {
		return member(found.Error)
	}
	return said
}

// withoutPersonal redacts likely addresses and numbers, and any value or pair of consecutive words from the payload.
func withoutPersonal(said string, d notifyq.Delivery, secrets []string) string {
	words := strings.FieldsFunc(said, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) })
	texts, all := payloadTexts(d)
	texts = append(texts, secrets...)
	personal := inNumbers(words)
	for i, word := range words {
		bare := strings.ToLower(strings.TrimFunc(word, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }))
		personal[i] = personal[i] || looksPersonal(word) || holdsAny(strings.ToLower(word), texts)
		if i > 0 && bare != "" && strings.Contains(all, strings.ToLower(words[i-1])+" "+bare) {
			personal[i-1], personal[i] = true, true
		}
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
	if len(text) > maxWords {
		text = strings.ToValidUTF8(text[:maxWords], "") + hidden
	}
	return text
}

// looksPersonal reports whether word resembles an address, a phone number or a token.
func looksPersonal(word string) bool {
	return strings.ContainsRune(word, '@') || digits(word) > maxDigits || len(word) > 40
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
		end, all := begin, 0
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

func holdsAny(word string, texts []string) bool {
	for _, text := range texts {
		if strings.Contains(word, text) {
			return true
		}
	}
	return false
}

// payloadTexts returns a notification's single-word strings, and all its strings joined.
func payloadTexts(d notifyq.Delivery) (short []string, all string) {
	var joined strings.Builder
	add := func(text string) {
		text = strings.ToLower(strings.Join(strings.Fields(text), " "))
		joined.WriteString(text + "\n")
		if len(text) > 2 && !strings.Contains(text, " ") {
			short = append(short, text)
		}
	}
	add(d.Recipient)
	add(d.Tenant)
	var payload any
	_ = json.Unmarshal(d.Payload, &payload)
	eachText(payload, add)
	return short, joined.String()
}

// eachText goes through the values of a payload. Names of members are the service's own words.
func eachText(value any, do func(string)) {
	switch value := value.(type) {
	case string:
		do(value)
	case []any:
		for _, item := range value {
			eachText(item, do)
		}
	case map[string]any:
		for _, item := range value {
			eachText(item, do)
		}
	}
}
