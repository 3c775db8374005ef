// Package notifyqtest helps test code that uses notifyq. Provider records deliveries, and RunDue processes all due
// jobs before it returns, so a test can check the results without polling.
//
//	provider := &notifyqtest.Provider{}
//	placeOrder(ctx, pool) // the code under test, which calls ScheduleTx
//	err := notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
//		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
//	})
//	sent := provider.Deliveries()
//
// NewSchema gives a test its own migrated schema, and Advance moves its time forward.
//
// Publisher records events in the same way, and WebhookSender the requests to tenants' endpoints. TestProvider and TestPublisher
// are conformance suites for custom implementations of notifyq.Provider and notifyq.Publisher.
package notifyqtest

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/notifyq/notifyq"
)

// Provider is a fake notifyq.Provider that records deliveries in order and by default accepts them. The zero value is
// ready to use, and it is safe for concurrent use.
type Provider struct {
	// Answer optionally returns the result of each delivery. Like a real provider, it may return a classified error
	// such as notifyq.Permanent(err), or panic. Set it before the first delivery.
	Answer func(notifyq.Delivery) (notifyq.Receipt, error)

	mu         sync.Mutex
	deliveries []notifyq.Delivery
}

// Deliver implements notifyq.Provider.
func (p *Provider) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	d.Payload = bytes.Clone(d.Payload)
	p.mu.Lock()
	p.deliveries = append(p.deliveries, d)
	p.mu.Unlock()

	if p.Answer == nil {
		return notifyq.Receipt{ProviderID: "test-" + d.Key.String()}, nil
	}

	return p.Answer(d)
}

// Deliveries returns a copy of the recorded deliveries, including failed attempts.
func (p *Provider) Deliveries() []notifyq.Delivery {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.deliveries)
}

// To returns the recorded deliveries for recipient.
func (p *Provider) To(recipient string) []notifyq.Delivery {
	return slices.DeleteFunc(p.Deliveries(), func(d notifyq.Delivery) bool { return d.Recipient != recipient })
}
