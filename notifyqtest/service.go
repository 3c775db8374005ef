package notifyqtest

import (
	"testing"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

// Canary is a marker for detecting leaks: the suite fails if an error contains it. TestProvider puts it in the
// notifications it sends. Also include it in the provider's secrets, its URL path and the server's error responses.
const Canary = "canary-6f0d2b9ae1"

// Request is a send request as the service received it.
type Request struct {
	// Key is the delivery key, taken from wherever the provider sends it, such as a header, a tag or a callback URL.
	Key string

	// Recipient is the destination address.
	Recipient string

	// Text is the message text.
	Text string

	// Email turns on the checks for email providers, if it is not nil. It needs the addresses, Subject, HTML, Headers,
	// the template's ID, and each attachment's Name, Content and ContentID. Read the addresses as the vendor would: parse
	// "Ann <ann@example.com>" only in a field that allows a name. Recipient is then the bare address, and Text is the plain-text body.
	// For a MIME message, use [ReadMIME].
	Email *message.Email
}

// ProviderHarness pairs a provider with a fake service. Connect them over a real connection, so that the suite
// exercises network failures. HTTPService creates a harness for HTTP-based providers.
type ProviderHarness interface {
	// Provider returns the same provider on every call.
	Provider() notifyq.Provider
	// Notification returns a valid delivery whose message is text. The suite sets the key, attempt and tenant.
	Notification(text string) notifyq.Delivery
	// Behave sets the service's behaviour, which must be in effect when Behave returns. It returns false for
	// Redirects or Defers if the protocol has no equivalent.
	Behave(Behaviour) bool
	// Requests returns every request that the service has read completely, in order, regardless of the response.
	Requests() []Request
}

// TestProvider checks that a provider satisfies the contract of notifyq.Provider. Each subtest calls open for a new
// harness, which must release its resources and goroutines when t finishes. The suite takes a few seconds. Run it
// with -race.
//
//	func TestContract(t *testing.T) {
//		notifyqtest.TestProvider(t, func(t *testing.T) notifyqtest.ProviderHarness { return newHarness(t) })
//	}
//
// It checks that:
//
//   - the text arrives intact in any script, and the payload is not modified;
//   - each attempt is one request with the same key: the provider neither retries nor follows redirects;
//   - a rejection returns notifyq.Permanent, a requested delay notifyq.RetryAfter or SlowDown, and an account problem
//     notifyq.Misconfigured;
//   - a request without a response is ambiguous, and Deliver returns when its context is done;
//   - an unreachable service or an already cancelled context returns notifyq.NotSent or Unavailable;
//   - 100 concurrent notifications each arrive once, with their own data;
//   - large, empty and malformed notifications cause no panic or hang, and are never truncated;
//   - errors do not contain the recipient, payload, secrets or URL path, and printing the provider reveals no
//     secrets;
//   - a notifyq.BatchProvider returns one result per item, in order, and an invalid item does not affect the others;
//   - with HTTPService, 402 to 404, 500 and 502 to 504 without a body are errors, and 502 and 503 are not permanent;
//   - with an HTTPService that always accepts with JSON, a web page is an error that is not permanent, or has a warning;
//   - with the optional fields of HTTPService, each listed response has the right outcome, error code and message ID, and a
//     token request ends with its context;
//   - with Request.Email, the unsubscribe headers and the parts of the email arrive, a tenant can use only its allowed
//     senders, and a recipient can have a name;
//   - no goroutines leak.
//
// If the vendor cannot pass a check, waive it with [HTTPService.Waivers], or give your own harness the same map as a method:
//
//	func (h *harness) Waivers() map[string]string {
//		return map[string]string{"EmailKeepsTextBesideHTML": "Acme takes only one body"}
//	}
//
// A check has the name of its subtest. A waived check still runs. If it fails, its subtest is skipped, and go test -v shows the
// reason. If it passes, the suite fails, because the waiver would hide a later fault. An unknown name or an empty reason fails too.
func TestProvider(t *testing.T, open func(t *testing.T) ProviderHarness) {
	runCheck(t, "WaiversAreValid", func(t *testing.T) error {
		return validateWaivers(waiversOf(open(t)))
	})

	for _, check := range providerChecks() {
		runCheck(t, check.name, func(t *testing.T) error {
			return check.runWithWaiver(t, open(t))
		})
	}
}
