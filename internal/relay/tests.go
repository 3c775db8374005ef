package relay

import (
	"context"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A tenant waits for the result of a test, so it passes the endpoint's backlog, circuit and concurrency. SendTest limits the
// number of tests instead. A lane may claim a test too, and it is then sent in the same way.

func (e *Event) isTest() bool { return e.Delivery != nil && e.Topic == notifyqtype.TopicWebhookTest }

// claimTests claims the tests that the last search has found. They may hang too, so they get a slot of the reserve only through their
// lanes.
func (c *claimer) claimTests(ctx context.Context, room claimRoom) ([]*Event, error) {
	cfg := &c.relay.cfg
	endpoints := c.lanes.tested
	c.lanes.tested = nil

	limit := room.events - reservedSlots(cfg.Concurrency)
	if len(endpoints) == 0 || limit <= 0 {
		return nil, nil
	}

	return c.claimWith(ctx, func(ctx context.Context, claimant store.Claimant) ([]store.ClaimedEvent, error) {
		return cfg.Store.ClaimTests(ctx, cfg.Pool, claimant, endpoints, limit)
	})
}
