package vendorapi

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

// Reply is a response that has been read.
type Reply struct {
	Status int
	Header http.Header

	// Body is nil if reading it failed.
	Body []byte

	request *http.Request // for redacting its credentials
}

// accountResponses take precedence over a vendor's catch-all permanent row, because they never concern the notification.
var accountResponses = Responses{
	{Status: "401, 402, 407", Outcome: Misconfigured},
	{Status: "420, 429", Outcome: Throttled},
}

// Match returns the row that applies to a response with the given status, message ID and error code.
func (a *API) Match(status int, id, code string, d notifyq.Delivery, now time.Time) Response {
	// A message ID without an error code is a success, even if the table's row expects a code such as "0".
	confirmedByID := status/100 == 2 && id != "" && code == ""
	if confirmedByID {
		if i := slices.IndexFunc(a.Responses, func(r Response) bool { return r.Outcome == Accepted }); i >= 0 {
			return a.Responses[i]
		}
	}

	row := a.Responses[a.Responses.Row(status, code, d, now)]
	isCatchAll := row.Outcome == Permanent && row.Codes == ""
	if isCatchAll {
		if i := accountResponses.Row(status, code, d, now); i >= 0 {
			row = accountResponses[i]
			row.Scope = a.HostScope
		}
	}
	return row
}

// Classify converts a reply into a receipt or a classified error. The error's code is the vendor's, or the HTTP status
// if the vendor sent none.
func (a *API) Classify(reply Reply, delivery notifyq.Delivery, now time.Time) (notifyq.Receipt, error) {
	id, code := a.Read(reply.Header, reply.Body)
	row := a.Match(reply.Status, id, code, delivery, now)
	if row.Outcome == Accepted {
		return a.receipt(reply, id)
	}
	if needsTLS(reply) {
		err := a.wrongEndpointError(reply, "the server expects TLS; the URL must begin with https://")
		return notifyq.Receipt{}, notifyq.Misconfigured(err)
	}

	// If many recipients are throttled at once, the limit may be the account's. Let the worker infer the scope.
	if row.Outcome == Throttled && row.Scope == notifyq.ScopeRecipient {
		if many := a.throttled.add(delivery.Recipient, now); many {
			row.Scope = ""
		}
	}
	err := a.describeRefusal(reply, row, code, delivery)

	if reason := cmp.Or(row.Suppress[code], row.Suppress[AnyCode]); reason != "" {
		if a.InvalidSince != nil {
			err = &datedError{error: err, at: a.InvalidSince(reply.Body)}
		}
		if row.MayBeOptOut {
			err = MayBeOptOut(err)
		}
		return notifyq.Receipt{}, notifyq.Suppress(err, reason)
	}

	wait := a.retryDelay(reply, now)

	// Use the rate limit's reset time only when throttled. Other responses have that header too.
	if wait == 0 && row.Outcome == Throttled {
		wait = retryafter.Reset(reply.Header, now)
	}

	retried := row.Outcome == Retried || row.Outcome == ServerError
	if retried && MayBeAccepted(reply.Status) {
		// The idempotency key makes a retry safe, but not a failover.
		err = notifyq.RetryAfter(notifyq.AmbiguousResponse(err), 0)
	}

	return notifyq.Receipt{}, row.mark(err, wait)
}

// receipt converts a reply that the table accepts. It may still be a web page instead of the API's response.
func (a *API) receipt(r Reply, id string) (notifyq.Receipt, error) {
	if id != "" || !isWebPage(r.Body) {
		return notifyq.Receipt{ProviderID: id}, nil
	}

	if !a.AcceptsPages {
		// A gateway may have sent the notification, so the retries must be bounded.
		return notifyq.Receipt{}, notifyq.Ambiguous(a.wrongEndpointError(r, webPageMessage))
	}
	if wholeDocument.MatchString(string(r.Body)) {
		return notifyq.Receipt{Warning: webPageMessage}, nil
	}
	return notifyq.Receipt{}, nil
}

// describeRefusal returns the redacted error for a refusal, with its code and scope but without an outcome.
func (a *API) describeRefusal(reply Reply, row Response, code string, delivery notifyq.Delivery) error {
	storedCode, _, _ := strings.Cut(code, ".") // a table may refine the vendor's code, as in "300.Sender"
	if !a.Responses.hasCode(code) {
		code = withoutPersonal(code, delivery)
		storedCode = code
	}

	refusal := Refusal{API: a.Name, Status: reply.Status, Code: code}
	if a.Message != nil {
		refusal.Message = a.Redact(a.Message(reply.Body), reply, delivery)
	}
	if a.Remedy != nil {
		refusal.Message = JoinMessages(refusal.Message, a.Remedy(reply.Body))
	}

	err := a.refusalError(refusal)
	if row.Status == WrongURL.Status || isFromWebServer(reply) {
		err = &endpointError{err}
	}
	err = withDefaultScope(err, row.Scope)
	return notifyq.WithCode(err, cmp.Or(storedCode, strconv.Itoa(reply.Status)))
}

func (a *API) refusalError(r Refusal) error {
	if a.Refused != nil {
		return a.Refused(r)
	}
	return &r
}

// datedError passes the vendor's time to the worker, which stores it with the suppression.
type datedError struct {
	error
	at time.Time
}

func (e *datedError) Unwrap() error           { return e.error }
func (e *datedError) InvalidSince() time.Time { return e.at }

// MayBeOptOut marks a refusal that does not distinguish a dead address from an opt-out, so that it starts no fallback.
func MayBeOptOut(err error) error { return &optOutError{err} }

type optOutError struct{ error }

func (e *optOutError) Unwrap() error   { return e.error }
func (*optOutError) MayBeOptOut() bool { return true }

// MayBeAccepted reports whether a vendor may have accepted a notification despite an error status.
func MayBeAccepted(status int) bool {
	return status == http.StatusConflict || (status/100 == 5 && status != http.StatusServiceUnavailable)
}

// retryDelay returns the retry delay that a reply requests.
func (a *API) retryDelay(r Reply, now time.Time) time.Duration {
	if a.WaitInBody != nil {
		if wait := a.WaitInBody(r.Body); wait > 0 {
			return min(wait, retryafter.Max)
		}
	}

	if a.Wait != nil {
		return a.Wait(r.Header, now)
	}

	return retryafter.Of(r.Header, now)
}
