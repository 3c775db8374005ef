package category

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// margin starts quiet hours early, because a job can start up to presend.MaxAge after it has passed.
	margin = 2 * time.Second
	// MaxJitter spreads the jobs that wait for one opening. The shortest opening lasts a minute.
	MaxJitter = 30 * time.Second
	// unusableFor is how long a job waits if this worker cannot apply its policy.
	unusableFor = time.Minute
)

// Check is the pre-send check for jobs with a category.
type Check struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger

	// Advanced is the simulated time that has passed in a test.
	Advanced time.Duration

	// DisableWaitlists is for workers that stop as soon as no job is due, and might not release the next jobs.
	DisableWaitlists bool

	// UnsubscribeURL is the base of unsubscribe links.
	UnsubscribeURL string

	// Canonical normalizes the address that a link suppresses.
	Canonical func(channel, address string) string

	linkKey atomic.Pointer[linkKey]

	used     atomic.Bool // a policy was applied since the last step of Task
	refusals refusals

	// waitlistDueSoon is false while no waitlist is near its opening, which saves keepOrder its read.
	waitlistDueSoon atomic.Bool

	mu       sync.Mutex
	cache    map[store.PolicyKey]policyMatch
	cachedAt time.Time // no entry was read earlier
}

// Applies implements presend.Check.
func (c *Check) Applies(job *store.Claimed) bool { return job.Category != "" }

// Decide implements presend.Check.
func (c *Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	policies, err := c.matchPolicies(ctx, jobs)
	if err != nil {
		return err
	}

	verdicts := make(map[jobKind]presend.Verdict)
	for _, j := range jobs {
		found := policies[Key(j.Tenant, j.Category)]
		addWarning(j, found.warning)

		kind := kindOf(j)
		policy := found.policy
		if policy == nil && kind.quiet != (presend.QuietHours{}) {
			policy = &Policy{} // a user's own quiet hours need no stored policy
		}
		if policy == nil {
			j.Verdict = presend.Verdict{}
			continue
		}

		verdict, known := verdicts[kind]
		if !known && !policy.Essential {
			verdict = c.verdictOfKind(policy, j, now)
			verdicts[kind] = verdict
			c.used.Store(true)
		}

		// Spread the jobs that wait for the same opening, unless the extra delay could make one expire.
		outlivesJitter := j.ExpiresIn == 0 || j.ExpiresIn > verdict.Delay+2*MaxJitter
		if !verdict.Until.IsZero() && outlivesJitter {
			verdict.Until = verdict.Until.Add(jitter(store.FoldLimitKey(j.RecipientKey)))
			verdict.Delay = verdict.Until.Sub(now)
		}

		if policy.Unsubscribe && verdict.Action == presend.Pass {
			verdict.UnsubscribeURL, err = c.unsubscribeURL(ctx, j)
			if err != nil {
				return err
			}
		}

		verdict.Essential = policy.Essential
		verdict.PolicyZone = policy.TimeZone
		j.Verdict = verdict
	}

	return c.keepOrder(ctx, now, jobs)
}

// jobKind is all that a policy's verdict depends on, so jobs of one kind share it.
type jobKind struct {
	tenant    string
	category  string
	channel   string
	zone      string
	needsLink bool
	quiet     presend.QuietHours
}

func kindOf(j *presend.Job) jobKind {
	return jobKind{
		tenant:    j.Tenant,
		category:  j.Category,
		channel:   j.Channel,
		zone:      j.TimeZone,
		needsLink: needsLink(j),
		quiet:     usersQuietHours(j),
	}
}

// verdictOfKind returns the verdict on all jobs of j's kind. They wait if this worker cannot apply the policy.
func (c *Check) verdictOfKind(policy *Policy, j *presend.Job, now time.Time) presend.Verdict {
	if policy.Unsubscribe && needsLink(j) && c.UnsubscribeURL == "" {
		return c.unusableVerdict(policy, j, errNoUnsubscribeURL)
	}

	verdict, err := policy.verdict(j.Claimed, usersQuietHours(j), now.Add(c.Advanced))
	if err != nil {
		return c.unusableVerdict(policy, j, err)
	}

	if !verdict.Until.IsZero() {
		verdict.Until = verdict.Until.Add(-c.Advanced)
	}
	if verdict.Quota != nil && !c.DisableWaitlists {
		verdict.Quota.Refused = c.refusals.note
	}
	return verdict
}

