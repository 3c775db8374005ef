package engine

import (
	"bytes"
	"cmp"
	"container/list"
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// surveyEvery is how often a backlog is searched for new flows when nothing wakes the worker.
	surveyEvery = 500 * time.Millisecond
	// Within these gaps, surveys take one part in surveyShare of the time.
	minSurveyGap = 20 * time.Millisecond
	maxSurveyGap = time.Second
	surveyShare  = 10
	// maxFlows bounds the memory of one channel and priority. Further flows are added as others drain.
	maxFlows = 100_000
	// skipCost is the pause per job moved to a subqueue, while the claims find nothing else. It keeps a backlog that is
	// all for one failing destination from loading the database.
	skipCost = time.Millisecond
)

// flows is the flows of one channel and priority that are known to have due jobs. They are tracked only while the priority has a backlog or
// its channel a restriction.
type flows struct {
	round    list.List // of *tenantFlows, next to be served first
	byTenant map[string]*tenantFlows
	byName   map[store.Flow]*flow
	// Turns are numbered. A tenant whose last turn came after reached has had its turn in the current round.
	turns, reached int
	drained        map[string]int // the last turns of tenants that have left

	stale       bool        // new jobs may have become due since the last survey
	cursor      *store.Flow // of an unfinished survey
	surveys     int
	took        time.Duration
	surveyedAt  time.Time
	surveyAfter time.Time
}

type tenantFlows struct {
	name    string
	flows   []*flow
	turn    int // when it last moved to the end
	credit  int // jobs left in its turn; see setQuotas
	element *list.Element
}

type flow struct {
	store.DueFlow
	traits breaker.Traits
	tenant *tenantFlows
	mark   store.Mark
	seen   int // the survey that last found it
	// skipped is how many jobs of the last claim moved to subqueues, if most did. The next claim takes twice as many
	// extra, to reach the jobs behind them.
	skipped          int
	pausedUntil      time.Time
	searched, probed time.Time // Newest at the last search of its end, and at the last probe
}

func (fs *flows) len() int { return len(fs.byName) }

// tenants yields the tenants in round-robin order.
func (fs *flows) tenants(yield func(*tenantFlows) bool) {
	for e := fs.round.Front(); e != nil && yield(e.Value.(*tenantFlows)); e = e.Next() {
	}
}

// add returns the named flow. A new tenant is next, unless it has already had its turn in this round.
func (fs *flows) add(name store.Flow) *flow {
	f := fs.byName[name]
	if f == nil {
		if fs.byName == nil {
			fs.byName, fs.byTenant = make(map[store.Flow]*flow), make(map[string]*tenantFlows)
		}
		t := fs.byTenant[name.Tenant]
		if t == nil {
			t = &tenantFlows{name: name.Tenant}
			t.element, fs.byTenant[t.name] = fs.round.PushFront(t), t
			if fs.drained[t.name] > fs.reached {
				fs.toEnd(t)
			}
		}
		f = &flow{DueFlow: store.DueFlow{Flow: name}, traits: breaker.TraitsOfFlow(name), tenant: t}
		at := len(t.flows)
		if name.Subqueue == "" { // in a large fleet, each worker would otherwise serve the tenant's subqueues first
			at = 0
		}
		fs.byName[name], t.flows = f, slices.Insert(t.flows, at, f)
	}
	f.seen = fs.surveys
	return f
}

func (fs *flows) remove(f *flow) {
	t := f.tenant
	delete(fs.byName, f.Flow)
	if t.flows = slices.DeleteFunc(t.flows, func(o *flow) bool { return o == f }); len(t.flows) == 0 {
		fs.round.Remove(t.element)
		delete(fs.byTenant, t.name)
		if fs.drained == nil || len(fs.drained) >= maxFlows {
			fs.drained = make(map[string]int)
		}
		fs.drained[t.name] = t.turn
	}
}

// served moves a flow to the end of its round, and its tenant too if its turn is over.
func (fs *flows) served(f *flow, jobs int, filled bool) {
	moveToEnd(f.tenant.flows, f)
	if f.tenant.credit -= jobs; f.tenant.credit <= 0 || !filled {
		fs.toEnd(f.tenant)
	}
}

func (fs *flows) toEnd(t *tenantFlows) {
	fs.turns++
	fs.reached, t.turn = max(fs.reached, t.turn), fs.turns
	fs.round.MoveToBack(t.element)
}

