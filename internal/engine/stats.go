package engine

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// counters holds a worker's totals since it started.
type counters struct {
	claimed      atomic.Int64
	sent         atomic.Int64
	retried      atomic.Int64
	failed       atomic.Int64
	deadLettered atomic.Int64
	released     atomic.Int64
	deferred     atomic.Int64
	leaseLost    atomic.Int64
	recovered    atomic.Int64
	polledAt     atomic.Pointer[time.Time] // nil: never
	suppressed   atomic.Int64
	isolated     atomic.Int64
	failing      failingUsers

	accountFailures atomic.Int64
	accountSent     atomic.Int64
	noAccount       atomic.Int64
}

// failureWindow matches the window of the NotifyqGivingUp alert.
const failureWindow = 15 * time.Minute

// failingUsers remembers the latest users whose webhooks have failed, up to store.ManyUsers.
type failingUsers struct {
	mu     sync.Mutex
	latest []userFailure // oldest first
}

type userFailure struct {
	user store.UserKey
	at   time.Time
}

// add notes a failure. It is isolated if the same user had one before, and few others did.
func (f *failingUsers) add(user store.UserKey, now time.Time) (isolated bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.latest = slices.DeleteFunc(f.latest, func(u userFailure) bool { return now.Sub(u.at) > failureWindow })
	same := func(u userFailure) bool { return u.user == user }
	isolated = len(f.latest) < store.ManyUsers && slices.ContainsFunc(f.latest, same)

	f.latest = append(slices.DeleteFunc(f.latest, same), userFailure{user: user, at: now})
	if len(f.latest) > store.ManyUsers {
		f.latest = slices.Delete(f.latest, 0, 1)
	}
	return isolated
}

// Counts is a snapshot of the counters and the claimed jobs.
type Counts struct {
	Claimed      int64
	Sent         int64
	Retried      int64
	Failed       int64
	DeadLettered int64
	Released     int64
	Deferred     int64
	LeaseLost    int64
	Recovered    int64
	Waiting      int
	Running      int
	Unrecorded   int
	PolledAt     time.Time       // zero: never
	CircuitOpen  map[string]bool // by channel
	Deliveries   map[string]Deliveries
	Suppressed   int64
	Isolated     int64

	AccountFailures int64
	AccountSent     int64
	NoAccount       int64
}

// Counts reads the counters.
func (e *Engine) Counts() Counts {
	c := &e.counts
	counts := Counts{
		Claimed:      c.claimed.Load(),
		Sent:         c.sent.Load(),
		Retried:      c.retried.Load(),
		Failed:       c.failed.Load(),
		DeadLettered: c.deadLettered.Load(),
		Released:     c.released.Load(),
		Deferred:     c.deferred.Load(),
		LeaseLost:    c.leaseLost.Load(),
		Recovered:    c.recovered.Load(),
		Suppressed:   c.suppressed.Load(),
		Isolated:     c.isolated.Load(),

		AccountFailures: c.accountFailures.Load(),
		AccountSent:     c.accountSent.Load(),
		NoAccount:       c.noAccount.Load(),
	}

	if at := c.polledAt.Load(); at != nil {
		counts.PolledAt = *at
	}

	counts.Waiting, counts.Running, counts.Unrecorded = e.jobs.countByState()
	outages := e.Outages()
	counts.CircuitOpen = make(map[string]bool, len(e.cfg.Channels))
	counts.Deliveries = make(map[string]Deliveries, len(e.cfg.Channels))

	for channel, ch := range e.jobs.byChannel {
		counts.Deliveries[channel] = ch.stats.total()
		counts.CircuitOpen[channel] = slices.ContainsFunc(outages, func(o store.OpenCircuit) bool {
			return o.Channel == channel
		})
	}
	return counts
}

// failedOnAccount reports whether the claim ended with a failure of its tenant's own account.
func (o *outcome) failedOnAccount() bool {
	if o.job.Provider() != store.TenantAccount || o.result.ErrorCode == store.CodeNoAccount {
		return false
	}

	refused := o.kind == released && o.result.Refunded
	return refused || o.kind == retried || o.kind == finished || o.kind == expiredUnsent
}

