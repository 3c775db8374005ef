package engine

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// Priorities, as they are stored.
const (
	low = iota + 1
	normal
	high
)

// channelState holds one channel's jobs, slots and providers.
type channelState struct {
	ChannelConfig
	pool        *slotPool
	share       channelShare
	slack       time.Duration // how long an admission stays valid; 0: no recipient limit applies
	needLease   time.Duration // the lease time that a job needs to start; see leaseToStart
	leaseMargin time.Duration // the lease time that must remain at a call's deadline
	clock       *timing.Clock
	highSlot    bool
	checks      presend.Checks
	limits      *tenant.Limits
	prepares    func(*store.Claimed) bool // whether a job goes to the Prepare hook
	hooks       store.Hooks

	priorities     [high + 1]priorityState // indexed by priority
	tenants        map[string]*tenantLoad
	slots          []*Job // the jobs that hold a slot, whether starting or running
	slowSlots      int    // slots taken by slow calls
	overdraft      overdraft
	slotWait       slotWait
	waiting        int
	claimed        int    // jobs that the worker holds, and reserved capacity
	checking       []*Job // claimed, but still in the pre-send checks, highest priority first; see checkInBackground
	handedOff      int    // capacity reserved for handoffs
	abandonedCalls int    // calls that ignored their context and have not returned

	backlogPriority int // priority at which the last claim left startable jobs behind; 0: none
	lastClaim       time.Time
	unbuiltAt       time.Time // when the pre-send checks last had no time for a claim's digest items
	lowFirst        bool      // LOW comes before NORMAL in the next use of LowShare
	highSeenAt      time.Time // when HIGH jobs were last known to be in use

	prefetch        prefetchSize
	deliveries      rateCounter
	stops           rateCounter // jobs that the pre-send checks stopped
	latency         callLatency
	sendRate        rateLimiter
	providers       []*provider
	failover        []*provider // the first providers, which tenants share
	tenantProviders tenantProviders
	accounts        channelAccounts
	lookups         *lookups // nil without Route.LookUp
	breakerVersion  int      // the sum of the breakers' versions when the waiting jobs were last checked
	sync            channelSync
	stats           deliveryStats // lock-free

	skippedTenant  atomic.Bool  // a tenant was held since the last refreshLimits
	lookupLoggedAt atomic.Int64 // in Unix seconds
}

// priorityState is the jobs of one channel and priority.
type priorityState struct {
	queues      []*partitionQueue // in round-robin order
	byPartition map[store.Partition]*partitionQueue
	waiting     int
	owedStarts  float64 // starts owed to lower priorities; see Config.LowShare
	demand      peak    // slots wanted by jobs that are not slow

	moreDue      bool // the queue may have due jobs
	filled       bool // the last claim reached its limit
	unusableJobs int  // like partition.unusableJobs, for a priority that is claimed as a whole
	cursor       store.Cursor
	cursorAt     time.Time // when the cursor was set, by the database's clock
	lowerBound   lowerBound
	partitions   partitionSet
	hooks        hookState

	newest     []store.Range // jobs to claim from the ends of failing partitions; see findNewest
	tookNewest bool
}

// partitionQueue is the waiting jobs of one partition.
type partitionQueue struct {
	fifo
	partition store.Partition

	onAccountAt time.Time // when its first job was last seen to go to an account
}

// probeSubqueue keeps probes from waiting behind other jobs. No stored subqueue has this name.
const probeSubqueue = "#"

// tenantLoad counts one tenant's jobs in a channel.
type tenantLoad struct {
	jobs    int
	running int
	weight  int
	starts  int
	waiting [high + 1]int
}

// weightedCalls returns the tenant's running calls relative to its weight.
func (t *tenantLoad) weightedCalls() int { return t.running / t.weight }

// endsTurn counts a start and reports whether the next partition's turn begins.
func (t *tenantLoad) endsTurn() bool {
	t.starts++
	return t.starts%t.weight == 0
}

