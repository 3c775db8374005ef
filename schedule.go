package notifyq

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/store"
)

// Every scheduling method builds a batch, validates it and inserts it. Items whose key already exists are resolved
// against the existing job.

// Schedule enqueues one notification and returns after it is committed. Concurrent calls may share a transaction. A job
// that is already due may be delivered before Schedule returns.
//
// If the request is rejected, Schedule stores nothing and returns an [*InvalidError], [ErrKeyReused] or
// [ErrBacklogFull]. After any other error, the job may or may not have been stored, and it is safe to repeat
// the call.
func (c *Client) Schedule(ctx context.Context, n Notification) (Scheduled, error) {
	if c.broken != nil {
		return Scheduled{}, c.broken
	}
	if len(n.Payload) <= c.PayloadLimit(n.Channel) && needsPacking(n.Payload) { // it would delay a shared transaction
		return c.scheduleAlone(ctx, n)
	}
	if n.Replace || n.Sensitive || n.Fallback != nil { // these take several statements
		return c.scheduleAlone(ctx, n)
	}
	job, err := c.newJob(n)
	if err != nil && job.Key != "" { // it may be a replay
		return c.scheduleAlone(ctx, n)
	}
	if err != nil {
		return Scheduled{Err: err}, err
	}
	job.Payload = bytes.Clone(job.Payload) // the insert can outlive this call
	job.Fingerprint, job.TraceContext = fingerprint.Of(&job), c.traceContext(ctx)
	scheduled, err := c.commits.of(job.Tenant).Do(ctx, job) // runs commitTogether
	if c.tenant != nil && (scheduled.Job.LockedBy != "" || scheduled.Job.Status == StatusCancelled) {
		return c.scheduleAlone(ctx, n) // a shared transaction does not redact a replayed job for its tenant
	}
	return scheduled, cmp.Or(scheduled.Err, databaseError("schedule", err))
}

func (c *Client) scheduleAlone(ctx context.Context, n Notification) (Scheduled, error) {
	many, err := c.ScheduleMany(ctx, []Notification{n})
	if err != nil {
		return Scheduled{}, err
	}
	return many[0], many[0].Err
}

// ScheduleTx enqueues one notification in tx. The job exists if and only if tx commits.
//
// A duplicate idempotency key does not abort a READ COMMITTED transaction. At REPEATABLE READ and above, PostgreSQL may
// abort tx with a serialization failure (SQLSTATE 40001), which is returned to the caller. A new key stays locked until
// tx ends.
//
// Workers find the job at their next poll after the commit. To start delivery sooner, call [Client.Wake] after the
// commit or [Client.WakeTx] before it.
func (c *Client) ScheduleTx(ctx context.Context, tx pgx.Tx, n Notification) (Scheduled, error) {
	many, err := c.ScheduleManyTx(ctx, tx, []Notification{n})
	if err != nil {
		return Scheduled{}, err
	}
	return many[0], many[0].Err
}

// ScheduleMany enqueues up to 10,000 notifications in one transaction and returns their results in the same order. If
// an item is rejected, its Err field is set; the other items are still stored.
func (c *Client) ScheduleMany(ctx context.Context, ns []Notification) ([]Scheduled, error) {
	if anyReplaces(ns) {
		return c.scheduleReplacing(ctx, ns)
	}
	b, err := c.newBatch(ctx, ns)
	if err != nil {
		return nil, err
	}
	b.mayWait = true
	defer b.unlockBacklogs()
	if err := b.store(ctx, nil, 0); err != nil {
		return nil, databaseError("schedule", err)
	}
	if b.due {
		c.wakers.wake()
	}
	return b.results, nil
}

// ScheduleManyTx is like [Client.ScheduleMany] but runs in tx; see [Client.ScheduleTx].
func (c *Client) ScheduleManyTx(ctx context.Context, tx pgx.Tx, ns []Notification) ([]Scheduled, error) {
	if tx == nil { // batch.store would commit in a separate transaction
		return nil, invalid("tx", "must not be nil")
	}
	return c.scheduleIn(ctx, tx, ns)
}

