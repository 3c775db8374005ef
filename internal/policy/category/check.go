package category

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"slices"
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
	cache    map[store.PolicyKey]match
	cachedAt time.Time // no entry was read earlier
}

// Applies implements presend.Check.
func (c *Check) Applies(job *store.Claimed) bool { return job.Category != "" }

// Decide implements presend.Check.
func (c *Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	policies, err := c.policies(ctx, jobs)
	if err != nil {
		return err
	}

	type kind struct {
		tenant    string
		category  string
		channel   string
		zone      string
		needsLink bool
		hasUser   bool
		quiet     presend.QuietHours
	}

	verdicts := make(map[kind]presend.Verdict)
	for _, j := range jobs {
		k := kind{j.Tenant, j.Category, j.Channel, j.TimeZone, needsLink(j), j.User != "", usersQuietHours(j)}
		v, known := verdicts[k]
		found := policies[Key(j.Tenant, j.Category)]
		for _, warning := range []string{found.warning, found.policy.skippedRules(j.Claimed)} {
			if !strings.Contains(j.Warning, warning) { // a job can pass the pre-send checks twice
				j.Warning = strings.TrimPrefix(j.Warning+"; "+warning, "; ")
			}
		}

		p := found.policy
		if p == nil && k.quiet != (presend.QuietHours{}) {
			p = &Policy{}
		}

		if !known && p != nil && !p.Essential {
			v, err = p.verdict(j.Claimed, k.quiet, now.Add(c.Advanced))
			if p.Unsubscribe && k.needsLink && c.UnsubscribeURL == "" {
				err = errNoUnsubscribeURL
			}
			if err != nil {
				c.Logger.Error("policy.unusable", "jobId", j.ID, "category", j.Category, "error", err)
				v = presend.Verdict{
					Action: presend.Wait,
					Reason: p.wait(WaitUnusable, j.Tenant, j.Category),
					Delay:  unusableFor,
				}
			}

			if !v.Until.IsZero() {
				v.Until = v.Until.Add(-c.Advanced)
			}
			if v.Quota != nil && !c.DisableWaitlists {
				v.Quota.Refused = c.refusals.note
			}

			verdicts[k] = v
			c.used.Store(true)
		}

		if !v.Until.IsZero() && (j.ExpiresIn == 0 || j.ExpiresIn > v.Delay+2*MaxJitter) {
			v.Until = v.Until.Add(jitter(j.RecipientKey))
			v.Delay = v.Until.Sub(now)
		}

		if p != nil && p.Unsubscribe && v.Action == presend.Pass {
			v.UnsubscribeURL, err = c.unsubscribeURL(ctx, j)
			if err != nil {
				return err
			}
		}

		if p != nil {
			v.Essential = p.Essential
			v.PolicyZone = p.TimeZone
		}

		j.Verdict = v
	}

	return c.keepOrder(ctx, now, jobs)
}

func usersQuietHours(j *presend.Job) presend.QuietHours {
	if j.Resolved == nil {
		return presend.QuietHours{}
	}
	return j.Resolved.QuietHours
}

// jitter is constant for a recipient, whose jobs therefore stay in order.
func jitter(recipientKey string) time.Duration {
	return time.Duration(crc32.ChecksumIEEE([]byte(recipientKey))) * time.Millisecond % MaxJitter
}

// Policies returns the policy of each job, or nil if it has none.
func (c *Check) Policies(ctx context.Context, jobs []*store.Claimed) ([]*Policy, error) {
	var categorized []*presend.Job
	for _, j := range jobs {
		if c.Applies(j) {
			categorized = append(categorized, &presend.Job{Claimed: j})
		}
	}

	found, err := c.policies(ctx, categorized)
	policies := make([]*Policy, len(jobs))
	for i, j := range jobs {
		policies[i] = found[Key(j.Tenant, j.Category)].policy
	}
	return policies, err
}

// HasQuietHours reports whether p, which may be nil, has quiet hours for a job.
func (p *Policy) HasQuietHours(j *store.Claimed) bool {
	return p != nil && slices.ContainsFunc(p.QuietHours, func(q Period) bool { return selects(q.Channel, j) })
}

// policies returns the jobs' policies, and reads the ones that are not cached.
func (c *Check) policies(ctx context.Context, jobs []*presend.Job) (map[store.PolicyKey]match, error) {
	found := make(map[store.PolicyKey]match)
	var missing []store.PolicyKey
	c.mu.Lock()

	if time.Since(c.cachedAt) > presend.CacheFor {
		c.cache = make(map[store.PolicyKey]match)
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
	maps.Copy(found, loaded)
	c.mu.Lock()
	defer c.mu.Unlock()

	maps.Copy(cache, loaded)
	return found, err
}

// verdict depends only on the job's tenant, channel and time zone, on whether it has a user, and on the user's quiet hours.
func (p *Policy) verdict(j *store.Claimed, own presend.QuietHours, now time.Time) (v presend.Verdict, err error) {
	periods, limits := p.rulesFor(j)
	if len(periods) > 0 || own != (presend.QuietHours{}) {
		name := cmp.Or(j.TimeZone, p.TimeZone, "UTC")
		zone := timing.Zone(name)
		if zone == nil {
			return v, fmt.Errorf("unknown time zone %q: install zone data or import time/tzdata", name)
		}

		for _, t := range []time.Time{now, now.Add(margin)} {
			if opening, reason := openingWith(periods, own, j.Channel, t.In(zone)); opening.After(t) {
				return presend.Verdict{
					Action: presend.Wait,
					Reason: p.wait(reason, j.Tenant, j.Category),
					Until:  opening,
					Delay:  opening.Sub(now),
				}, nil
			}
		}
	}

	if len(limits) > 0 {
		v.Quota = &ratelimit.Quota{
			Category: p.Row.Category,
			Limits:   limits,
			WaitsFor: p.wait(WaitLimit, j.Tenant, j.Category),
		}
	}
	return v, p.Err
}
