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

// copiesRecheck bounds the wait of a job whose copies do not fit, because the quota may be raised.
const copiesRecheck = 5 * time.Minute

// Period is the current day or month of a quota.
type Period struct {
	Name     string // "daily" or "monthly"
	Limit    int64
	Sent     int64
	Reserved int64
	HighOnly int64 // the part of Limit that is kept for HIGH jobs
	End      time.Time

	firstDay store.Day
}

// counts includes every job in flight, because a call that began in the previous period is recorded in this one.
func (p *Period) counts(r *store.QuotaReservation) bool {
	if r == nil {
		return false
	}
	return r.InFlight || (r.Unknown && r.Day >= p.firstDay)
}

// limitFor returns the part of the limit that a HIGH job, or any other, may use.
func (p *Period) limitFor(high bool) int64 {
	if high {
		return p.Limit
	}
	return p.Limit - p.HighOnly
}

func (p *Period) units(r *store.QuotaReservation) int64 {
	if !p.counts(r) {
		return 0
	}
	return 1 + r.Copies
}

// The indexes of quota.periods.
const (
	monthPeriod = iota
	dayPeriod
)

// quota applies one channel's quota at one instant.
type quota struct {
	now             time.Time
	periods         [2]Period // longest first
	reserved        map[uuid.UUID]*store.QuotaReservation
	isBudget        bool // it covers all tenants, and counts no copies
	ample           bool // it is far from full
	changes         *store.QuotaChanges
	firstRefusedDue time.Time // the earliest due time of a refused job
}

func newQuota(use *store.QuotaUse, now time.Time, changes *store.QuotaChanges) *quota {
	limit := use.Limit
	today := store.DayOf(now)
	first := today.FirstOfMonth()
	q := &quota{
		now:      now,
		ample:    use.Ample(now),
		changes:  changes,
		reserved: make(map[uuid.UUID]*store.QuotaReservation),
		periods: [2]Period{
			{
				Name:     "monthly",
				Limit:    limit.Monthly,
				HighOnly: limit.Reserve,
				firstDay: first,
				End:      first.Start().AddDate(0, 1, 0),
			},
			{
				Name:     "daily",
				Limit:    limit.Daily,
				HighOnly: limit.Reserve,
				firstDay: today,
				End:      (today + 1).Start(),
			},
		},
	}

	for day, sent := range use.Sent {
		q.addSent(day, sent)
	}

	for _, r := range use.Reservations {
		if q.periods[monthPeriod].counts(&r) {
			q.putReservation(&r)
			continue
		}

		// The reservation no longer counts. If its job was sent, its copies move to the total of that day.
		changes.Delete = append(changes.Delete, r)
		if r.Copies > 0 && r.SentOn != 0 {
			r.Day = r.SentOn
			changes.SentCopies = append(changes.SentCopies, r)
			q.addSent(r.Day, r.Copies)
		}
	}

	return q
}

func (q *quota) addSent(day store.Day, sent int64) {
	for i := range q.periods {
		if day >= q.periods[i].firstDay {
			q.periods[i].Sent += sent
		}
	}
}

func (q *quota) putReservation(r *store.QuotaReservation) {
	for i := range q.periods {
		p := &q.periods[i]
		p.Reserved += p.units(r) - p.units(q.reserved[r.JobID])
	}
	q.reserved[r.JobID] = r
}

// fullPeriod returns the longest period that has no room for a job, or nil. A job's own reservation does not count against it.
// Such a job needs no further unit, so it can retry even after HIGH jobs have used their reserve.
func (q *quota) fullPeriod(job uuid.UUID, high bool) *Period {
	return q.periodWithoutRoom(1, job, high)
}

// periodWithoutRoom is like fullPeriod for a job that needs the given number of units.
func (q *quota) periodWithoutRoom(units int64, job uuid.UUID, high bool) *Period {
	for i := range q.periods {
		p := &q.periods[i]
		own := p.units(q.reserved[job])
		used := p.Sent + p.Reserved - own

		// The reserve for HIGH jobs counts as used, unless this job already holds the units that it needs.
		if own < units && !high {
			used += p.HighOnly
		}

		if p.Limit > 0 && used+units > p.Limit {
			return p
		}
	}

	return nil
}

