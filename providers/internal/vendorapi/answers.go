package vendorapi

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// Outcome is what follows from an answer, as the documentation calls it.
type Outcome string

// The outcomes.
const (
	Accepted Outcome = "accepted"
	// Repeated is for this notification alone.
	Repeated Outcome = "retried"
	// Slowed asks for fewer calls.
	Slowed Outcome = "throttled"
	// Away is a fault of the service, after which nothing was accepted, or a key protects from a second message.
	Away          Outcome = "retried; throttled if `Retry-After` is set"
	Misconfigured Outcome = "misconfigured"
	Permanent     Outcome = "permanent"
	Ambiguous     Outcome = "ambiguous"
)

// Others is the status of a row that fits every answer.
const Others = "any other"

// Answer is a row of the table that says what an answer means.
type Answer struct {
	// Status has codes, classes such as 5xx, or Others.
	Status string
	// Codes are those of the vendor, with commas between them. Empty fits whatever it says.
	Codes string
	// Later is for the second or a later attempt only.
	Later bool
	// After is for attempts that begin so long after the first one, when the vendor has forgotten the key.
	After time.Duration
	Outcome
	Why    string
	Source string
}

// Rows that most tables have.
var (
	WrongURL = Answer{
		Status: "3xx, 404, 405", Outcome: Misconfigured, Why: "the URL is wrong; redirects are not followed",
		Source: "RFC 9110, 15.4, 15.5.5, 15.5.6",
	}
	NotProcessed = Answer{
		Status: "408, 421, 425", Outcome: Repeated, Why: "the request was not processed",
		Source: "RFC 9110, 15.5.9, 15.5.20; RFC 8470, 5.2",
	}
	NoHTTP = Answer{Status: Others, Outcome: Ambiguous, Why: "unexpected HTTP status", Source: "RFC 9110, 15"}
)

// Answers is read from its beginning, and the first row that fits counts. The last has to fit everything.
type Answers []Answer

func (t Answers) of(status int, code string, d notifyq.Delivery, now time.Time) Outcome {
	return t[t.Row(status, code, d, now)].Outcome
}

// Row is the index of the row that counts.
func (t Answers) Row(status int, code string, d notifyq.Delivery, now time.Time) int {
	return slices.IndexFunc(t, func(a Answer) bool {
		return a.fits(status, code) && (!a.Later || d.Attempt > 1) &&
			(a.After == 0 || !d.FirstAttemptAt.IsZero() && now.Sub(d.FirstAttemptAt) >= a.After)
	})
}

func (a Answer) fits(status int, code string) bool {
	if a.Codes != "" && !slices.Contains(strings.Split(a.Codes, ", "), code) {
		return false
	}
	text := strconv.Itoa(status)
	return a.Status == Others || slices.ContainsFunc(strings.Split(a.Status, ", "), func(listed string) bool {
		return listed == text || listed == text[:1]+"xx"
	})
}

// list tells whether a code stands in the table, so that it is the vendor's word for certain.
func (t Answers) list(code string) bool {
	return slices.ContainsFunc(t, func(a Answer) bool { return a.Codes != "" && slices.Contains(strings.Split(a.Codes, ", "), code) })
}

// Markdown is the table as the documentation shows it.
func (t Answers) Markdown(who string) string {
	var table strings.Builder
	fmt.Fprintf(&table, "| %s response | Outcome | Meaning | Source |\n|---|---|---|---|\n", who)
	for _, a := range t {
		when := a.Status
		if a.Codes != "" {
			when += " with `" + strings.ReplaceAll(a.Codes, ", ", "`, `") + "`"
		}
		if a.Later {
			when += " on a retry"
		}
		if a.After > 0 {
			when += fmt.Sprintf(", %d h or more after the first attempt", int(a.After.Hours()))
		}
		fmt.Fprintf(&table, "| %s | %s | %s | %s |\n", when, a.Outcome, a.Why, a.Source)
	}
	return table.String()
}

// mark gives an error its class. wait is what the answer asks for.
func (o Outcome) mark(err error, wait time.Duration) error {
	switch {
	case o == Misconfigured:
		return notifyq.Misconfigured(err)
	case o == Permanent:
		return notifyq.Permanent(err)
	case o == Slowed, o == Away && wait > 0:
		return notifyq.SlowDown(err, wait)
	case o == Repeated && wait > 0:
		return notifyq.RetryAfter(notifyq.Rejected(err), wait) // it is this notification that has to wait
	case o == Repeated, o == Away:
		return notifyq.Rejected(err)
	default:
		return notifyq.Ambiguous(err)
	}
}
