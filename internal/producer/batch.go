package producer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
)

// Batch is a set of requests that are stored in one transaction. It can be stored only once.
type Batch struct {
	// LockWait is how long Commit waits for keys that other transactions have locked. Zero means no limit.
	LockWait time.Duration

	// SkipTotalSize lifts the limit on the total size of the payloads that reference content.
	SkipTotalSize bool

	producer *Producer
	results  []Result
	jobs     []store.NewJob // valid jobs that have no result yet
	indexes  []int          // index of each job's result
	refused  *Batch         // invalid jobs that may still be replays
	replaces bool           // some jobs replace their group
	dueTxID  int64          // the transaction's ID, if it stored a due job that was not handed to a worker

	mayWait bool // it has a transaction of its own, so it may wait for other batches
	locks   []backlogLock
}

// NewBatch builds a batch of n requests. request returns each one's job, or why it is invalid. If it returns both, the
// error applies only if the job is not a replay.
func (p *Producer) NewBatch(n int, request func(i int) (store.NewJob, error)) *Batch {
	b := &Batch{producer: p, results: make([]Result, n), jobs: make([]store.NewJob, 0, n), indexes: make([]int, 0, n)}
	b.refused = &Batch{producer: p, results: b.results}
	for i := range n {
		job, err := request(i)
		b.results[i].Err = err
		b.replaces = b.replaces || job.Replace
		if err != nil {
			if job.Key != "" {
				b.refused.add(job, i)
			}
			continue
		}

		b.add(job, i)
	}

	fingerprint.Add(b.jobs)
	return b
}

func (b *Batch) add(job store.NewJob, index int) {
	b.jobs = append(b.jobs, job)
	b.indexes = append(b.indexes, index)
}

// Commit stores the batch in a transaction of its own. A batch that replaces groups needs [Batch.StoreIn].
func (b *Batch) Commit(ctx context.Context) ([]Result, error) {
	b.mayWait = true
	for i := range b.jobs {
		b.jobs[i].NeedsLimitsChecked = true
	}
	defer b.unlockBacklogs()

	if err := b.store(ctx, nil, b.LockWait); err != nil {
		return nil, err
	}

	if b.dueTxID != 0 {
		b.producer.cfg.Wake(ctx)
	}
	return b.results, nil
}

// StoreIn stores the batch in tx, and cancels the jobs that it replaces.
func (b *Batch) StoreIn(ctx context.Context, tx store.Querier) ([]Result, error) {
	if err := b.store(ctx, tx, 0); err != nil {
		return nil, err
	}
	if err := b.replaceGroups(ctx, tx); err != nil {
		return nil, err
	}
	return b.results, nil
}

// WakeAfterCommit wakes workers once the transaction of [Batch.StoreIn] has committed, if it stored due jobs.
func (b *Batch) WakeAfterCommit(ctx context.Context) {
	if b.dueTxID != 0 {
		b.producer.commits.watch(ctx, b.dueTxID)
	}
}

// store inserts the batch in tx. If tx is nil, it uses its own transaction and waits up to lockWait for keys locked by
// other transactions; 0 means no limit.
//
// Retention can delete a conflicting job between the insert and the lookup. The insert is then retried.
func (b *Batch) store(ctx context.Context, tx store.Querier, lockWait time.Duration) error {
	if err := b.checkReferences(ctx, tx); err != nil {
		return err
	}

	// A request that is invalid now may have been accepted earlier. Repeating it must still succeed.
	if b.refused != nil && len(b.refused.jobs) > 0 {
		if err := b.refused.resolveReplays(ctx, tx); err != nil {
			return err
		}
	}

	if err := b.checkLimits(ctx, tx); err != nil {
		return err
	}

	const rounds = 5
	for range rounds {
		if len(b.jobs) == 0 {
			return nil
		}

		b.sortByKey()
		inserted, err := b.insert(ctx, tx, lockWait)
		if err != nil {
			return err
		}

		b.resolveInserted(inserted)
		if len(b.jobs) == 0 {
			return nil
		}

		if err := b.resolveExisting(ctx, tx); err != nil {
			return err
		}
	}

	return fmt.Errorf("jobs with the same idempotency keys were concurrently created and deleted %d times", rounds)
}

// sortByKey sorts the jobs so that all batches lock keys in the same order, which prevents deadlocks.
func (b *Batch) sortByKey() {
	order := b.allPositions()
	slices.SortFunc(order, func(i, j int) int {
		return cmp.Or(
			cmp.Compare(b.jobs[i].Tenant, b.jobs[j].Tenant),
			cmp.Compare(b.jobs[i].Key, b.jobs[j].Key),
			cmp.Compare(i, j),
		)
	})

	if !slices.IsSorted(order) {
		b.keepPositions(order)
	}
}