func (c *Check) unusableVerdict(policy *Policy, j *presend.Job, err error) presend.Verdict {
	c.Logger.Error("policy.unusable", "jobId", j.ID, "category", j.Category, "error", err)
	return presend.Verdict{
		Action: presend.Wait,
		Reason: policy.encodeWait(WaitUnusable, j.Tenant, j.Category),
		Delay:  unusableFor,
	}
}

// addWarning adds each warning once, because a job can pass the pre-send checks twice. It ignores an empty one.
func addWarning(j *presend.Job, warning string) {
	if !strings.Contains(j.Warning, warning) {
		j.Warning = strings.TrimPrefix(j.Warning+"; "+warning, "; ")
	}
}

func usersQuietHours(j *presend.Job) presend.QuietHours {
	if j.Resolved == nil {
		return presend.QuietHours{}
	}
	return j.Resolved.QuietHours
}

// jitter is constant for a recipient, whose jobs therefore stay in order.
func jitter(recipientKey string) time.Duration {
	hash := crc32.ChecksumIEEE([]byte(recipientKey))
	return (time.Duration(hash) * time.Millisecond) % MaxJitter
}

// Policies returns the policy of each job, or nil if it has none.
func (c *Check) Policies(ctx context.Context, jobs []*store.Claimed) ([]*Policy, error) {
	var categorized []*presend.Job
	for _, j := range jobs {
		if c.Applies(j) {
			categorized = append(categorized, &presend.Job{Claimed: j})
		}
	}

	found, err := c.matchPolicies(ctx, categorized)
	if err != nil {
		return nil, err
	}

	policies := make([]*Policy, len(jobs))
	for i, j := range jobs {
		policies[i] = found[Key(j.Tenant, j.Category)].policy
	}
	return policies, nil
}

// matchPolicies returns the jobs' policies, and reads the ones that are not cached.
func (c *Check) matchPolicies(ctx context.Context, jobs []*presend.Job) (map[store.PolicyKey]policyMatch, error) {
	found := make(map[store.PolicyKey]policyMatch)
	var missing []store.PolicyKey

	c.mu.Lock()
	if time.Since(c.cachedAt) > presend.CacheFor {
		c.cache = make(map[store.PolicyKey]policyMatch)
		c.cachedAt = time.Now()
	}

	cache := c.cache // a slow read must not fill a newer cache
	for _, j := range jobs {
		k := Key(j.Tenant, j.Category)
		p, cached := cache[k]
		found[k] = p
		if !cached {
			missing = append(missing, k)
		}
	}
	c.mu.Unlock()

	if missing == nil {
		return found, nil
	}

	loaded, err := loadMatches(ctx, c.Store, c.Pool, missing)
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	maps.Copy(cache, loaded)
	c.mu.Unlock()

	maps.Copy(found, loaded)
	return found, nil
}

// verdict applies the policy's and the user's own quiet hours to a job. A job that passes gets the policy's limits.
func (p *Policy) verdict(j *store.Claimed, own presend.QuietHours, now time.Time) (presend.Verdict, error) {
	periods, limits := p.rulesFor(j)
	if len(periods) > 0 || own != (presend.QuietHours{}) {
		name := cmp.Or(j.TimeZone, p.TimeZone, "UTC")
		zone := timing.Zone(name)
		if zone == nil {
			return presend.Verdict{}, fmt.Errorf("unknown time zone %q: install zone data or import time/tzdata", name)
		}

		if opening, reason, quiet := quietUntil(periods, own, j.Channel, now.In(zone)); quiet {
			return presend.Verdict{
				Action: presend.Wait,
				Reason: p.encodeWait(reason, j.Tenant, j.Category),
				Until:  opening,
				Delay:  opening.Sub(now),
			}, nil
		}
	}

	if p.Err != nil {
		return presend.Verdict{}, p.Err
	}
	if len(limits) == 0 {
		return presend.Verdict{}, nil
	}

	quota := &ratelimit.Quota{
		Category: p.Row.Category,
		Limits:   limits,
		WaitsFor: p.encodeWait(WaitLimit, j.Tenant, j.Category),
	}
	return presend.Verdict{Quota: quota}, nil
}

// quietUntil reports whether it is quiet now or after the margin, and until when.
func quietUntil(periods []Period, own presend.QuietHours, channel string, now time.Time) (opening time.Time, reason string, quiet bool) {
	opening, reason = openingWith(periods, own, channel, now)
	if opening.After(now) {
		return opening, reason, true
	}

	soon := now.Add(margin)
	opening, reason = openingWith(periods, own, channel, soon)
	return opening, reason, opening.After(soon)
}
