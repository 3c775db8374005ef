package fallback

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	// recheckAfter is a fallback's delay while its primary is in flight or locked. The end of the attempt cuts it short.
	recheckAfter = time.Second
	// lateAfter exceeds the usual delay of a claim. A fallback that is later was itself held, or had no worker.
	lateAfter = 2 * time.Second
)

// Check implements presend.Check. It must follow the category's check, whose limits it reads.
type Check struct {
	Store        *store.Store
	Pool         *pgxpool.Pool
	Suppressions suppression.Check
	Channels     []string // of this worker
}

// Applies reports whether the job is a fallback, or a primary whose fallback has started. Only a redrive by an earlier
// release can requeue such a primary.
func (Check) Applies(job *store.Claimed) bool {
	return job.Superseded() || job.FallbackFor != uuid.Nil
}

// fallbackPair is a claimed fallback with what is known about its primary.
type fallbackPair struct {
	*presend.Job
	store.FallbackVerdict
}

// Decide passes the fallbacks that are needed.
func (c Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	var ids []uuid.UUID
	for _, j := range jobs {
		if j.Superseded() {
			j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonFallbackStarted}
		} else {
			ids = append(ids, j.ID)
		}
	}

	verdicts, err := c.Store.DecideFallbacks(ctx, c.Pool, ids)
	if err != nil {
		return err
	}

	var pairs []fallbackPair
	for _, j := range jobs {
		if !j.Superseded() {
			pairs = append(pairs, fallbackPair{Job: j, FallbackVerdict: verdicts[j.ID]})
		}
	}

	// Each rule sees only the fallbacks that the earlier ones have passed.
	if err := c.applyOptOuts(ctx, pairs); err != nil {
		return err
	}
	pairs = withoutStopped(pairs)

	applyUsersQuietHours(pairs)
	pairs = withoutStopped(pairs)

	if err := c.applyLimits(ctx, now, pairs); err != nil {
		return err
	}
	pairs = withoutStopped(pairs)

	if err := c.applyDeadlines(ctx, pairs); err != nil {
		return err
	}
	pairs = withoutStopped(pairs)

	for _, p := range pairs {
		p.Verdict.Displaces = p.FallbackVerdict.Displaces
		if !p.MayStart {
			p.Verdict = Stop(p.FallbackVerdict, now)
		}
	}
	return nil
}

func withoutStopped(pairs []fallbackPair) []fallbackPair {
	return slices.DeleteFunc(pairs, func(p fallbackPair) bool { return p.Action != presend.Pass })
}

// Stop returns the verdict for a fallback that may not start.
func Stop(v store.FallbackVerdict, now time.Time) presend.Verdict {
	switch {
	case v.Unused:
		return presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonFallbackUnused}
	case v.StateLost: // it would wait forever
		return presend.Verdict{
			Action: presend.Fail,
			Reason: notifyqtype.ReasonStateLost,
			Error:  "a row of the primary job was deleted, so it is unknown whether this fallback is needed",
		}
	case v.Until.After(now):
		return waitVerdict(v.Until.Sub(now))
	}
	return waitVerdict(recheckAfter)
}

func waitVerdict(d time.Duration) presend.Verdict {
	return presend.Verdict{Action: presend.Wait, Reason: store.WaitsForFallback, Delay: d}
}

// applyOptOuts cancels the fallbacks of people who have opted out at their primary's address. The primary may not have passed
// the pre-send checks yet, or may have failed before the opt-out.
func (c Check) applyOptOuts(ctx context.Context, pairs []fallbackPair) error {
	var primaries, fallbacks []*presend.Job
	for _, p := range pairs {
		for _, primary := range p.Primaries {
			if c.Suppressions.Applies(p.Claimed) && primary.Recipient != "" {
				primary.Category = p.Category
				primary.User = p.User
				primary.Rules = p.Rules
				primaries = append(primaries, &presend.Job{Claimed: &primary})
				fallbacks = append(fallbacks, p.Job)
			}
		}
	}

	if len(primaries) == 0 {
		return nil
	}

	stopped, err := c.Suppressions.StopFallbacks(ctx, primaries)
	if err != nil {
		return err
	}

	for i := range stopped {
		if stopped[i] {
			fallbacks[i].Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonFallbackUnused}
		} else if fallbacks[i].Action == presend.Pass && primaries[i].Action == presend.Wait {
			fallbacks[i].Verdict = primaries[i].Verdict
		}
	}
	return nil
}

// QuietCheck makes a fallback wait for a primary that is in its user's quiet hours. It must precede the category's check, which
// would make both due at the same time.
type QuietCheck struct{ Check }

// Applies implements presend.Check.
func (QuietCheck) Applies(job *store.Claimed) bool {
	return job.FallbackFor != uuid.Nil && job.User != ""
}

