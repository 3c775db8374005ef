package notifyq

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/store"
)

// schedule.go stores notifications. All ways lead to a batch: it is checked, inserted, and what could not be inserted is
// answered with the job that holds its key.

// Schedule stores one notification and returns once it is committed, in a transaction of its own or one that it shares
// with other calls that come at the same time. It returns an *InvalidError or ErrKeyReused if nothing was stored because of
// the request, and any other error if the database did not answer: then the same call may be repeated safely.
//
// A job that is due may be delivered before Schedule returns.
func (c *Client) Schedule(ctx context.Context, n Notification) (Scheduled, error) {
	if c.broken != nil {
		return Scheduled{}, c.broken
	}
	job, err := c.newJob(n)
	if err != nil && job.Key != "" { // it may be a replay
		many, failed := c.ScheduleMany(ctx, []Notification{n})
		if failed != nil {
			return Scheduled{}, failed
		}
		return many[0], many[0].Err
	}
	if err != nil {
		return Scheduled{Err: err}, err
	}
	job.Payload = bytes.Clone(job.Payload) // it may be stored after the caller has left
	job.Fingerprint, job.TraceContext = fingerprint.Of(&job), c.traceContext(ctx)
	scheduled, err := c.commits.Do(ctx, job) // runs commitTogether
	return scheduled, databaseError("schedule", err)
}

// ScheduleTx stores one notification in the caller's transaction: it exists if and only if that commits. A key that is
// taken leaves a READ COMMITTED transaction usable. At REPEATABLE READ and above PostgreSQL may end the transaction with
// SQLSTATE 40001, which comes back as such. The lock on a new key is held until the transaction ends.
//
// Workers do not see the job before the commit, and find it by polling after it. Wake after the commit, or WakeTx before
// it, shortens that.
func (c *Client) ScheduleTx(ctx context.Context, tx pgx.Tx, n Notification) (Scheduled, error) {
	many, err := c.ScheduleManyTx(ctx, tx, []Notification{n})
	if err != nil {
		return Scheduled{}, err
	}
	return many[0], many[0].Err
}

// ScheduleMany stores up to 10,000 notifications in one transaction and answers each at its index. An item that is
// invalid, or whose key was used for another request, has its Err set, and the others are stored all the same.
func (c *Client) ScheduleMany(ctx context.Context, ns []Notification) ([]Scheduled, error) {
	b, err := c.newBatch(ctx, ns)
	if err != nil {
		return nil, err
	}
	if err := b.store(ctx, nil, 0); err != nil {
		return nil, databaseError("schedule", err)
	}
	if b.due {
		c.wakers.wake()
	}
	return b.answers, nil
}

