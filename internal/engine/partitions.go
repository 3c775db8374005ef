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
	// Scans take one part in partitionScanShare of the time, as far as these limits on the gap between two allow.
	minPartitionScanGap = 20 * time.Millisecond
	maxPartitionScanGap = time.Second
	partitionScanShare  = 10
	// maxPartitions bounds the memory of one channel and priority. Further partitions are added as others drain.
	maxPartitions = 100_000
	// skipCost is the pause per job moved to a subqueue, while the claims find nothing else. It keeps a backlog that is
	// all for one failing destination from loading the database.
	skipCost = time.Millisecond
)

// partitionSet is the partitions of one channel and priority that are known to have due jobs. They are tracked only while the
// priority has a backlog or its channel a restriction.
type partitionSet struct {
	round    list.List // holds *tenantPartitions, the next to be served first
	byTenant map[string]*tenantPartitions
	byName   map[store.Partition]*partition

	// Turns are numbered. A tenant whose last turn came after reachedTurn has had its turn in the current round.
	turns       int
	reachedTurn int
	drained     map[string]int // the last turns of tenants that have left

	stale        bool             // new jobs may have become due since the last partition scan
	resumeAt     *store.Partition // where an unfinished partition scan continues
	scans        int
	lastScanTook time.Duration
	scannedAt    time.Time
	scanAfter    time.Time
}

type tenantPartitions struct {
	name       string
	partitions []*partition
	turn       int // when it last moved to the end
	credit     int // jobs left in its turn; see setQuotas
	element    *list.Element

	// See allGoTo.
	onAccountsAt time.Time
	pendingAt    time.Time
}

type partition struct {
	store.DuePartition
	traits     breaker.Traits
	tenant     *tenantPartitions
	cursor     store.Cursor
	seenInScan int // the partition scan that last found it

	// unusableJobs is how many jobs of the last claim were stopped or moved to subqueues, if most were. The next claim takes
	// twice as many extra, to reach the jobs behind them.
	unusableJobs int

	pausedUntil  time.Time
	searchedUpTo time.Time // the value of Newest when findNewest last searched the partition
	probedUpTo   time.Time // the value of Newest at the last probe
}

func (s *partitionSet) len() int { return len(s.byName) }

// tenants yields the tenants in round-robin order.
func (s *partitionSet) tenants(yield func(*tenantPartitions) bool) {
	for e := s.round.Front(); e != nil; e = e.Next() {
		if !yield(e.Value.(*tenantPartitions)) {
			return
		}
	}
}

// add returns the named partition, which it creates if necessary, and marks it as seen by the current scan.
func (s *partitionSet) add(name store.Partition) *partition {
	if part := s.byName[name]; part != nil {
		part.seenInScan = s.scans
		return part
	}

	if s.byName == nil {
		s.byName = make(map[store.Partition]*partition)
		s.byTenant = make(map[string]*tenantPartitions)
	}

	t := s.addTenant(name.Tenant)
	part := &partition{
		DuePartition: store.DuePartition{Partition: name},
		traits:       breaker.TraitsOfPartition(name),
		tenant:       t,
		seenInScan:   s.scans,
	}
	s.byName[name] = part

	at := len(t.partitions)

	// The main partition goes first. In a large fleet, each worker would otherwise begin with the tenant's subqueues.
	if name.Subqueue == "" {
		at = 0
	}
	t.partitions = slices.Insert(t.partitions, at, part)
	return part
}

// addTenant returns the named tenant. A new tenant is next, unless it has already had its turn in this round.
func (s *partitionSet) addTenant(name string) *tenantPartitions {
	if t := s.byTenant[name]; t != nil {
		return t
	}

	t := &tenantPartitions{name: name}
	t.element = s.round.PushFront(t)
	s.byTenant[name] = t

	if s.drained[name] > s.reachedTurn {
		s.endTurn(t)
	}
	return t
}

func (s *partitionSet) remove(part *partition) {
	t := part.tenant
	delete(s.byName, part.Partition)

	t.partitions = slices.DeleteFunc(t.partitions, func(o *partition) bool { return o == part })
	if len(t.partitions) == 0 {
		s.round.Remove(t.element)
		delete(s.byTenant, t.name)

		// Remember the tenant's last turn, so that it cannot get a second one in this round by leaving and returning.
		if s.drained == nil || len(s.drained) >= maxPartitions {
			s.drained = make(map[string]int)
		}
		s.drained[t.name] = t.turn
	}
}

