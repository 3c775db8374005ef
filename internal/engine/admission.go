package engine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/policy/presend"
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

// admissionSlack returns how long an admission of j stays valid, or 0 if j needs none.
func (j *Job) admissionSlack() time.Duration {
	if j.channel.slack == 0 && j.verdict.Quota != nil {
		return ratelimit.QuotaSlack
	}
	return j.channel.slack
}

// quota returns the category limits to check j against. A waiting job is screened only if its policy is current and
// Prepare can no longer snooze it.
func (j *Job) quota(canStart bool, now time.Time) *ratelimit.Quota {
	if !canStart && (j.prepares || j.needsCheck(now)) {
		return nil
	}
	return j.verdict.Quota
}

// admit checks jobs that are ready to start against the rate limit and returns the admitted ones. It also screens
// waiting jobs, so that jobs over the limit are deferred immediately instead of taking up capacity. With an error, it
// returns the jobs that still hold slots.
func (s *starter) admit(ctx context.Context, jobs []*Job) ([]*Job, error) {
	canStart := len(jobs) // jobs[:canStart] are ready to start
	jobs = s.appendUnscreened(jobs)
	if len(jobs) == 0 {
		return nil, nil
	}

	decisions, deferred, err := s.admitOnce(ctx, jobs, canStart)
	if store.IsBusy(err) {
		// Another session holds a recipient's lock. Postpone that recipient's jobs, and try once more with the others.
		jobs, canStart, err = s.postponeBusy(ctx, jobs, canStart)
		if err != nil {
			s.releaseScreened(jobs[canStart:], err)
			return jobs[:canStart], err
		}
		if len(jobs) == 0 {
			return nil, nil
		}

		decisions, deferred, err = s.admitOnce(ctx, jobs, canStart)
	}
	if err != nil {
		s.releaseScreened(jobs[canStart:], err)
		return jobs[:canStart], err
	}

	var admitted []*Job
	for i, j := range jobs {
		switch {
		case decisions[i].OverQuota:
			s.stopOverQuota(j, i < canStart, decisions[i])
		case !decisions[i].Admitted:
			if decisions[i].NeedsHigh {
				s.engine.reserves.warn("apply rate limits", j.ID, j.Channel)
			}
			s.removeDeferred(j, i < canStart, decisions[i].At, deferred)
		case i < canStart:
			admitted = append(admitted, j)
		}
	}

	s.warnOfReserve(jobs, decisions)
	return admitted, nil
}

