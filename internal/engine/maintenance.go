package engine

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/maintenance/retention"
	"github.com/notifyq/notifyq/internal/policy/presend"
)

const (
	// taskTimeout is long because a statement must get past all the dead index entries that a held snapshot keeps. A
	// dead connection is detected sooner: the statement is cancelled when any other call times out.
	taskTimeout = 2 * time.Minute
	// recoveryGrace is how long after a database outage workers may still hold outcomes: the longest backoff, plus a
	// second to write them.
	recoveryGrace = 6 * time.Second

	// outageBackoff is reached only by several failures in a row. A failure with a shorter backoff is a brief one.
	outageBackoff = time.Second

	// maxBriefFailures is how long brief failures can keep postponing recovery.
	maxBriefFailures = time.Minute
)

// maintain runs the maintenance tasks on the engine's connections.
func (e *Engine) maintain(ctx context.Context) {
	db := maintenance.Database{Store: e.cfg.Store, Pool: e.cfg.Pool, Logger: e.log, Call: e.taskCall}
	queue := maintenance.Queue{
		Database:     db,
		Every:        e.cfg.RecoveryInterval,
		Events:       e.cfg.Events,
		OutageDelay:  e.outageDelay,
		Changed:      e.applyMaintenance,
		NewRedrive:   e.newRedrive,
		RefusedForms: e.cfg.RefusedForms,
		NewSweep:     e.newSweep,
		UsageRead:    e.usageRead,
		MetDangling:  e.metDangling,
		RateLimits:   e.longestWindow() > 0,
	}

	keep := retention.Policy{
		Jobs:         e.cfg.Retention,
		Events:       e.cfg.EventRetention,
		ParkedEvents: e.cfg.ParkedRetention,
		Audit:        e.cfg.AuditRetention,
		Reservations: 2 * e.longestWindow(),
		Archive:      e.cfg.Archive,
		ArchiveCall:  e.archiveCall,
	}

	if e.cfg.LeavesJobs {
		maintenance.Run(ctx, append(queue.TasksWithoutJobs(), keep.Tasks(db)...), e.cfg.Random)
		return
	}

	tasks := append(queue.Tasks(), keep.Tasks(db)...)
	tasks = append(tasks, e.lowerBoundTask())
	for _, check := range e.cfg.Checks {
		if m, ok := check.(presend.Maintainer); ok {
			tasks = append(tasks, m.Task(db, e.jobs.requestClaim))
		}
	}

	maintenance.Run(ctx, tasks, e.cfg.Random)
}

// WakeRedrives looks for redrives and group sweeps now.
func (e *Engine) WakeRedrives() {
	signal(e.newRedrive)
	signal(e.newSweep)
}

func (e *Engine) applyMaintenance(c maintenance.Changes) {
	e.counts.recovered.Add(int64(c.Requeued + c.DeadLettered))
	e.counts.deadLettered.Add(int64(c.DeadLettered))
	e.counts.failed.Add(int64(c.Expired - c.OnAccounts))
	e.counts.accountFailures.Add(int64(c.OnAccounts))
	e.counts.isolated.Add(int64(c.Isolated))

	if c.Requeued+c.Redriven+c.Resumed+c.Dangling > 0 {
		e.jobs.requestClaim()
	}
}

func (e *Engine) outageDelay() time.Duration {
	return e.failures.delay(time.Now(), cmp.Or(e.cfg.RecoveryGrace, recoveryGrace), e.jobs.isStalled())
}

// databaseFailures tracks a worker's failed claims and writes, which postpone its maintenance.
type databaseFailures struct {
	mu         sync.Mutex
	last       time.Time
	briefSince time.Time // the start of the current series of brief failures
}

// add records a failure that is retried after backoff.
func (f *databaseFailures) add(now time.Time, backoff time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if backoff >= outageBackoff || now.Sub(f.last) > recoveryGrace {
		f.briefSince = now
	}
	f.last = now
}

// delay returns how long maintenance must still wait. stalled is set while this worker cannot write its outcomes.
func (f *databaseFailures) delay(now time.Time, grace time.Duration, stalled bool) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()

	// Workers write their outcomes between brief failures. Waiting for those to end could strand a dead worker's jobs.
	if f.last.Sub(f.briefSince) > maxBriefFailures && !stalled {
		return 0
	}
	return max(0, f.last.Add(grace).Sub(now))
}

// taskCall runs one maintenance statement as a background call.
func (e *Engine) taskCall(ctx context.Context, call func(ctx context.Context) error) error {
	return e.BackgroundCall(context.WithoutCancel(ctx), func(ctx context.Context) error {
		ctx, cancel := e.callContextWithin(ctx, taskTimeout)
		defer cancel()
		e.runningTask.Store(&cancel)
		defer e.runningTask.Store(nil)
		return call(ctx)
	})
}

// archiveCall bypasses the background queue: an archive may be slow, and has its own connection.
func (e *Engine) archiveCall(ctx context.Context, call func(ctx context.Context) error) error {
	ctx, cancel := e.callContextWithin(ctx, taskTimeout)
	defer cancel()
	return call(ctx)
}

// cancelTask cancels the running maintenance statement, if any.
func (e *Engine) cancelTask() {
	if cancel := e.runningTask.Load(); cancel != nil {
		(*cancel)()
	}
}

// longestWindow returns the longest rate limit window, or 0 without limits.
func (e *Engine) longestWindow() time.Duration {
	if e.cfg.Limits == nil {
		return 0
	}

	var longest time.Duration
	for _, r := range e.cfg.Limits.Readings(uuid.Nil) {
		longest = max(longest, r.Window)
	}
	return longest
}