// allPositions returns the position of each job in b.jobs.
func (b *Batch) allPositions() []int {
	positions := make([]int, len(b.jobs))
	for i := range positions {
		positions[i] = i
	}
	return positions
}

// keepPositions retains the jobs at the given positions, in that order.
func (b *Batch) keepPositions(positions []int) {
	jobs := make([]store.NewJob, len(positions))
	indexes := make([]int, len(positions))
	for to, from := range positions {
		jobs[to] = b.jobs[from]
		indexes[to] = b.indexes[from]
	}

	b.jobs = jobs
	b.indexes = indexes
}

// querier returns tx, or the pool if tx is nil.
func (b *Batch) querier(tx store.Querier) store.Querier {
	if tx == nil {
		return b.producer.cfg.Pool
	}
	return tx
}

// insert stores the jobs with unused keys and hands due jobs to an in-process worker that has capacity.
func (b *Batch) insert(ctx context.Context, tx store.Querier, lockWait time.Duration) ([]store.Inserted, error) {
	if store.NeedsSteps(b.jobs) || store.AnyArrivesInGroup(b.jobs) {
		return b.insertInSteps(ctx, tx, lockWait)
	}
	if tx != nil { // no handoff, because the caller may still roll back
		return b.producer.cfg.Store.Insert(ctx, tx, b.jobs, b.indexes)
	}

	handoff := b.producer.cfg.Workers.Reserve(b.jobs)
	if handoff == nil {
		return b.insertCommitted(ctx, store.Handoff{}, lockWait)
	}

	var inserted []store.Inserted

	// The worker's capacity stays reserved until Finish. The insert therefore waits only briefly for locks, and a panic
	// is turned into an error.
	err := guard.Call(b.producer.cfg.Logger, "Schedule", func() (err error) {
		inserted, err = b.insertCommitted(ctx, handoff.To, sharedLockWait)
		return err
	})

	handoff.Finish(b.jobs, b.indexes, inserted, err)
	if isLockTimeout(err) { // retry without holding worker capacity
		return b.insertCommitted(ctx, store.Handoff{}, lockWait)
	}
	return inserted, err
}

// insertCommitted inserts the jobs in a transaction of its own.
func (b *Batch) insertCommitted(ctx context.Context, to store.Handoff, lockWait time.Duration) (inserted []store.Inserted, err error) {
	err = dbpool.RetryConflicts(ctx, func() error {
		inserted, err = b.producer.cfg.Store.InsertCommitted(ctx, b.producer.cfg.Pool, b.jobs, b.indexes, to, lockWait)
		return err
	})
	return inserted, err
}

// insertInSteps stores jobs with their contents, sensitive payloads and fallbacks, and cancels the forwarded jobs of cancelled
// groups. There is no handoff, which would bypass the worker's memory budget.
func (b *Batch) insertInSteps(ctx context.Context, tx store.Querier, lockWait time.Duration) ([]store.Inserted, error) {
	if tx != nil {
		return b.insertWithinCaps(ctx, tx)
	}

	var inserted []store.Inserted
	err := dbpool.InTx(ctx, b.producer.cfg.Pool, b.producer.cfg.Store, func(tx store.Querier) (err error) {
		if err := store.LimitLockWait(ctx, tx, lockWait); err != nil {
			return err
		}

		inserted, err = b.insertWithinCaps(ctx, tx)
		return err
	})
	if err != nil {
		return nil, err
	}
	return inserted, nil
}

// insertWithinCaps inserts the jobs whose contents their tenants may store. The result has an entry for every request.
func (b *Batch) insertWithinCaps(ctx context.Context, tx store.Querier) ([]store.Inserted, error) {
	fit, err := b.withinCaps(ctx, tx)
	if err != nil {
		return nil, b.producer.explainMissing("Payload", err)
	}
	if len(fit.jobs) == 0 {
		return make([]store.Inserted, len(b.results)), nil
	}

	inserted, err := b.producer.cfg.Store.InsertInSteps(ctx, tx, fit.jobs, fit.indexes)
	if err != nil {
		return nil, b.producer.explainMissing("Payload", err)
	}

	if err := b.producer.cfg.Store.CancelArrivals(ctx, tx, fit.jobs, fit.indexes, inserted); err != nil {
		return nil, err
	}

	missing := len(b.results) - len(inserted)
	return append(inserted, make([]store.Inserted, missing)...), nil
}

// resolveInserted sets the results of inserted jobs and removes them from the batch.
func (b *Batch) resolveInserted(inserted []store.Inserted) {
	var rest []int
	for i, index := range b.indexes {
		in := inserted[index]
		if in.ID == uuid.Nil {
			rest = append(rest, i)
			continue
		}

		b.results[index] = Result{ID: in.ID, New: &b.jobs[i], Inserted: in}
		if !in.HandedOff && !in.NextAttemptAt.After(in.CreatedAt) {
			b.dueTxID = in.Transaction
		}
	}

	b.keepPositions(rest)
}