func newChannelState(cfg Config, cc ChannelConfig) *channelState {
	ch := &channelState{
		ChannelConfig: cc,
		share:         newShare(cfg, cc),
		slack:         slackOf(cfg.Limits, cc.Channel),
		needLease:     leaseToStart(cfg.Lease, cc),
		leaseMargin:   startMargin(cfg.Lease, cc),
		clock:         cfg.Clock,
		highSlot:      cfg.HighSlot,
		checks:        cfg.Checks,
		limits:        cfg.Tenants,
		prepares:      cfg.prepares,
		hooks:         cfg.Hooks(),
		tenants:       make(map[string]*tenantLoad),
		sendRate:      rateLimiter{rate: cc.RatePerSecond, shared: cc.RateShared},
	}

	ch.addProviders(cfg)
	for p := low; p <= high; p++ {
		ch.priorities[p] = priorityState{byPartition: make(map[store.Partition]*partitionQueue), moreDue: true}
	}
	return ch
}

const maxAbandonedPerSlot = 4

// stuck reports whether the provider has ignored the context of so many calls that no more are made. Each one holds a
// goroutine and whatever the provider holds.
func (ch *channelState) stuck() bool {
	return ch.abandonedCalls >= maxAbandonedPerSlot*ch.share.maxRunning
}

// wake notes that any priority may have new due jobs.
func (ch *channelState) wake() {
	for p := low; p <= high; p++ {
		ch.priorities[p].moreDue = true
		ch.priorities[p].partitions.stale = true
	}
}

// mayHaveDue reports whether the queue may have due jobs for ch.
func (ch *channelState) mayHaveDue() bool {
	return ch.priorities[low].mayHaveDue() || ch.priorities[normal].mayHaveDue() || ch.priorities[high].mayHaveDue()
}

func (ps *priorityState) mayHaveDue() bool { return ps.moreDue || ps.partitions.len() > 0 }

func (ch *channelState) attach(j *Job) {
	load := ch.tenants[j.Tenant]
	if load == nil {
		load = new(tenantLoad)
		ch.tenants[j.Tenant] = load
	}

	j.channel = ch
	j.load = load
	load.weight = ch.limits.Weight(j.Tenant)
	j.prepares = j.prepares || ch.prepares(j.Claimed) // the pre-send checks may rely on their earlier result
	load.jobs++
	ch.claimed++
}

func (ch *channelState) detach(j *Job) {
	ch.claimed--
	j.load.jobs--
	if j.load.jobs == 0 {
		delete(ch.tenants, j.Tenant)
	}
}

// push puts j behind the waiting jobs of its partition.
func (ch *channelState) push(j *Job) {
	partition := j.partition()
	if j.probe || j.newest {
		partition.Subqueue = probeSubqueue
	}
	if j.Packed {
		partition.Subqueue = j.packed.subqueue(partition.Subqueue)
	}

	ps := &ch.priorities[j.Priority]
	q := ps.byPartition[partition]
	if q == nil {
		q = &partitionQueue{partition: partition}

		// A new partition joins the end of the round. If a tenant with a higher weight has several jobs at the front, it
		// goes first instead, because its jobs could be released before that tenant's turn ends.
		at := len(ps.queues)
		if at > 0 && ps.queues[0].len() > 1 && ps.queues[0].front().load.weight > j.load.weight {
			at = 0
		}
		ps.byPartition[partition] = q
		ps.queues = slices.Insert(ps.queues, at, q)
	}

	q.push(j)
	j.state = waiting
	j.queue = q
	ch.countWaiting(j, 1)
}

// take removes a waiting job, and moves its partition to the end of the round if its turn is over.
func (ch *channelState) take(j *Job) {
	ps := &ch.priorities[j.Priority]
	q := j.queue
	q.remove(j)
	j.state = ended
	j.queue = nil
	ch.countWaiting(j, -1)

	if j.load.endsTurn() || q.len() == 0 {
		moveToEnd(ps.queues, q)
	}
	if q.len() == 0 {
		ps.queues = slices.Delete(ps.queues, len(ps.queues)-1, len(ps.queues))
		delete(ps.byPartition, q.partition)
	}
}

func (ch *channelState) countWaiting(j *Job, n int) {
	ch.waiting += n
	ch.priorities[j.Priority].waiting += n
	j.load.waiting[j.Priority] += n
}

// takeWhile removes jobs from the front of each partition while they match, highest priority first.
func (ch *channelState) takeWhile(match func(*Job) bool) []*Job {
	var jobs []*Job
	for p := high; p >= low; p-- {
		for _, q := range slices.Clone(ch.priorities[p].queues) {
			for q.len() > 0 && match(q.front()) {
				jobs = append(jobs, q.front())
				ch.take(q.front())
			}
		}
	}
	return jobs
}

