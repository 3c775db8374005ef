package digest

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// isLimited reports whether a limit of the recipient counts the digest of w.
func (c Check) isLimited(w *window) bool {
	return w.quota != nil || (c.Limits != nil && c.Limits.Applies(w.Channel))
}

// admit applies the recipients' limits to the windows' digests, and keeps their locks until tx ends. It returns the windows
// whose digests are admitted or dropped. It needs no item but the claimed ones, so a held bucket is not read again for each.
func (c Check) admit(ctx context.Context, tx pgx.Tx, open []*window) ([]*window, error) {
	limits := cmp.Or(c.Limits, &ratelimit.Limits{})
	limited := slices.DeleteFunc(slices.Clone(open), func(w *window) bool { return !c.isLimited(w) })
	if len(limited) == 0 {
		return open, nil
	}

	var requests []ratelimit.Request
	var locks []int64
	var readings []store.Reading
	for _, w := range limited {
		key := limits.Key(w.Tenant, w.RecipientKey)
		locks = append(locks, store.RecipientLock(key))
		readings = append(readings, limits.Readings(key)...)

		requests = append(requests, ratelimit.Request{
			JobID:     w.Item,
			Key:       key,
			Channel:   w.Channel,
			High:      slices.ContainsFunc(w.jobs, isHigh),
			CanStart:  true,
			Unstarted: true,
			Quota:     w.quota,
		})
	}

	usage := store.UsageCheck{Readings: ratelimit.UsageReadings(requests)}
	now, reserved, err := c.Store.LockDigestRecipients(ctx, tx, locks, readings, &usage)
	if err != nil {
		return nil, err
	}

	for _, r := range requests {
		// Items store no booking. They are treated as if they had missed one, or newer jobs could book every slot ahead of them.
		reserved = append(reserved, store.Reservation{
			JobID:   r.JobID,
			Key:     r.Key,
			Channel: r.Channel,
			At:      now.Add(-time.Minute),
			Booked:  true,
		})
	}

	for i, decision := range limits.Decide(now, reserved, requests, usage.Found...) {
		w := limited[i]
		w.admission = decision
		w.opensIn = decision.At.Sub(now)

		dropped := decision.Drop && w.opensIn > graceOf(w.quota)
		if !decision.Admitted && !dropped {
			w.waitForSlot()
		}
	}

	return slices.DeleteFunc(open, func(w *window) bool { return w.wait.Action == presend.Wait }), nil
}

func (w *window) waitForSlot() {
	w.items = nil
	w.wait = presend.Verdict{
		Action: presend.Wait,
		Reason: store.WaitsForRateLimit,
		Until:  w.admission.At,
		Delay:  w.opensIn,
	}

	if w.admission.OverQuota {
		w.wait.Reason = w.quota.WaitsFor
	}
}

// keepSplitDigests makes a user's items wait instead of being dropped, if a change of address kept one of them out of the
// previous digest. Such items exist where a digest was built for each address.
func (c Check) keepSplitDigests(ctx context.Context, tx pgx.Tx, open []*window) error {
	var buckets []store.DigestBucket
	byOldest := make(map[uuid.UUID]*window)
	for _, w := range open {
		if w.admission.Drop && w.User != "" && len(w.items) > 0 {
			bucket := w.DigestBucket
			bucket.Item = w.items[0].ID
			buckets = append(buckets, bucket)
			byOldest[bucket.Item] = w
		}
	}

	if buckets == nil {
		return nil
	}

	split, err := c.Store.SplitBuckets(ctx, tx, buckets)
	if err != nil {
		return err
	}

	for _, item := range split {
		byOldest[item].waitForSlot()
	}
	return nil
}

func isHigh(j *presend.Job) bool { return j.Priority == store.HighPriority }

// The grace period is one part in graceShare of a limit's window, which is 72 minutes for a day.
const graceShare = 20

// graceOf returns how long items wait for a limit that would drop them. Under one digest a day, yesterday's digest still
// counts for a moment when today's quiet hours end, or for an hour after the clocks change.
func graceOf(q *ratelimit.Quota) time.Duration {
	var grace time.Duration
	for _, l := range q.Limits {
		if l.Drop && (grace == 0 || l.Window/graceShare < grace) {
			grace = l.Window / graceShare
		}
	}
	return grace
}

// withoutDrop returns the quota for a digest that is already built. The limits have admitted it, so it waits if it has
// lost its slot since, for example in a long outage.
func withoutDrop(q *ratelimit.Quota) *ratelimit.Quota {
	if q == nil {
		return nil
	}

	waiting := *q // other jobs share q
	waiting.Limits = slices.Clone(q.Limits)
	for i := range waiting.Limits {
		waiting.Limits[i].Drop = false
	}
	return &waiting
}

// verdictIn returns the category's verdict on a digest in the given time zone.
func (c Check) verdictIn(ctx context.Context, now time.Time, w *window, zone string) (presend.Verdict, error) {
	item := *w.jobs[0].Claimed
	item.TimeZone = zone
	digest := &presend.Job{Claimed: &item}

	if err := c.Category.Decide(ctx, now, []*presend.Job{digest}); err != nil {
		return presend.Verdict{}, err
	}
	return digest.Verdict, nil
}

const (
	// A quota that stays full for longer than minHold holds its tenant. A quota that is full of reservations is checked
	// sooner, and must not hold the jobs that have them.
	minHold = time.Minute
	maxHold = time.Hour // corrects for clock drift
)

// withinTenantQuotas stops the items that have no quota or budget left for a digest, and returns the rest. It reserves
// nothing, because a reservation belongs to a claim.
func (c Check) withinTenantQuotas(ctx context.Context, items []*presend.Job) ([]*presend.Job, error) {
	type partition struct {
		tenant   string
		channel  string
		priority int16
	}

	verdicts := make(map[partition]presend.Verdict)
	var firstErr error
	items = slices.DeleteFunc(items, func(j *presend.Job) bool {
		key := partition{tenant: j.Tenant, channel: j.Channel, priority: j.Priority}
		verdict, known := verdicts[key]
		if !known {
			var err error
			verdict, err = c.quotaVerdict(ctx, j)
			verdicts[key] = verdict
			firstErr = cmp.Or(firstErr, err)
		}

		if verdict.Action != presend.Pass {
			j.Verdict = verdict
		}
		return verdict.Action != presend.Pass
	})

	return items, firstErr
}

func (c Check) quotaVerdict(ctx context.Context, j *presend.Job) (presend.Verdict, error) {
	r, _ := c.Tenants.Request(j.Claimed, j.Token, c.Tenants.Of(j.Tenant))
	if r.Budgets == nil && !r.Limits.HasQuota(j.Channel) {
		return presend.Verdict{}, nil
	}

	requests := []tenant.Request{r}
	state := tenant.StateFor(requests...)
	if err := c.Store.ReadTenantState(ctx, c.Pool, state); err != nil {
		return presend.Verdict{Action: presend.Wait, Reason: store.WaitsForPolicy, Delay: retryAfter}, err
	}

	tenant.Decide(state, requests, 0)
	decided := &requests[0]
	if !decided.OverQuota {
		return presend.Verdict{}, nil
	}

	left := decided.RetryAt.Sub(state.Now)
	if left < minHold {
		return presend.Verdict{Action: presend.Wait, Reason: store.WaitsForDigest, Delay: max(left, retryAfter)}, nil
	}

	c.Tenants.HoldRefused(decided, time.Now().Add(min(left, maxHold)))
	return presend.Verdict{Action: presend.Release}, nil
}