// countOutcome records a claim's outcome.
func (c *counters) countOutcome(o *outcome) {
	// Alerts watch the other counters, and the operator cannot repair a tenant's account.
	if o.failedOnAccount() {
		c.accountFailures.Add(1)
		return
	}

	switch o.kind {
	case sent:
		c.sent.Add(1)
		if o.job.Provider() == store.TenantAccount {
			c.accountSent.Add(1)
		}
	case retried:
		c.retried.Add(1)
	case finished:
		if o.decision.Status == statusFailed {
			c.failed.Add(1)
		} else {
			c.deadLettered.Add(1)
		}

		ownWebhook := o.job.User != "" && strings.HasPrefix(o.job.Recipient, store.WebhookDevicePrefix)
		if ownWebhook && c.failing.add(store.UserKey{Tenant: o.job.Tenant, ID: o.job.User}, time.Now()) {
			c.isolated.Add(1)
		} else if o.result.ErrorCode == store.CodeNoAccount {
			c.noAccount.Add(1)
		}
	case expiredUnsent:
		c.failed.Add(1)
	case failedByCheck, stopped:
		if o.job.verdict.Reason == notifyqtype.ReasonSuppressed {
			c.suppressed.Add(1)
		} else if o.kind == failedByCheck {
			c.failed.Add(1)
		}
	case released:
		// An alert watches this counter, so routine releases are left out.
		if o.why != whySurplus {
			c.released.Add(1)
		}
	}
}

// deliveryStats holds a channel's delivery counts and start delays by resulting status. It is lock-free because the
// recorder updates it for every job.
type deliveryStats [store.StatusDeadLettered + 1]statusStats

type statusStats struct {
	count    atomic.Int64
	delay    atomic.Int64 // total, in microseconds
	maxDelay atomic.Int64 // in microseconds, since the previous call to take

	// The totals at the previous call to take.
	takenCount int64
	takenDelay int64
}

// countOutcome records a delivery's outcome. It ignores claims that ended without a delivery.
func (t *deliveryStats) countOutcome(o *outcome) {
	var status int16
	switch o.kind {
	case sent:
		status = store.StatusSent
	case retried:
		status = store.StatusPending
	case finished:
		status = o.decision.Status
	default:
		return
	}

	delay := startDelay(o.job.dueFor, o.job.startedAt.Sub(o.job.claimedAt))
	t[status].add(delay.Microseconds())
}

func (t *statusStats) add(delay int64) {
	t.delay.Add(delay)

	for {
		longest := t.maxDelay.Load()
		if delay <= longest || t.maxDelay.CompareAndSwap(longest, delay) {
			break
		}
	}

	t.count.Add(1) // must come last; see take
}

// take returns any counts since the previous call. The delay may include one delivery that only the next call counts.
func (t *statusStats) take() (delta store.Tally, ok bool) {
	count := t.count.Load()
	if count == t.takenCount {
		return delta, false
	}

	delay := t.delay.Load()
	delta = store.Tally{Count: count - t.takenCount, Late: delay - t.takenDelay, MostLate: t.maxDelay.Swap(0)}
	t.takenCount = count
	t.takenDelay = delay
	return delta, true
}

// Deliveries holds a channel's totals since the worker started.
type Deliveries struct {
	Sent         int64
	Retried      int64
	Failed       int64
	DeadLettered int64
	StartDelay   float64 // total start delay in seconds
}

func (t *deliveryStats) total() Deliveries {
	var delay int64
	for i := range t {
		delay += t[i].delay.Load()
	}

	return Deliveries{
		Sent:         t[store.StatusSent].count.Load(),
		Retried:      t[store.StatusPending].count.Load(),
		Failed:       t[store.StatusFailed].count.Load(),
		DeadLettered: t[store.StatusDeadLettered].count.Load(),
		StartDelay:   float64(delay) / 1e6,
	}
}

// startDelay adds two delays. A job due at -infinity counts as one year late.
func startDelay(beforeClaim, afterClaim time.Duration) time.Duration {
	const year = 365 * 24 * time.Hour

	delay := min(beforeClaim, year) + afterClaim
	return min(max(delay, 0), year)
}

// TakeDeliveryStats returns the counts since the previous call. It is not safe for concurrent use.
func (e *Engine) TakeDeliveryStats() []store.Tally {
	var delta []store.Tally
	for _, cc := range e.cfg.Channels {
		all := &e.jobs.byChannel[cc.Channel].stats
		for status := range all {
			if t, ok := all[status].take(); ok {
				t.Channel = cc.Channel
				t.Status = int16(status)
				delta = append(delta, t)
			}
		}
	}

	return delta
}