// ScheduleManyTx is ScheduleMany in the caller's transaction; see ScheduleTx.
func (c *Client) ScheduleManyTx(ctx context.Context, tx pgx.Tx, ns []Notification) ([]Scheduled, error) {
	if tx == nil { // or it would commit what the caller may roll back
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
	return b.answers, nil
}

// commits lets calls of Schedule that come at the same time share a transaction, since what a call costs is its commit.
// Each returns only when its notification is committed.
type commits = groupcommit.Group[store.NewJob, Scheduled]

// sharedLockWait is how long a shared transaction waits for somebody else's uncommitted key. Then its calls go one by one,
// so that only those wait that have to.
const sharedLockWait = 50 * time.Millisecond

type commitCall = groupcommit.Call[store.NewJob, Scheduled]

func newCommits(c *Client) *commits {
	return &commits{Run: c.commitTogether, Alone: c.commitAlone, Size: func(job store.NewJob) int { return len(job.Payload) }}
}

// commitTogether stores calls in one transaction. They can't share it if one's values are refused, if its key is held by a transaction that is
// still open, or if the role's statement_timeout leaves no time for all of them.
func (c *Client) commitTogether(ctx context.Context, calls []*commitCall) (separate []*commitCall) {
	separate, err := c.commit(ctx, calls)
	if store.IsDataError(err) || isLockTimeout(err) || store.TookTooLong(err) {
		return separate
	}
	return nil
}

// commitAlone stores a call that could not go with others. For its key it waits as long as its caller does, at most a minute, and
// without a connection for most of that: others may wait for theirs, and the service's pool is for all.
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

// commit answers calls, and returns those that were not stored for an error of the database's.
func (c *Client) commit(ctx context.Context, calls []*commitCall) (failed []*commitCall, err error) {
	b := &batch{c: c, answers: make([]Scheduled, len(calls))}
	for i, call := range calls {
		b.jobs, b.indexes = append(b.jobs, call.Ask), append(b.indexes, i)
	}
	err = b.store(ctx, nil, sharedLockWait)
	if b.due {
		c.wakers.wake()
	}
	for i, call := range calls {
		call.Answer, call.Err = b.answers[i], b.answers[i].Err
		if err != nil && call.Err == nil && call.Answer.Job.ID == uuid.Nil { // a part may have been answered before the error
			call.Err = err
			failed = append(failed, call)
		}
	}
	return failed, err
}

// batch is notifications on their way into the database.
type batch struct {
	c       *Client
	answers []Scheduled
	jobs    []store.NewJob // the valid ones that have no answer yet
	indexes []int          // of the answer of each
	refused *batch         // for their recipients, which the first release took
	due     bool           // some are due now, and no worker has them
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
	}
	if payloads > MaxBatchPayloadBytes {
		return nil, invalid("Notifications", fmt.Sprintf("must have at most %d bytes of payload in total", MaxBatchPayloadBytes))
	}
	b := &batch{c: c, answers: make([]Scheduled, len(ns)), jobs: make([]store.NewJob, 0, len(ns)), indexes: make([]int, 0, len(ns))}
	b.refused = &batch{c: c, answers: b.answers}
	trace := c.traceContext(ctx)
	for i := range ns {
		to := b
		job, err := c.newJob(ns[i])
		if err != nil {
			b.answers[i].Err = err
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

// traceContext is what is stored of the caller's trace.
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

// newJob checks n and fills in its defaults. With an error it returns a job, too, if the same request may have been stored all the same: by
// the first release, which took such a recipient, or by a client that does not know the provider.
func (c *Client) newJob(n Notification) (store.NewJob, error) {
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
	if broken == "" {
		n.Recipient = clean
	}
	if err := n.check(); err != nil {
		return store.NewJob{}, err
	}
	n.SendAt, n.ExpiresAt = wholeMicros(n.SendAt), wholeMicros(n.ExpiresAt)
	job := store.NewJob{
		Tenant: n.Tenant, Key: n.IdempotencyKey, Recipient: n.Recipient, Channel: string(n.Channel),
		Payload: n.Payload, Priority: int16(n.Priority), MaxAttempts: int16(n.MaxAttempts),
		Park: n.OnAmbiguous == AmbiguousPark, SendAt: n.SendAt, Delay: n.Delay, ExpiresAt: n.ExpiresAt,
		AttemptsLeftOut: attemptsLeftOut, ParkLeftOut: parkLeftOut,
	}
	if broken != "" {
		return job, invalid("Recipient", broken)
	}
	job.RecipientKey = c.cfg.RecipientKey(n.Channel, n.Recipient)
	if err := checkName("RecipientKey", job.RecipientKey, MaxRecipientBytes); err != nil {
		return store.NewJob{}, err
	}
	return job, c.checkPayload(n)
}

// checkPayload asks the channel's provider, if the client knows it.
func (c *Client) checkPayload(n Notification) error {
	check := c.cfg.Payloads[n.Channel]
	if check == nil {
		return nil
	}
	err := check(n.Payload)
	var known *InvalidError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &known):
		return known
	default:
		return invalid("Payload", err.Error())
	}
}

// wholeMicros rounds up to what PostgreSQL stores: rounding down could send before the time asked for, and what comes
// back must be what was stored.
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

// store stores the batch in the caller's transaction or, if tx is nil, in one of its own, in which it waits for keys that
// other transactions have not committed for lockWait at most; 0 sets no limit.
//
// Whoever holds a key may be cleaned up between the insert that it stops and the look at it. That leaves the key free, so
// that the item is inserted again.
func (b *batch) store(ctx context.Context, tx store.Querier, lockWait time.Duration) error {
	if b.refused != nil && len(b.refused.jobs) > 0 {
		if err := b.refused.replay(ctx, tx); err != nil {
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
		if b.answerInserted(inserted); len(b.jobs) == 0 {
			return nil
		}
		if err := b.answerExisting(ctx, tx); err != nil {
			return err
		}
	}
	return fmt.Errorf("jobs with the same idempotency keys were concurrently created and deleted %d times", rounds)
}

// sortByKey brings jobs into the order of their keys, in which every batch takes its locks.
func (b *batch) sortByKey() {
	order := make([]int, len(b.jobs))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		return cmp.Or(cmp.Compare(b.jobs[i].Tenant, b.jobs[j].Tenant), cmp.Compare(b.jobs[i].Key, b.jobs[j].Key), cmp.Compare(i, j))
	})
	b.keep(order)
}

// keep leaves only the jobs at the given positions, in their order.
func (b *batch) keep(positions []int) {
	jobs, indexes := make([]store.NewJob, len(positions)), make([]int, len(positions))
	for to, from := range positions {
		jobs[to], indexes[to] = b.jobs[from], b.indexes[from]
	}
	b.jobs, b.indexes = jobs, indexes
}

