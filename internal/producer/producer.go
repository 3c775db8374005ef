// Package producer stores validated jobs. It resolves repeated requests, applies tenants' backlog limits, validates
// referenced content, replaces groups, and hands due jobs to workers in this process.
//
// Every call builds a [Batch] and inserts it. Items whose key already exists are resolved against the existing job.
// [Producer.Schedule] forms its batch from concurrent calls.
//
// # Waking the workers
//
// Workers poll. A wake-up only makes the next poll happen sooner, so a lost one costs only time.
//
// A NOTIFY in a caller's transaction would serialize all commits. Instead, the commit watcher in
// internal/producer/commits.go asks for the transaction's status from another connection, and wakes the workers after a
// commit. The insert returns the transaction's ID for that purpose. While the transaction stays open, the checks become
// less frequent, and they stop after 5 s. A second watcher wakes the relays after [Producer.Publish].
//
// The watcher's checks, the notifications and the polls are each rate limited by a timing.Pace, so a stream of jobs
// shares their fixed costs. A worker that has found jobs polls again without a wake-up. The three delays therefore do not
// add up.
package producer

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/intake/fingerprint"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/intake/references"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
)

// Config connects a Producer to its client. All fields are required.
type Config struct {
	Store   *store.Store
	Pool    *pgxpool.Pool
	Workers *engine.LocalWorkers
	Logger  *slog.Logger

	// Background runs the checks for commits on Pool.
	Background *dbpool.Background

	// Unshared keeps concurrent calls from sharing a transaction; see groupcommit.Group.
	Unshared bool

	// Wake is called after a commit that stored due jobs and did not hand them all to a worker.
	Wake func(ctx context.Context)

	// WakeRelays is called after a commit that stored events.
	WakeRelays func(ctx context.Context)

	// PayloadLimit returns the size of a channel's largest payload.
	PayloadLimit func(channel string) int

	// Horizon is how far ahead a tenant without limits can schedule.
	Horizon time.Duration

	// The public errors, which the root package declares.
	Invalid        func(field, rule string) error
	ErrKeyReused   error
	ErrBacklogFull error
}

// Producer stores the jobs of one client. It is safe for concurrent use.
type Producer struct {
	cfg          Config
	references   *references.Expander
	commits      *commitWatcher
	eventCommits *commitWatcher

	// Concurrent calls share a transaction, because the commit dominates their cost. Tenants with limits have their own,
	// so that checking the limits does not delay the others.
	unlimited      commitGroup
	limited        commitGroup
	limitedTenants sync.Map // tenant name to backlogLock
}

// Result is the outcome of one request. If the request succeeded, either New or Replayed is set.
type Result struct {
	Err error // why the request was rejected
	ID  uuid.UUID

	New      *store.NewJob // the request, if it created a job
	Inserted store.Inserted

	Replayed bool
	Existing *store.Job // the original job, unless retention has just deleted it

	// See store.ReplaceGroup.
	Replaced int
	InFlight int
}

type (
	commitGroup = groupcommit.Doer[store.NewJob, Result]
	commitCall  = groupcommit.Call[store.NewJob, Result]
)

// sharedLockWait is how long a shared transaction waits for a key locked by another transaction. After that, its calls
// are retried separately so that only the affected call blocks.
const sharedLockWait = 50 * time.Millisecond

// New returns a Producer. It does not connect to the database.
func New(cfg Config) *Producer {
	p := &Producer{cfg: cfg, references: references.New(cfg.Store)}
	p.commits = &commitWatcher{wake: cfg.Wake, findEnded: p.endedTransactions}
	p.eventCommits = &commitWatcher{wake: cfg.WakeRelays, findEnded: p.endedTransactions}
	p.unlimited = p.newCommitGroup()
	p.limited = p.newCommitGroup()
	return p
}