// appendUnscreened fills an admission with waiting jobs that a limit applies to, and marks them as screened.
func (s *starter) appendUnscreened(jobs []*Job) []*Job {
	// Jobs that are here only because their admissions expired were within the limits a moment ago.
	if !slices.ContainsFunc(jobs, func(j *Job) bool { return !j.admissionExpired }) {
		return jobs // nothing suggests that a recipient is near its limit
	}

	for _, j := range s.engine.jobs.unscreenedJobs(ratelimit.MaxRequests - len(jobs)) {
		j.screened = true
		if j.channel.slack > 0 || j.quota(false, time.Now()) != nil {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// releaseScreened releases the waiting jobs of a failed admission. They may have been deferred, if the response was lost
// after the commit.
func (s *starter) releaseScreened(jobs []*Job, err error) {
	for _, j := range jobs {
		s.removeWaiting(j, err)
	}
}

// warnOfReserve logs once that a limit without a reserve has deferred a HIGH job. A limit that counts only HIGH jobs needs none.
func (s *starter) warnOfReserve(jobs []*Job, decisions []ratelimit.Decision) {
	if s.warnedOfReserve {
		return
	}

	for _, j := range jobs {
		if j.Priority != high && !slices.Contains(s.ordinaryChannels, j.Channel) {
			s.ordinaryChannels = append(s.ordinaryChannels, j.Channel)
		}
	}

	for i, j := range jobs {
		deferred := j.Priority == high && !decisions[i].Admitted && !decisions[i].OverQuota
		lacksReserve := func(other string) bool { return s.limits.LacksReserve(j.Channel, other) }
		if deferred && slices.ContainsFunc(s.ordinaryChannels, lacksReserve) {
			s.warnedOfReserve = true
			s.engine.log.Warn("operation.warning",
				"action", "apply rate limits",
				"jobId", j.ID,
				"channel", j.Channel,
				"warning", "A recipient's rate limit deferred a HIGH job. Give each limit a reserve, so that ordinary jobs cannot delay login codes.",
			)
			return
		}
	}
}

// admitOnce runs one admission and sets the rate limit slots of admitted jobs. jobs[:canStart] are ready to start. A
// job that is not admitted, over its quota or in deferred has lost its claim.
func (s *starter) admitOnce(
	ctx context.Context, jobs []*Job, canStart int,
) (decisions []ratelimit.Decision, deferred []uuid.UUID, err error) {
	requests, locks, readings := s.buildRequests(jobs, canStart)

	ctx, cancel := s.engine.callContext(ctx)
	defer cancel()

	usage := store.UsageCheck{Readings: ratelimit.UsageReadings(requests)}
	decide := func(now, sent time.Time, reserved []store.Reservation) ([]store.Reservation, []store.Deferral) {
		s.admissionSentAt = sent
		decisions = s.limits.Decide(now, reserved, requests, usage.Found...)
		reserve, deferrals := applyDecisions(jobs, decisions, &usage, now, sent)
		s.scheduleClaims(now, reserved, decisions)
		return reserve, deferrals
	}

	cfg := &s.engine.cfg
	for {
		deferred, err = cfg.Store.Admit(ctx, cfg.AdmitPool, locks, readings, jobIDs(jobs), &usage, decide)
		if err == nil {
			return decisions, deferred, nil
		}

		var dangling *store.DanglingBookingsError
		if !errors.As(err, &dangling) {
			return nil, nil, err
		}

		deleted, err := cfg.Store.DeleteBookingsOf(ctx, cfg.AdmitPool, dangling)
		if err != nil {
			return nil, nil, err
		}

		maintenance.LogDangling(s.engine.log, "rate_limit_reservations", deleted)
		s.engine.jobs.requestClaim()
	}
}

// applyDecisions sets the rate limit slots of admitted jobs, and adds their use of category limits to usage. It returns
// the other rows to write, sorted by job ID. now is by the database's clock, and sent by this machine's.
func applyDecisions(
	jobs []*Job, decisions []ratelimit.Decision, usage *store.UsageCheck, now, sent time.Time,
) ([]store.Reservation, []store.Deferral) {
	var reserve []store.Reservation
	var deferrals []store.Deferral
	for i, decision := range decisions {
		j := jobs[i]
		if use := decision.Use; use != nil {
			use.Token = j.Token
			usage.Take = append(usage.Take, *use)
			j.admittedAt = sent.Add(use.At.Sub(now))
		}

		if decision.OverQuota {
			continue // the recorder ends its claim
		}

		if !decision.Admitted {
			deferrals = append(deferrals, store.Deferral{
				ID:    j.ID,
				Token: j.Token,
				Due:   decision.At,
				Book:  decision.Reserve,
			})
		} else if decision.Reserve != nil {
			reserve = append(reserve, *decision.Reserve)
			j.admittedAt = sent.Add(decision.At.Sub(now))
		}
	}

	slices.SortFunc(deferrals, func(a, b store.Deferral) int { return slices.Compare(a.ID[:], b.ID[:]) })
	slices.SortFunc(reserve, func(a, b store.Reservation) int { return slices.Compare(a.JobID[:], b.JobID[:]) })
	return reserve, deferrals
}

// buildRequests builds the rate limit requests for jobs, with their recipients' lock keys and reservation queries.
func (s *starter) buildRequests(jobs []*Job, canStart int) (requests []ratelimit.Request, locks []int64, readings []store.Reading) {
	now := time.Now()
	seen := make(map[uuid.UUID]struct{}, len(jobs))
	for i, j := range jobs {
		req := ratelimit.Request{
			JobID:    j.ID,
			Partner:  j.Partner(),
			Key:      s.limits.Key(j.Tenant, j.RecipientKey),
			Channel:  j.Channel,
			CanStart: i < canStart,
			// On the first attempt, any earlier claim must have been released before the call.
			Unstarted: j.AttemptCount == 1 && j.RedriveCount == 0,
			Recount:   j.admissionExpired || j.Recovered,
			High:      j.Priority == high,
			Urgent:    j.urgent(),
			StartsIn:  s.startsIn(),
			Quota:     j.quota(i < canStart, now),
		}

		if j.ExpiresIn > 0 {
			// Overestimating is safe: an unused reservation is deleted with its job.
			req.ExpiresIn = max(j.ExpiresIn-now.Sub(j.claimedAt), time.Microsecond)
		}

		requests = append(requests, req)
		if _, ok := seen[req.Key]; !ok {
			seen[req.Key] = struct{}{}
			locks = append(locks, store.RecipientLock(req.Key))
			readings = append(readings, s.limits.Readings(req.Key)...)
		}
	}

	slices.Sort(locks)
	return requests, slices.Compact(locks), readings
}

// scheduleClaims schedules claims for the newly deferred jobs and for each recipient's next reserved slot. A job that
// was deferred long ago, or by a worker that has stopped, would otherwise wait for a poll and delay the jobs behind it.
func (s *starter) scheduleClaims(now time.Time, reserved []store.Reservation, decisions []ratelimit.Decision) {
	next := make(map[uuid.UUID]time.Time)
	for _, r := range reserved {
		if !r.Booked || !r.At.After(now) {
			continue
		}
		if earliest := next[r.Key]; earliest.IsZero() || r.At.Before(earliest) {
			next[r.Key] = r.At
		}
	}

	times := slices.Collect(maps.Values(next))
	for _, decision := range decisions {
		if !decision.Admitted && !decision.Drop {
			times = append(times, decision.At)
		}
	}

	slices.SortFunc(times, time.Time.Compare)
	for _, t := range slices.Compact(times) {
		select {
		case s.engine.claimer.dueTimes <- time.Now().Add(t.Sub(now) + time.Millisecond):
		default:
			return // the earliest times are already queued
		}
	}
}

// busyWait is how long a job is postponed when another session holds its recipient's lock, such as a process that froze
// during an admission. Postponing it lets other recipients proceed.
const busyWait = 2 * time.Second

// postponeBusy postpones the jobs whose recipients are locked, and returns the rest.
func (s *starter) postponeBusy(ctx context.Context, jobs []*Job, canStart int) (rest []*Job, restCanStart int, err error) {
	_, locks, _ := s.buildRequests(jobs, canStart)

	ctx, cancel := s.engine.callContext(ctx)
	defer cancel()

	busy, err := s.engine.cfg.Store.BusyKeys(ctx, s.engine.cfg.Pool, locks)
	if err != nil {
		return jobs, canStart, err
	}

	var claims store.Claims
	var postponed []*Job
	for i, j := range jobs {
		key := s.limits.Key(j.Tenant, j.RecipientKey)
		if slices.Contains(busy, store.RecipientLock(key)) {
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

	delay := timing.Jitter(busyWait, s.engine.cfg.Random())
	deferred, err := s.engine.cfg.Store.Postpone(ctx, s.engine.cfg.Pool, claims, delay)
	if err != nil {
		return jobs, canStart, err
	}

	s.engine.log.Warn("worker.recipients_busy", "recipients", len(busy), "jobs", len(postponed))
	for _, j := range postponed {
		s.removeDeferred(j, slices.Contains(jobs[:canStart], j), time.Now().Add(busyWait), deferred)
	}
	return rest, restCanStart, nil
}

// removeDeferred forgets a deferred job. A job that is missing from deferred has lost its claim.
func (s *starter) removeDeferred(j *Job, canStart bool, due time.Time, deferred []uuid.UUID) {
	if slices.Contains(deferred, j.ID) {
		s.engine.counts.deferred.Add(1)
		s.engine.log.Info("job.rate_limited", "jobId", j.ID, "attempt", j.AttemptCount, "until", due.UTC())
	} else {
		s.engine.counts.leaseLost.Add(1)
		s.engine.log.Warn("job.claim_lost", "jobId", j.ID, "attempt", j.AttemptCount)
	}

	if canStart {
		s.tenants.refund(j)
		s.engine.jobs.drop(j)
		return
	}

	s.removeWaiting(j, nil)
}

// removeWaiting removes a waiting job that was deferred or, if err is not nil, may have been.
func (s *starter) removeWaiting(j *Job, err error) {
	if !s.engine.jobs.takeIfWaiting(j) {
		// The job is queued in the starter, or was removed from its channel and is being recorded.
		queued := s.engine.jobs.pick(func(other *Job) bool { return other == j && other.state == starting })
		if len(queued) > 0 {
			s.deferred[j] = err
		}
		return
	}

	if err != nil {
		s.engine.record(outcome{job: j, kind: released, why: "error before the provider call"})
		return
	}
	s.engine.jobs.drop(j)
}

// stopOverQuota cancels or requeues a job that its category's limits refused.
func (s *starter) stopOverQuota(j *Job, canStart bool, decision ratelimit.Decision) {
	if canStart {
		s.tenants.refund(j)
		s.engine.jobs.finishStarting(j)
	} else if !s.engine.jobs.takeIfWaiting(j) {
		return // it has taken a slot meanwhile and will be checked again
	}

	if decision.Drop {
		j.verdict = presend.Verdict{Action: presend.Cancel, Reason: "category_limit"}
	} else {
		quota := j.verdict.Quota
		delay := time.Until(decision.At) - time.Duration(s.engine.clockOffset.Load())
		j.verdict = presend.Verdict{
			Action:   presend.Wait,
			Reason:   quota.WaitsFor,
			Until:    decision.At,
			Delay:    delay,
			Recorded: quota.Refusal(j.Claimed, decision.At, delay),
		}
	}

	s.engine.stopJob(j)
}

// fastAdmissions is the fast path for recipients with empty rate limit windows and room under their category limits. It
// admits their jobs in one round trip without reading reservations, at half the cost. With mostly low-volume recipients,
// that covers nearly every job. Otherwise the attempt is wasted, so the fast path is skipped for a while after a low hit
// rate or a lock timeout.
type fastAdmissions struct {
	starter      *starter
	roundsToSkip int // remaining admission rounds that skip the fast path
}

// fastPathSkip is the number of rounds to skip after the fast path admits less than a quarter of its jobs or finds a lock
// held.
const fastPathSkip = 8

// admit returns the admitted jobs and the jobs that need a full rate limit check.
func (f *fastAdmissions) admit(ctx context.Context, jobs []*Job) (admitted, rest []*Job, err error) {
	if len(jobs) == 0 {
		return nil, nil, nil
	}
	if f.roundsToSkip > 0 {
		f.roundsToSkip--
		return nil, jobs, nil
	}

	e := f.starter.engine

	// Also admit the waiting jobs that are about to start, which saves them a round trip of their own.
	soon := e.jobs.startingSoon(startBatch, time.Now())
	requests := f.firstPerRecipient(slices.Concat(jobs, soon))
	window, lead := f.starter.limits.First(f.starter.startsIn())

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	sent := time.Now()
	ids, waited, err := e.cfg.Store.AdmitFirst(ctx, e.cfg.AdmitPool, requests, window, lead)
	if store.IsBusy(err) {
		f.roundsToSkip = fastPathSkip // otherwise every round would wait twice for the same lock
		return nil, jobs, nil         // starter.admit isolates the locked recipient
	}
	if err != nil {
		return nil, jobs, err
	}

	f.starter.admissionSentAt = sent
	f.noteHitRate(len(ids), jobs, soon)

	isAdmitted := make(map[uuid.UUID]bool, len(ids))
	for _, id := range ids {
		isAdmitted[id] = true
	}

	slot := sent.Add(waited + lead)
	for _, j := range jobs {
		if !isAdmitted[j.ID] {
			rest = append(rest, j)
			continue
		}
		j.admittedAt = slot
		admitted = append(admitted, j)
	}

	soon = slices.DeleteFunc(soon, func(j *Job) bool { return !isAdmitted[j.ID] })
	e.jobs.setAdmitted(soon, slot)
	return admitted, rest, nil
}

// noteHitRate pauses the fast path if it admitted less than a quarter of the jobs that it tried.
func (f *fastAdmissions) noteHitRate(admitted int, ready, soon []*Job) {
	tried := len(soon)
	for _, j := range ready {
		// A job whose admission expired already has a reservation, so the fast path could not have admitted it.
		if !j.admissionExpired {
			tried++
		}
	}

	if 4*admitted < tried {
		f.roundsToSkip = fastPathSkip
	}
}

// firstPerRecipient returns the first job of each recipient, because the decision for later jobs depends on it.
func (f *fastAdmissions) firstPerRecipient(jobs []*Job) []store.FirstAdmission {
	seen := make(map[uuid.UUID]struct{}, len(jobs))
	requests := make([]store.FirstAdmission, 0, len(jobs))
	for _, j := range jobs {
		key := f.starter.limits.Key(j.Tenant, j.RecipientKey)
		if _, ok := seen[key]; ok {
			continue
		}
		seen[key] = struct{}{}

		req := store.FirstAdmission{JobID: j.ID, Key: key, Lock: store.RecipientLock(key), Channel: j.Channel}
		if quota := j.verdict.Quota; quota != nil {
			req.Usage = quota.Usage(j.ID, key, j.Channel)
			req.UsageOnly = j.channel.slack == 0
			req.Usage.Token = j.Token
			req.OthersAllowed = quota.OthersAllowed()
		}
		requests = append(requests, req)
	}

	return requests
}
