//go:build !race

package engine

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// simJob is a job's row, and what the simulator observed of it.
type simJob struct {
	store.Claimed
	due, expires, triedSince, refusedAt, updatedAt time.Time
	tried, pending                                 bool
	resumeOn                                       string

	code, broken    bool // a login code; a message that a fault of scope "message" affects
	firstCall, sent time.Time
	blocked         time.Duration // of the wait for firstCall, spent with every usable slot taken
	destination     string        // set for the jobs that sample watches
	calls, copies   int
	provider        string // of the latest call
	ended           string // the reason, if it ended unsent
}

func (j *simJob) cursor() store.Cursor { return store.Cursor{At: j.NextAttemptAt, ID: j.ID} }
func (j *simJob) partition() store.Partition {
	return store.Partition{Tenant: j.Tenant, Subqueue: j.Subqueue}
}

func (j *simJob) expired() bool { return !j.expires.IsZero() && !j.expires.After(time.Now()) }

// simIndex is pending jobs in order of due time.
type simIndex []*simJob

func (x simIndex) after(m store.Cursor) int {
	return sort.Search(len(x), func(i int) bool { return x[i].cursor().After(m) })
}

func (x simIndex) due() simIndex { return x[:x.after(store.Cursor{At: time.Now(), ID: uuid.Max})] }

func (x simIndex) with(j *simJob) simIndex { return slices.Insert(x, x.after(j.cursor()), j) }

func (x simIndex) without(j *simJob) simIndex {
	i := x.after(j.cursor()) - 1
	copy(x[1:], x[:i])
	return x[1:]
}

type simPriority struct {
	all         simIndex
	partitions  []store.Partition
	byPartition map[store.Partition]simIndex
}

type simHold struct {
	store.Hold
	probes                             int
	since, probeAt, retryAt, expiresAt time.Time
}

type simChannel struct {
	priorities [high + 1]simPriority
	providers  map[string]*simShared
	resumable  []*simJob
	highInUse  bool
}

// simShared is what workers share about one provider.
type simShared struct {
	holds     []*simHold
	nextStart time.Time
}

func (c *simChannel) provider(name string) *simShared {
	if c.providers[name] == nil {
		c.providers[name] = new(simShared)
	}
	return c.providers[name]
}

