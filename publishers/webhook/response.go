package webhook

import (
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
)

// maxTextBytes is how much of an error response is stored.
const maxTextBytes = 4 << 10

// AnswerError describes a non-2xx response. Use errors.As to extract it from the error returned by Wait.
type AnswerError struct {
	// Status is the status code.
	Status int

	// Text is the first 4 KB of the body, as one line of valid UTF-8 without control characters. Event data, the URL
	// and secrets are redacted.
	Text string
}

func (e *AnswerError) Error() string {
	text := webhookhttp.Status(e.Status).Describe()
	if e.Text != "" {
		text += ": " + e.Text
	}

	return text
}

// overloadError marks the responses that may ask for fewer requests.
type overloadError struct {
	error
	status int
}

func (e overloadError) Unwrap() error    { return e.error }
func (e overloadError) Overloaded() bool { return webhookhttp.Status(e.status).IsOverloaded() }
func (e overloadError) Status() int      { return e.status }

// classifyRefusal returns the error for a response that is not a 2xx.
func (p *Publisher) classifyRefusal(req *signedRequest, response notifyq.WebhookResponse) error {
	private := webhookhttp.Private{
		URL:        p.url,
		Secrets:    p.secrets,
		Attempt:    &req.Attempt,
		Header:     req.Header,
		Everything: true,
	}
	var err error = &AnswerError{Status: response.Status, Text: private.Redact(response.Body, maxTextBytes)}

	status := webhookhttp.Status(response.Status)
	if status.IsGone() {
		return notifyq.Gone(err)
	}

	if status.IsOverloaded() || status == http.StatusServiceUnavailable {
		err = overloadError{error: err, status: response.Status}
	}
	if !status.IsUnknown() {
		err = notifyq.Rejected(err)
	}

	if wait := retryafter.Of(response.Header, time.Now()); wait > 0 {
		return notifyq.RetryAfter(err, wait)
	}
	return err
}