func (p *Producer) newCommitGroup() commitGroup {
	return &groupcommit.Group[store.NewJob, Result]{
		Run:      p.commitTogether,
		Alone:    p.commitAlone,
		Size:     func(job store.NewJob) int { return len(job.Payload) },
		Name:     "Schedule",
		Logger:   p.cfg.Logger,
		Unshared: p.cfg.Unshared,
	}
}

func (p *Producer) endedTransactions(ctx context.Context, ids []int64) (ended []int64, anyCommitted bool, err error) {
	err = p.cfg.Background.Do("commit check", func() (err error) {
		ended, anyCommitted, err = p.cfg.Store.EndedTransactions(ctx, p.cfg.Pool, ids)
		return err
	})
	return ended, anyCommitted, err
}

// Schedule commits a job in a transaction that it shares with concurrent calls. The job must need only one statement: it
// must not be packed or sensitive, have a fallback, or replace a group.
func (p *Producer) Schedule(ctx context.Context, job store.NewJob) (Result, error) {
	job.Payload = bytes.Clone(job.Payload) // the insert can outlive this call
	job.Fingerprint = fingerprint.Of(&job)
	if p.isLimited(job.Tenant) {
		return p.limited.Do(ctx, job)
	}
	return p.unlimited.Do(ctx, job)
}

// Publish writes events in a caller's transaction, and wakes the relays once that has committed.
func (p *Producer) Publish(ctx context.Context, tx store.Querier, events []store.NewEvent) ([]uuid.UUID, error) {
	ids, transaction, err := p.cfg.Store.Publish(ctx, tx, events...)
	if err != nil {
		return nil, err
	}

	p.eventCommits.watch(ctx, transaction)
	return ids, nil
}

// SendWebhook writes an event for a tenant's endpoints in the caller's transaction, and wakes the relays after its commit.
func (p *Producer) SendWebhook(ctx context.Context, tx store.Querier, event store.NewWebhook) (store.SentWebhook, error) {
	sent, err := p.cfg.Store.SendWebhook(ctx, tx, event)
	if err != nil {
		return store.SentWebhook{}, err
	}

	if sent.Deliveries > 0 {
		p.eventCommits.watch(ctx, sent.Transaction)
	}
	return sent, nil
}

// commitTogether stores calls in one transaction. After a data error, lock timeout or statement timeout, it returns the
// calls that must be retried separately.
func (p *Producer) commitTogether(ctx context.Context, calls []*commitCall) (separate []*commitCall) {
	separate, err := p.commit(ctx, calls)
	if store.IsDataError(err) || isLockTimeout(err) || store.TookTooLong(err) {
		return separate
	}
	return nil
}

// commitAlone stores a single call. It waits for a locked key until the caller's context ends, at most a minute. It
// releases the connection between tries so that blocked calls cannot exhaust the application's pool.
func (p *Producer) commitAlone(ctx context.Context, call *commitCall) {
	for tries := 1; ; tries++ {
		if _, err := p.commit(ctx, []*commitCall{call}); !isLockTimeout(err) {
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
func (p *Producer) commit(ctx context.Context, calls []*commitCall) (failed []*commitCall, err error) {
	batch := &Batch{producer: p, results: make([]Result, len(calls))}
	for i, call := range calls {
		batch.add(call.Request, i)
	}

	// Some calls may complete before an error, so the results count in either case.
	err = batch.store(ctx, nil, sharedLockWait)
	if batch.dueTxID != 0 {
		p.cfg.Wake(ctx)
	}

	for i, call := range calls {
		result := &batch.results[i]
		call.Result = *result
		call.Err = result.Err

		completed := result.Err != nil || result.New != nil || result.Existing != nil
		if err != nil && !completed {
			call.Err = err
			failed = append(failed, call)
		}
	}
	return failed, err
}

// lockNotAvailable is the SQLSTATE of a lock timeout.
const lockNotAvailable = "55P03"

// isLockTimeout reports whether the statement timed out waiting for a lock.
func isLockTimeout(err error) bool { return store.Code(err) == lockNotAvailable }
