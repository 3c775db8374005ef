package webhookhttp

// Receivers often quote the request in their errors. There are two rules for what a stored response loses:
//
//	Credentials   whole values, and long parts of them; the receiver's own words stay
//	Everything    also any eight bytes in a row of the values or the event
//
// Suppose that the URL is https://example.com/documents and the body is {"document":"doc-4711"}. The first rule keeps "unknown
// document doc-4711". The second leaves "unknown […] […]".

import (
	"encoding/base64"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

const (
	// echoBytes is shorter than a phone number or most addresses.
	echoBytes = 8
	// shortEchoBytes is the minimum for sources shorter than echoBytes.
	shortEchoBytes = 4

	// credentialRunBytes is longer than the words that an error has in common with a URL by chance.
	credentialRunBytes = 16
	// minCredentialBytes keeps a value such as "1" from censoring numbers.
	minCredentialBytes = 3
)

// Private is what a response must not show.
type Private struct {
	URL     *url.URL // nil if it is malformed
	Secrets []string
	Attempt *Attempt
	Header  http.Header // as it was sent

	// Everything selects the stricter rule, for an event that may have personal data.
	Everything bool
}

// Redact returns the start of a body as one line of valid UTF-8, without control characters and private values.
func (p *Private) Redact(body []byte, maxBytes int) string {
	if len(body) == 0 {
		return ""
	}

	found := newEchoes(body[:min(len(body), MaxBodyBytes)])
	credentials := p.credentials()
	markCredentials(found, credentials)
	if p.Everything {
		event := [][]byte{p.Attempt.Body, []byte(p.Attempt.Key)}
		markEverything(found, slices.Concat(event, credentials, queryNames(p.URL)))
	}

	text := strings.ToValidUTF8(found.redacted(), "\uFFFD")
	text = strings.Join(strings.Fields(text), " ")
	text = strings.Map(replaceControl, text)
	return truncateUTF8(text, maxBytes)
}

func markCredentials(found *echoes, credentials [][]byte) {
	found.markRuns(credentialRunBytes, credentials)
	for _, value := range credentials {
		if len(value) >= minCredentialBytes && len(value) < credentialRunBytes {
			found.markWhole(value, len(value) < echoBytes)
		}

		// The limit may have cut a value, and the rest is too short to be recognized.
		if len(found.text) == MaxBodyBytes {
			found.markStartAtEnd(value[:min(len(value), credentialRunBytes)])
		}
	}
}

func markEverything(found *echoes, sources [][]byte) {
	found.markRuns(echoBytes, sources)
	for _, source := range sources {
		if len(source) >= shortEchoBytes && len(source) < echoBytes {
			found.markWhole(source, false)
		}
	}
}

// credentials lists the private values and their parts, in the encodings in which a receiver may quote them.
func (p *Private) credentials() [][]byte {
	values := secretParts(p.URL)
	for _, secret := range p.Secrets {
		secret = strings.TrimSpace(secret)
		values = append(values, secret, strings.TrimPrefix(secret, signature.SecretPrefix))
	}

	// These explain many failures, whichever header has them.
	public := []string{p.Attempt.ID, p.Attempt.Topic, p.Attempt.timestamp(), p.Attempt.UserAgent, p.Header.Get(eventheader.ContentType)}
	isPublic := func(value string) bool { return slices.Contains(public, value) }
	for _, list := range p.Header {
		if !isPublic(list[0]) {
			values = append(values, slices.DeleteFunc(headerParts(list[0]), isPublic)...)
		}
	}

	var all [][]byte
	for _, value := range values {
		inJSON := jsonEscapes.Replace(value)
		forms := []string{
			value,
			url.QueryEscape(value),
			url.PathEscape(value),
			html.EscapeString(value),
			inJSON,
			strings.ReplaceAll(inJSON, "/", `\/`), // as PHP writes it
			goEscapes.Replace(inJSON),
		}

		slices.Sort(forms)
		for _, form := range slices.Compact(forms) {
			all = append(all, []byte(form))
		}
	}
	return all
}

var (
	jsonEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	goEscapes   = strings.NewReplacer("<", `\u003c`, ">", `\u003e`, "&", `\u0026`) // what encoding/json adds to those
)

// headerParts returns a value, and the credentials in one such as "Bearer abc", "Basic dTpw", "ann:abc" or "sid=abc; csrf=def".
func headerParts(value string) []string {
	parts := []string{value}
	for field := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ';' || r == ',' }) {
		if i := strings.IndexAny(field, "=:"); i >= 0 {
			parts = append(parts, strings.Trim(field[i+1:], ` "`))
		}
	}

	scheme, token, found := strings.Cut(value, " ")
	if !found {
		return parts
	}

	token = strings.TrimSpace(token)
	parts = append(parts, token)
	if !strings.EqualFold(scheme, "Basic") {
		return parts
	}

	login, err := base64.StdEncoding.DecodeString(token)
	if err != nil {
		return parts
	}

	user, password, _ := strings.Cut(string(login), ":")
	return append(parts, string(login), user, password)
}

// secretParts returns the path, the query, its values and the path's segments that may be tokens.
func secretParts(target *url.URL) []string {
	if target == nil {
		return nil
	}

	parts := []string{target.RequestURI(), target.Path, target.EscapedPath(), target.RawQuery}
	for segment := range strings.SplitSeq(target.Path, "/") {
		if strings.ContainsFunc(segment, isRareInWords) {
			parts = append(parts, segment)
		}
	}

	for _, values := range target.Query() {
		parts = append(parts, values...)
	}
	return parts
}

func isRareInWords(r rune) bool { return unicode.IsDigit(r) || unicode.IsUpper(r) }

func queryNames(target *url.URL) [][]byte {
	if target == nil {
		return nil
	}

	var names [][]byte
	for name := range target.Query() {
		names = append(names, []byte(name))
	}
	return names
}

// replaceControl replaces the characters that could break or reorder a line.
func replaceControl(r rune) rune {
	isSeparator := r == '\u2028' || r == '\u2029'
	if isSeparator || unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
		return unicode.ReplacementChar
	}
	return r
}

// truncateUTF8 shortens a valid text to at most maxBytes.
func truncateUTF8(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes], "")
}
