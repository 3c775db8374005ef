package digest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// closing is the result of one attempt to close a window.
type closing struct {
	heldClaims []uuid.UUID // the claims that were still held at its start
	admission  ratelimit.Decision
	opensIn    time.Duration // the time until admission.At
	items      []store.DigestItem
	digest     *store.NewDigest

	// At most one of these is set.
	endedItems []uuid.UUID     // the items that are now in a digest, or were dropped
	wait       presend.Verdict // the verdict on all items, if the digest may not be sent yet
	zone       *string         // the digest's time zone, if its quiet hours must be checked first
	skipped    bool            // the batch was full
}

// closeWindows builds or drops the digests of a batch, or makes their items wait. Claimed items that it leaves out keep
// their Wait verdict.
func (c Check) closeWindows(ctx context.Context, now time.Time, batch []*window) error {
	if err := c.closeAndDecide(ctx, now, batch); err != nil {
		if len(batch) == 1 { // this window is the cause
			batch[0].delayItems()
		}
		return err
	}
	return nil
}

// closeAndDecide runs one transaction for the batch, and a second for the windows whose time zones had to be checked first.
func (c Check) closeAndDecide(ctx context.Context, now time.Time, batch []*window) error {
	if err := c.tryClose(ctx, batch); err != nil {
		return err
	}

	again, err := c.checkZones(ctx, now, batch)
	if err != nil {
		return err
	}
	if len(again) == 0 {
		return nil
	}

	if err := c.tryClose(ctx, again); err != nil {
		return err
	}
	for _, w := range again {
		w.decideItems()
	}
	return nil
}

// checkZones decides the items in the windows of a batch, except those whose digests may be sent in a time zone that was not known yet.
// This needs a connection of its own, so it cannot be part of the transaction.
func (c Check) checkZones(ctx context.Context, now time.Time, batch []*window) (again []*window, err error) {
	for _, w := range batch {
		if w.zone != nil {
			w.wait, err = c.verdictIn(ctx, now, w, *w.zone)
			if err != nil {
				return nil, err
			}
			if w.wait.Action == presend.Pass {
				w.zones = append(w.zones, *w.zone)
				again = append(again, w)
				continue
			}
		}

		w.decideItems()
	}

	return again, nil
}

// decideItems gives the claimed items their verdicts after a commit.
func (w *window) decideItems() {
	w.decided = !w.skipped
	if w.skipped {
		return
	}

	for _, j := range w.jobs {
		switch {
		case slices.Contains(w.endedItems, j.ID) || !slices.Contains(w.heldClaims, j.ID):
			j.Verdict = presend.Verdict{Action: presend.Done}
			if w.digest != nil {
				j.Until = w.digest.Due
			}
		case w.wait.Action == presend.Wait:
			j.Verdict = w.wait
			if w.admission.OverQuota && !w.admission.Drop {
				j.Recorded = w.quota.Refusal(j.Claimed, w.wait.Until, w.wait.Delay)
			}
		case len(w.endedItems) == 0:
			j.Delay = retryAfter
		}
	}
}

func (w *window) delayItems() {
	for _, j := range w.jobs {
		j.Delay = retryAfter
	}
}

// tryClose runs one transaction. The windows' results are valid only if it succeeds.
func (c Check) tryClose(ctx context.Context, batch []*window) error {
	return store.InTx(ctx, c.Pool, func(q store.Querier) error {
		tx, ok := q.(pgx.Tx)
		if !ok {
			return fmt.Errorf("%T is not a transaction", q)
		}

		open, err := c.lockBuckets(ctx, tx, batch)
		if err != nil {
			return err
		}

		open, err = c.admit(ctx, tx, open)
		if err != nil {
			return err
		}
		if len(open) == 0 {
			return nil
		}

		if err := c.lockItems(ctx, tx, open); err != nil {
			return err
		}
		if err := c.keepSplitDigests(ctx, tx, open); err != nil {
			return err
		}

		return c.buildDigests(ctx, tx, open)
	})
}

func bucketsOf(windows []*window) []store.DigestBucket {
	buckets := make([]store.DigestBucket, len(windows))
	for i, w := range windows {
		buckets[i] = w.DigestBucket
	}
	return buckets
}

// lockBuckets returns the windows that still have a claim. A stale claim must not close the next window.
func (c Check) lockBuckets(ctx context.Context, tx pgx.Tx, batch []*window) ([]*window, error) {
	var claims store.Claims
	owners := make(map[uuid.UUID]*window)
	for _, w := range batch {
		w.closing = closing{}
		for _, j := range w.jobs {
			claims.Add(j.ID, j.Token)
			owners[j.ID] = w
		}
	}

	held, err := c.Store.LockDigests(ctx, tx, bucketsOf(batch), claims)
	if err != nil {
		return nil, err
	}

	for _, id := range held {
		owners[id].heldClaims = append(owners[id].heldClaims, id)
	}

	return slices.DeleteFunc(slices.Clone(batch), func(w *window) bool { return len(w.heldClaims) == 0 }), nil
}

