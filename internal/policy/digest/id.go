package digest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
)

// A digest's ID derives from its items, so it is the same if the digest is built again after a restore. It also lets a replay find
// the items from a vendor's log. It is a UUIDv7 with these parts:
//
//	milliseconds  when the first window had ended and the last item had joined; unless it is held, the digest is built then
//	microseconds  the number of items, less one
//	14 bits       a checksum of all items
//	48 bits       a hash of the oldest item, which a backup is most likely to have; see requestedPart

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

	id := encodeID(at, itemIDs(items)...)

	oldest := slices.MinFunc(items, func(a, b store.DigestItem) int { return compareIDs(a.ID, b.ID) })
	if oldest.Requested {
		part := requestedPart(oldest.ID)
		copy(id[10:], part[:])
	}
	return id
}

// requestedPart replaces the hash of an item from notify_json, because a backup may have only its request; see package journal.
func requestedPart(item uuid.UUID) [6]byte {
	inverted := journal.InvertTail(item)
	return [6]byte(inverted[10:])
}

// hasChecksumOf reports whether a digest's ID confirms its items.
func hasChecksumOf(id uuid.UUID, items []uuid.UUID) bool {
	tail := tailOf(items...)
	oldest := [6]byte(id[10:])
	return bytes.Equal(tail[:2], id[8:10]) && (oldest == [6]byte(tail[2:]) || oldest == requestedPart(slices.MinFunc(items, compareIDs)))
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
		r.byHash[requestedPart(item.Item)] = item
		r.buckets[bucket] = append(r.buckets[bucket], item)
	}
	return r
}

func bucketOf(item *store.WaitingItem) store.DigestBucket {
	bucket := item.DigestBucket
	bucket.Item = uuid.Nil
	bucket.Recipient = item.Address
	bucket.RecipientKey = bucket.FoldedKey()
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
	case len(due) >= size && hasChecksumOf(id, due[:size]):
		// The checksum in the ID confirms that these were the items.
		return due[:size]
	case len(unpaused) < size || (len(unpaused) == size && hasChecksumOf(id, unpaused)):
		return append(unpaused, oldest.Item)
	}
	return []uuid.UUID{oldest.Item}
}

// Lost is a digest that was built after a backup.
type Lost struct {
	ID     uuid.UUID
	Bucket store.DigestBucket
	Items  []uuid.UUID

	// OnlyAtMostOnce leaves the items waiting unless the digest is sent at most once.
	OnlyAtMostOnce bool
}

// Restore ends the items of digests, and stores those digests that do not exist.
func Restore(ctx context.Context, s *store.Store, tx store.Querier, digests []Lost) error {
	// Batches bound the payloads in memory.
	var start, items int
	for i := range digests {
		items += len(digests[i].Items)
		if items < batchItems && i < len(digests)-1 {
			continue
		}

		if err := restoreBatch(ctx, s, tx, digests[start:i+1]); err != nil {
			return err
		}
		start = i + 1
		items = 0
	}
	return nil
}

func restoreBatch(ctx context.Context, s *store.Store, tx store.Querier, digests []Lost) error {
	ids := make([]uuid.UUID, len(digests))
	digestOf := map[uuid.UUID]uuid.UUID{}
	for i, lost := range digests {
		ids[i] = lost.ID
		for _, item := range lost.Items {
			digestOf[item] = lost.ID
		}
	}

	locked, err := s.LockDigestItems(ctx, tx, slices.Collect(maps.Keys(digestOf)))
	if err != nil {
		return err
	}

	itemsOf := map[uuid.UUID][]store.DigestItem{}
	for _, item := range locked {
		id := digestOf[item.ID]
		itemsOf[id] = append(itemsOf[id], item)
	}

	stored, err := s.LockReplayedJobs(ctx, tx, ids)
	if err != nil {
		return err
	}

	var restored []store.RestoredDigest
	for _, lost := range digests {
		items := itemsOf[lost.ID]
		if len(items) == 0 {
			continue
		}

		sortItems(items)
		job := newJob(lost.Bucket, items)
		if lost.OnlyAtMostOnce && !job.Park {
			continue
		}

		job.ID = lost.ID
		job.Key = keyPrefix + lost.ID.String() // of two concurrent inserts, the second then does nothing
		job.SendAt = store.TimeOf(lost.ID)
		job.ExpiresAt = time.Time{}

		exists := slices.ContainsFunc(stored, func(other store.ReplayedJob) bool { return other.ID == lost.ID })
		if !exists {
			if err := setPayload(&job, lost.Bucket, items); err != nil {
				return err
			}
		}
		restored = append(restored, store.RestoredDigest{Job: job, Items: itemIDs(items), Exists: exists})
	}

	return s.RestoreDigests(ctx, tx, restored)
}