func (ch *channelState) takeAll() []*Job { return ch.takeWhile(func(*Job) bool { return true }) }

// topPriority returns the highest priority that waits, or 0.
func (ch *channelState) topPriority() int {
	p := high
	for p > 0 && ch.priorities[p].waiting == 0 {
		p--
	}
	return p
}

func moveToEnd[T comparable](s []T, v T) {
	if i := slices.Index(s, v); i >= 0 {
		copy(s[i:], s[i+1:])
		s[len(s)-1] = v
	}
}

// fifo is a queue that frees the memory of removed entries.
type fifo struct {
	jobs []*Job
	head int
}

func (f *fifo) len() int { return len(f.jobs) - f.head }

func (f *fifo) push(j *Job) { f.jobs = append(f.jobs, j) }

func (f *fifo) front() *Job { return f.jobs[f.head] }

func (f *fifo) pop() *Job {
	j := f.jobs[f.head]
	f.jobs[f.head] = nil
	f.head++

	// Compact the slice once most of it is unused. Otherwise a queue that never runs empty would grow forever.
	if f.head > f.len() {
		f.jobs = slices.Delete(f.jobs, 0, f.head)
		f.head = 0
	}
	return j
}

// first returns up to n jobs from the front without removing them.
func (f *fifo) first(n int) []*Job {
	n = max(0, min(n, f.len()))
	return f.jobs[f.head : f.head+n]
}

func (f *fifo) remove(j *Job) bool {
	i := slices.Index(f.jobs[f.head:], j)
	if i < 0 {
		return false
	}

	if i == 0 {
		f.pop()
	} else {
		f.jobs = slices.Delete(f.jobs, f.head+i, f.head+i+1)
	}
	return true
}

// rateWindow is short enough to be an acceptable wait behind earlier jobs or for the next claim.
const rateWindow = 100 * time.Millisecond

// rateCounter estimates the current throughput per window.
type rateCounter struct {
	since    time.Time // start of the current window
	current  int       // count in the current window
	previous int       // count in the window before it
}

func (c *rateCounter) add(now time.Time) {
	c.advance(now)
	c.current++
}

// perWindow returns the larger of the current and previous counts, because the current window is incomplete.
func (c *rateCounter) perWindow(now time.Time) int {
	c.advance(now)
	return max(c.current, c.previous)
}

func (c *rateCounter) advance(now time.Time) {
	passed := now.Sub(c.since)
	if passed < rateWindow {
		return
	}

	if passed < 2*rateWindow {
		c.previous = c.current
		c.since = c.since.Add(rateWindow)
	} else {
		c.previous = 0
		c.since = now
	}
	c.current = 0
}

// callLatency tracks the duration of a channel's calls, except those known to be slow.
type callLatency struct {
	mean       time.Duration
	progressAt time.Time // when a call last ended, or the first one started
}

// latencySmoothing is roughly how many calls the moving average covers.
const latencySmoothing = 8

// add updates the moving average. It falls gradually, but one long call raises it at once.
func (c *callLatency) add(took time.Duration, now time.Time) {
	c.mean += (took - c.mean) / latencySmoothing
	c.mean = max(c.mean, took/2)
	c.progressAt = now
}

// callTime estimates the duration of ch's next call.
func (ch *channelState) callTime(now time.Time) time.Duration {
	// Calls that hang do not update the mean, so the time since the last progress counts too.
	if len(ch.slots) > ch.slowSlots {
		return max(ch.latency.mean, now.Sub(ch.latency.progressAt))
	}
	return ch.latency.mean
}

// peak is the largest value of the last peakFor.
type peak struct {
	largest int
	at      time.Time
}

const peakFor = 3 * time.Second

func (p *peak) value(now time.Time) int {
	if now.Sub(p.at) > peakFor {
		return 0
	}
	return p.largest
}

// note records n. A smaller value replaces the peak only after half of peakFor.
func (p *peak) note(n int, now time.Time) {
	if n >= p.largest || now.Sub(p.at) > peakFor/2 {
		p.largest = n
		p.at = now
	}
}
