package engine

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// needsCheck reports whether j must pass the pre-send checks, or pass them again, before it starts.
func (j *Job) needsCheck(now time.Time) bool {
	if j.resolutionOutdated(now) {
		return true
	}
	if !j.verdictOutdated(now) {
		return false
	}
	return j.rulesOutdated(now) || j.channel.checks.Apply(j.Claimed)
}

// verdictOutdated is always true after an unknown outcome, because a report can arrive at any moment.
func (j *Job) verdictOutdated(now time.Time) bool {
	return j.InDoubt || now.Sub(j.checkedAt) > presend.MaxAge || j.pastPolicyExpiry(now)
}

// pastPolicyExpiry reports whether j may have expired since its check. A renewal of its lease sees only a stored expiry.
func (j *Job) pastPolicyExpiry(now time.Time) bool {
	return j.ExpiresByPolicy && j.channel.clock.Elapsed(j.claimedAt, now) >= j.ExpiresIn
}

// takeRecheck reports whether j's verdict became too old while it was starting, for example in a frozen process. It does so
// only once, or a slow database would keep the job from ever starting.
func (j *Job) takeRecheck(now time.Time) bool {
	if j.rechecked {
		return false
	}

	outdated := now.Sub(j.checkedAt) > presend.MaxAge || j.resolutionOutdated(now) || j.pastPolicyExpiry(now)
	if !outdated || !j.channel.checks.Apply(j.Claimed) {
		return false
	}

	j.rechecked = true
	return true
}

// runChecks sets the verdicts of the jobs that a check applies to.
func (e *Engine) runChecks(ctx context.Context, jobs []*Job) {
	var checked []*Job
	var claims []presend.Job
	now := time.Now()
	for _, j := range jobs {
		if j.unresolved || !j.verdictOutdated(now) {
			continue
		}

		j.checkedAt = now
		if !e.cfg.Checks.Apply(j.Claimed) {
			continue
		}

		// The first check runs before channelState.attach, which would otherwise set this field.
		if j.channel == nil {
			j.prepares = e.cfg.prepares(j.Claimed)
		}

		checked = append(checked, j)
		claims = append(claims, presend.Job{
			Claimed:    j.Claimed,
			Token:      j.Token,
			Resolved:   j.resolution,
			Unprepared: j.needsPreparing() && !j.prepared,
		})
	}

	if len(checked) == 0 {
		return
	}

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	dbNow := e.databaseTime(now).Round(0) // without the monotonic reading
	if err := e.cfg.Checks.Decide(ctx, dbNow, claims); err != nil {
		e.log.Warn("worker.gate_failed", "jobs", len(checked), "error", store.Describe(err))
	}

	for i, j := range checked {
		if (j.verdict.Quota == nil) != (claims[i].Quota == nil) {
			j.admittedAt = time.Time{} // an earlier admission was for other limits
		}
		j.verdict = claims[i].Verdict
	}
}

func (j *Job) stopped() bool { return j.verdict.Action != presend.Pass }

// stopJob ends the claim of a job that holds no slot, as its verdict says.
func (e *Engine) stopJob(j *Job) {
	switch j.verdict.Action {
	case presend.Done:
		e.jobs.drop(j)
		if !j.verdict.Until.IsZero() {
			e.jobs.rewindTo(j, j.verdict.Until, e.databaseTime(time.Now()))
		}
	case presend.Fail:
		e.record(outcome{job: j, kind: failedByCheck})
	case presend.Release:
		e.record(outcome{job: j, kind: released, why: whySurplus, decision: Decision{Delay: j.verdict.Delay}})
	default:
		e.record(outcome{job: j, kind: stopped})
	}
}

// rewindTo makes the next claim find the job that has replaced j and is due at the given time. now is by the database's clock.
func (cj *claimedJobs) rewindTo(j *Job, due, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	j.NextAttemptAt = due
	j.channel.rewind(j)
	j.channel.priorities[j.Priority].cursorAt = now // or the claim would continue from the shared cursor
}

// withPassed returns the jobs that pass the pre-send checks.
func (s *starter) withPassed(ctx context.Context, jobs []*Job) []*Job {
	jobs = s.withResolved(jobs)
	s.refreshRules(ctx, jobs)
	s.engine.runChecks(ctx, jobs)

	return slices.DeleteFunc(jobs, func(j *Job) bool {
		if j.stopped() {
			s.engine.jobs.finishStarting(j)
			s.engine.stopJob(j)
		}
		return j.stopped()
	})
}

const (
	// maxUnusable and maxStops bound how much a stopped backlog enlarges one claim and the batch. Other jobs wait for the
	// current claim and, if the batch is full, for the current write of outcomes, so both must stay short.
	maxUnusable = 125
	maxStops    = 300 // per rateWindow
)

// noteStopped makes the next claim larger if the pre-send checks stopped most jobs of this one, so that it reaches the jobs behind
// them sooner.
func (ch *channelState) noteStopped(jobs []*Job, now time.Time) {
	type count struct{ all, stopped int }
	counts := make(map[*int]count) // keyed by the result of unusableCounter

	for _, j := range jobs {
		// An item that waits for its digest shows that the claim was already too large.
		waitsForDigest := j.verdict.Reason == store.WaitsForDigest
		if waitsForDigest && j.verdict.Delay == 0 {
			ch.unbuiltAt = now
		}

		unusable := ch.unusableCounter(j)
		c := counts[unusable]
		c.all++
		if j.stopped() && j.verdict.Action != presend.Release && !waitsForDigest {
			c.stopped++

			// The deliveries of digests already enlarge the batch.
			ch.stops.advance(now)
			if ch.stops.current < maxStops && j.verdict.Action != presend.Done {
				ch.stops.add(now)
			}
		}
		counts[unusable] = c
	}

	for unusable, c := range counts {
		if 2*c.stopped > c.all {
			*unusable = min(c.stopped, maxUnusable)
		}
	}
}

