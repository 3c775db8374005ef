package tenant

import (
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// A quota that is full only because of reservations is checked again within these bounds, because they may be released.
const (
	minRecheck    = 100 * time.Millisecond
	activeRecheck = 2 * time.Second
	maxRecheck    = 10 * time.Second
)

// Period is the current day or month of a quota.
type Period struct {
	Name                  string // "daily" or "monthly"
	Limit, Sent, Reserved int64
	HighOnly              int64 // the part of Limit that is kept for HIGH jobs
	End                   time.Time

	first store.Day
}

// counts includes every job in flight, because a call that began in the previous period is recorded in this one.
func (p *Period) counts(r *store.QuotaReservation) bool {
	return r != nil && (r.InFlight || (r.Unknown && r.Day >= p.first))
}

// quota applies one channel's quota at one instant.
type quota struct {
	now      time.Time
	periods  [2]Period // longest first
	reserved map[uuid.UUID]*store.QuotaReservation
	ample    bool // it is far from full
	changes  *store.QuotaChanges
	refused  time.Time // the earliest due time of a refused job
}

func newQuota(use *store.QuotaUse, now time.Time, changes *store.QuotaChanges) *quota {
	limit, today := use.Limit, store.DayOf(now)
	first := today.FirstOfMonth()
	q := &quota{now: now, ample: use.Ample(now), changes: changes, reserved: make(map[uuid.UUID]*store.QuotaReservation), periods: [2]Period{
		{Name: "monthly", Limit: limit.Monthly, HighOnly: limit.Reserve, first: first, End: first.Start().AddDate(0, 1, 0)},
		{Name: "daily", Limit: limit.Daily, HighOnly: limit.Reserve, first: today, End: (today + 1).Start()},
	}}
	for i := range q.periods {
		for day, sent := range use.Sent {
			if day >= q.periods[i].first {
				q.periods[i].Sent += sent
			}
		}
	}
	for _, r := range use.Reservations {
		if q.periods[0].counts(&r) {
			q.put(&r)
		} else {
			changes.Delete = append(changes.Delete, r)
		}
	}
	return q
}

func (q *quota) put(r *store.QuotaReservation) {
	for i := range q.periods {
		if p := &q.periods[i]; p.counts(r) && !p.counts(q.reserved[r.JobID]) {
			p.Reserved++
		}
	}
	q.reserved[r.JobID] = r
}

// full returns the longest period that has no room for a job, or nil. A job's own reservation does not count against it.
// Such a job needs no further unit, so it can retry even after HIGH jobs have used their reserve.
func (q *quota) full(job uuid.UUID, high bool) *Period {
	for i := range q.periods {
		p := &q.periods[i]
		used := p.Sent + p.Reserved
		if p.counts(q.reserved[job]) {
			used--
		} else if !high {
			used += p.HighOnly
		}
		if p.Limit > 0 && used >= p.Limit {
			return p
		}
	}
	return nil
}

func (q *quota) reserve(r *Request) {
	next := store.QuotaReservation{
		QuotaKey: r.quotaKey(), JobID: r.ID, Token: r.Token, Day: store.DayOf(q.now), RedriveCount: r.RedriveCount, Attempt: r.AttemptCount,
		InFlight: true, ActiveAt: q.now, High: r.High,
	}
	if old := q.reserved[r.ID]; old != nil {
		if old.InFlight {
			return
		}
		next.RedriveCount, next.Attempt = old.RedriveCount, old.Attempt // the earlier outcome stays unknown
		q.changes.Delete = append(q.changes.Delete, *old)
	}
	q.changes.Insert = append(q.changes.Insert, next)
	q.put(&next)
}

// markIdle clears the tokens of reservations whose claims have ended, so that later admissions only need to count them.
func (q *quota) markIdle() {
	for _, r := range q.reserved {
		if !r.InFlight && r.Token != uuid.Nil {
			q.changes.Delete = append(q.changes.Delete, *r)
			r.Token = uuid.Nil
			q.changes.Insert = append(q.changes.Insert, *r)
		}
	}
}

// refuse returns when to try again for a job that does not fit into p.
func (q *quota) refuse(r *Request, p *Period) time.Time {
	if p.Sent >= p.Limit || !r.High && p.Sent >= p.Limit-p.HighOnly && !q.hasOrdinaryHolder(p) {
		return p.End
	}
	if q.refused.IsZero() || r.NextAttemptAt.Before(q.refused) {
		q.refused = r.NextAttemptAt
	}
	// Wait until the next retry is due, or for as long as the newest call has already taken.
	wait := min(maxRecheck, p.End.Sub(q.now))
	for _, other := range q.reserved {
		switch age := q.now.Sub(other.ActiveAt); {
		case q.awaitsRetry(other) && other.ActiveAt.After(q.refused):
			wait = 0 // it is about to be promoted
		case q.awaitsRetry(other) || other.InFlight:
			wait = min(wait, age, activeRecheck)
		case age < 0:
			wait = min(wait, -age)
		}
	}
	return q.now.Add(max(wait, minRecheck))
}

// hasOrdinaryHolder reports whether an unfinished job below HIGH priority has a reservation in p, and so may retry in it.
func (q *quota) hasOrdinaryHolder(p *Period) bool {
	for _, r := range q.reserved {
		if !r.High && !r.ActiveAt.IsZero() && p.counts(r) {
			return true
		}
	}
	return false
}

func (q *quota) awaitsRetry(r *store.QuotaReservation) bool {
	return !r.InFlight && !r.ActiveAt.IsZero() && !r.ActiveAt.After(q.now) && q.full(r.JobID, r.High) == nil
}

// promote moves the due jobs that hold reservations ahead of the refused jobs, which would otherwise block them until the
// period ends.
func (q *quota) promote() {
	if q.refused.IsZero() {
		return
	}
	p := store.Promotion{To: q.refused.Add(-time.Microsecond)}
	for id, r := range q.reserved {
		if q.awaitsRetry(r) && r.ActiveAt.After(p.To) {
			p.Jobs = append(p.Jobs, id)
		}
	}
	if len(p.Jobs) > 0 {
		q.changes.Promote = append(q.changes.Promote, p)
	}
}