// sweep removes the flows that were last seen before the given survey.
func (fs *flows) sweep(survey int) {
	for _, f := range fs.byName {
		if f.seen < survey {
			fs.remove(f)
		}
	}
}

// byFlow reports whether a priority is claimed flow by flow. Otherwise it is claimed in order of due time, which is
// cheaper.
func (ch *channelState) byFlow(priority int) bool {
	fs := &ch.priorities[priority].flows
	return fs.len() > 1 || (fs.len() == 1 && (ch.restricted() || ch.hasLimitedTenant(priority) || fs.first().Hooks() != 0))
}

func (fs *flows) first() *flow { return fs.round.Front().Value.(*tenantFlows).flows[0] }

func (ch *channelState) needsSurvey(priority int, now time.Time) bool {
	ps := &ch.priorities[priority]
	if ps.filled || ps.flows.len() > 0 {
		return ps.flows.stale || ps.flows.cursor != nil || now.Sub(ps.flows.surveyedAt) >= surveyEvery
	}
	return ps.flows.stale && ch.restricted()
}

// survey is a search for the flows of one channel and priority.
type survey struct {
	channel  *channelState
	priority int
	floor    time.Time
	from     *store.Flow
}

func (cj *claimedJobs) surveysDue(now time.Time) (due []survey) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, ch := range cj.channels {
		for p := high; p >= low && !cj.stalled; p-- {
			if fs := &ch.priorities[p].flows; ch.needsSurvey(p, now) && !now.Before(fs.surveyAfter) {
				fs.stale = false
				if fs.cursor == nil {
					fs.surveys++
				}
				due = append(due, survey{ch, p, ch.priorities[p].floor.at, fs.cursor})
			}
		}
	}
	return due
}

func (cj *claimedJobs) applySurvey(s survey, found store.Survey, sent, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	ps := &s.channel.priorities[s.priority]
	fs := &ps.flows
	first := int(cj.random() * float64(len(found.Flows))) // so that workers do not follow each other round
	for i := range found.Flows {
		if due := found.Flows[(first+i)%len(found.Flows)]; fs.len() < maxFlows || fs.byName[due.Flow] != nil {
			fs.add(due.Flow).Newest = due.Newest
		}
	}
	if fs.cursor = found.Next; fs.cursor == nil {
		fs.sweep(fs.surveys)
	}
	if fs.len() == 0 && fs.cursor == nil {
		ps.filled, ps.credit = false, 0
	}
	// A fast flow needs a slot before its jobs can be claimed and counted as demand.
	if ch := s.channel; ch.slow > 0 && slices.ContainsFunc(found.Flows, func(f store.DueFlow) bool {
		return !ch.flowTarget(breaker.TraitsOfFlow(f.Flow), f.Flow, s.priority, now).Restricted
	}) {
		ps.demand.note(len(ch.slots)-ch.slow+1, now)
	}
	took := min(fs.took, now.Sub(sent)) // one slow survey must not delay the next
	fs.took, fs.surveyedAt = now.Sub(sent), now
	fs.surveyAfter = now.Add(max(min((surveyShare-1)*took, maxSurveyGap), minSurveyGap, took))
}

// noteRestricted starts to track the flows of jobs that were released or belong in a subqueue, and notes those whose front
// consists mostly of the latter.
func (ch *channelState) noteRestricted(jobs []*Job, now time.Time) {
	type source struct {
		store.Flow
		priority int16
	}
	type count struct{ all, moved, released int }
	var sources []source
	counts := make(map[source]count)
	for _, j := range jobs {
		from := source{j.storedFlow(), j.Priority}
		c := counts[from]
		if c.all++; c.all == 1 {
			sources = append(sources, from)
		}
		if j.moveTo != "" {
			c.moved++
		}
		if j.state == ended {
			c.released++
		}
		counts[from] = c
	}
	for _, from := range sources {
		c := counts[from]
		if c.moved+c.released == 0 {
			continue
		}
		f := ch.priorities[from.priority].flows.add(from.Flow)
		if 2*c.moved > c.all {
			f.skipped = c.moved
		}
		if min(c.moved, c.released) == c.all && now.Sub(ch.sync.healthyAt) > peakFor && from.priority < high {
			f.pausedUntil = now.Add(time.Duration(c.moved) * skipCost)
		}
	}
}