// unusableCounter returns the count of unusable jobs of j's partition, or of its priority if that is claimed as a whole.
func (ch *channelState) unusableCounter(j *Job) *int {
	ps := &ch.priorities[j.Priority]
	part := ps.partitions.byName[j.storedPartition()]
	if part != nil && ch.claimsByPartition(int(j.Priority)) {
		return &part.unusableJobs
	}
	return &ps.unusableJobs
}

// digestClaimSize covers the items of one batch of digests, and the digests of the previous batch.
const digestClaimSize = 250

// claimLimit returns the size of the largest claim. While digest items are returned for lack of time, a large claim would
// only return more of them, and delay HIGH jobs.
func (ch *channelState) claimLimit(now time.Time) int {
	if now.Sub(ch.unbuiltAt) < time.Second {
		return digestClaimSize
	}
	return claimSize
}

// cachedRules is the starter's last reading of the rules in use.
type cachedRules struct {
	inUse  store.Rules
	readAt time.Time
}

// rulesOutdated reports whether j has waited so long that it must obey rules that came into use after its claim.
func (j *Job) rulesOutdated(now time.Time) bool {
	return len(j.channel.checks) > 0 && now.Sub(j.claimedAt) > presend.MaxAge
}

// refreshRules applies the rules that came into use since the jobs were claimed.
func (s *starter) refreshRules(ctx context.Context, jobs []*Job) {
	now := time.Now()
	for _, j := range jobs {
		if !j.rulesOutdated(now) {
			continue
		}

		if now.Sub(s.rules.readAt) > presend.CacheFor {
			s.rules.inUse = s.readRules(ctx)
			s.rules.readAt = time.Now()
		}

		if added := s.rules.inUse &^ j.Rules; added != 0 {
			j.Rules |= added
			j.checkedAt = time.Time{}
		}
	}
}

// readRules returns the last known rules if the read fails, so that claimed jobs are still sent during an outage.
func (s *starter) readRules(ctx context.Context) store.Rules {
	ctx, cancel := context.WithTimeout(ctx, presend.MaxAge)
	defer cancel()

	inUse, err := s.engine.cfg.Store.Rules(ctx, s.engine.cfg.Pool)
	if err != nil {
		return s.rules.inUse
	}
	return inUse
}

// minBackgroundCheck is the size from which checking and starting a claim's jobs would noticeably delay the next claim.
const minBackgroundCheck = 128

// mayCheckInBackground reports whether jobs pass the pre-send checks in checkInBackground, after their claim is accounted
// for. They may not if that depends on which of them wait: in a restricted channel, with a share for low priorities, or
// with tenant limits. Jobs with a user pass them after their hook instead.
func mayCheckInBackground(plans []channelPlan, jobs []*Job) bool {
	slowToCheck := len(jobs) >= minBackgroundCheck || slices.ContainsFunc(jobs, (*Job).isDigestItem)
	if !slowToCheck || jobs[0].Rules.Has(store.RuleTenantLimits) {
		return false
	}

	serial := slices.ContainsFunc(plans, func(plan channelPlan) bool { return plan.serial })
	return !serial && !slices.ContainsFunc(jobs, (*Job).isUnresolved)
}

func (j *Job) isDigestItem() bool { return j.DigestWindow > 0 }

// checkingFrom returns how many of the jobs in the pre-send checks have at least the given priority.
func (ch *channelState) checkingFrom(priority int) int {
	return sort.Search(len(ch.checking), func(i int) bool { return int(ch.checking[i].Priority) < priority })
}

// checkInBackground runs the pre-send checks on jobs while the claimer makes its next claim. Their capacity stays reserved
// meanwhile. The claimer waits for c.checking before it adds more jobs, so they stay in order, and before it stops.
//
// A claim with digest items is checked at once, because the next claim must find their digests. Its other jobs start first.
func (c *claimer) checkInBackground(ctx context.Context, jobs []*Job) {
	finish := func(jobs []*Job) {
		c.engine.runChecks(ctx, jobs)
		c.engine.releaseSurplus(c.engine.jobs.addChecked(time.Now()))
		c.engine.startRunners()
		c.engine.jobs.wakeClaimer()
	}

	if !slices.ContainsFunc(jobs, (*Job).isDigestItem) {
		c.checking.Go(func() { finish(jobs) })
		return
	}

	c.engine.runChecks(ctx, withoutDigestItems(jobs))
	c.engine.releaseSurplus(c.engine.jobs.addAllButItems(time.Now()))
	c.engine.startRunners()
	finish(digestItems(jobs))
}

func digestItems(jobs []*Job) []*Job {
	return slices.DeleteFunc(slices.Clone(jobs), func(j *Job) bool { return !j.isDigestItem() })
}

func withoutDigestItems(jobs []*Job) []*Job {
	return slices.DeleteFunc(slices.Clone(jobs), (*Job).isDigestItem)
}

// addAllButItems is like addChecked, but leaves the digest items in the pre-send checks.
func (cj *claimedJobs) addAllButItems(now time.Time) (surplus []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		if jobs := withoutDigestItems(ch.checking); len(jobs) > 0 {
			cj.batch.reserve(ch, -len(jobs))
			ch.checking = digestItems(ch.checking)
			surplus = append(surplus, cj.addLocked(ch, jobs, now)...)
		}
	}
	return surplus
}
