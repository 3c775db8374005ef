package engine

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// slackOf returns how long after its rate limit slot a job may start, or 0 if no limit applies to the channel.
func slackOf(limits *ratelimit.Limits, channel string) time.Duration {
	if limits == nil || !limits.Applies(channel) {
		return 0
	}
	return ratelimit.Slack
}

// admit checks jobs that are ready to start against the rate limit and returns the admitted ones. It also screens
// waiting jobs, so that jobs over the limit are deferred immediately instead of occupying the board.
func (s *starter) admit(ctx context.Context, asked []*Job) (admitted []*Job, err error) {
	canStart := len(asked) // asked[:canStart] are ready to start
	for _, j := range s.e.board.unscreened(ratelimit.MaxAsks - canStart) {
		if j.screened = true; j.lane.slack > 0 || j.quota(false, time.Now()) != nil {
			asked = append(asked, j)
		}
	}
	if len(asked) == 0 {
		return nil, nil
	}
	decisions, deferred, err := s.ask(ctx, asked, canStart)
	if store.IsBusy(err) {
		if asked, canStart, err = s.postponeBusy(ctx, asked, canStart); err == nil && len(asked) > 0 {
			decisions, deferred, err = s.ask(ctx, asked, canStart)
		}
	}
	if err != nil {
		// The waiting jobs may have been deferred, if the response was lost after the commit.
		for _, j := range asked[canStart:] {
			s.takeOffWaiting(j, err)
		}
		return asked[:canStart], err
	}
	for i, j := range asked {
		switch {
		case decisions[i].OverQuota:
			s.stopOverQuota(j, i < canStart, decisions[i])
		case !decisions[i].Admitted:
			s.takeOffDeferred(j, i < canStart, decisions[i].At, deferred)
		case i < canStart:
			admitted = append(admitted, j)
		}
	}
	return admitted, nil
}

// ask runs one admission and sets the rate limit slots of admitted jobs. jobs[:canStart] are ready to start. A job that
// is not admitted, over its quota or in deferred has lost its claim.
func (s *starter) ask(ctx context.Context, jobs []*Job, canStart int) (decisions []ratelimit.Decision, deferred []uuid.UUID, err error) {
	asks, locks, readings := s.questions(jobs, canStart)
	ctx, cancel := s.e.call(ctx)
	defer cancel()
	usage := store.UsageCheck{Readings: ratelimit.UsageReadings(asks)}
	deferred, err = s.e.cfg.Store.AdmitWith(ctx, s.e.cfg.AdmitPool, locks, readings, ids(jobs), &usage,
		func(now, sent time.Time, reserved []store.Reservation) (reserve []store.Reservation, deferrals []store.Deferral) {
			s.asked = sent
			decisions = s.limits.Decide(now, reserved, asks, usage.Found...)
			for i, a := range decisions {
				if a.Use != nil {
					a.Use.Token = jobs[i].Token
					usage.Take = append(usage.Take, *a.Use)
					jobs[i].admittedAt = sent.Add(a.Use.At.Sub(now))
				}
				switch {
				case a.OverQuota: // the recorder ends its claim
				case !a.Admitted:
					deferrals = append(deferrals, store.Deferral{ID: jobs[i].ID, Token: jobs[i].Token, Due: a.At, Book: a.Reserve})
				case a.Reserve != nil:
					reserve = append(reserve, *a.Reserve)
					jobs[i].admittedAt = sent.Add(a.At.Sub(now))
				}
			}
			s.wakeClaimer(now, reserved, decisions)
			slices.SortFunc(deferrals, func(a, b store.Deferral) int { return slices.Compare(a.ID[:], b.ID[:]) })
			slices.SortFunc(reserve, func(a, b store.Reservation) int { return slices.Compare(a.JobID[:], b.JobID[:]) })
			return reserve, deferrals
		})
	return decisions, deferred, err
}

// questions builds the rate limit requests for jobs, with their recipients' lock keys and reservation queries.
func (s *starter) questions(jobs []*Job, canStart int) (asks []ratelimit.Ask, locks []int64, readings []store.Reading) {
	now := time.Now()
	seen := make(map[uuid.UUID]struct{}, len(jobs))
	for i, j := range jobs {
		a := ratelimit.Ask{
			JobID: j.ID, Key: s.limits.Key(j.Tenant, j.RecipientKey), Channel: j.Channel, CanStart: i < canStart,
			// On the first attempt, any earlier claim must have been released before the call.
			Unstarted: j.AttemptCount == 1 && j.RedriveCount == 0,
			Recount:   j.late || j.Recovered,
			Urgent:    j.Priority == high,
			StartsIn:  s.startsIn(),
			Quota:     j.quota(i < canStart, now),
		}
		if j.ExpiresIn > 0 {
			// Overestimating is safe: an unused booking is deleted with its job.
			a.ExpiresIn = max(j.ExpiresIn-now.Sub(j.claimedAt), time.Microsecond)
		}
		asks = append(asks, a)
		if _, ok := seen[a.Key]; !ok {
			seen[a.Key] = struct{}{}
			locks = append(locks, lockOf(a.Key))
			readings = append(readings, s.limits.Readings(a.Key)...)
		}
	}
	slices.Sort(locks)
	return asks, slices.Compact(locks), readings
}