// scheduleIn stores notifications in a caller's transaction.
func (c *Client) scheduleIn(ctx context.Context, tx store.Querier, ns []Notification) ([]Scheduled, error) {
	b, err := c.newBatch(ctx, ns)
	if err != nil {
		return nil, err
	}
	if err := b.store(ctx, tx, 0); err != nil {
		return nil, databaseError("schedule", err)
	}
	if err := b.replace(ctx, tx, ns); err != nil {
		return nil, databaseError("schedule", err)
	}
	return b.results, nil
}

// commits groups concurrent Schedule calls into one transaction, because the commit dominates their cost.
type commits struct {
	*commitGroup
	limited        *commitGroup // separate, so that checking a tenant's limits does not delay tenants without limits
	limitedTenants sync.Map     // tenant name to backlogLock
}

type commitGroup = groupcommit.Group[store.NewJob, Scheduled]

// sharedLockWait is how long a shared transaction waits for a key locked by another transaction. After that, its calls
// are retried separately so that only the affected call blocks.
const sharedLockWait = 50 * time.Millisecond

type commitCall = groupcommit.Call[store.NewJob, Scheduled]

func newCommits(c *Client) *commits {
	group := func() *commitGroup {
		return &commitGroup{Run: c.commitTogether, Alone: c.commitAlone, Size: func(job store.NewJob) int { return len(job.Payload) }}
	}
	return &commits{commitGroup: group(), limited: group()}
}

// commitTogether stores calls in one transaction. After a data error, lock timeout or statement timeout, it returns the
// calls that must be retried separately.
func (c *Client) commitTogether(ctx context.Context, calls []*commitCall) (separate []*commitCall) {
	separate, err := c.commit(ctx, calls)
	if store.IsDataError(err) || isLockTimeout(err) || store.TookTooLong(err) {
		return separate
	}
	return nil
}

// commitAlone stores a single call. It waits for a locked key until the caller's context ends, at most a minute. It
// releases the connection between tries so that blocked calls cannot exhaust the application's pool.
func (c *Client) commitAlone(ctx context.Context, call *commitCall) {
	for tries := 1; ; tries++ {
		if _, err := c.commit(ctx, []*commitCall{call}); !isLockTimeout(err) {
			return
		}
		timing.Sleep(ctx, timing.BackoffTo(time.Second, tries, rand.Float64()))
		if ctx.Err() != nil {
			call.Err = ctx.Err()
			return
		}
	}
}

// commit sets each call's result and returns the calls that failed with a database error.
func (c *Client) commit(ctx context.Context, calls []*commitCall) (failed []*commitCall, err error) {
	b := &batch{c: c, results: make([]Scheduled, len(calls))}
	for i, call := range calls {
		b.jobs, b.indexes = append(b.jobs, call.Ask), append(b.indexes, i)
	}
	err = b.store(ctx, nil, sharedLockWait)
	if b.due {
		c.wakers.wake()
	}
	for i, call := range calls {
		call.Answer, call.Err = b.results[i], b.results[i].Err
		if err != nil && call.Err == nil && call.Answer.Job.ID == uuid.Nil { // some calls may have completed before the error
			call.Err = err
			failed = append(failed, call)
		}
	}
	return failed, err
}

// batch is a set of notifications being inserted.
type batch struct {
	c       *Client
	results []Scheduled
	jobs    []store.NewJob // valid jobs that have no result yet
	indexes []int          // index of each job's result
	refused *batch         // invalid jobs that may still be replays; see newJob
	due     bool           // some jobs are due and were not handed to a worker

	mayWait bool // it has a transaction of its own, so it may wait for other batches
	locks   []backlogLock
}