func (c *simChannel) held() (names []string) {
	for name, p := range c.providers {
		if len(p.holds) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// simQueue implements the store's statements in memory. It has no shared claim cursors, locks or failures.
type simQueue struct {
	channels map[string]*simChannel
	jobs     map[uuid.UUID]*simJob
	live     int
	released int // without a call
}

func (q *simQueue) put(j *simJob) {
	ps := &q.channels[j.Channel].priorities[j.Priority]
	if ps.byPartition == nil {
		ps.byPartition = make(map[store.Partition]simIndex)
	}
	if _, ok := ps.byPartition[j.partition()]; !ok {
		ps.partitions = append(ps.partitions, j.partition())
	}
	ps.all, ps.byPartition[j.partition()] = ps.all.with(j), ps.byPartition[j.partition()].with(j)
	j.pending, j.updatedAt = true, time.Now()
}

func (q *simQueue) take(j *simJob) {
	ps := &q.channels[j.Channel].priorities[j.Priority]
	ps.all = ps.all.without(j)
	ps.byPartition[j.partition()] = ps.byPartition[j.partition()].without(j)
	j.pending = false
}

func since(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return time.Since(t)
}

func (q *simQueue) ClaimWithLock(_ context.Context, _ *pgxpool.Pool, _ store.Claimant, channels ...store.Lane) (rows []store.Claimed, lock store.ClaimLock, _ error) {
	lock.At = time.Now()
	for _, l := range channels {
		c, left := q.channels[l.Channel], l.Limit
		if l.Signals {
			lock.Signals = append(lock.Signals, store.Signals{Channel: l.Channel, Held: c.held(), Resumable: len(c.resumable) > 0, HighInUse: c.highInUse})
		}
		for _, r := range l.Ranges {
			index := c.priorities[r.Priority].all
			if r.Partition != nil {
				index = c.priorities[r.Priority].byPartition[*r.Partition]
			}
			index = index[index.after(r.Low):].due()
			for _, j := range slices.Clone(index[:min(len(index), r.Limit, left)]) {
				q.take(j)
				if j.expired() {
					j.ended = "expired"
					q.live--
					continue
				}
				j.AttemptCount++
				j.TriedFor = since(j.triedSince)
				j.RefusedFor = since(j.refusedAt)
				j.ExpiresIn = -since(j.expires)
				rows, left = append(rows, j.Claimed), left-1
			}
		}
	}
	return rows, lock, nil
}

func (q *simQueue) Record(_ context.Context, _ *pgxpool.Pool, b *store.Batch) ([]uuid.UUID, error) {
	now := time.Now()
	failed := func(j *simJob, refused bool, delay time.Duration) {
		j.tried = true
		j.NextAttemptAt = now.Add(delay)
		j.refusedAt = cmp.Or(j.refusedAt, now)
		if !refused {
			j.refusedAt = time.Time{}
		}
	}
	q.live -= len(b.Sent) + len(b.Ended)
	for _, r := range b.Sent {
		q.jobs[r.ID].sent = now
	}
	for _, r := range b.Ended {
		q.jobs[r.ID].ended = r.Reason
	}
	for _, r := range b.Retried {
		j := q.jobs[r.ID]
		failed(j, r.Refused, r.Delay)
		j.Subqueue = cmp.Or(r.Subqueue, j.Subqueue)
		j.triedSince = cmp.Or(j.triedSince, now.Add(-r.StartedAgo))
		if r.Refused {
			j.Blamed++
		}
		if r.Unanswered {
			j.Unanswered++
		}
		if j.resumeOn = r.ResumeOn; j.resumeOn != "" {
			q.channels[j.Channel].resumable = append(q.channels[j.Channel].resumable, j)
		}
		q.put(j)
	}
	for _, r := range b.Released {
		j := q.jobs[r.ID]
		j.AttemptCount--
		if r.Error != "" {
			failed(j, r.Refused, r.Delay)
			j.triedSince = time.Time{}
		} else {
			q.released++
		}
		if r.Delay > 0 {
			j.NextAttemptAt = now.Add(r.Delay)
		}
		j.Subqueue = cmp.Or(r.Subqueue, j.Subqueue)
		q.put(j)
	}
	for _, r := range b.Waiting {
		j := q.jobs[r.ID]
		j.AttemptCount, j.NextAttemptAt = j.AttemptCount-1, now.Add(r.Delay)
		q.put(j)
	}
	return nil, nil
}

func (q *simQueue) ScanPartitions(_ context.Context, _ *pgxpool.Pool, channel string, priority int16, _ time.Time, _ *store.Partition) (found store.PartitionScan, _ error) {
	ps := &q.channels[channel].priorities[priority]
	if len(ps.all.due()) == 0 {
		return found, nil
	}
	for _, partition := range ps.partitions {
		if due := ps.byPartition[partition].due(); len(due) > 0 {
			found.Partitions = append(found.Partitions, store.DuePartition{Partition: partition, Newest: due[len(due)-1].NextAttemptAt})
		}
	}
	return found, nil
}

func (q *simQueue) Candidates(_ context.Context, _ *pgxpool.Pool, channel string, ranges []store.Range) (found []store.Candidate, _ error) {
	for _, r := range ranges {
		due := q.channels[channel].priorities[r.Priority].byPartition[*r.Partition].due()
		if len(due) > 2*r.Limit {
			due = slices.Concat(due[:r.Limit], due[len(due)-r.Limit:])
		}
		for _, j := range due {
			found = append(found, store.Candidate{Partition: *r.Partition, Cursor: j.cursor(), Priority: j.Priority, Recipient: j.Recipient, Tried: j.tried})
		}
	}
	return found, nil
}

func (q *simQueue) SyncHolds(_ context.Context, _ *pgxpool.Pool, channel string, changes store.HoldChanges) (open []store.Hold, grants []store.ProbeGrant, _ error) {
	c, now := q.channels[channel].provider(changes.Provider), time.Now()
	find := func(list []store.Hold, h *simHold) int {
		return slices.IndexFunc(list, func(o store.Hold) bool { return o.Open && o.Scope == h.Scope })
	}
	c.holds = slices.DeleteFunc(c.holds, func(h *simHold) bool { return !h.expiresAt.After(now) || find(changes.Closed, h) >= 0 })
	for _, h := range changes.Opened {
		if h.Open && !slices.ContainsFunc(c.holds, func(o *simHold) bool { return o.Scope == h.Scope }) {
			c.holds = append(c.holds, &simHold{Hold: h, since: now, probeAt: now, expiresAt: now, retryAt: now.Add(h.RetryIn)})
		}
	}
	written := slices.Concat(changes.Opened, changes.Renewed)
	for _, h := range c.holds {
		if i := find(written, h); i >= 0 {
			h.probeAt = now.Add(max(written[i].ProbeIn, h.probeAt.Sub(now)))
			h.expiresAt = now.Add(max(written[i].ExpiresIn, h.expiresAt.Sub(now)))
		}
		h.Wide = h.Wide && (changes.SucceededAgo == 0 || now.Sub(h.since) <= changes.SucceededAgo)
		if i := find(changes.Probing, h); i >= 0 && !h.probeAt.After(now) {
			g := store.ProbeGrant{Scope: h.Scope, Retry: !h.retryAt.After(now), Round: h.probes, At: now}
			h.probeAt, h.probes = now.Add(changes.Probing[i].ProbeIn), h.probes+1
			if g.Retry {
				h.retryAt, h.Cooldowns = now.Add(changes.Probing[i].RetryIn), h.Cooldowns+1
			}
			grants = append(grants, g)
		}
		h.ProbeIn = h.probeAt.Sub(now)
		open = append(open, h.Hold)
	}
	return open, grants, nil
}

func (q *simQueue) ResumeJobs(_ context.Context, _ *pgxpool.Pool, channel string, successes []store.Success) (n int, _ error) {
	c := q.channels[channel]
	c.resumable = slices.DeleteFunc(c.resumable, func(j *simJob) bool {
		proves := func(s store.Success) bool { return s.Scope == j.resumeOn && time.Since(j.updatedAt) > s.StartedAgo }
		if j.pending && slices.ContainsFunc(successes, proves) {
			q.take(j)
			j.NextAttemptAt = time.Now().Add(min(0, time.Until(j.NextAttemptAt)))
			j.Resumed, j.resumeOn = !strings.HasPrefix(j.resumeOn, store.AnySuccess), ""
			q.put(j)
			n++
		}
		return j.resumeOn == "" || !j.sent.IsZero()
	})
	return n, nil
}

func (q *simQueue) MarkHighInUse(_ context.Context, _ *pgxpool.Pool, channel string) error {
	q.channels[channel].highInUse = true
	return nil
}

func (q *simQueue) ReserveStarts(_ context.Context, _ *pgxpool.Pool, want store.Starts) (time.Duration, bool, error) {
	c := q.channels[want.Channel].provider(want.Provider)
	first := max(0, time.Until(c.nextStart))
	if first >= want.Within {
		return 0, false, nil
	}
	c.nextStart = time.Now().Add(first + time.Duration(want.N)*want.Gap)
	return first, true, nil
}

func (q *simQueue) Start(_ context.Context, _ *pgxpool.Pool, jobs []store.Assignment, _ time.Duration) (done store.Renewed, _ error) {
	for _, a := range jobs {
		j := q.jobs[a.ID]
		j.Subqueue = store.Routing{Provider: a.Provider, Pinned: true}.Subqueue(a.Scope)
		done.Add(a.ID, a.Token)
		done.ExpiresAfter = append(done.ExpiresAfter, -since(j.expires))
	}
	return done, nil
}
