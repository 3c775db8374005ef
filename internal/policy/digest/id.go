package digest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// A digest's ID derives from its items, so it is the same if the digest is built again after a restore. It also lets a replay find
// the items from a vendor's log. It is a UUIDv7 with these parts:
//
//	milliseconds  when the first window had ended and the last item had joined; unless it is held, the digest is built then
//	microseconds  the number of items, less one
//	14 bits       a checksum of all items
//	48 bits       a hash of the oldest item, which a backup is most likely to have

func newID(items []store.DigestItem) uuid.UUID {
	firstToEnd := slices.MinFunc(items, func(a, b store.DigestItem) int { return a.WindowEnd.Compare(b.WindowEnd) })
	closedAt := firstToEnd.WindowEnd

	var at time.Time
	for _, item := range items {
		if created := store.TimeOf(item.ID); created.After(at) { // retention needs a digest to follow its items
			at = created
		}

		// Times that have not come yet do not count, because SendNow can end the wait early.
		if closedAt.After(at) && !closedAt.After(item.LockedAt) {
			at = closedAt
		}
		if item.ScheduledAt.After(at) && !item.ScheduledAt.After(item.LockedAt) {
			at = item.ScheduledAt
		}
	}

	return encodeID(at, itemIDs(items)...)
}

// encodeID returns the ID of a digest of items, in the millisecond after the given time.
func encodeID(after time.Time, items ...uuid.UUID) uuid.UUID {
	millisecond := after.Truncate(time.Millisecond).Add(time.Millisecond)
	size := time.Duration(len(items)-1) * time.Microsecond

	id := store.FirstIDAt(millisecond.Add(size))
	copy(id[8:], tailOf(items...))
	return id
}

// partID returns the ID of a part of a split digest. It describes only the oldest item, because a replay would take the
// neighbors of that item for the others, although they may be in a part that was never sent.
func partID(whole uuid.UUID, items []uuid.UUID) uuid.UUID {
	oldest := slices.MinFunc(items, compareIDs)
	return encodeID(store.TimeOf(whole), oldest)
}

// IDFor returns the ID of a digest that has only the item.
func IDFor(item uuid.UUID) uuid.UUID { return partID(item, []uuid.UUID{item}) }

func compareIDs(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) }

// tailOf returns the last 8 bytes of a digest's ID: the UUID's variant, the checksum and the hash of the oldest item.
func tailOf(items ...uuid.UUID) []byte {
	const variant = 0x80 // the first two bits

	items = slices.SortedFunc(slices.Values(items), compareIDs)
	all := sha256.New()
	for _, id := range items {
		all.Write(id[:])
	}

	checksum := all.Sum(nil)
	oldest := sha256.Sum256(items[0][:])
	return append([]byte{variant | checksum[0]&0x3f, checksum[1]}, oldest[26:]...)
}

// sizeOf returns the number of items that a digest's ID states.
func sizeOf(id uuid.UUID) int {
	// A UUIDv7 has the fraction of its millisecond in 12 bits.
	const steps = 1 << 12

	fraction := int(binary.BigEndian.Uint16(id[6:])) % steps
	microseconds := (fraction*1000 + steps - 1) / steps // rounded up
	return microseconds + 1
}

// Restorer stores the digests that were built after a backup.
type Restorer struct {
	waiting map[uuid.UUID]*store.WaitingItem
	byHash  map[[6]byte]*store.WaitingItem
	buckets map[store.DigestBucket][]*store.WaitingItem
}

// NewRestorer takes the result of Store.WaitingItems.
func NewRestorer(items []store.WaitingItem) *Restorer {
	r := &Restorer{
		waiting: make(map[uuid.UUID]*store.WaitingItem),
		byHash:  make(map[[6]byte]*store.WaitingItem),
		buckets: make(map[store.DigestBucket][]*store.WaitingItem),
	}

	for i := range items {
		item := &items[i]
		hash := [6]byte(tailOf(item.Item)[2:])
		bucket := bucketOf(item)

		r.waiting[item.Item] = item
		r.byHash[hash] = item
		r.buckets[bucket] = append(r.buckets[bucket], item)
	}
	return r
}

func bucketOf(item *store.WaitingItem) store.DigestBucket {
	bucket := item.DigestBucket
	bucket.Item = uuid.Nil
	bucket.Recipient = item.Address
	return bucket
}

// Take returns the waiting items of a digest, and their bucket. named are the items that events name. Pass older digests first.
func (r *Restorer) Take(id uuid.UUID, named []uuid.UUID) (bucket store.DigestBucket, items []uuid.UUID) {
	if oldest := r.byHash[[6]byte(id[10:])]; oldest != nil && len(named) < sizeOf(id) {
		named = slices.Concat(named, r.inferItems(id, oldest))
	}

	for _, item := range named {
		if found := r.waiting[item]; found != nil && (items == nil || found.Tenant == bucket.Tenant) {
			bucket = found.DigestBucket
			items = append(items, item)
			delete(r.waiting, item)
		}
	}
	return bucket, items
}

// inferItems returns the items that a digest must have had. It leaves out an uncertain item, because a duplicate is better
// than a loss.
func (r *Restorer) inferItems(id uuid.UUID, oldest *store.WaitingItem) []uuid.UUID {
	var due, unpaused []uuid.UUID
	at := store.TimeOf(id)
	size := sizeOf(id)

	for _, item := range r.buckets[bucketOf(oldest)] {
		if r.waiting[item.Item] == nil || compareIDs(item.Item, oldest.Item) < 0 {
			continue
		}

		joined := item.ScheduledAt.Before(at) && store.TimeOf(item.Item).Before(at)
		expired := !item.ExpiresAt.IsZero() && item.ExpiresAt.Before(at)
		if !joined || expired {
			continue
		}

		due = append(due, item.Item)
		if item.Group == "" || item.Group == oldest.Group { // another group may have been paused
			unpaused = append(unpaused, item.Item)
		}
	}

	switch {
	case len(due) >= size && bytes.Equal(tailOf(due[:size]...), id[8:]):
		// The checksum in the ID confirms that these were the items.
		return due[:size]
	case len(unpaused) < size || (len(unpaused) == size && bytes.Equal(tailOf(unpaused...), id[8:])):
		return append(unpaused, oldest.Item)
	}
	return []uuid.UUID{oldest.Item}
}

// Restore ends items as parts of the digest id, and stores that digest unless it exists. With onlyAtMostOnce, it leaves the items of
// any other digest waiting.
func Restore(
	ctx context.Context, s *store.Store, tx store.Querier, id uuid.UUID, bucket store.DigestBucket, ids []uuid.UUID, onlyAtMostOnce bool,
) error {
	items, err := s.LockDigestItems(ctx, tx, ids)
	if err != nil {
		return err
	}
	if len(items) == 0 || (onlyAtMostOnce && !newJob(bucket, items).Park) {
		return nil
	}

	stored, err := s.LockReplayedJobs(ctx, tx, []uuid.UUID{id})
	if err != nil {
		return err
	}

	if len(stored) == 0 {
		sortItems(items)
		job := newJob(bucket, items)
		job.ID = id
		job.SendAt = store.TimeOf(id)
		job.ExpiresAt = time.Time{}

		if err := setPayload(&job, bucket, items); err != nil {
			return err
		}
		if _, err := s.InsertInSteps(ctx, tx, []store.NewJob{job}, []int{0}); err != nil {
			return err
		}
	}

	return s.EndDigestItems(ctx, tx, id, items)
}