func (c *Client) newBatch(ctx context.Context, ns []Notification) (*batch, error) {
	switch {
	case c.broken != nil:
		return nil, c.broken
	case len(ns) > MaxBatch:
		return nil, invalid("Notifications", fmt.Sprintf("must be at most %d", MaxBatch))
	}
	payloads := 0
	for i := range ns {
		payloads += len(ns[i].Payload)
		if f := ns[i].Fallback; f != nil {
			payloads += len(f.Payload)
		}
	}
	if payloads > MaxBatchPayloadBytes {
		return nil, invalid("Notifications", fmt.Sprintf("must have at most %d bytes of payload in total", MaxBatchPayloadBytes))
	}
	b := &batch{c: c, results: make([]Scheduled, len(ns)), jobs: make([]store.NewJob, 0, len(ns)), indexes: make([]int, 0, len(ns))}
	b.refused = &batch{c: c, results: b.results}
	trace := c.traceContext(ctx)
	for i := range ns {
		to := b
		job, err := c.newJob(ns[i])
		if err != nil {
			b.results[i].Err = err
			to = b.refused
		}
		if job.Key != "" {
			job.TraceContext = trace
			to.jobs, to.indexes = append(to.jobs, job), append(to.indexes, i)
		}
	}
	fingerprint.Add(b.jobs)
	return b, nil
}

// traceContext returns the trace context to store, or "" if it is missing or invalid.
func (c *Client) traceContext(ctx context.Context) string {
	const maxBytes = 512
	if c.cfg.TraceContext == nil {
		return ""
	}
	trace := c.cfg.TraceContext(ctx)
	if checkText("TraceContext", trace, maxBytes) != nil {
		return ""
	}
	return trace
}

// newJob validates n and applies defaults. It returns both a job and an error if the request is invalid here but may
// have been stored by an older release or by a client without the same validators.
func (c *Client) newJob(n Notification) (store.NewJob, error) {
	if n.Fallback != nil {
		return c.newJobWithFallback(n)
	}
	attemptsLeftOut, parkLeftOut := n.MaxAttempts == 0, n.OnAmbiguous == ""
	n.Priority = cmp.Or(n.Priority, PriorityNormal)
	n.MaxAttempts = cmp.Or(n.MaxAttempts, c.cfg.MaxAttempts)
	n.OnAmbiguous = cmp.Or(n.OnAmbiguous, c.cfg.OnAmbiguous)
	if c.tenant != nil {
		if n.Tenant != "" && n.Tenant != *c.tenant {
			return store.NewJob{}, invalid("Tenant", "must be empty or match the client's tenant")
		}
		n.Tenant = *c.tenant
	}
	clean, broken := address.Clean(string(n.Channel), n.Recipient)
	n.Recipient = clean
	if err := n.check(c.PayloadLimit(n.Channel)); err != nil {
		return store.NewJob{}, err
	}
	options, err := n.options()
	if err != nil {
		return store.NewJob{}, err
	}
	n.SendAt, n.ExpiresAt = wholeMicros(n.SendAt), wholeMicros(n.ExpiresAt)
	job := store.NewJob{
		Tenant: n.Tenant, Key: n.IdempotencyKey, Recipient: n.Recipient, Channel: string(n.Channel),
		Payload: n.Payload, Priority: int16(n.Priority), MaxAttempts: int16(n.MaxAttempts),
		Park: n.OnAmbiguous == AmbiguousPark, SendAt: n.SendAt, Delay: n.Delay, ExpiresAt: n.ExpiresAt,
		AttemptsLeftOut: attemptsLeftOut, ParkLeftOut: parkLeftOut, Options: options, Replace: n.Replace,
	}
	if broken != "" {
		return job, invalid("Recipient", broken)
	}
	converted, err := c.convertRecipient(n.Channel, n.Recipient)
	if err != nil {
		return job, err
	}
	job.GivenRecipient, job.Recipient, n.Recipient = n.Recipient, converted, converted
	job.RecipientKey = c.cfg.RecipientKey(n.Channel, address.Bare(converted))
	if err := checkRecipient("RecipientKey", n.Channel, job.RecipientKey); err != nil {
		return store.NewJob{}, err
	}
	err = c.pack(&job, n)
	return job, err
}

