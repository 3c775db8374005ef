package engine

import (
	"cmp"
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// signalsEvery is how often a claim also reads store.Signals.
	signalsEvery = 500 * time.Millisecond
	// urgentMemory is how long a worker keeps the HIGH slot without a new sign of HIGH jobs, and how often it reports them.
	urgentMemory = time.Hour
	// A probe is chosen among the jobs at both ends of the best flows and of some random ones.
	probeBestFlows   = 6
	probeRandomFlows = 2
	probeCandidates  = 50
)

// laneSync is what a lane has to exchange with the other workers.
type laneSync struct {
	signalsAt  time.Time
	held       bool // some worker has an open circuit
	resumable  bool
	successes  int       // already offered to ResumeJobs
	healthyAt  time.Time // of the last success outside any restriction
	sawUrgent  bool
	reportedAt time.Time // HIGH jobs
	retryAt    time.Time // after an error
	probes     []store.Range
}

func (s *laneSync) pending(now time.Time) bool {
	return s.held || s.reportsUrgent(now) || (s.resumable && now.Sub(s.healthyAt) < time.Second)
}

func (s *laneSync) reportsUrgent(now time.Time) bool {
	return s.sawUrgent && now.Sub(s.reportedAt) >= urgentMemory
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
	if err := cmp.Or(c.syncHolds(ctx, l), c.resumeJobs(ctx, l), c.reportUrgent(ctx, l)); err != nil {
		l.sync.retryAt = time.Now().Add(time.Second)
		c.e.log.Warn("provider.doubt_failed", "channel", l.Channel, "error", store.Describe(err))
	}
}

func (c *claimer) syncHolds(ctx context.Context, l *lane) error {
	b, sent := c.e.board, time.Now()
	b.mu.Lock()
	heldFlows := l.heldFlows()
	changes, needed := l.breaker.Changes(b.demand(l, heldFlows, sent), sent)
	needed, l.sync.held = needed || l.sync.held, false
	b.mu.Unlock()
	if !needed {
		return nil
	}
	rows, grants, err := c.queue.SyncHolds(ctx, c.e.cfg.Pool, l.Channel, changes)
	if err != nil {
		return err
	}
	b.mu.Lock()
	grants = append(grants, l.breaker.Synced(changes, rows, sent, time.Now())...)
	events := l.breaker.Events()
	b.mu.Unlock()
	c.e.report(l, events)
	for _, g := range grants {
		if err := c.chooseProbe(ctx, l, g, heldFlows[g.Scope]); err != nil {
			return err
		}
	}
	return nil
}

// heldFlows lists the flows with due jobs by the circuit that holds them, highest priority first.
func (l *lane) heldFlows() map[store.Scope][]store.Candidate {
	if !l.breaker.Restricted() {
		return nil
	}
	held := make(map[store.Scope][]store.Candidate)
	for p := high; p >= low; p-- {
		fs := &l.levels[p].flows
		add := func(scope store.Scope, f *flow) {
			held[scope] = append(held[scope], store.Candidate{Flow: f.Flow, Mark: store.Mark{At: f.Newest}, Priority: int16(p)})
		}
		for t := range fs.tenants {
			for _, f := range t.flows {
				scope, ok := l.breaker.Holder(f.traits, p == high)
				if !ok {
					continue
				}
				add(scope, f)
				// The newest jobs are still in the main flow while it is being skimmed.
				if main := fs.byName[store.Flow{Tenant: t.name}]; main != nil && main.skimmed > 0 && scope.Kind < store.ScopeTenant {
					add(scope, main)
				}
			}
		}
	}
	return held
}

// demand reports for each circuit whether l can probe it. Probes that hang may take less than half of the slots.
func (b *board) demand(l *lane, held map[store.Scope][]store.Candidate, now time.Time) map[store.Scope]breaker.Demand {
	demand := make(map[store.Scope]breaker.Demand, len(held))
	for scope, flows := range held {
		priority, probes := int(flows[0].Priority), 0
		for _, j := range l.slots {
			if j.probe && int(j.Priority) >= priority {
				probes++
			}
		}
		free := b.prospects(l, priority, now)
		hasSlot := free+l.turnover(0, now) > 0 && (l.slow == 0 || l.slowRoom(priority, free, now) > 0 ||
			!l.breaker.Gate(breaker.TraitsOfFlow(flows[0].Flow), priority == high, now).Slow)
		hasSlot = hasSlot || (priority == high && b.freeFor(l, high, now).urgent > 0)
		demand[scope] = breaker.Demand{
			Urgent: priority == high,
			CanProbe: hasSlot && probes < max(2, (l.share.runMost-1)/2) && len(l.sync.probes) == 0 && !l.stuck() && !b.stalled &&
				(l.RateShared || l.pace.within(horizon, now) > 0),
		}
	}
	return demand
}

// chooseProbe picks the job with which the next claim probes a circuit.
func (c *claimer) chooseProbe(ctx context.Context, l *lane, g store.ProbeGrant, flows []store.Candidate) error {
	b := c.e.board
	b.mu.Lock()
	l.breaker.Probed(g.Scope, time.Now())
	flows = l.breaker.Rank(g, flows, time.Now())
	b.mu.Unlock()
	ranges := make([]store.Range, min(len(flows), probeBestFlows+probeRandomFlows))
	for i := range ranges {
		f := flows[i]
		if i >= probeBestFlows {
			f = flows[i+int(c.e.cfg.Random()*float64(len(flows)-i))]
		}
		ranges[i] = store.Range{Priority: f.Priority, Flow: &f.Flow, Limit: probeCandidates}
	}
	candidates, err := c.queue.Candidates(ctx, c.e.cfg.Pool, l.Channel, ranges)
	b.mu.Lock()
	defer b.mu.Unlock()
	if best := l.breaker.Rank(g, candidates, time.Now()); err == nil && len(best) > 0 {
		l.sync.probes = append(l.sync.probes, best[0].Range())
	}
	return err
}

// resumeJobs ends the long waits after unanswered calls in the scopes where calls succeed again.
func (c *claimer) resumeJobs(ctx context.Context, l *lane) error {
	if !l.sync.resumable {
		return nil
	}
	b := c.e.board
	b.mu.Lock()
	successes, total := l.breaker.Successes(l.sync.successes, time.Now())
	b.mu.Unlock()
	if len(successes) == 0 {
		return nil
	}
	resumed, err := c.queue.ResumeJobs(ctx, c.e.cfg.Pool, l.Channel, successes)
	if err == nil && resumed < store.ResumeBatch {
		l.sync.successes = total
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
