package engine

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// A probe is chosen among the jobs at both ends of the best flows and of some random ones.
	probeBestFlows   = 6
	probeRandomFlows = 2
	probeCandidates  = 50
)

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

// peek claims the newest untried job of a flow whose front is blocked by jobs that are being skimmed, or by a rate that
// does not help. That job is often the one that a person is waiting for.
func (c *claimer) peek(ctx context.Context, l *lane) error {
	b := c.e.board
	f, priority := b.flowToPeek(l, time.Now())
	if f == nil {
		return nil
	}
	candidates, err := c.queue.Candidates(ctx, c.e.cfg.Pool, l.Channel, []store.Range{{Priority: int16(priority), Flow: &f.Flow, Limit: probeCandidates}})
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	slices.SortFunc(candidates, func(x, y store.Candidate) int { return cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:])) })
	now, searched := time.Now(), f.peeked
	f.peeked = f.Newest
	for _, job := range candidates {
		gate := l.breaker.Gate(breaker.TraitsOf(job.Tenant, job.Recipient), priority == high, now)
		switch {
		case job.Tried, gate.Open, !job.At.After(searched):
			continue
		case !gate.Restricted:
			f.peeked = searched // there may be more
		case gate.Futile && !now.Before(l.sync.peekAt):
			l.sync.peekAt = now.Add(peekEvery)
		default:
			continue
		}
		l.sync.probes = append(l.sync.probes, job.Range())
		break
	}
	return nil
}

// peekEvery is how often a job may bypass a futile rate.
const peekEvery = 2 * time.Second

func (b *board) flowToPeek(l *lane, now time.Time) (newest *flow, priority int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for p := high; p >= low && newest == nil && l.breaker.Restricted() && len(l.sync.probes) == 0; p-- {
		if l.levels[p].flows.len() == 0 || b.allowance(l, p, now).want == 0 && (p < high || b.freeFor(l, p, now).urgent == 0) {
			continue
		}
		for t := range l.levels[p].flows.tenants {
			for _, f := range t.flows {
				if !f.Newest.After(f.peeked) || (newest != nil && !f.Newest.After(newest.Newest)) {
					continue
				}
				if f.skimmed > 0 || (!now.Before(l.sync.peekAt) && l.breaker.Gate(f.traits, p == high, now).Futile) {
					newest, priority = f, p
				}
			}
		}
	}
	return newest, priority
}
