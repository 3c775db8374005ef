package vendorapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"slices"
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
	// maxMessageDepth is how many levels of a JSON response are searched for its message.
	maxMessageDepth = 4
	// minSecretSegmentBytes excludes the ordinary words in a URL's path, such as "messages".
	minSecretSegmentBytes = 16
	// maxUnspacedBytes is the length above which a payload's string without spaces is treated as an attachment.
	maxUnspacedBytes = 4 << 10
	// minSecretBytes is the length of the shortest word that is treated as a credential.
	minSecretBytes = 4
	// minPossibleSecretBytes is higher, because most values in a request's body are ordinary words.
	minPossibleSecretBytes = 8

	// minQuotedBytes is the length of the shortest value of a notification that is searched for in a message.
	minQuotedBytes = 3

	// redactionMark replaces redacted text.
	redactionMark = "…"
)

// ErrorMessage returns the unredacted error message of a JSON (RFC 9457 or similar) or plain-text response.
func ErrorMessage(body []byte) string {
	body = bytes.TrimSpace(body)
	switch {
	case len(body) == 0, body[0] == '<', body[0] == '[', body[0] == '"': // HTML is probably from a proxy
		return ""
	case body[0] == '{':
		return jsonMessage(body, maxMessageDepth)
	default:
		return string(body)
	}
}

// jsonMessage searches at most depth levels of value.
func jsonMessage(value json.RawMessage, depth int) string {
	if depth == 0 || len(value) == 0 {
		return ""
	}

	var text string
	if json.Unmarshal(value, &text) == nil {
		return text
	}

	var list []json.RawMessage
	if json.Unmarshal(value, &list) == nil && len(list) > 0 {
		return jsonMessage(list[0], depth-1)
	}

	var o struct{ Detail, Message, Description, Error, Errors, Title json.RawMessage }

	// A value that is not an object leaves every member empty.
	_ = json.Unmarshal(value, &o)
	for _, member := range []json.RawMessage{o.Detail, o.Message, o.Description, o.Error, o.Errors, o.Title} {
		text = cmp.Or(text, jsonMessage(member, depth-1))
	}
	return text
}

// JoinMessages joins two parts of an error message. Either may be empty.
func JoinMessages(first, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return strings.TrimSuffix(first, ".") + "; " + second
}

// Redact removes the request's credentials and the notification's data from a message in reply.
func (a *API) Redact(message string, reply Reply, d notifyq.Delivery) string {
	secrets := secretsOf(reply.request)
	if a.Secrets != nil && reply.request != nil {
		secrets = append(secrets, a.Secrets(reply.request)...)
	}
	return redact(message, d, secrets)
}

// PossibleSecrets is API.Secrets for a vendor whose authentication is unknown. It returns the user name, the parts of headers
// such as "Token key=abc", and the single words among the values of a JSON or form body.
func PossibleSecrets(req *http.Request) []string {
	candidates := bodyValues(req)
	for _, word := range secretsOf(req) {
		parts := strings.FieldsFunc(word, func(r rune) bool { return strings.ContainsRune(`=:;,"`, r) })
		candidates = append(candidates, parts...)
	}

	var secrets []string
	if user, _, _ := req.BasicAuth(); len(user) >= minSecretBytes {
		secrets = append(secrets, strings.ToLower(user))
	}

	for _, text := range candidates {
		if len(text) >= minPossibleSecretBytes && len(text) <= maxUnspacedBytes && !strings.Contains(text, " ") {
			secrets = append(secrets, strings.ToLower(text))
		}
	}
	return secrets
}

// bodyValues returns the strings of a request's JSON or form body, if it can be read again.
func bodyValues(req *http.Request) []string {
	if req.GetBody == nil {
		return nil
	}

	reader, err := req.GetBody()
	if err != nil {
		return nil
	}
	defer func() { _ = reader.Close() }()

	body, err := io.ReadAll(reader)
	if err != nil {
		return nil
	}
	if !strings.HasPrefix(req.Header.Get("Content-Type"), "application/x-www-form-urlencoded") {
		return slices.Collect(stringValues(body))
	}

	form, _ := url.ParseQuery(string(body)) // it keeps the valid fields
	return slices.Concat(slices.Collect(maps.Values(form))...)
}