// postponeForCopies returns until when and for what a job must wait because of its copies, or zeros. Holding its tenant
// instead would block the smaller jobs behind it.
func (q *quota) postponeForCopies(req *Request) (until time.Time, waitsFor string) {
	if req.Copies == 0 || q.isBudget {
		return time.Time{}, ""
	}

	units := 1 + req.Copies
	period := q.periodWithoutRoom(units, req.ID, req.High)
	if period == nil {
		return time.Time{}, ""
	}

	for i := range q.periods {
		// A job that is larger than the whole limit can only wait for the quota to be raised.
		if p := &q.periods[i]; p.Limit > 0 && units > p.limitFor(req.High) {
			return q.now.Add(copiesRecheck), store.WaitsForLargerQuota
		}
	}

	if q.fullPeriod(req.ID, req.High) != nil {
		return time.Time{}, "" // no smaller job fits either
	}

	wait := copiesRecheck
	if period.Sent+units <= period.limitFor(req.High) { // reservations may be released
		wait = maxRecheck
	}
	wait = min(wait, period.End.Sub(q.now))

	return q.now.Add(wait), store.WaitsForQuota
}

func (q *quota) reserve(req *Request) {
	next := store.QuotaReservation{
		QuotaKey:     req.quotaKey(),
		JobID:        req.ID,
		Token:        req.Token,
		Day:          store.DayOf(q.now),
		RedriveCount: req.RedriveCount,
		Attempt:      req.AttemptCount,
		InFlight:     true,
		ActiveAt:     q.now,
		High:         req.High,
		Copies:       req.Copies,
	}

	if q.isBudget {
		next.Tenant = store.AllTenants
		next.Copies = 0
	}

	if old := q.reserved[req.ID]; old != nil {
		if old.InFlight && old.Copies >= next.Copies {
			return
		}
		next.Copies = max(next.Copies, old.Copies)

		// The earlier outcome stays unknown.
		next.RedriveCount = old.RedriveCount
		next.Attempt = old.Attempt
		q.changes.Delete = append(q.changes.Delete, *old)
	}

	q.changes.Insert = append(q.changes.Insert, next)
	q.putReservation(&next)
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
func (q *quota) refuse(req *Request, p *Period) time.Time {
	if p.Sent >= p.Limit {
		return p.End
	}

	onlyReserveLeft := p.Sent >= p.Limit-p.HighOnly
	if !req.High && onlyReserveLeft && !q.hasOrdinaryHolder(p) {
		return p.End
	}

	if q.firstRefusedDue.IsZero() || req.NextAttemptAt.Before(q.firstRefusedDue) {
		q.firstRefusedDue = req.NextAttemptAt
	}

	// Wait until the next retry is due, or for as long as the newest call has already taken.
	wait := min(maxRecheck, p.End.Sub(q.now))
	for _, other := range q.reserved {
		age := q.now.Sub(other.ActiveAt)
		switch {
		case q.awaitsRetry(other) && other.ActiveAt.After(q.firstRefusedDue):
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

// awaitsRetry reports whether the job of r is due, and has room in the quota.
func (q *quota) awaitsRetry(r *store.QuotaReservation) bool {
	due := !r.InFlight && !r.ActiveAt.IsZero() && !r.ActiveAt.After(q.now)
	return due && q.fullPeriod(r.JobID, r.High) == nil
}

// promote moves the due jobs that hold reservations ahead of the refused jobs, which would otherwise block them until the
// period ends.
func (q *quota) promote(changes *store.QuotaChanges) {
	if q.firstRefusedDue.IsZero() {
		return
	}

	p := store.Promotion{To: q.firstRefusedDue.Add(-time.Microsecond)}
	for id, r := range q.reserved {
		if q.awaitsRetry(r) && r.ActiveAt.After(p.To) {
			p.Jobs = append(p.Jobs, id)
		}
	}

	if len(p.Jobs) > 0 {
		changes.Promote = append(changes.Promote, p)
	}
}

// blocksAll reports whether the quota lets no HIGH job start or, if high is false, no other job.
func (q *quota) blocksAll(high bool) bool {
	for _, r := range q.reserved {
		if r.High == high && q.awaitsRetry(r) {
			return false
		}
	}
	return q.fullPeriod(uuid.Nil, high) != nil
}