// markServed moves a partition to the end of its round, and its tenant too if its turn is over.
func (s *partitionSet) markServed(part *partition, jobs int, filled bool) {
	moveToEnd(part.tenant.partitions, part)
	part.tenant.credit -= jobs
	if part.tenant.credit <= 0 || !filled {
		s.endTurn(part.tenant)
	}
}

func (s *partitionSet) endTurn(t *tenantPartitions) {
	s.turns++
	s.reachedTurn = max(s.reachedTurn, t.turn)
	t.turn = s.turns
	s.round.MoveToBack(t.element)
}

// removeUnseen removes the partitions that were last seen before the given partition scan.
func (s *partitionSet) removeUnseen(scan int) {
	for _, part := range s.byName {
		if part.seenInScan < scan {
			s.remove(part)
		}
	}
}

// claimsByPartition reports whether a priority is claimed partition by partition. Otherwise it is claimed in order of due
// time, which is cheaper.
func (ch *channelState) claimsByPartition(priority int) bool {
	partitions := &ch.priorities[priority].partitions
	if partitions.len() == 1 {
		return ch.restricted() || ch.hasLimitedTenant(priority) || partitions.first().Hooks() != 0
	}
	return partitions.len() > 1
}

func (s *partitionSet) first() *partition {
	return s.round.Front().Value.(*tenantPartitions).partitions[0]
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

// partitionScansDue returns the scans to run now, and marks them as begun.
func (cj *claimedJobs) partitionScansDue(now time.Time) []partitionScan {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if cj.stalled {
		return nil
	}

	var due []partitionScan
	for _, ch := range cj.channels {
		for p := high; p >= low; p-- {
			partitions := &ch.priorities[p].partitions
			if !ch.needsPartitionScan(p, now) || now.Before(partitions.scanAfter) {
				continue
			}

			partitions.stale = false
			if partitions.resumeAt == nil {
				partitions.scans++
			}

			due = append(due, partitionScan{
				channel:    ch,
				priority:   p,
				lowerBound: ch.priorities[p].lowerBound.at,
				from:       partitions.resumeAt,
			})
		}
	}
	return due
}

func (cj *claimedJobs) applyPartitionScan(scan partitionScan, found store.PartitionScan, sent, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	ch := scan.channel
	ps := &ch.priorities[scan.priority]
	partitions := &ps.partitions

	// Begin at a random partition, so that workers do not all serve the same one at the same time.
	first := int(cj.random() * float64(len(found.Partitions)))
	for i := range found.Partitions {
		due := found.Partitions[(first+i)%len(found.Partitions)]
		if partitions.len() < maxPartitions || partitions.byName[due.Partition] != nil {
			part := partitions.add(due.Partition)
			part.Newest = due.Newest
		}
	}

	partitions.resumeAt = found.Next
	if partitions.resumeAt == nil { // the scan is complete
		partitions.removeUnseen(partitions.scans)
		if partitions.len() == 0 {
			ps.filled = false
			ps.owedStarts = 0
		}
	}

	// A fast partition needs a slot before its jobs can be claimed and counted as demand.
	unrestricted := func(due store.DuePartition) bool {
		traits := breaker.TraitsOfPartition(due.Partition)
		return !ch.partitionTarget(traits, due.Partition, scan.priority, now).Restricted
	}
	if ch.slowSlots > 0 && slices.ContainsFunc(found.Partitions, unrestricted) {
		ps.demand.note(len(ch.slots)-ch.slowSlots+1, now)
	}

	partitions.scheduleScan(now.Sub(sent), now)
}

// scheduleScan sets the earliest time of the next scan from the duration of the one that has just ended.
func (s *partitionSet) scheduleScan(took time.Duration, now time.Time) {
	usual := min(s.lastScanTook, took) // one slow scan must not delay the next
	gap := min((partitionScanShare-1)*usual, maxPartitionScanGap)

	s.lastScanTook = took
	s.scannedAt = now
	s.scanAfter = now.Add(max(gap, minPartitionScanGap, usual))
}

// noteRestricted starts to track the partitions of jobs that were released or belong in a subqueue. If most of a
// partition's jobs belong in a subqueue, its next claim is larger.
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
		c.all++

		if c.all == 1 {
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

		part := ch.priorities[from.priority].partitions.add(from.Partition)
		if 2*c.moved > c.all {
			part.unusableJobs = c.moved
		}

		// Pause a partition that yields only restricted jobs, unless it is HIGH or calls have lately succeeded; see
		// skipCost.
		noneUsable := c.moved == c.all && c.released == c.all
		if noneUsable && now.Sub(ch.sync.healthyAt) > peakFor && from.priority < high {
			part.pausedUntil = now.Add(time.Duration(c.moved) * skipCost)
		}
	}
}

