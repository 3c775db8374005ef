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
	// partitionScanEvery is how often a backlog is searched for new partitions when nothing wakes the worker.
	partitionScanEvery = 500 * time.Millisecond
	// Within these gaps, partition scans take one part in partitionScanShare of the time.
	minPartitionScanGap = 20 * time.Millisecond
	maxPartitionScanGap = time.Second
	partitionScanShare  = 10
	// maxPartitions bounds the memory of one channel and priority. Further partitions are added as others drain.
	maxPartitions = 100_000
	// skipCost is the pause per job moved to a subqueue, while the claims find nothing else. It keeps a backlog that is
	// all for one failing destination from loading the database.
	skipCost = time.Millisecond
)

// partitions is the partitions of one channel and priority that are known to have due jobs. They are tracked only while the
// priority has a backlog or its channel a restriction.
type partitions struct {
	round    list.List // of *tenantPartitions, next to be served first
	byTenant map[string]*tenantPartitions
	byName   map[store.Partition]*partition
	// Turns are numbered. A tenant whose last turn came after reached has had its turn in the current round.
	turns, reached int
	drained        map[string]int // the last turns of tenants that have left

	stale     bool             // new jobs may have become due since the last partition scan
	resumeAt  *store.Partition // of an unfinished partition scan
	scans     int
	took      time.Duration
	scannedAt time.Time
	scanAfter time.Time
}

type tenantPartitions struct {
	name       string
	partitions []*partition
	turn       int // when it last moved to the end
	credit     int // jobs left in its turn; see setQuotas
	element    *list.Element
}

type partition struct {
	store.DuePartition
	traits breaker.Traits
	tenant *tenantPartitions
	cursor store.Cursor
	seen   int // the partition scan that last found it
	// skipped is how many jobs of the last claim moved to subqueues, if most did. The next claim takes twice as many
	// extra, to reach the jobs behind them.
	skipped          int
	pausedUntil      time.Time
	searched, probed time.Time // Newest at the last search of its end, and at the last probe
}

func (set *partitions) len() int { return len(set.byName) }

// tenants yields the tenants in round-robin order.
func (set *partitions) tenants(yield func(*tenantPartitions) bool) {
	for e := set.round.Front(); e != nil && yield(e.Value.(*tenantPartitions)); e = e.Next() {
	}
}

// add returns the named partition. A new tenant is next, unless it has already had its turn in this round.
func (set *partitions) add(name store.Partition) *partition {
	f := set.byName[name]
	if f == nil {
		if set.byName == nil {
			set.byName, set.byTenant = make(map[store.Partition]*partition), make(map[string]*tenantPartitions)
		}
		t := set.byTenant[name.Tenant]
		if t == nil {
			t = &tenantPartitions{name: name.Tenant}
			t.element, set.byTenant[t.name] = set.round.PushFront(t), t
			if set.drained[t.name] > set.reached {
				set.toEnd(t)
			}
		}
		f = &partition{DuePartition: store.DuePartition{Partition: name}, traits: breaker.TraitsOfPartition(name), tenant: t}
		at := len(t.partitions)
		if name.Subqueue == "" { // in a large fleet, each worker would otherwise serve the tenant's subqueues first
			at = 0
		}
		set.byName[name], t.partitions = f, slices.Insert(t.partitions, at, f)
	}
	f.seen = set.scans
	return f
}

func (set *partitions) remove(f *partition) {
	t := f.tenant
	delete(set.byName, f.Partition)
	if t.partitions = slices.DeleteFunc(t.partitions, func(o *partition) bool { return o == f }); len(t.partitions) == 0 {
		set.round.Remove(t.element)
		delete(set.byTenant, t.name)
		if set.drained == nil || len(set.drained) >= maxPartitions {
			set.drained = make(map[string]int)
		}
		set.drained[t.name] = t.turn
	}
}

// served moves a partition to the end of its round, and its tenant too if its turn is over.
func (set *partitions) served(f *partition, jobs int, filled bool) {
	moveToEnd(f.tenant.partitions, f)
	if f.tenant.credit -= jobs; f.tenant.credit <= 0 || !filled {
		set.toEnd(f.tenant)
	}
}

func (set *partitions) toEnd(t *tenantPartitions) {
	set.turns++
	set.reached, t.turn = max(set.reached, t.turn), set.turns
	set.round.MoveToBack(t.element)
}

// sweep removes the partitions that were last seen before the given partition scan.
func (set *partitions) sweep(partitionScan int) {
	for _, f := range set.byName {
		if f.seen < partitionScan {
			set.remove(f)
		}
	}
}

// byPartition reports whether a priority is claimed partition by partition. Otherwise it is claimed in order of due time, which is
// cheaper.
func (ch *channelState) byPartition(priority int) bool {
	set := &ch.priorities[priority].partitions
	return set.len() > 1 || (set.len() == 1 && (ch.restricted() || ch.hasLimitedTenant(priority) || set.first().Hooks() != 0))
}

func (set *partitions) first() *partition {
	return set.round.Front().Value.(*tenantPartitions).partitions[0]
}

func (ch *channelState) needsPartitionScan(priority int, now time.Time) bool {
	ps := &ch.priorities[priority]
	if ps.filled || ps.partitions.len() > 0 {
		return ps.partitions.stale || ps.partitions.resumeAt != nil || now.Sub(ps.partitions.scannedAt) >= partitionScanEvery
	}
	return ps.partitions.stale && ch.restricted()
}

