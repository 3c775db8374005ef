package ratelimit

import (
	"crypto/sha256"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// QuotaSlack replaces Slack for a job that only a quota limits. Quotas have long windows, so they can afford it, and a
	// drain needs fewer admission commits.
	QuotaSlack = 100 * time.Millisecond
	// QuotaWindowSlack is how much longer than configured a quota's windows are; see windowSlack.
	QuotaWindowSlack = QuotaSlack + providerSlack
)

// Quota holds the limits of one category that count one channel. It books no slots, because quiet hours and policy changes
// would invalidate them. A job over the quota tries again when the window has room.
type Quota struct {
	Category string
	Limits   []QuotaLimit
	WaitsFor string // stored with the jobs that wait

	// Refused, if set, is told of each job that waits for the opening at until, once that wait is stored. Both times are by the
	// database's clock.
	Refused func(q *Quota, job *store.Claimed, now, until time.Time)
}

// Refusal returns the function to call once a refused job's wait is stored, or nil. The wait lasts delay and ends at until.
func (q *Quota) Refusal(job *store.Claimed, until time.Time, delay time.Duration) func() {
	if q.Refused == nil {
		return nil
	}
	return func() { q.Refused(q, job, until.Add(-delay), until) }
}

// MostWithin returns an upper bound on the number of jobs that q admits within d.
func (q *Quota) MostWithin(d time.Duration) int {
	most := math.MaxInt
	for _, l := range q.Limits {
		windows := int(d/l.span() + 1)
		most = min(most, l.Max*windows)
	}
	return most
}

// TimeFor returns about how long q takes to admit a number of jobs, up to longest.
func (q *Quota) TimeFor(jobs int, longest time.Duration) time.Duration {
	var d time.Duration
	for _, l := range q.Limits {
		windows := time.Duration(jobs / max(l.Max, 1))
		windows = min(windows, longest/l.span())
		d = max(d, windows*l.span())
	}
	return d
}

// QuotaLimit is a limit in a stored policy.
type QuotaLimit struct {
	Max     int           `json:"max"`
	Window  time.Duration `json:"windowNanos"`
	Channel string        `json:"channel,omitempty"`
	Drop    bool          `json:"drop,omitempty"`
}

// Counts reports whether the limit applies to channel.
func (l QuotaLimit) Counts(channel string) bool { return l.Channel == "" || l.Channel == channel }

// span is how long a slot counts.
func (l QuotaLimit) span() time.Duration { return l.Window + QuotaWindowSlack }

// OthersAllowed returns how many slots a recipient can have in the longest window without filling any limit.
func (q *Quota) OthersAllowed() int {
	lowest := slices.MinFunc(q.Limits, func(a, b QuotaLimit) int { return a.Max - b.Max })
	return lowest.Max - 1
}

// key derives the usage key from the result of Limits.Key.
func (q *Quota) key(recipient uuid.UUID) uuid.UUID {
	sum := sha256.Sum256(append(recipient[:], q.Category...))
	return uuid.UUID(sum[:16])
}

// Usage returns the slot that a job would take, without its time and token.
func (q *Quota) Usage(job, recipient uuid.UUID, channel string) *store.Usage {
	u := &store.Usage{JobID: job, Key: q.key(recipient), Channel: channel}
	for _, l := range q.Limits {
		u.Keep = max(u.Keep, l.span())
	}
	return u
}

// UsageReadings returns the queries for the quotas of requests. Each reads two extra slots, because those of a job and its
// partner do not count.
func UsageReadings(requests []Request) []store.UsageReading {
	seen := make(map[store.UsageReading]bool)
	var readings []store.UsageReading
	for _, req := range requests {
		if req.Quota == nil {
			continue
		}

		for _, l := range req.Quota.Limits {
			r := store.UsageReading{Key: req.Quota.key(req.Key), Channel: l.Channel, Window: l.span(), Latest: l.Max + 2}
			if !seen[r] {
				seen[r] = true
				readings = append(readings, r)
			}
		}
	}

	return readings
}

// usage holds the slots of each key, newest first.
type usage map[uuid.UUID][]store.Usage

func newestFirst(a, b store.Usage) int {
	if order := b.At.Compare(a.At); order != 0 {
		return order
	}
	return slices.Compare(a.JobID[:], b.JobID[:])
}

func newUsage(found []store.Usage) usage {
	used := make(usage)
	slices.SortFunc(found, newestFirst)
	for _, u := range slices.CompactFunc(found, func(a, b store.Usage) bool { return a.JobID == b.JobID }) {
		used[u.Key] = append(used[u.Key], u)
	}
	return used
}

// decide applies a job's quota and, only if that has room, the worker's limits. The job takes both slots or neither.
func (used usage) decide(now time.Time, req *Request, recipient *ledger, own *store.Reservation) Decision {
	slot := req.Quota.Usage(req.JobID, req.Key, req.Channel)
	var decision Decision
	for _, l := range req.Quota.Limits {
		if at := l.opensAt(used[slot.Key], req); at.After(now) {
			decision.OverQuota = true
			decision.Drop = decision.Drop || l.Drop
			if at.After(decision.At) {
				decision.At = at
			}
		}
	}

	if decision.OverQuota {
		return decision
	}

	decision.Admitted = true
	if len(recipient.linesOf(req.Channel)) > 0 {
		decision = recipient.decide(req, own)
	}

	if decision.Admitted && req.CanStart {
		slot.At = now.Add(leadOf(req.StartsIn)) // never before the slot under the worker's limits
		decision.Use = slot
		used.put(*slot)
	}
	return decision
}

// put adds a slot in place of any earlier one of the same job.
func (used usage) put(slot store.Usage) {
	others := slices.DeleteFunc(used[slot.Key], func(u store.Usage) bool { return u.JobID == slot.JobID })
	i, _ := slices.BinarySearchFunc(others, slot, newestFirst)
	used[slot.Key] = slices.Insert(others, i, slot)
}

// opensAt returns the time from which the window has fewer than Max slots of other jobs.
func (l QuotaLimit) opensAt(slots []store.Usage, req *Request) time.Time {
	n := 0
	for i := range slots {
		slot := &slots[i]
		if slot.JobID == req.JobID || slot.JobID == req.Partner || !l.Counts(slot.Channel) {
			continue
		}

		n++
		if n == l.Max {
			return slot.At.Add(l.span())
		}
	}
	return time.Time{}
}