// rewind makes the next claim find a job that was released to its old place.
func (ch *channelState) rewind(j *Job) {
	ps := &ch.priorities[j.Priority]
	cursor := j.cursor().Before()
	ps.lowerBound.lower(cursor.At)

	part := ps.partitions.add(j.partition())
	if part.cursor.After(cursor) {
		part.cursor = cursor
	}

	// Let findNewest pick the job again.
	if j.newest && !part.searchedUpTo.Before(cursor.At) {
		part.searchedUpTo = cursor.At.Add(-time.Nanosecond)
	}

	ps.moreDue = true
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
	ps.cursor = store.Cursor{}

	part := ps.partitions.add(j.storedPartition())
	part.cursor = store.Cursor{}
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
	cj := c.engine.jobs
	part, priority := cj.blockedPartition(ch, time.Now())
	if part == nil {
		return nil
	}

	ends := []store.Range{{Priority: int16(priority), Partition: &part.Partition, Limit: probeCandidates}}
	candidates, err := c.queue.Candidates(ctx, c.engine.cfg.Pool, ch.Channel, ends)
	if err != nil {
		return err
	}

	slices.SortFunc(candidates, newestFirst)

	cj.mu.Lock()
	defer cj.mu.Unlock()

	ps := &ch.priorities[priority]
	ps.newest = append(ch.pickNewest(part, candidates, time.Now()), ps.newest...)
	ps.newest = ps.newest[:min(len(ps.newest), maxNewest)]
	part.searchedUpTo = part.Newest
	return nil
}

func newestFirst(x, y store.Candidate) int {
	return cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:]))
}

// pickNewest returns the untried jobs that are new since the last search, one of each batch. sorted has the newest first.
func (ch *channelState) pickNewest(part *partition, sorted []store.Candidate, now time.Time) []store.Range {
	var batch time.Time
	var picked []store.Range
	for _, job := range sorted {
		traits := breaker.TraitsOf(job.Tenant, job.Recipient)
		target := ch.partitionTarget(traits, part.Partition, int(job.Priority), now)
		isNew := !job.Tried && job.At.After(part.searchedUpTo)
		if !isNew || job.At.Equal(batch) || ch.blocksNewest(target, now) {
			continue
		}

		batch = job.At
		picked = append(picked, job.Range())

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

	unhealthy := func(b *breaker.Breaker) bool { return b.Restricted() || b.AnyFailedRecently(now) }
	if !ch.anyBreaker(unhealthy) {
		return nil, 0
	}

	for p := high; p >= low; p-- {
		for t := range ch.priorities[p].partitions.tenants {
			for _, part := range t.partitions {
				hasNewJobs := part.Newest.After(part.searchedUpTo)
				waitedLongest := best == nil || part.searchedUpTo.Before(best.searchedUpTo)
				if hasNewJobs && waitedLongest && ch.worthSearching(part, p, now) {
					best = part
				}
			}
		}

		if best != nil {
			return best, p
		}
	}

	return nil, 0
}

// worthSearching reports whether the front of part is failing, and a job from its end could start.
func (ch *channelState) worthSearching(part *partition, priority int, now time.Time) bool {
	target := ch.partitionTarget(part.traits, part.Partition, priority, now)
	failing := part.unusableJobs > 0 || target.Ineffective || target.provider.breaker.FailedRecently(part.Tenant, now)
	if !failing || ch.blocksNewest(target, now) {
		return false
	}

	return ch.hooksReady(part.Hooks(), priority, now) && !ch.limits.Held(part.Tenant, ch.Channel, int16(priority), now)
}

// blocksNewest reports whether target stops even a job from the end of its partition.
func (ch *channelState) blocksNewest(target providerTarget, now time.Time) bool {
	return target.Open || ch.isPending(target.provider) || (target.Ineffective && now.Before(ch.sync.bypassAt))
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
	ps.newest = ps.newest[1:]
	ps.tookNewest = true
	return true
}
