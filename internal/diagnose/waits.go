package diagnose

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// Wait is the main reason why an unfinished job has not been sent.
type Wait struct {
	Code CauseCode
	Due  time.Time // zero if the job is due, or if no time decides when it is
}

// Waits applies the rules of [Reader.Explain] to a list of jobs, and omits those that have finished. It reads neither their
// positions in the queue nor their related jobs.
//
// It takes four round trips. Each tenant and channel adds a few if it has a rate, a quota, a budget or a failing route.
func (r Reader) Waits(ctx context.Context, ids []uuid.UUID) (map[uuid.UUID]Wait, error) {
	situations, err := r.Store.Situations(ctx, r.Pool, ids, r.Tenant)
	if err != nil {
		return nil, err
	}
	l := waitLoader{Reader: r, providers: map[flow][]string{}, delays: map[flow]tenant.Delay{}}
	if err := l.loadShared(ctx, situations, ids); err != nil {
		return nil, err
	}
	waits := make(map[uuid.UUID]Wait, len(situations))
	for i := range situations {
		s := &jobState{Situation: situations[i]}
		if s.Job.Status > store.StatusProcessing {
			continue
		}
		if err := l.complete(ctx, s); err != nil {
			return nil, err
		}
		waits[s.Job.ID] = s.wait()
	}
	return waits, nil
}

func (s *jobState) wait() Wait {
	causes := s.explain()
	// A budget or quota follows the job's due time among the causes, but it is the reason that a list cannot show otherwise.
	i := slices.IndexFunc(causes, func(c Cause) bool { return c.Code != CauseNotDue && c.Code != CauseRetry })
	w := Wait{Code: causes[max(i, 0)].Code}
	if due := s.Job.NextAttemptAt; !s.due() && slices.ContainsFunc(causes, func(c Cause) bool { return c.Code != CauseFallback && c.Until.Equal(due) }) &&
		!store.IsWaitlistEnd(due) {
		w.Due = due
	}
	return w
}

// flow identifies the jobs that share a result. high is set only for a delay.
type flow struct {
	tenant, channel string
	high            bool
}

// waitLoader reads once what the jobs of a list share.
type waitLoader struct {
	Reader
	stops     store.Stops
	allHolds  []store.HoldRow
	limits    map[string]*store.TenantLimits
	providers map[flow][]string
	delays    map[flow]tenant.Delay
}

func (l *waitLoader) loadShared(ctx context.Context, situations []store.Situation, ids []uuid.UUID) (err error) {
	var groups []store.GroupKey
	var tenants []string
	for i := range situations {
		job := &situations[i].Job
		groups = append(groups, store.GroupKey{Tenant: job.Tenant, Name: job.Group})
		tenants = append(tenants, job.Tenant)
	}
	if l.stops, err = l.Store.Stops(ctx, l.Pool, groups, ids); err != nil {
		return err
	}
	if l.allHolds, err = l.Store.Holds(ctx, l.Pool); err != nil {
		return err
	}
	l.limits, err = l.Store.OwnLimits(ctx, l.Pool, tenants...)
	return err
}

// complete is the counterpart of [Reader.loadDelays].
func (l *waitLoader) complete(ctx context.Context, s *jobState) (err error) {
	job := &s.Job
	s.setStops(l.stops)
	if job.Status != store.StatusPending {
		return nil
	}
	scopes := slices.Collect(breaker.TraitsOf(job.Tenant, job.Recipient).Scopes)
	for i := range l.allHolds {
		if h := &l.allHolds[i]; h.Channel == job.Channel && slices.Contains(scopes, h.Scope) {
			s.Holds = append(s.Holds, *h)
		}
	}
	key := flow{tenant: job.Tenant, channel: job.Channel}
	if _, known := l.providers[key]; !known && slices.ContainsFunc(s.Holds, onSharedProvider) {
		if l.providers[key], err = l.Store.TenantProviders(ctx, l.Pool, job.Tenant, job.Channel); err != nil {
			return err
		}
	}
	s.providers = l.providers[key]
	if s.budget, err = l.delay(ctx, store.AllTenants, l.limits[store.AllTenants], job); err != nil || job.Tenant == "" {
		return err
	}
	s.limits = cmp.Or(l.limits[job.Tenant], &store.TenantLimits{Tenant: job.Tenant}).Inherit(l.limits[store.DefaultLimits])
	s.delay, err = l.delay(ctx, job.Tenant, &s.limits, job)
	return err
}

func (l *waitLoader) delay(ctx context.Context, owner string, limits *store.TenantLimits, job *store.Job) (d tenant.Delay, err error) {
	key := flow{owner, job.Channel, job.Priority == priorityHigh}
	d, known := l.delays[key]
	if !known {
		d, err = tenant.JobDelay(ctx, l.Store, l.Pool, limits, job, 0)
		l.delays[key] = d
	}
	return d, err
}
