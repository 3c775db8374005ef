package category

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

// The reasons for which a job waits.
const (
	WaitQuiet    = "quiet"
	WaitUser     = "user" // the user's own quiet hours
	WaitLimit    = "limit"
	WaitUnusable = "unusable"
	WaitLink     = "link"
)

// encodeWait returns the value of waits_for. It includes the revision, because a worker can record a wait after the policy has
// changed. Waking jobs only at the time of the change would miss that job.
func (p *Policy) encodeWait(reason, tenant, category string) string {
	return Wait{Reason: reason, Tenant: tenant, Category: category, revision: p.revision}.encode()
}

// revisionOf is empty if there is no policy.
func revisionOf(p *Policy) string {
	if p == nil {
		return ""
	}
	return p.revision
}

// Wait is a decoded value of waits_for.
type Wait struct {
	Reason   string
	Tenant   string
	Category string
	revision string
}

func (w Wait) key() store.PolicyKey { return Key(w.Tenant, w.Category) }

func (w Wait) encode() string {
	return store.WaitsForCategory + strings.Join([]string{w.Category, w.Reason, w.revision, w.Tenant}, " ")
}

// ParseWait returns the zero Wait unless a category policy wrote the value.
func ParseWait(waitsFor string) Wait {
	rest, ok := strings.CutPrefix(waitsFor, store.WaitsForCategory)
	if !ok {
		return Wait{}
	}

	fields := strings.SplitN(rest, " ", 4)
	if len(fields) != 4 {
		return Wait{}
	}
	return Wait{Category: fields[0], Reason: fields[1], revision: fields[2], Tenant: fields[3]}
}

const (
	scanBatch = 500  // values of waits_for
	wakeBatch = 1000 // jobs
	scanEvery = time.Second
	// idleEvery is the interval while no policy is in use. It finds the waits recorded by a worker that has since stopped.
	idleEvery = time.Minute
)

// Sweep finds the jobs that wait for an outdated policy and makes them due, so that they pass the pre-send checks again.
type Sweep struct {
	cursor string
	found  bool // the last step saw waiting jobs
}

// SweepFrom returns a Sweep that starts with the given category.
func SweepFrom(category string) *Sweep { return &Sweep{cursor: store.WaitsForCategory + category} }

// Step processes one batch and returns the number of jobs that it made due.
func (w *Sweep) Step(ctx context.Context, s *store.Store, pool *pgxpool.Pool) (woken int, err error) {
	waits, err := s.PolicyWaits(ctx, pool, w.cursor, scanBatch)
	w.found = len(waits) > 0
	if err != nil {
		w.cursor = ""
		return 0, err
	}
	if !w.found {
		w.cursor = ""
		return 0, nil
	}

	var next string
	if len(waits) == scanBatch {
		next = waits[scanBatch-1]
	}

	keys := make([]store.PolicyKey, len(waits))
	for i := range waits {
		keys[i] = ParseWait(waits[i]).key()
	}

	matches, err := loadMatches(ctx, s, pool, keys)
	if err != nil {
		return 0, err
	}

	outdated := slices.DeleteFunc(waits, func(waitsFor string) bool {
		wait := ParseWait(waitsFor)
		return wait.Reason != "" && revisionOf(matches[wait.key()].policy) == wait.revision
	})
	if len(outdated) == 0 {
		w.cursor = next
		return 0, nil
	}

	// The sweep moves on even after an error. Its next pass finds these jobs again.
	woken, err = s.EndPolicyWaits(ctx, pool, outdated, wakeBatch)
	if woken < wakeBatch {
		w.cursor = next
	}
	return woken, err
}

// Task runs a Sweep continuously, and updates the waitlists. It calls wake after it has made jobs due.
func (c *Check) Task(db maintenance.Database, wake func()) maintenance.Task {
	t := &policyTask{check: c, db: db, wake: wake}
	return maintenance.Task{Name: "policy changes", Every: scanEvery, Step: t.step}
}

// policyTask is the state of Check.Task.
type policyTask struct {
	check *Check
	db    maintenance.Database
	wake  func()

	sweep      Sweep
	unfinished bool // the sweep has more batches
	sweptAt    time.Time
	usedAt     time.Time // when a policy was last applied, or had waiting jobs
}

func (t *policyTask) step(ctx context.Context) time.Duration {
	if t.check.used.Swap(false) || t.sweep.found {
		t.usedAt = time.Now()
	}
	if t.idle() && time.Since(t.sweptAt) < idleEvery {
		return maintenance.Idle
	}

	var woken, released int
	next := maintenance.Idle
	err := t.db.Call(ctx, func(ctx context.Context) (err error) {
		woken, err = t.sweepIfDue(ctx)
		if err != nil {
			return err
		}
		if !t.sweep.found && t.idle() {
			return nil
		}

		released, next, err = t.check.updateWaitlists(ctx, t.db)
		return err
	})

	// Wake the worker even after an error, because an earlier statement may have made jobs due.
	if woken+released > 0 {
		t.wake()
	}
	if err != nil {
		t.db.Logger.Warn("policy.sweep_failed", "error", store.Describe(err))
		return maintenance.Idle
	}

	switch {
	case woken == wakeBatch:
		return 0
	case t.sweep.cursor != "":
		return min(next, scanEvery/4)
	default:
		return next
	}
}

func (t *policyTask) idle() bool { return time.Since(t.usedAt) > idleEvery }

// sweepIfDue continues the sweep, except in the extra steps that waitlists cause.
func (t *policyTask) sweepIfDue(ctx context.Context) (int, error) {
	if !t.unfinished && time.Since(t.sweptAt) <= scanEvery/2 {
		return 0, nil
	}

	t.sweptAt = time.Now()
	woken, err := t.sweep.Step(ctx, t.db.Store, t.db.Pool)
	t.unfinished = woken == wakeBatch || t.sweep.cursor != ""
	return woken, err
}