// lockOf returns a recipient's advisory lock key.
func lockOf(key uuid.UUID) int64 { return int64(binary.BigEndian.Uint64(key[:8])) }

// wakeClaimer schedules claims for the newly deferred jobs and for each recipient's next booking. Old bookings, and
// bookings by offline workers, would otherwise wait for a poll and delay the jobs behind them.
func (s *starter) wakeClaimer(now time.Time, reserved []store.Reservation, decisions []ratelimit.Decision) {
	next := make(map[uuid.UUID]time.Time)
	for _, r := range reserved {
		if t := next[r.Key]; r.Booked && r.At.After(now) && (t.IsZero() || r.At.Before(t)) {
			next[r.Key] = r.At
		}
	}
	times := slices.Collect(maps.Values(next))
	for _, a := range decisions {
		if !a.Admitted && !a.Drop {
			times = append(times, a.At)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for _, t := range slices.Compact(times) {
		select {
		case s.e.claimer.bookings <- time.Now().Add(t.Sub(now) + time.Millisecond):
		default:
			return // the earliest times are already queued
		}
	}
}

// busyWait is how long a job is postponed when another session holds its recipient's lock, such as a process that froze
// during an admission. Postponing it lets other recipients proceed.
const busyWait = 2 * time.Second

// postponeBusy postpones the jobs whose recipients are locked, and returns the rest.
func (s *starter) postponeBusy(ctx context.Context, asked []*Job, canStart int) ([]*Job, int, error) {
	_, locks, _ := s.questions(asked, canStart)
	ctx, cancel := s.e.call(ctx)
	defer cancel()
	busy, err := s.e.cfg.Store.BusyKeys(ctx, s.e.cfg.Pool, locks)
	if err != nil {
		return asked, canStart, err
	}
	var claims store.Claims
	var rest, postponed []*Job
	restCanStart := 0
	for i, j := range asked {
		if slices.Contains(busy, lockOf(s.limits.Key(j.Tenant, j.RecipientKey))) {
			claims.Add(j.ID, j.Token)
			postponed = append(postponed, j)
			continue
		}
		rest = append(rest, j)
		if i < canStart {
			restCanStart++
		}
	}
	if len(postponed) == 0 {
		return rest, restCanStart, nil // the locks have been released
	}
	deferred, err := s.e.cfg.Store.Postpone(ctx, s.e.cfg.Pool, claims, timing.Jitter(busyWait, s.e.cfg.Random()))
	if err != nil {
		return asked, canStart, err
	}
	s.e.log.Warn("worker.recipients_busy", "recipients", len(busy), "jobs", len(postponed))
	for _, j := range postponed {
		s.takeOffDeferred(j, slices.Contains(asked[:canStart], j), time.Now().Add(busyWait), deferred)
	}
	return rest, restCanStart, nil
}

// takeOffDeferred removes a deferred job from the board. A job that is missing from deferred has lost its claim.
func (s *starter) takeOffDeferred(j *Job, canStart bool, due time.Time, deferred []uuid.UUID) {
	if slices.Contains(deferred, j.ID) {
		s.e.counts.deferred.Add(1)
		s.e.log.Info("job.rate_limited", "jobId", j.ID, "attempt", j.AttemptCount, "until", due.UTC())
	} else {
		s.e.counts.leaseLost.Add(1)
		s.e.log.Warn("job.claim_lost", "jobId", j.ID, "attempt", j.AttemptCount)
	}
	if canStart {
		s.tenants.refund(j)
		s.e.board.drop(j)
		return
	}
	s.takeOffWaiting(j, nil)
}

// takeOffWaiting removes a waiting job that was deferred or, if err is not nil, may have been.
func (s *starter) takeOffWaiting(j *Job, err error) {
	switch {
	case !s.e.board.withdraw(j):
		// The job is queued in the starter, or was removed from its lane and is being recorded.
		if popped := s.e.board.pick(func(o *Job) bool { return o == j && o.state == starting }); len(popped) > 0 {
			s.gone[j] = err
		}
	case err == nil:
		s.e.board.drop(j)
	default:
		s.e.record(outcome{job: j, kind: released, why: "error before the provider call"})
	}
}
