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

// When the front of a flow is a broken campaign, the job that a person is waiting for is usually at its end. While calls
// fail, every other claim therefore takes one of the flow's newest jobs.

const (
	// maxNewest bounds the jobs that one search finds.
	maxNewest = 16
	// bypassEvery is how often such a job may bypass a futile rate.
	bypassEvery = 2 * time.Second
)

// findNewest searches the end of one flow.
func (c *claimer) findNewest(ctx context.Context, l *lane) error {
	b := c.e.board
	f, priority := b.blockedFlow(l, time.Now())
	if f == nil {
		return nil
	}
	ends := []store.Range{{Priority: int16(priority), Flow: &f.Flow, Limit: probeCandidates}}
	candidates, err := c.queue.Candidates(ctx, c.e.cfg.Pool, l.Channel, ends)
	if err != nil {
		return err
	}
	slices.SortFunc(candidates, func(x, y store.Candidate) int { return cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:])) })
	b.mu.Lock()
	defer b.mu.Unlock()
	lv := &l.levels[priority]
	lv.newest = append(l.pickNewest(f, candidates, time.Now()), lv.newest...)
	lv.newest, f.searched = lv.newest[:min(len(lv.newest), maxNewest)], f.Newest
	return nil
}

// pickNewest returns the untried jobs that are new since the last search, one of each batch.
func (l *lane) pickNewest(f *flow, newestFirst []store.Candidate, now time.Time) (picked []store.Range) {
	var batch time.Time
	for _, job := range newestFirst {
		gate := l.flowGate(breaker.TraitsOf(job.Tenant, job.Recipient), f.Flow, int(job.Priority), now)
		if job.Tried || gate.Open || job.At.Equal(batch) || !job.At.After(f.searched) || (gate.Futile && now.Before(l.sync.bypassAt)) {
			continue
		}
		if batch, picked = job.At, append(picked, job.Range()); gate.Futile {
			l.sync.bypassAt = now.Add(bypassEvery)
		}
	}
	return picked
}

// blockedFlow returns the most urgent flow that may have new jobs behind failing ones, or nil.
func (b *board) blockedFlow(l *lane, now time.Time) (best *flow, priority int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !l.anyBreaker(func(k *breaker.Breaker) bool { return k.Restricted() || k.AnyFailedRecently(now) }) {
		return nil, 0
	}
	for p := high; p >= low && best == nil; p-- {
		for t := range l.levels[p].flows.tenants {
			for _, f := range t.flows {
				if !f.Newest.After(f.searched) || (best != nil && !f.searched.Before(best.searched)) {
					continue
				}
				gate := l.flowGate(f.traits, f.Flow, p, now)
				failing := f.skimmed > 0 || gate.Futile || gate.via.breaker.FailedRecently(t.name, now)
				if failing && !l.limits.Held(t.name, l.Channel, int16(p), now) && !gate.Open && (!gate.Futile || !now.Before(l.sync.bypassAt)) {
					best, priority = f, p
				}
			}
		}
	}
	return best, priority
}

// addNewest makes the plan claim one of the jobs that were found, if it is their turn.
func (p *lanePlan) addNewest(lv *level) bool {
	if len(lv.newest) == 0 || lv.tookNewest {
		lv.tookNewest = false
		return false
	}
	p.newest, p.Ranges, p.Limit = true, lv.newest[:1], 1
	lv.newest, lv.tookNewest = lv.newest[1:], true
	return true
}