// Decide implements presend.Check.
func (c QuietCheck) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	var ids []uuid.UUID
	var pairs []fallbackPair
	for _, j := range jobs {
		if hasUsersQuietHours(j) {
			ids = append(ids, j.ID)
			pairs = append(pairs, fallbackPair{Job: j})
		}
	}

	if ids == nil {
		return nil
	}

	verdicts, err := c.Store.DecideFallbacks(ctx, c.Pool, ids)
	if err != nil {
		return err
	}

	for i := range pairs {
		pairs[i].FallbackVerdict = verdicts[pairs[i].ID]
	}

	applyUsersQuietHours(pairs)
	return nil
}

func hasUsersQuietHours(j *presend.Job) bool {
	return j.Resolved != nil && j.Resolved.QuietHours != (presend.QuietHours{})
}

// applyUsersQuietHours gives a primary its whole time after its user's quiet hours, so that the choice causes no fallback.
func applyUsersQuietHours(pairs []fallbackPair) {
	for _, p := range pairs {
		if p.Unused || !p.FallbackVerdict.Displaces {
			continue
		}

		switch {
		case p.primaryWaitsFor(category.WaitUser) && p.Primary.DueIn+p.Primary.After > 0:
			p.Verdict = waitVerdict(p.waitForPrimary(p.Primary.DueIn))
		case hasUsersQuietHours(p.Job) && p.startedLate():
			p.Verdict = waitVerdict(p.waitForPrimary(-p.Primary.TriedFor))
		}
	}
}

func (p fallbackPair) primaryWaitsFor(reason string) bool {
	return category.ParseWait(p.Primary.WaitsFor).Reason == reason
}

// startedLate reports whether the primary has been tried for less than After, and the fallback can wait for the rest. An attempt
// erases why its job has waited, so this is the only trace of quiet hours that ended before the deadline.
func (p fallbackPair) startedLate() bool {
	left := p.Primary.After - p.Primary.TriedFor
	hasDeadline := p.Primary.Lateness > 0 // SendNow removes it
	canWait := p.ExpiresIn == 0 || left <= p.ExpiresIn/2
	return hasDeadline && p.Primary.TriedFor > 0 && left > lateAfter && canWait
}

// applyLimits defers a fallback while its primary waits for a category limit on all channels. The fallback's address would
// otherwise be a way around that limit.
func (c Check) applyLimits(ctx context.Context, now time.Time, pairs []fallbackPair) error {
	var noLimits ratelimit.Limits
	var limited []fallbackPair
	var requests []ratelimit.Request
	for _, p := range pairs {
		if p.Quota == nil || !p.FallbackVerdict.Displaces || !p.primaryWaitsFor(category.WaitLimit) {
			continue
		}

		quota := *p.Quota
		quota.Limits = slices.DeleteFunc(slices.Clone(quota.Limits), func(l ratelimit.QuotaLimit) bool {
			return l.Channel != ""
		})
		limited = append(limited, p)

		requests = append(requests, ratelimit.Request{
			JobID: p.Primary.ID,
			Key:   noLimits.Key(p.Tenant, p.Primary.RecipientKey),
			Quota: &quota,
		})
	}

	usage := store.UsageCheck{Readings: ratelimit.UsageReadings(requests)}
	if len(usage.Readings) == 0 {
		return nil
	}

	if err := c.Store.ReadUsage(ctx, c.Pool, &usage); err != nil {
		return err
	}

	for i, decision := range noLimits.Decide(now, nil, requests, usage.Found...) {
		if decision.OverQuota {
			p := limited[i]
			dueIn := max(decision.At.Sub(now), p.Primary.DueIn)
			p.Verdict = waitVerdict(p.waitForPrimary(dueIn))
			p.Premise = &store.Premise{Primary: p.Primary.ID, PrimaryWaitsFor: p.Primary.WaitsFor}
		}
	}
	return nil
}

// applyDeadlines gives an untried primary its time again if the fallback was held past the deadline too. That happens once,
// or a lagging channel would never get its fallbacks.
func (c Check) applyDeadlines(ctx context.Context, pairs []fallbackPair) error {
	var yielding []uuid.UUID
	for _, p := range pairs {
		bothHeld := p.Primary.Lateness > lateAfter && p.Primary.Untried
		dueSoon := p.Primary.DueIn <= category.MaxJitter
		hasWorker := p.Primary.Served || slices.Contains(c.Channels, p.Primary.Channel)

		if !p.Unused && bothHeld && dueSoon && hasWorker {
			p.Verdict = waitVerdict(p.waitForPrimary(max(p.Primary.DueIn, 0)))
			yielding = append(yielding, p.Primary.ID, p.ID)
		}
	}

	if len(yielding) == 0 {
		return nil
	}

	return c.Store.RecordYields(ctx, c.Pool, yielding)
}

// waitForPrimary returns how long a fallback waits for a primary that is due after dueIn. It keeps half of the fallback's
// remaining life.
func (p fallbackPair) waitForPrimary(dueIn time.Duration) time.Duration {
	d := dueIn + p.Primary.After
	if p.Primary.ExpiresIn > 0 {
		d = min(d, p.Primary.ExpiresIn)
	}
	if p.ExpiresIn > 0 {
		untilDue := min(dueIn, p.ExpiresIn)
		d = min(d, max(p.ExpiresIn/2, untilDue))
	}
	return max(d, recheckAfter)
}
