package relay

import (
	"context"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A tenant waits for the result of a test, so it passes the endpoint's backlog, circuit and concurrency. SendTest limits the
// number of tests instead. A lane may claim a test too, and it is then sent in the same way.

func (e *Event) isTest() bool { return e.Delivery != nil && e.Topic == notifyqtype.TopicWebhookTest }

// claimTests claims the tests that the last search has found. The next search finds those that do not fit.
func (c *claimer) claimTests(ctx context.Context, room claimRoom) (claimResult, error) {
	endpoints := c.lanes.tested
	c.lanes.tested = nil

	cfg := &c.relay.cfg
	events, err := c.claimWith(ctx, func(ctx context.Context, claimant store.Claimant) ([]store.ClaimedEvent, error) {
		return cfg.Store.ClaimTests(ctx, cfg.Pool, claimant, endpoints, room.events)
	})
	if err != nil {
		return claimResult{}, err
	}
	return claimResult{events: events, moreDue: true}, nil // the lanes are next
}
