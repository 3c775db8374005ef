package notifyqtest

import (
	"testing"

	"github.com/notifyq/notifyq"
)

// Behaviour selects how the server behind a PublisherHarness or ProviderHarness responds.
type Behaviour int

const (
	// Accepts acknowledges every request. It is the initial behaviour of a harness.
	Accepts Behaviour = iota
	// Rejects rejects every request.
	Rejects
	// Silent reads requests but never responds.
	Silent
	// Away makes the server unavailable: it refuses new connections and closes existing ones.
	Away

	// Defers asks the client to retry after 7 s. This and the following behaviours apply only to a ProviderHarness.
	Defers
	// Bars reports an account problem, such as an invalid key or no credit.
	Bars
	// Cuts reads the whole request and closes the connection without responding.
	Cuts
	// Redirects redirects the request to another path on the same server.
	Redirects
)

func (b Behaviour) String() string {
	switch b {
	case Accepts:
		return "accepts"
	case Rejects:
		return "rejects"
	case Silent:
		return "silent"
	case Away:
		return "away"
	case Defers:
		return "defers"
	case Bars:
		return "bars"
	case Cuts:
		return "cuts"
	case Redirects:
		return "redirects"
	}

	return "unknown"
}

// PublisherHarness pairs a publisher with its receiver. Connect them over a real connection, so that the suite
// exercises network failures.
type PublisherHarness interface {
	// Publisher returns the same publisher on every call. It should detect a dead connection and reconnect within a
	// few seconds.
	Publisher() notifyq.Publisher
	// Behave sets the receiver's behaviour, which must be in effect when Behave returns. Events received while Silent
	// may be acknowledged later or never.
	Behave(Behaviour)
	// Received returns the accepted events in order, with at least ID and Body set. It includes duplicates unless the
	// receiver deduplicates by ID. Events received while Silent are optional. Headers are checked unless they are nil;
	// they may have additional entries, and names in any case.
	Received() []notifyq.Event
}

// TestPublisher checks that a publisher satisfies the contract of notifyq.Publisher and, if implemented,
// notifyq.EndpointPublisher. Each subtest calls open for a new harness, which must release its resources and
// goroutines when t finishes. The suite takes a few seconds. Run it with -race, since much of the contract concerns
// concurrency.
//
//	func TestContract(t *testing.T) {
//		notifyqtest.TestPublisher(t, func(t *testing.T) notifyqtest.PublisherHarness { return newHarness(t) })
//	}
//
// It checks that:
//
//   - every attempt carries the event's ID and exact body, and Wait returns nil only after an acknowledgement;
//   - Start does not wait for the acknowledgement, and Wait reports an unknown outcome when its context is done;
//   - a rejection returns notifyq.Rejected, although a notifyq.PublisherFunc may return an unclassified error;
//   - an already cancelled context sends nothing and returns notifyq.NotSent;
//   - an unavailable receiver causes a timely error, and the same publisher recovers when the receiver returns;
//   - 100 concurrent events each arrive once;
//   - malformed topics, keys and bodies cause no panic or hang, and do not affect later events;
//   - errors do not contain the event's body or key, Body is neither modified nor retained, and Headers are
//     not modified;
//   - no goroutines leak.
func TestPublisher(t *testing.T, open func(t *testing.T) PublisherHarness) {
	for _, check := range publisherChecks() {
		runCheck(t, check.name, func(t *testing.T) error {
			return check.run(t.Context(), open(t), defaultLimits())
		})
	}
}