// secretsOf returns the lowercase words of a request's URL and headers, any of which may be a credential.
func secretsOf(req *http.Request) []string {
	if req == nil {
		return nil
	}

	_, password, _ := req.BasicAuth()
	all := []string{password, req.URL.Path}
	for segment := range strings.FieldsFuncSeq(req.URL.Path, func(r rune) bool { return r == '/' || r == ':' }) {
		if len(segment) >= minSecretSegmentBytes {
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

	var words []string
	text := strings.ToLower(strings.Join(all, " "))
	for word := range strings.FieldsSeq(text) {
		isAuthScheme := word == "basic" || word == "bearer"
		if len(word) >= minSecretBytes && !isAuthScheme {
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

	// Each run of personal words becomes one mark.
	personal := findPersonal(words, d, secrets)
	var kept []string
	for i, word := range words {
		switch {
		case !personal[i]:
			kept = append(kept, word)
		case i == 0 || !personal[i-1]:
			kept = append(kept, redactionMark)
		}
	}

	text := strings.ToValidUTF8(strings.Join(kept, " "), "")
	if text == redactionMark {
		return ""
	}
	if len(text) > maxMessageBytes {
		return strings.ToValidUTF8(text[:maxMessageBytes], "") + redactionMark
	}
	return text
}

// findPersonal reports for each word whether it must be redacted.
func findPersonal(words []string, d notifyq.Delivery, secrets []string) []bool {
	personal := findGroupedNumbers(words)
	lower := make([]string, len(words))
	for i, word := range words {
		lower[i] = strings.ToLower(word)
		if looksPersonal(word) || containsAny(lower[i], secrets) {
			personal[i] = true
		}
	}

	markQuoted(personal, lower, d.Recipient)
	markQuoted(personal, lower, d.Tenant)
	for text := range stringValues(d.Payload) {
		markQuoted(personal, lower, text)
	}

	return personal
}

// looksPersonal reports whether word resembles an address, a phone number or a token.
func looksPersonal(word string) bool {
	return strings.ContainsRune(word, '@') || countDigits(word) > maxDigits || len(word) > maxWordBytes
}

// The most digits considered harmless in one word, and in consecutive words such as 550 5.1.1.
const (
	maxDigits        = 4
	maxGroupedDigits = 6
)

func countDigits(text string) int {
	n := 0
	for _, r := range text {
		if unicode.IsDigit(r) {
			n++
		}
	}
	return n
}

// findGroupedNumbers marks the words of phone numbers that are written in groups.
func findGroupedNumbers(words []string) []bool {
	isGroup := func(word string) bool { return countDigits(word) > 0 && !strings.ContainsFunc(word, unicode.IsLetter) }

	marks := make([]bool, len(words))
	for begin := 0; begin < len(words); {
		end := begin
		total := 0
		for end < len(words) && isGroup(words[end]) {
			total += countDigits(words[end])
			end++
		}

		for i := begin; i < end; i++ {
			marks[i] = total > maxGroupedDigits
		}
		begin = end + 1 // words[end] is not a group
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
	if len(text) < minQuotedBytes {
		return
	}

	punctuation := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for i, word := range words {
		bare := strings.TrimFunc(word, punctuation)
		if strings.Contains(word, text) || (countDigits(bare) == maxDigits && strings.Contains(text, bare)) {
			marks[i] = true
		}

		if i == 0 || bare == "" {
			continue
		}

		previous := cmp.Or(strings.TrimLeftFunc(words[i-1], punctuation), words[i-1])
		if strings.Contains(text, previous+" "+bare) {
			marks[i-1] = true
			marks[i] = true
		}
	}
}

// stringValues yields the string values of a JSON document. It skips long strings without spaces, so that attachments
// are not copied.
func stringValues(document []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		// start is the offset of the current string's opening quote, or -1 between strings.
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
				isAttachment := len(literal) > maxUnspacedBytes && bytes.IndexByte(literal, ' ') < 0
				if isName || isAttachment {
					continue
				}

				var text string
				if err := json.Unmarshal(literal, &text); err != nil {
					continue
				}
				if !yield(text) {
					return
				}
			}
		}
	}
}
