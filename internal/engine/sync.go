package engine

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// signalsEvery is how often a claim also reads store.Signals.
	signalsEvery     = 500 * time.Millisecond
	idleSignalsEvery = 5 * time.Second
	// urgentMemory is how long a worker keeps the HIGH slot without a new sign of HIGH jobs, and how often it reports them.
	urgentMemory = time.Hour
)

// laneSync is what a lane has to exchange with the other workers.
type laneSync struct {
	hadJobs          bool // since signalsAt
	signalsAt        time.Time
	held             []string // see store.Signals
	resumable        bool
	healthyAt        time.Time // of the last success outside any restriction
	sawUrgent        bool
	reportedAt       time.Time // HIGH jobs
	retryAt          time.Time // after an error
	probedAt         time.Time
	startsSinceProbe int
	bypassAt         time.Time
	probes           []probe
}

func (s *laneSync) pending(now time.Time) bool {
	return len(s.held) > 0 || s.reportsUrgent(now) || (s.resumable && now.Sub(s.healthyAt) < time.Second)
}

func (s *laneSync) reportsUrgent(now time.Time) bool {
	return s.sawUrgent && now.Sub(s.reportedAt) >= urgentMemory
}

// readSignals reports whether the claim that is being planned should read them.
func (s *laneSync) readSignals(now time.Time) bool {
	if age := now.Sub(s.signalsAt); age < signalsEvery || (age < idleSignalsEvery && !s.hadJobs) {
		return false
	}
	s.signalsAt, s.hadJobs = now, false
	return true
}

func (l *lane) signalled(s store.Signals, now time.Time) {
	if l.sync.held, l.sync.resumable = s.Held, s.Resumable; s.Urgent {
		l.urgentAt = now
	}
}

// sync exchanges circuits, successes and the use of HIGH jobs with the other workers. A healthy lane has nothing to exchange.
func (c *claimer) sync(ctx context.Context, l *lane) {
	if time.Now().Before(l.sync.retryAt) {
		return
	}
	ctx, cancel := c.e.call(ctx)
	defer cancel()
	for _, step := range []func(context.Context, *lane) error{c.syncHolds, c.findNewest, c.resumeJobs, c.reportUrgent} {
		if err := step(ctx, l); err != nil {
			l.sync.retryAt = time.Now().Add(time.Second)
			c.e.log.Warn("provider.doubt_failed", "channel", l.Channel, "error", store.Describe(err))
			return
		}
	}
}

func (c *claimer) syncHolds(ctx context.Context, l *lane) error {
	held := l.sync.held
	l.sync.held = nil
	for _, p := range l.providers {
		if err := c.syncProvider(ctx, l, p, slices.Contains(held, p.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (c *claimer) syncProvider(ctx context.Context, l *lane, p *provider, held bool) error {
	b, sent := c.e.board, time.Now()
	b.mu.Lock()
	heldFlows := l.heldFlows(p, sent)
	changes, needed := p.breaker.Changes(b.demand(l, heldFlows, sent), sent)
	changes.Provider = p.Name
	l.markFailedOver(p, changes.Opened, sent)
	l.markFailedOver(p, changes.Renewed, sent)
	b.mu.Unlock()
	if !needed && !held {
		return nil
	}
	rows, grants, err := c.queue.SyncHolds(ctx, c.e.cfg.Pool, l.Channel, changes)
	if err != nil {
		return err
	}
	b.mu.Lock()
	grants = append(grants, p.breaker.Synced(changes, rows, sent, time.Now())...)
	events := l.events(p)
	b.mu.Unlock()
	c.e.report(l, p, events)
	for _, g := range grants {
		if err := c.chooseProbe(ctx, l, p, g, heldFlows[g.Scope]); err != nil {
			return err
		}
	}
	return nil
}

// resumeJobs ends the long waits after unanswered calls in the scopes where calls succeed again.
func (c *claimer) resumeJobs(ctx context.Context, l *lane) error {
	if !l.sync.resumable {
		return nil
	}
	b := c.e.board
	var successes []store.Success
	totals := make([]int, len(l.providers))
	b.mu.Lock()
	for i, p := range l.providers {
		var own []store.Success
		own, totals[i] = p.breaker.Successes(p.resumed, time.Now())
		for _, s := range own {
			successes = append(successes, store.Success{Scope: p.resumeKey(s.Scope), StartedAgo: s.StartedAgo})
		}
	}
	b.mu.Unlock()
	if len(successes) == 0 {
		return nil
	}
	resumed, err := c.queue.ResumeJobs(ctx, c.e.cfg.Pool, l.Channel, successes)
	if err == nil && resumed < store.ResumeBatch {
		for i, p := range l.providers {
			p.resumed = totals[i]
		}
	}
	if resumed > 0 {
		b.wantMore()
	}
	return err
}

func (c *claimer) reportUrgent(ctx context.Context, l *lane) error {
	b, now := c.e.board, time.Now()
	b.mu.Lock()
	due := l.sync.reportsUrgent(now)
	l.sync.sawUrgent = false
	b.mu.Unlock()
	if !due {
		return nil
	}
	err := c.queue.MarkUrgent(ctx, c.e.cfg.Pool, l.Channel)
	if err == nil {
		l.sync.reportedAt = now
	}
	return err
}