// firstOwnJob keeps the items that came with a copy of the database out of new digests.
func firstOwnJob(windows []*window) uuid.UUID {
	var first uuid.UUID
	for _, w := range windows {
		for _, j := range w.jobs {
			if bytes.Compare(j.FirstOwnJob[:], first[:]) > 0 {
				first = j.FirstOwnJob
			}
		}
	}
	return first
}

// lockItems gives the windows their items, and skips the windows that do not fit into the batch.
func (c Check) lockItems(ctx context.Context, tx pgx.Tx, open []*window) error {
	found, err := c.Store.FindDigestItems(ctx, tx, bucketsOf(open), firstOwnJob(open), maxItems)
	if err != nil {
		return err
	}

	found, windows := fitTransaction(found, len(open))
	for _, w := range open[windows:] {
		w.skipped = true
	}

	ids := make([]uuid.UUID, len(found))
	owners := make(map[uuid.UUID]*window, len(found))
	for i, item := range found {
		ids[i] = item.ID
		owners[item.ID] = open[item.Bucket]
	}

	items, err := c.Store.LockDigestItems(ctx, tx, ids)
	if err != nil {
		return err
	}

	for _, item := range items {
		owners[item.ID].items = append(owners[item.ID].items, item)
	}
	return nil
}

// fitTransaction returns the items that one transaction takes, and how many of the windows they cover. The first window
// with items may overflow into its next digest. Any other is taken whole or not at all.
func fitTransaction(found []store.FoundItem, windows int) ([]store.FoundItem, int) {
	bytes := 0
	for i, item := range found {
		bytes += item.Bytes
		first := item.Bucket == found[0].Bucket
		switch {
		case first && bytes > maxBytes:
			return found[:i], item.Bucket + 1
		case first && i+1 == maxItems:
			return found, item.Bucket + 1
		case !first && (i >= batchItems || bytes > maxBytes):
			start := slices.IndexFunc(found, func(o store.FoundItem) bool { return o.Bucket == item.Bucket })
			return found[:start], item.Bucket
		}
	}

	return found, windows
}

// buildDigests stores or drops the digests of the windows that have items.
func (c Check) buildDigests(ctx context.Context, tx pgx.Tx, open []*window) error {
	var digests []*store.NewDigest
	var dropped []uuid.UUID
	for _, w := range open {
		if len(w.items) == 0 {
			continue
		}

		sortItems(w.items)
		if !w.admission.Drop {
			w.items = renderableItems(w.items)
		}

		job := newJob(w.DigestBucket, w.items)
		switch {
		case c.mustCheckZone(w, job.TimeZone):
			w.zone = new(job.TimeZone)
		case w.admission.Drop:
			w.endedItems = itemIDs(w.items)
			dropped = append(dropped, w.endedItems...)
		default:
			if err := w.setDigest(job); err != nil {
				return err
			}
			digests = append(digests, w.digest)
		}
	}

	if len(dropped) > 0 {
		if err := c.Store.DropDigestItems(ctx, tx, dropped); err != nil {
			return err
		}
	}
	if err := c.Store.InsertDigests(ctx, tx, digests); err != nil {
		return err
	}

	for _, w := range open {
		w.items = nil
		if w.digest != nil && w.digest.ID != uuid.Nil {
			w.endedItems = w.digest.Items
		}
	}
	return nil
}

// sortItems puts the oldest item first. Forwarded items with the same SendAt can have been stored in any order.
func sortItems(items []store.DigestItem) {
	slices.SortStableFunc(items, func(a, b store.DigestItem) int {
		return cmp.Or(a.ScheduledAt.Compare(b.ScheduledAt), a.WrittenAt.Compare(b.WrittenAt))
	})
}

// mustCheckZone reports whether the digest of w may be in quiet hours in the given time zone. A user has only one zone.
func (c Check) mustCheckZone(w *window, zone string) bool {
	if c.Category == nil || w.Category == "" || w.User != "" {
		return false
	}
	return !slices.Contains(w.zones, zone)
}

// setDigest gives job its payload and ID, and makes it the window's digest.
func (w *window) setDigest(job store.NewJob) error {
	if err := setPayload(&job, w.DigestBucket, w.items); err != nil {
		return err
	}

	job.ID = newID(w.items)
	w.digest = &store.NewDigest{
		Job:     job,
		Items:   itemIDs(w.items),
		Due:     w.digestDueTime(job.Priority),
		Reserve: w.admission.Reserve,
		Use:     w.admission.Use,
	}
	return nil
}

func itemIDs(items []store.DigestItem) []uuid.UUID {
	ids := make([]uuid.UUID, len(items))
	for i := range items {
		ids[i] = items[i].ID
	}
	return ids
}

// digestDueTime returns the due time that puts a digest where its first claimed item was, ahead of other items with the
// same due time. A digest with a higher priority is not behind them anyway.
func (w *window) digestDueTime(priority int16) time.Time {
	if first := w.jobs[0]; first.Priority == priority {
		return first.NextAttemptAt.Add(-time.Microsecond)
	}
	return time.Time{}
}