// wholeMicros rounds t up to PostgreSQL's precision, so that returned and stored times match. Rounding down could
// deliver early.
func wholeMicros(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	whole := t.Truncate(time.Microsecond)
	if whole.Before(t) {
		whole = whole.Add(time.Microsecond)
	}
	return whole.UTC()
}

// store inserts the batch in tx. If tx is nil, it uses its own transaction and waits up to lockWait for keys locked by
// other transactions; 0 means no limit.
//
// Retention can delete a conflicting job between the insert and the lookup. The insert is then retried.
func (b *batch) store(ctx context.Context, tx store.Querier, lockWait time.Duration) error {
	if err := b.checkReferences(ctx, tx); err != nil {
		return err
	}
	if b.refused != nil && len(b.refused.jobs) > 0 {
		if err := b.refused.replay(ctx, tx); err != nil {
			return err
		}
	}
	if len(b.jobs) > 0 && b.c.commits.isLimited(b.jobs[0].Tenant) { // the first insert would store nothing
		if err := b.resolveExisting(ctx, tx); err != nil {
			return err
		}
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
		if b.resolveInserted(inserted); len(b.jobs) == 0 {
			return nil
		}
		if err := b.resolveExisting(ctx, tx); err != nil {
			return err
		}
	}
	return fmt.Errorf("jobs with the same idempotency keys were concurrently created and deleted %d times", rounds)
}

// sortByKey sorts the jobs so that all batches lock keys in the same order, which prevents deadlocks.
func (b *batch) sortByKey() {
	order := make([]int, len(b.jobs))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		return cmp.Or(cmp.Compare(b.jobs[i].Tenant, b.jobs[j].Tenant), cmp.Compare(b.jobs[i].Key, b.jobs[j].Key), cmp.Compare(i, j))
	})
	if !slices.IsSorted(order) {
		b.keep(order)
	}
}

// keep retains the jobs at the given positions, in that order.
func (b *batch) keep(positions []int) {
	jobs, indexes := make([]store.NewJob, len(positions)), make([]int, len(positions))
	for to, from := range positions {
		jobs[to], indexes[to] = b.jobs[from], b.indexes[from]
	}
	b.jobs, b.indexes = jobs, indexes
}

// insert stores the jobs with unused keys and hands due jobs to an in-process worker that has capacity.
func (b *batch) insert(ctx context.Context, tx store.Querier, lockWait time.Duration) ([]store.Inserted, error) {
	if store.NeedsSteps(b.jobs) {
		return b.insertInSteps(ctx, tx)
	}
	if tx != nil { // no handoff, because the caller may still roll back
		return b.c.store.Insert(ctx, tx, b.jobs, b.indexes)
	}
	handoff := b.c.workers.Reserve(b.jobs)
	if handoff == nil {
		return b.insertCommitted(ctx, store.Handoff{}, lockWait)
	}
	inserted, err := b.insertCommitted(ctx, handoff.To, sharedLockWait) // short wait: worker capacity is reserved
	handoff.Finish(b.jobs, b.indexes, inserted, err)
	if isLockTimeout(err) { // retry without holding worker capacity
		return b.insertCommitted(ctx, store.Handoff{}, lockWait)
	}
	return inserted, err
}

// insertCommitted inserts the jobs in a transaction of its own.
func (b *batch) insertCommitted(ctx context.Context, to store.Handoff, lockWait time.Duration) (inserted []store.Inserted, err error) {
	err = retryConflicts(ctx, func() error {
		inserted, err = b.c.store.InsertCommitted(ctx, b.c.pool, b.jobs, b.indexes, to, lockWait)
		return err
	})
	return inserted, err
}

// isLockTimeout reports whether the statement timed out waiting for a lock.
func isLockTimeout(err error) bool { return store.Code(err) == "55P03" }

