package webhookhttp

import (
	"net/http"
	"strconv"
)

// MaxBodyBytes is how much of a failure's body is read.
const MaxBodyBytes = 4 << 10

// Status is the status code of a response.
type Status int

// IsAccepted reports whether the receiver acknowledged the event.
func (s Status) IsAccepted() bool { return s/100 == 2 }

// IsGone reports whether the receiver wants no more events.
func (s Status) IsGone() bool { return s == http.StatusGone }

// IsUnknown reports whether a receiver behind a gateway may have accepted the event.
func (s Status) IsUnknown() bool { return s == http.StatusBadGateway || s == http.StatusGatewayTimeout }

// IsOverloaded reports whether Standard Webhooks recommends throttling.
func (s Status) IsOverloaded() bool { return s == http.StatusTooManyRequests || s.IsUnknown() }

// Describe returns the text of a failure, such as "webhook: 404 Not Found".
func (s Status) Describe() string {
	text := "webhook: " + strconv.Itoa(int(s))
	if known := http.StatusText(int(s)); known != "" {
		text += " " + known
	}
	if s/100 == 3 {
		text += ": redirect not followed"
	}
	return text
}
