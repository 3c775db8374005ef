package notifyq

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

func anyReplaces(ns []Notification) bool {
	for i := range ns {
		if ns[i].Replace {
			return true
		}
	}
	return false
}

// scheduleReplacing stores notifications and cancels the jobs that they replace in one transaction.
func (c *Client) scheduleReplacing(ctx context.Context, ns []Notification) (results []Scheduled, err error) {
	err = c.inTx(ctx, func(q store.Querier) error {
		results, err = c.scheduleIn(ctx, q, ns)
		return err
	})
	if err != nil {
		return nil, databaseError("schedule", err)
	}
	c.wakers.wake()
	return results, nil
}

// replace cancels the earlier jobs of each group in which a notification with Replace was newly stored.
func (b *batch) replace(ctx context.Context, tx store.Querier, ns []Notification) error {
	if !anyReplaces(ns) {
		return nil
	}
	first, keep := make(map[store.GroupKey]*Scheduled), make(map[store.GroupKey][]uuid.UUID)
	for i := range ns {
		r := &b.results[i]
		if r.Err != nil {
			continue
		}
		g := store.GroupKey{Tenant: r.Job.Tenant, Name: r.Job.Group}
		keep[g] = append(keep[g], r.ID, r.Job.FallbackID)
		if ns[i].Replace && !r.Replayed && first[g] == nil {
			first[g] = r
		}
	}
	lockOrder := func(x, y store.GroupKey) int {
		return cmp.Or(cmp.Compare(x.Tenant, y.Tenant), cmp.Compare(x.Name, y.Name))
	}
	for _, g := range slices.SortedFunc(maps.Keys(first), lockOrder) {
		var err error
		if first[g].Replaced, first[g].InFlight, err = b.c.store.ReplaceGroup(ctx, tx, g, keep[g]); err != nil {
			return err
		}
	}
	return nil
}