// partitionScan is a search for the partitions of one channel and priority.
type partitionScan struct {
	channel    *channelState
	priority   int
	lowerBound time.Time
	from       *store.Partition
}

func (cj *claimedJobs) partitionScansDue(now time.Time) (due []partitionScan) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, ch := range cj.channels {
		for p := high; p >= low && !cj.stalled; p-- {
			if set := &ch.priorities[p].partitions; ch.needsPartitionScan(p, now) && !now.Before(set.scanAfter) {
				set.stale = false
				if set.resumeAt == nil {
					set.scans++
				}
				due = append(due, partitionScan{ch, p, ch.priorities[p].lowerBound.at, set.resumeAt})
			}
		}
	}
	return due
}

func (cj *claimedJobs) applyPartitionScan(s partitionScan, found store.PartitionScan, sent, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	ps := &s.channel.priorities[s.priority]
	set := &ps.partitions
	first := int(cj.random() * float64(len(found.Partitions))) // so that workers do not follow each other round
	for i := range found.Partitions {
		if due := found.Partitions[(first+i)%len(found.Partitions)]; set.len() < maxPartitions || set.byName[due.Partition] != nil {
			set.add(due.Partition).Newest = due.Newest
		}
	}
	if set.resumeAt = found.Next; set.resumeAt == nil {
		set.sweep(set.scans)
	}
	if set.len() == 0 && set.resumeAt == nil {
		ps.filled, ps.credit = false, 0
	}
	// A fast partition needs a slot before its jobs can be claimed and counted as demand.
	if ch := s.channel; ch.slow > 0 && slices.ContainsFunc(found.Partitions, func(f store.DuePartition) bool {
		return !ch.partitionTarget(breaker.TraitsOfPartition(f.Partition), f.Partition, s.priority, now).Restricted
	}) {
		ps.demand.note(len(ch.slots)-ch.slow+1, now)
	}
	took := min(set.took, now.Sub(sent)) // one slow partition scan must not delay the next
	set.took, set.scannedAt = now.Sub(sent), now
	set.scanAfter = now.Add(max(min((partitionScanShare-1)*took, maxPartitionScanGap), minPartitionScanGap, took))
}

// noteRestricted starts to track the partitions of jobs that were released or belong in a subqueue, and notes those whose front
// consists mostly of the latter.
func (ch *channelState) noteRestricted(jobs []*Job, now time.Time) {
	type source struct {
		store.Partition
		priority int16
	}
	type count struct{ all, moved, released int }
	var sources []source
	counts := make(map[source]count)
	for _, j := range jobs {
		from := source{j.storedPartition(), j.Priority}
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
		f := ch.priorities[from.priority].partitions.add(from.Partition)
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
	ps, cursor := &ch.priorities[j.Priority], j.cursor().Before()
	ps.lowerBound.lower(cursor.At)
	f := ps.partitions.add(j.partition())
	if f.cursor.After(cursor) {
		f.cursor = cursor
	}
	if j.newest && !f.searched.Before(cursor.At) {
		f.searched = cursor.At.Add(-1)
	}
	ps.more = true
	if ps.cursor.After(cursor) {
		ps.cursor = cursor
	}
}

// restartPartition makes the next claim from j's partition start at the beginning, where it finds promoted jobs.
func (cj *claimedJobs) restartPartition(j *Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	ps := &j.channel.priorities[j.Priority]
	ps.lowerBound.lower(j.NextAttemptAt)
	ps.cursor, ps.partitions.add(j.storedPartition()).cursor = store.Cursor{}, store.Cursor{}
}

// When the front of a partition is a broken campaign, the job that a person is waiting for is usually at its end. While calls
// fail, every other claim therefore takes one of the partition's newest jobs.

const (
	// maxNewest bounds the jobs that one search finds.
	maxNewest = 16
	// bypassEvery is how often such a job may bypass a learned rate that does not stop the refusals.
	bypassEvery = 2 * time.Second
)

// findNewest searches the end of one partition.
func (c *claimer) findNewest(ctx context.Context, ch *channelState) error {
	cj := c.e.jobs
	f, priority := cj.blockedPartition(ch, time.Now())
	if f == nil {
		return nil
	}
	ends := []store.Range{{Priority: int16(priority), Partition: &f.Partition, Limit: probeCandidates}}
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
func (ch *channelState) pickNewest(f *partition, sorted []store.Candidate, now time.Time) (picked []store.Range) {
	var batch time.Time
	for _, job := range sorted {
		target := ch.partitionTarget(breaker.TraitsOf(job.Tenant, job.Recipient), f.Partition, int(job.Priority), now)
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

// blockedPartition returns the partition of the highest priority that may have new jobs behind failing ones, or nil.
func (cj *claimedJobs) blockedPartition(ch *channelState, now time.Time) (best *partition, priority int) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	if !ch.anyBreaker(func(k *breaker.Breaker) bool { return k.Restricted() || k.AnyFailedRecently(now) }) {
		return nil, 0
	}
	for p := high; p >= low && best == nil; p-- {
		for t := range ch.priorities[p].partitions.tenants {
			for _, f := range t.partitions {
				if !f.Newest.After(f.searched) || (best != nil && !f.searched.Before(best.searched)) {
					continue
				}
				target := ch.partitionTarget(f.traits, f.Partition, p, now)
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
