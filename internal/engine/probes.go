package engine

import (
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
	// Next to a healthy backlog, a probe needs so many other starts, or so much time, since the last.
	startsPerProbe = 8
	maxProbeGap    = 8 * time.Second
)

// probe is a job to claim in order to test a circuit.
type probe struct {
	store.Range
	via *provider
}

// heldFlows lists the flows with due jobs that no provider takes, by via's circuit that holds them, highest priority first.
func (l *lane) heldFlows(via *provider, now time.Time) map[store.Scope][]store.Candidate {
	if !via.breaker.Restricted() {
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
				scope, ok := via.breaker.Holder(f.traits, p)
				if !ok || !l.waitsFor(via, f, p, now) || l.limits.Held(t.name, l.Channel, int16(p), now) {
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

func (l *lane) waitsFor(p *provider, f *flow, priority int, now time.Time) bool {
	providers, _ := l.eligible(f.Flow, now)
	return slices.Contains(providers, p) && (len(providers) == 1 || l.flowGate(f.traits, f.Flow, priority, now).Open)
}

// demand reports for each circuit whether l can probe it. Unless a HIGH job is new, probes may take less than half of the
// slots, and a small part of the starts that healthy jobs are waiting for.
func (b *board) demand(l *lane, held map[store.Scope][]store.Candidate, now time.Time) map[store.Scope]breaker.Demand {
	demand := make(map[store.Scope]breaker.Demand, len(held))
	able := len(l.sync.probes) == 0 && !l.stuck() && !b.stalled && (l.RateShared || l.pace.within(horizon, now) > 0)
	affordable := l.backlog == 0 || l.sync.startsSinceProbe >= startsPerProbe || now.Sub(l.sync.probedAt) >= maxProbeGap
	for scope, flows := range held {
		priority, probes := int(flows[0].Priority), 0
		for _, j := range l.slots {
			if j.probe && int(j.Priority) >= priority {
				probes++
			}
		}
		urgent := slices.ContainsFunc(flows, func(f store.Candidate) bool {
			return f.Priority == high && f.At.After(l.levels[high].flows.byName[f.Flow].probed)
		})
		wanted := urgent || (affordable && probes < max(2, (l.share.runMost-1)/2))
		demand[scope] = breaker.Demand{Urgent: urgent, CanProbe: able && wanted && b.hasSlotFor(l, flows[0], now)}
	}
	return demand
}

func (b *board) hasSlotFor(l *lane, flow store.Candidate, now time.Time) bool {
	priority := int(flow.Priority)
	if priority == high && b.freeFor(l, high, now).urgent > 0 {
		return true
	}
	free := b.prospects(l, priority, now)
	slow := l.slow > 0 && l.flowGate(breaker.TraitsOfFlow(flow.Flow), flow.Flow, priority, now).Slow
	return free+l.turnover(0, now) > 0 && (!slow || l.slowRoom(priority, free, now) > 0)
}

// chooseProbe picks the job with which the next claim probes a circuit.
func (c *claimer) chooseProbe(ctx context.Context, l *lane, via *provider, g store.ProbeGrant, flows []store.Candidate) error {
	b := c.e.board
	b.mu.Lock()
	via.breaker.Probed(g.Scope, time.Now())
	for _, held := range flows {
		l.levels[held.Priority].flows.add(held.Flow).probed = held.At
	}
	flows = via.breaker.Rank(g, flows, time.Now())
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
	if best := via.breaker.Rank(g, candidates, time.Now()); err == nil && len(best) > 0 {
		l.sync.probes = append(l.sync.probes, probe{best[0].Range(), via})
		l.sync.startsSinceProbe, l.sync.probedAt = 0, time.Now()
	}
	return err
}