// resolveInserted sets the results of inserted jobs and removes them from the batch.
func (b *batch) resolveInserted(inserted []store.Inserted) {
	var rest []int
	for i, index := range b.indexes {
		in := inserted[index]
		if in.ID == uuid.Nil {
			rest = append(rest, i)
			continue
		}
		b.results[index] = Scheduled{ID: in.ID, Job: freshJob(&b.jobs[i], in)}
		b.due = b.due || (!in.HandedOff && !in.NextAttemptAt.After(in.CreatedAt))
	}
	b.keep(rest)
}

func freshJob(n *store.NewJob, in store.Inserted) Job {
	return Job{
		Group: n.Group, Category: n.Category, TimeZone: n.TimeZone, Sensitive: n.Sensitive,
		Digest: Digest{Key: n.DigestKey, Window: n.DigestWindow},
		ID:     in.ID, Status: StatusPending, Tenant: n.Tenant, IdempotencyKey: n.Key, Recipient: n.Recipient,
		Channel: Channel(n.Channel), Priority: Priority(n.Priority), MaxAttempts: int(n.MaxAttempts),
		ScheduledAt: in.ScheduledAt.UTC(), NextAttemptAt: in.NextAttemptAt.UTC(), ExpiresAt: n.ExpiresAt,
		CreatedAt: in.CreatedAt.UTC(), UpdatedAt: in.CreatedAt.UTC(), FallbackID: in.FallbackID,
	}
}

// resolveExisting sets the results of jobs that were skipped because of a duplicate key, an invalid time or a
// tenant's limits, and keeps the rest for another try. Replays take precedence, so an accepted request can always be
// repeated.
func (b *batch) resolveExisting(ctx context.Context, tx store.Querier) error {
	q := b.querier(tx)
	existing, err := b.readBack(ctx, q)
	if err != nil {
		return err
	}
	var unused, replayed []int
	for i := range existing {
		found, result := &existing[i], &b.results[b.indexes[i]]
		taken := found.ID != uuid.Nil
		switch {
		case taken && !fingerprint.Same(found, &b.jobs[i]):
			result.Err = ErrKeyReused
		case taken:
			result.ID, result.Replayed = found.ID, true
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

func (b *batch) readBack(ctx context.Context, q store.Querier) (existing []store.ExistingJob, err error) {
	if q != store.Querier(b.c.pool) { // a conflict aborts the caller's transaction, so do not retry
		return b.c.store.ReadBack(ctx, q, b.jobs)
	}
	err = retryConflicts(ctx, func() error {
		existing, err = b.c.store.ReadBack(ctx, q, b.jobs)
		return err
	})
	return existing, err
}

// querier returns tx, or the pool if tx is nil.
func (b *batch) querier(tx store.Querier) store.Querier {
	if tx == nil {
		return b.c.pool
	}
	return tx
}

// replay resolves invalid requests that match an existing job. The others keep their errors.
func (b *batch) replay(ctx context.Context, tx store.Querier) error {
	q := b.querier(tx)
	existing, err := b.readBack(ctx, q)
	if err != nil {
		return err
	}
	fingerprint.Add(b.jobs)
	var replayed []int
	for i := range existing {
		if found := &existing[i]; found.ID != uuid.Nil && fingerprint.Same(found, &b.jobs[i]) {
			b.results[b.indexes[i]] = Scheduled{ID: found.ID, Replayed: true}
			replayed = append(replayed, b.indexes[i])
		}
	}
	return b.readReplayed(ctx, q, replayed)
}

// readReplayed loads the current state of replayed jobs.
func (b *batch) readReplayed(ctx context.Context, q store.Querier, indexes []int) error {
	if len(indexes) == 0 {
		return nil
	}
	ids := make([]uuid.UUID, len(indexes))
	for i, index := range indexes {
		ids[i] = b.results[index].ID
	}
	rows, err := b.c.store.Jobs(ctx, q, nil, ids...)
	if err != nil {
		return err
	}
	byID := make(map[uuid.UUID]Job, len(rows))
	for i := range rows {
		byID[rows[i].ID] = b.c.job(&rows[i])
	}
	for _, index := range indexes {
		b.results[index].Job = byID[b.results[index].ID]
	}
	return nil
}
