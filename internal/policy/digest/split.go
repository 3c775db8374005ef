package digest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// ErrNotSplit means that a digest must stay whole.
var ErrNotSplit = errors.New("the digest cannot be split")

// Splitter replaces digests that the Prepare hook cannot render as one message.
type Splitter struct {
	store *store.Store
	pool  *pgxpool.Pool
	wake  func()

	// turn limits the splits to one connection, because every slot of the worker can have one at the same time.
	turn *semaphore.Weighted
}

// NewSplitter returns a Splitter that calls wake when it has stored new digests.
func NewSplitter(s *store.Store, pool *pgxpool.Pool, wake func()) *Splitter {
	return &Splitter{store: s, pool: pool, wake: wake, turn: semaphore.NewWeighted(1)}
}

// Split replaces a claimed digest with one digest for each list of item IDs, and returns the verdict on its claim. The first part
// also gets the items that no list names, because a hook has omitted them.
func (s *Splitter) Split(ctx context.Context, j *presend.Job, lists [][]uuid.UUID) (presend.Verdict, error) {
	// The parts have new IDs, so a vendor would not recognize them as a retry. A chosen digest accepts that risk, because a
	// crash before its split looks the same, and it could then never be sent.
	if j.InDoubt && j.DigestKey != store.ChosenDigestKey {
		return presend.Verdict{}, ErrNotSplit
	}

	items, err := Items(j.Payload)
	if err != nil {
		return presend.Verdict{}, err
	}
	parts := divideItems(items, lists)
	if len(parts) < 2 {
		return presend.Verdict{}, ErrNotSplit
	}

	if err := s.turn.Acquire(ctx, 1); err != nil {
		return presend.Verdict{}, err
	}
	defer s.turn.Release(1)

	err = store.InTx(ctx, s.pool, func(tx store.Querier) error { return s.replace(ctx, tx, j, parts) })
	if errors.Is(err, store.ErrDigestEnded) {
		// If the digest has not ended yet, its next claim ends or splits it.
		return presend.Verdict{Action: presend.Release, Delay: retryAfter}, nil
	}
	if err != nil {
		return presend.Verdict{}, err
	}

	s.wake()
	return presend.Verdict{Action: presend.Done, Until: j.NextAttemptAt}, nil
}

func divideItems(items []Item, lists [][]uuid.UUID) [][]Item {
	partOf := make(map[uuid.UUID]int)
	for i, ids := range lists {
		for _, id := range ids {
			partOf[id] = i
		}
	}

	parts := make([][]Item, len(lists))
	for _, item := range items {
		i := partOf[item.ID]
		parts[i] = append(parts[i], item)
	}
	return slices.DeleteFunc(parts, func(part []Item) bool { return len(part) == 0 })
}

func (s *Splitter) replace(ctx context.Context, tx store.Querier, j *presend.Job, parts [][]Item) error {
	whole, err := s.store.EndSplitDigest(ctx, tx, j.ID, j.Token)
	if err != nil {
		return err
	}

	digests := make([]*store.NewDigest, len(parts))
	for i, items := range parts {
		digests[i], err = newPart(bucketOfJob(j.Claimed), whole, items)
		if err != nil {
			return err
		}

		// These go to the end of the queue, in order. A part that waits for its template would slow the digests behind it.
		digests[i].Due = whole.LockedAt.Add(time.Duration(i-len(parts)) * time.Microsecond)
	}
	digests[0].Due = j.NextAttemptAt

	return s.store.InsertDigestParts(ctx, tx, j.ID, digests)
}

// newPart returns a digest with the attributes of the whole one.
func newPart(bucket store.DigestBucket, whole store.DigestItem, items []Item) (*store.NewDigest, error) {
	part := &store.NewDigest{Job: newJob(bucket, []store.DigestItem{whole})}
	for _, item := range items {
		part.Items = append(part.Items, item.ID)
	}

	part.Job.ID = partID(whole.ID, part.Items)
	part.Job.DigestSize = len(items)
	if err := setPayload(&part.Job, bucket, asStored(items)); err != nil {
		return nil, err
	}
	return part, nil
}
