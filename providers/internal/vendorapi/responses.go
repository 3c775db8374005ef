package vendorapi

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// Outcome is the classification of a response, as named in the documentation.
type Outcome string

// The outcomes.
const (
	Accepted Outcome = "accepted"
	// Retried means that this request was not accepted. After a 409, an earlier one may have been.
	Retried Outcome = "retried"
	// Throttled also lowers the request rate of the affected scope.
	Throttled Outcome = "throttled"
	// ServerError is safe to retry, because nothing was accepted or an idempotency key prevents a duplicate.
	ServerError   Outcome = "retried; throttled if `Retry-After` is set"
	Misconfigured Outcome = "misconfigured"
	Permanent     Outcome = "permanent"
	// Ambiguous is an error response that leaves the outcome open.
	Ambiguous Outcome = "ambiguous"
	// Unreadable is a success status with an unusable body. The notification was probably delivered.
	Unreadable Outcome = "ambiguous; counts as unanswered"
)

// Others matches any status.
const Others = "any other"

// Response is a row of a vendor's classification table.
type Response struct {
	// Status has codes, classes such as 5xx, or Others.
	Status string

	// Codes is a comma-separated list of vendor error codes. Empty matches any code.
	Codes string

	// Later restricts the row to retries.
	Later bool

	// After restricts the row to attempts at least this long after the first, when the idempotency key may have
	// expired.
	After time.Duration
	Outcome

	// Scope is set only if every matching response proves it. Permanent errors need none: they hold nothing back.
	Scope notifyq.Scope

	Why    string
	Source string

	// Suppress lists the codes of a Permanent row that are definite refusals of the recipient.
	Suppress Suppress

	// MayBeOptOut is true if the vendor uses those codes for opt-outs too.
	MayBeOptOut bool
}

// Suppress maps error codes to the reason for a suppression.
type Suppress map[string]notifyq.SuppressionReason

// AnyCode is the key in Suppress that matches every code.
const AnyCode = "*"

// Rows that most tables have.
var (
	WrongURL = Response{
		Status:  "3xx, 404, 405",
		Outcome: Misconfigured,
		Why:     "the URL is wrong; redirects are not followed",
		Source:  "RFC 9110, 15.4, 15.5.5, 15.5.6",
	}
	NotProcessed = Response{
		Status:  "408, 421, 425",
		Outcome: Retried,
		Why:     "the request was not processed",
		Source:  "RFC 9110, 15.5.9, 15.5.20; RFC 8470, 5.2",
	}
	NoHTTP = Response{Status: Others, Outcome: Ambiguous, Why: "unexpected HTTP status", Source: "RFC 9110, 15"}
)

// Responses is matched in order. The last row must match every response.
type Responses []Response

// Row returns the index of the first matching row.
func (t Responses) Row(status int, code string, d notifyq.Delivery, now time.Time) int {
	return slices.IndexFunc(t, func(r Response) bool {
		return r.matches(status, code) && r.matchesAttempt(d, now)
	})
}

func (r Response) matches(status int, code string) bool {
	if r.Codes != "" && !r.hasCode(code) {
		return false
	}
	if r.Status == Others {
		return true
	}

	exact := strconv.Itoa(status)
	class := exact[:1] + "xx"
	listed := strings.Split(r.Status, ", ")
	return slices.Contains(listed, exact) || slices.Contains(listed, class)
}

// matchesAttempt applies Later and After.
func (r Response) matchesAttempt(d notifyq.Delivery, now time.Time) bool {
	if r.Later && d.Attempt <= 1 {
		return false
	}
	if r.After == 0 {
		return true
	}
	return !d.FirstAttemptAt.IsZero() && now.Sub(d.FirstAttemptAt) >= r.After
}

func (r Response) hasCode(code string) bool {
	return r.Codes != "" && slices.Contains(strings.Split(r.Codes, ", "), code)
}

// hasCode reports whether the table contains code, which is then known not to be personal data.
func (t Responses) hasCode(code string) bool {
	return slices.ContainsFunc(t, func(r Response) bool { return r.hasCode(code) })
}

// Markdown is the table as the documentation shows it.
func (t Responses) Markdown(who string) string {
	var table strings.Builder
	fmt.Fprintf(&table, "| %s response | Outcome | Scope | Meaning | Source |\n|---|---|---|---|---|\n", who)

	for _, row := range t {
		when := row.Status
		if row.Codes != "" {
			when += " with `" + strings.ReplaceAll(row.Codes, ", ", "`, `") + "`"
		}
		if row.Later {
			when += " on a retry"
		}
		if row.After > 0 {
			when += fmt.Sprintf(", %d h or more after the first attempt", int(row.After.Hours()))
		}

		scope := cmp.Or(row.Scope, "inferred")
		if row.Outcome == Accepted || row.Outcome == Permanent {
			scope = "–"
		}

		fmt.Fprintf(&table, "| %s | %s | %s | %s | %s |\n", when, row.Outcome, scope, row.Why, row.Source)
	}

	return table.String()
}

// mark classifies err. wait is the minimum retry delay.
func (o Outcome) mark(err error, wait time.Duration) error {
	switch {
	case o == Misconfigured:
		return notifyq.Misconfigured(err)
	case o == Permanent:
		return notifyq.Permanent(err)
	case o == Throttled, o == ServerError && wait > 0:
		return notifyq.SlowDown(err, wait)
	case o == Retried && wait > 0:
		return notifyq.RetryAfter(notifyq.Rejected(err), wait)
	case o == Retried, o == ServerError:
		return notifyq.Rejected(err)
	case o == Unreadable:
		return notifyq.Ambiguous(err)
	default:
		return notifyq.AmbiguousResponse(err)
	}
}

// withDefaultScope attaches scope to err, unless scope is empty or err already has one.
func withDefaultScope(err error, scope notifyq.Scope) error {
	if scope == "" || notifyq.ScopeOf(err) != "" {
		return err
	}
	return notifyq.WithScope(err, scope)
}
