package notifyqtest

import (
	"testing"

	"github.com/notifyq/notifyq"
)

// Canary is in the recipient and the payload of each notification with which TestProvider tries a provider. Put it into the secrets of the
// provider and into the path of its URL too, and into what the service answers: no error may repeat it.
const Canary = "canary-6f0d2b9ae1"

// Request is what a service was asked to send.
type Request struct {
	// Key is the delivery key, wherever the provider puts it: an idempotency key, a tag, a callback's URL.
	Key string
	// Recipient is to whom.
	Recipient string
	// Text is what the recipient will read.
	Text string
}

// ProviderHarness is a provider and the service behind it. The service should be reached over a real connection: what
// goes wrong goes wrong there. HTTPService makes one for a provider that speaks HTTP.
type ProviderHarness interface {
	// Provider returns the same one every time.
	Provider() notifyq.Provider
	// Notification is one that the provider takes, of which the recipient reads text. The suite fills in the rest.
	Notification(text string) notifyq.Delivery
	// Behave changes the service from now on. The new behaviour holds when it returns. It returns false for Redirects
	// and Defers if the protocol knows no such thing.
	Behave(Behaviour) bool
	// Requests are what the service has read whole so far, in order, whatever it answered.
	Requests() []Request
}

// TestProvider proves that a provider keeps the contract of notifyq.Provider. Each promise is a subtest with a harness of its
// own; what open starts must end with the t that it is given, goroutines included. The whole takes a few seconds, and is
// best run with -race.
//
//	func TestContract(t *testing.T) {
//		notifyqtest.TestProvider(t, func(t *testing.T) notifyqtest.ProviderHarness { return newHarness(t) })
//	}
//
// It proves that
//
//   - an accepted notification arrives with its whole text, whatever the alphabet, and the payload is left alone;
//   - every attempt has the same key, and is one request: the provider does not repeat by itself, nor follow a redirect;
//   - a refusal is marked by notifyq.Permanent, one that names a time by notifyq.RetryAfter or SlowDown, and one of the account
//     by notifyq.Misconfigured;
//   - after a notification that was sent and not answered the outcome is unknown, and Deliver ends with its context;
//   - a service that can't be reached leads to notifyq.NotSent or Unavailable, and so does a context that has ended;
//   - a hundred at once arrive once each, and none is mixed up with another;
//   - large, empty and broken notifications neither panic nor hang, and arrive whole or not at all;
//   - no error repeats the recipient, the payload, a secret or the URL's path, and the provider prints no secret;
//   - no goroutine is left.
func TestProvider(t *testing.T, open func(t *testing.T) ProviderHarness) {
	for _, check := range providerChecks() {
		passed := false
		left := withoutLeaks(func() {
			passed = t.Run(check.name, func(t *testing.T) {
				if err := check.run(t.Context(), open(t), patient()); err != nil {
					t.Error(err)
				}
			})
		})
		if passed && left != "" {
			t.Errorf("%s: leaked goroutines:\n%s", check.name, left)
		}
	}
}
