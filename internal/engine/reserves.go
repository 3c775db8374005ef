package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	applyQuotas = "apply quotas and budgets"

	// urgentSearchLimit is how many of the most recently due jobs one search reads. A held campaign can have millions.
	urgentSearchLimit = 1000
)

// urgent reports whether j resembles a login code: it is essential, and it expires.
func (j *Job) urgent() bool { return j.Essential() && j.ExpiresIn > 0 }

// reserveWarning logs once that an urgent job waits only because it is not HIGH.
//
// After a quota or budget refuses one job, the jobs behind it are not claimed. The worker would never see a code among them, so
// it searches the queue while such a hold lasts.
type reserveWarning struct {
	engine  *Engine
	warned  atomic.Bool
	newHold chan struct{}

	mu    sync.Mutex
	holds map[reserveHold]struct{}
}

type channelPriority struct {
	channel  string
	priority int16
}

// reserveHold is the jobs that are held because only a reserve is left.
type reserveHold struct {
	channelPriority
	tenant string // store.AllTenants for a budget
}

func newReserveWarning(e *Engine) *reserveWarning {
	w := &reserveWarning{
		engine:  e,
		newHold: make(chan struct{}, 1),
		holds:   make(map[reserveHold]struct{}),
	}
	if e.cfg.Tenants != nil {
		e.cfg.Tenants.OnReserveHold = w.watch
	}
	return w
}

func (w *reserveWarning) warn(action string, job uuid.UUID, channel string) {
	if w.warned.Swap(true) {
		return
	}

	w.engine.log.Warn("operation.warning",
		"action", action,
		"jobId", job,
		"channel", channel,
		"warning", "An essential job is waiting and may expire, because only HIGH jobs can use a reserve. Schedule login codes as HIGH.",
	)
}

// watch adds the hold that a refused request has caused.
func (w *reserveWarning) watch(req *tenant.Request) {
	if w.warned.Load() {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	jobs := channelPriority{channel: req.Channel, priority: req.Priority}
	w.holds[reserveHold{channelPriority: jobs, tenant: req.HeldTenant()}] = struct{}{}
	signal(w.newHold)
}

func (w *reserveWarning) loop(ctx context.Context) {
	var next <-chan time.Time // nil while nothing is held
	for !w.warned.Load() {
		select {
		case <-ctx.Done():
			return
		case <-w.newHold:
			if next == nil {
				next = time.After(w.engine.cfg.RecoveryInterval)
			}
		case <-next:
			next = nil
			for jobs, tenants := range w.heldTenants() {
				w.search(ctx, jobs, tenants)
				signal(w.newHold)
			}
		}
	}
}

// heldTenants forgets the holds that have ended, and returns the tenants of the others.
func (w *reserveWarning) heldTenants() map[channelPriority][]string {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := time.Now()
	tenants := make(map[channelPriority][]string)
	for hold := range w.holds {
		if !w.engine.cfg.Tenants.Held(hold.tenant, hold.channel, hold.priority, now) {
			delete(w.holds, hold)
			continue
		}
		tenants[hold.channelPriority] = append(tenants[hold.channelPriority], hold.tenant)
	}
	return tenants
}

func (w *reserveWarning) search(ctx context.Context, jobs channelPriority, tenants []string) {
	if ctx.Err() != nil {
		return
	}

	cfg := &w.engine.cfg

	var found map[string]uuid.UUID
	err := w.engine.taskCall(ctx, func(ctx context.Context) (err error) {
		found, err = cfg.Store.FindUrgent(ctx, cfg.Pool, jobs.channel, jobs.priority, tenants, urgentSearchLimit)
		return err
	})
	if err != nil {
		return // the next search tries again, and claims report a failing database
	}

	for name, id := range found {
		if !cfg.Tenants.Held(name, jobs.channel, store.HighPriority, time.Now()) {
			w.warn(applyQuotas, id, jobs.channel)
		}
	}
}
