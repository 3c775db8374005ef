package webhook

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

const (
	// maxDrainBytes is how much of a 2xx is read to keep its connection. Making a new one is cheaper than reading more.
	maxDrainBytes = 64 << 10
	// maxTextBytes is how much of an error response is stored.
	maxTextBytes = 4 << 10
)

// AnswerError describes a non-2xx response. Use errors.As to extract it from the error returned by Wait.
type AnswerError struct {
	// Status is the status code.
	Status int

	// Text is the first 4 KB of the body, as one line of valid UTF-8 without control characters. Event data, the URL
	// and secrets are redacted.
	Text string
}

func (e *AnswerError) Error() string {
	text := fmt.Sprintf("webhook: %d", e.Status)
	if known := http.StatusText(e.Status); known != "" {
		text += " " + known
	}
	if e.Status/100 == 3 {
		text += ": redirect not followed"
	}
	if e.Text != "" {
		text += ": " + e.Text
	}

	return text
}

// overloadError marks the responses after which Standard Webhooks recommends throttling.
type overloadError struct{ error }

func (e overloadError) Unwrap() error  { return e.error }
func (overloadError) Overloaded() bool { return true }

// isAccepted reports whether a response acknowledges the event, which is settled by its status.
func isAccepted(response *http.Response) bool { return response.StatusCode/100 == 2 }

// drain reads the rest of a response, so that its connection can be used again. A longer one costs the connection.
func drain(body io.Reader) { _, _ = io.Copy(io.Discard, io.LimitReader(body, maxDrainBytes)) }

// classifyRefusal reads a response that is not a 2xx and gives it its class.
func (p *Publisher) classifyRefusal(response *http.Response, e notifyq.Event, now time.Time) error {
	answer := &AnswerError{Status: response.StatusCode}

	// The body of a 101 response is the connection itself, so it is not read.
	if response.StatusCode != http.StatusSwitchingProtocols {
		answer.Text = p.readErrorText(response.Body, e)
	}

	var err error
	switch response.StatusCode {
	case http.StatusGone:
		return notifyq.Gone(answer)
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		err = overloadError{answer} // the receiver behind the gateway may have accepted
	case http.StatusTooManyRequests:
		err = notifyq.Rejected(overloadError{answer})
	default:
		err = notifyq.Rejected(answer)
	}

	if wait := retryafter.Of(response.Header, now); wait > 0 {
		return notifyq.RetryAfter(err, wait)
	}
	return err
}

// readErrorText returns the sanitized and redacted response body.
func (p *Publisher) readErrorText(body io.Reader, e notifyq.Event) string {
	raw, _ := io.ReadAll(io.LimitReader(body, maxTextBytes)) // keep what was read before an error

	private := append([][]byte{e.Body, []byte(e.Key)}, p.secretValues...)
	for name, value := range e.Headers {
		if !strings.EqualFold(name, eventheader.ContentType) { // which explains a 415
			private = append(private, []byte(value))
		}
	}
	text := withoutEchoes(raw, private...)

	text = strings.ToValidUTF8(text, "\uFFFD")
	text = strings.Join(strings.Fields(text), " ")
	text = strings.Map(replaceControl, text)

	return truncateUTF8(text, maxTextBytes) // a replacement may be longer than the original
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
