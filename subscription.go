package notifyq

import (
	"cmp"
	"context"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/store"
)

// Subscription is the subject of an unsubscribe link: one recipient's notifications of a category.
type Subscription struct {
	Tenant   string
	Channel  Channel
	Category string
	// Unsubscribed reports whether the recipient has opted out of this category. Other suppressions do not affect it.
	Unsubscribed bool
}

// Subscription looks up a token, which is the last path segment of Delivery.UnsubscribeURL. It changes nothing, and returns
// [ErrNotFound] if the token is invalid. Package unsubscribe provides an HTTP handler that calls it.
func (ss Suppressions) Subscription(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}
	found, err := ss.c.store.ListSuppressions(ctx, ss.c.pool, store.SuppressionFilter{ID: e.NewID()}, store.Mark{}, 1)
	return subscriptionOf(&e, len(found) > 0), databaseError("read subscription", err)
}

// Unsubscribe suppresses the token's recipient in its category, and is safe to repeat. If the job has been deleted or
// erased, the entry has only a hash of the address. With ClientConfig.ReportEvents, a new entry causes an event. It
// returns [ErrNotFound] if the token is invalid.
func (ss Suppressions) Unsubscribe(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}
	err = ss.c.inTx(ctx, func(q store.Querier) error {
		recipient, err := ss.c.store.LockRecipient(ctx, q, e.JobID)
		if err != nil {
			return err
		}
		e.Address, e.Spelling, e.Event = address.Canonical(e.Channel, recipient), address.Bare(recipient), ss.c.cfg.ReportEvents
		_, err = ss.c.store.AddSuppressions(ctx, q, []store.Suppression{e})
		return err
	})
	return subscriptionOf(&e, true), databaseError("unsubscribe", err)
}

// Resubscribe reverses [Suppressions.Unsubscribe], and is safe to repeat. It keeps the recipient's other suppressions, such
// as a complaint.
func (ss Suppressions) Resubscribe(ctx context.Context, token string) (Subscription, error) {
	e, err := ss.optOut(ctx, token)
	if err != nil {
		return Subscription{}, err
	}
	err = ss.c.inTx(ctx, func(q store.Querier) error {
		_, err := ss.c.store.RemoveSuppressions(ctx, q, store.SuppressionFilter{ID: e.NewID()})
		return err
	})
	return subscriptionOf(&e, false), databaseError("resubscribe", err)
}

// optOut returns the entry that a token describes, without its address.
func (ss Suppressions) optOut(ctx context.Context, token string) (store.Suppression, error) {
	c := ss.c
	secret, err := c.store.ReadSecret(ctx, c.pool)
	if err := cmp.Or(c.broken, databaseError("read subscription", err)); err != nil {
		return store.Suppression{}, err
	}
	t, ok := optout.NewKey(secret).Open(token)
	if !ok || secret == (store.Secret{}) || c.tenant != nil && *c.tenant != t.Tenant {
		return store.Suppression{}, ErrNotFound
	}
	return store.Suppression{
		Hash: t.AddressHash, Tenant: t.Tenant, Channel: t.Channel, Category: t.Category, Reason: store.SuppressUnsubscribe,
		JobID: t.JobID, JobCategory: t.Category, Automatic: true,
	}, nil
}

func subscriptionOf(e *store.Suppression, unsubscribed bool) Subscription {
	return Subscription{Tenant: e.Tenant, Channel: Channel(e.Channel), Category: e.Category, Unsubscribed: unsubscribed}
}