// rewind makes the next claim find a job that was released to its old place.
func (ch *channelState) rewind(j *Job) {
	ps, mark := &ch.priorities[j.Priority], j.mark().Before()
	ps.floor.lower(mark.At)
	f := ps.flows.add(j.flow())
	if f.mark.After(mark) {
		f.mark = mark
	}
	if j.newest && !f.searched.Before(mark.At) {
		f.searched = mark.At.Add(-1)
	}
	ps.more = true
	if ps.mark.After(mark) {
		ps.mark = mark
	}
}

// restartFlow makes the next claim from j's flow start at the beginning, where it finds promoted jobs.
func (cj *claimedJobs) restartFlow(j *Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	ps := &j.channel.priorities[j.Priority]
	ps.floor.lower(j.NextAttemptAt)
	ps.mark, ps.flows.add(j.storedFlow()).mark = store.Mark{}, store.Mark{}
}

// When the front of a flow is a broken campaign, the job that a person is waiting for is usually at its end. While calls
// fail, every other claim therefore takes one of the flow's newest jobs.

const (
	// maxNewest bounds the jobs that one search finds.
	maxNewest = 16
	// bypassEvery is how often such a job may bypass a learned rate that does not stop the refusals.
	bypassEvery = 2 * time.Second
)

// findNewest searches the end of one flow.
func (c *claimer) findNewest(ctx context.Context, ch *channelState) error {
	cj := c.e.jobs
	f, priority := cj.blockedFlow(ch, time.Now())
	if f == nil {
		return nil
	}
	ends := []store.Range{{Priority: int16(priority), Flow: &f.Flow, Limit: probeCandidates}}
	candidates, err := c.queue.Candidates(ctx, c.e.cfg.Pool, ch.Channel, ends)
	if err != nil {
		return err
	}
	slices.SortFunc(candidates, newestFirst)
	cj.mu.Lock()
	defer cj.mu.Unlock()
	ps := &ch.priorities[priority]
	ps.newest = append(ch.pickNewest(f, candidates, time.Now()), ps.newest...)
	ps.newest, f.searched = ps.newest[:min(len(ps.newest), maxNewest)], f.Newest
	return nil
}

func newestFirst(x, y store.Candidate) int {
	return cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:]))
}

// pickNewest returns the untried jobs that are new since the last search, one of each batch. sorted has the newest first.
func (ch *channelState) pickNewest(f *flow, sorted []store.Candidate, now time.Time) (picked []store.Range) {
	var batch time.Time
	for _, job := range sorted {
		target := ch.flowTarget(breaker.TraitsOf(job.Tenant, job.Recipient), f.Flow, int(job.Priority), now)
		if job.Tried || target.Open || job.At.Equal(batch) || !job.At.After(f.searched) || (target.Ineffective && now.Before(ch.sync.bypassAt)) {
			continue
		}
		batch, picked = job.At, append(picked, job.Range())
		if target.Ineffective {
			ch.sync.bypassAt = now.Add(bypassEvery)
		}
	}
	return picked
}

// blockedFlow returns the flow of the highest priority that may have new jobs behind failing ones, or nil.
func (cj *claimedJobs) blockedFlow(ch *channelState, now time.Time) (best *flow, priority int) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	if !ch.anyBreaker(func(k *breaker.Breaker) bool { return k.Restricted() || k.AnyFailedRecently(now) }) {
		return nil, 0
	}
	for p := high; p >= low && best == nil; p-- {
		for t := range ch.priorities[p].flows.tenants {
			for _, f := range t.flows {
				if !f.Newest.After(f.searched) || (best != nil && !f.searched.Before(best.searched)) {
					continue
				}
				target := ch.flowTarget(f.traits, f.Flow, p, now)
				failing := f.skipped > 0 || target.Ineffective || target.provider.breaker.FailedRecently(t.name, now)
				blocked := target.Open || (target.Ineffective && now.Before(ch.sync.bypassAt))
				if failing && !blocked && ch.hooksReady(f.Hooks(), p, now) && !ch.limits.Held(t.name, ch.Channel, int16(p), now) {
					best, priority = f, p
				}
			}
		}
	}
	return best, priority
}

// addNewest makes the plan claim one of the jobs that were found, if it is their turn.
func (p *channelPlan) addNewest(ps *priorityState) bool {
	if len(ps.newest) == 0 || ps.tookNewest {
		ps.tookNewest = false
		return false
	}
	p.newest = true
	p.Ranges = ps.newest[:1]
	p.Limit = 1
	ps.newest, ps.tookNewest = ps.newest[1:], true
	return true
}