// insert stores what has a free key, and hands what is due to a worker of this process if one has room for it.
func (b *batch) insert(ctx context.Context, tx store.Querier, lockWait time.Duration) ([]store.Inserted, error) {
	if tx != nil { // whether and when it commits is the caller's, so no worker can have the jobs
		return b.c.store.Insert(ctx, tx, b.jobs, b.indexes)
	}
	handoff := b.c.workers.Reserve(b.jobs)
	if handoff == nil {
		return b.insertCommitted(ctx, store.Handoff{}, lockWait)
	}
	inserted, err := b.insertCommitted(ctx, handoff.To, sharedLockWait) // the worker keeps room free meanwhile
	handoff.Finish(b.jobs, b.indexes, inserted, err)
	if isLockTimeout(err) { // now only the caller waits for the key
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

// isLockTimeout tells that an open transaction holds a key for longer than the statement may wait.
func isLockTimeout(err error) bool { return store.Code(err) == "55P03" }

// answerInserted answers what was stored, and keeps the rest.
func (b *batch) answerInserted(inserted []store.Inserted) {
	var rest []int
	for i, index := range b.indexes {
		in := inserted[index]
		if in.ID == uuid.Nil {
			rest = append(rest, i)
			continue
		}
		b.answers[index] = Scheduled{ID: in.ID, Job: freshJob(&b.jobs[i], in)}
		b.due = b.due || (!in.HandedOff && !in.NextAttemptAt.After(in.CreatedAt))
	}
	b.keep(rest)
}

func freshJob(n *store.NewJob, in store.Inserted) Job {
	return Job{
		ID: in.ID, Status: StatusPending, Tenant: n.Tenant, IdempotencyKey: n.Key, Recipient: n.Recipient,
		Channel: Channel(n.Channel), Priority: Priority(n.Priority), MaxAttempts: int(n.MaxAttempts),
		ScheduledAt: in.ScheduledAt.UTC(), NextAttemptAt: in.NextAttemptAt.UTC(), ExpiresAt: n.ExpiresAt,
		CreatedAt: in.CreatedAt.UTC(), UpdatedAt: in.CreatedAt.UTC(),
	}
}

// answerExisting answers what was not stored because its key is taken, or because the database's clock found it wrong, and
// keeps what has neither reason any more. A replay comes before a fault: a request that was accepted stays accepted when its
// times have gone by.
func (b *batch) answerExisting(ctx context.Context, tx store.Querier) error {
	q := b.querier(tx)
	existing, err := b.readBack(ctx, q)
	if err != nil {
		return err
	}
	var again, replayed []int
	for i := range existing {
		found, answer := &existing[i], &b.answers[b.indexes[i]]
		taken := found.ID != uuid.Nil
		switch {
		case taken && !fingerprint.Same(found, &b.jobs[i]):
			answer.Err = ErrKeyReused
		case taken:
			answer.ID, answer.Replayed = found.ID, true
			replayed = append(replayed, b.indexes[i])
		case found.Fault == store.FaultHorizon:
			answer.Err = invalid("SendAt", "must be at most 365 days ahead")
		case found.Fault == store.FaultExpiry:
			answer.Err = invalid("ExpiresAt", "must be after the due time")
		default:
			again = append(again, i)
		}
	}
	b.keep(again)
	return b.readReplayed(ctx, q, replayed)
}

func (b *batch) readBack(ctx context.Context, q store.Querier) (existing []store.ExistingJob, err error) {
	if q != store.Querier(b.c.pool) { // a conflict has ended the caller's transaction
		return b.c.store.ReadBack(ctx, q, b.jobs)
	}
	err = retryConflicts(ctx, func() error {
		existing, err = b.c.store.ReadBack(ctx, q, b.jobs)
		return err
	})
	return existing, err
}

// querier is the caller's transaction, or the pool without one.
func (b *batch) querier(tx store.Querier) store.Querier {
	if tx == nil {
		return b.c.pool
	}
	return tx
}

// replay answers the requests that were accepted by the first release, as every request that comes again. The others keep their errors.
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
			b.answers[b.indexes[i]] = Scheduled{ID: found.ID, Replayed: true}
			replayed = append(replayed, b.indexes[i])
		}
	}
	return b.readReplayed(ctx, q, replayed)
}

// readReplayed fills in the present state of the jobs whose requests came again.
func (b *batch) readReplayed(ctx context.Context, q store.Querier, indexes []int) error {
	if len(indexes) == 0 {
		return nil
	}
	ids := make([]uuid.UUID, len(indexes))
	for i, index := range indexes {
		ids[i] = b.answers[index].ID
	}
	rows, err := b.c.store.Jobs(ctx, q, nil, ids...)
	if err != nil {
		return err
	}
	byID := make(map[uuid.UUID]Job, len(rows))
	for i := range rows {
		byID[rows[i].ID] = jobFromRow(&rows[i])
	}
	for _, index := range indexes {
		b.answers[index].Job = byID[b.answers[index].ID]
	}
	return nil
}