// resolveExisting sets the results of jobs that were skipped because of a duplicate key, an invalid time or a
// tenant's limits, and keeps the rest for another try. Replays take precedence, so an accepted request can always be
// repeated.
func (b *Batch) resolveExisting(ctx context.Context, tx store.Querier) error {
	q := b.querier(tx)
	existing, err := b.readBack(ctx, q)
	if err != nil {
		return err
	}

	var unused, replayed []int
	for i := range existing {
		found := &existing[i]
		result := &b.results[b.indexes[i]]
		taken := found.ID != uuid.Nil
		switch {
		case taken && !fingerprint.Same(found, &b.jobs[i]):
			result.Err = b.producer.cfg.ErrKeyReused
		case taken:
			result.ID = found.ID
			result.Replayed = true
			replayed = append(replayed, b.indexes[i])
		default:
			unused = append(unused, i)
		}
	}

	if err := b.admit(ctx, tx, unused, existing); err != nil {
		return err
	}

	return b.readReplayed(ctx, q, replayed)
}

func (b *Batch) readBack(ctx context.Context, q store.Querier) (existing []store.ExistingJob, err error) {
	if q != store.Querier(b.producer.cfg.Pool) { // a conflict aborts the caller's transaction, so do not retry
		return b.producer.cfg.Store.ReadBack(ctx, q, b.jobs)
	}

	err = dbpool.RetryConflicts(ctx, func() error {
		existing, err = b.producer.cfg.Store.ReadBack(ctx, q, b.jobs)
		return err
	})
	return existing, err
}

// resolveReplays resolves invalid requests that match an existing job. The others keep their errors.
func (b *Batch) resolveReplays(ctx context.Context, tx store.Querier) error {
	q := b.querier(tx)
	existing, err := b.readBack(ctx, q)
	if err != nil {
		return err
	}

	fingerprint.Add(b.jobs)
	var replayed []int
	for i := range existing {
		if found := &existing[i]; found.ID != uuid.Nil && fingerprint.Same(found, &b.jobs[i]) {
			b.results[b.indexes[i]] = Result{ID: found.ID, Replayed: true}
			replayed = append(replayed, b.indexes[i])
		}
	}

	return b.readReplayed(ctx, q, replayed)
}

// readReplayed loads the current state of replayed jobs.
func (b *Batch) readReplayed(ctx context.Context, q store.Querier, indexes []int) error {
	if len(indexes) == 0 {
		return nil
	}

	ids := make([]uuid.UUID, len(indexes))
	for i, index := range indexes {
		ids[i] = b.results[index].ID
	}

	rows, err := b.producer.cfg.Store.Jobs(ctx, q, nil, ids...)
	if err != nil {
		return err
	}

	byID := make(map[uuid.UUID]*store.Job, len(rows))
	for i := range rows {
		byID[rows[i].ID] = &rows[i]
	}

	for _, index := range indexes {
		b.results[index].Existing = byID[b.results[index].ID]
	}
	return nil
}

// replaceGroups cancels the earlier jobs of each group in which a notification with Replace was newly stored.
func (b *Batch) replaceGroups(ctx context.Context, tx store.Querier) error {
	if !b.replaces {
		return nil
	}

	// The first replacing request of each group gets the counts. The batch's own jobs are never cancelled.
	first := make(map[store.GroupKey]*Result)
	keep := make(map[store.GroupKey][]uuid.UUID)
	for i := range b.results {
		result := &b.results[i]
		switch {
		case result.New != nil:
			group := store.GroupKey{Tenant: result.New.Tenant, Name: result.New.Group}
			keep[group] = append(keep[group], result.ID, result.Inserted.FallbackID)
			if result.New.Replace && first[group] == nil {
				first[group] = result
			}
		case result.Existing != nil:
			group := store.GroupKey{Tenant: result.Existing.Tenant, Name: result.Existing.Group}
			keep[group] = append(keep[group], result.ID, result.Existing.FallbackID)
		}
	}

	lockOrder := func(x, y store.GroupKey) int {
		return cmp.Or(cmp.Compare(x.Tenant, y.Tenant), cmp.Compare(x.Name, y.Name))
	}

	for _, group := range slices.SortedFunc(maps.Keys(first), lockOrder) {
		replaced, inFlight, err := b.producer.cfg.Store.ReplaceGroup(ctx, tx, group, keep[group])
		if err != nil {
			return err
		}

		digests, err := b.producer.cfg.Store.MixedDigestsInFlight(ctx, tx, group, math.MaxInt32)
		if err != nil {
			return err
		}

		first[group].Replaced = replaced
		first[group].InFlight = inFlight + digests
	}

	return nil
}
