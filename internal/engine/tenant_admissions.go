package engine

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// tenantAdmissions applies tenants' rates and quotas to jobs that are about to start. It runs before the recipient's limits,
// because its admissions are the easier ones to undo: a quota reservation ends with its claim, and a token can be refunded.
type tenantAdmissions struct {
	s           *starter
	refunds     tenant.Refunds
	compactedAt time.Time
}

// compactEvery keeps the usage log short while quota checks read it.
const compactEvery = time.Second

func (j *Job) needsTenantAdmission() bool {
	return j.Tenant != "" && !j.metered && tenant.Metered(j.lane.limits.Of(j.Tenant), j.Channel)
}

// admit releases the jobs that their tenants' limits refuse, and returns the rest.
func (t *tenantAdmissions) admit(ctx context.Context, jobs []*Job) ([]*Job, error) {
	if !slices.ContainsFunc(jobs, (*Job).needsTenantAdmission) {
		return jobs, nil
	}
	err := t.ask(ctx, jobs)
	if store.IsBusy(err) {
		if err = t.holdBusy(ctx, jobs); err == nil {
			err = t.ask(ctx, jobs)
		}
	}
	if err != nil {
		return jobs, err
	}
	return slices.DeleteFunc(jobs, func(j *Job) bool {
		refused := j.needsTenantAdmission()
		if refused {
			t.s.abort([]*Job{j}, whySurplus)
		}
		return refused
	}), nil
}

// requests returns the jobs that need an admission and are not held, highest priority first.
func (t *tenantAdmissions) requests(jobs []*Job) (asked []*Job, requests []tenant.Request) {
	tenants, now := t.s.e.cfg.Tenants, time.Now()
	for _, j := range slices.SortedStableFunc(slices.Values(jobs), t.s.e.board.order) {
		limits := tenants.Of(j.Tenant)
		if !j.metered && tenant.Metered(limits, j.Channel) && !tenants.Held(j.Tenant, j.Channel, j.Priority, now) {
			asked = append(asked, j)
			requests = append(requests, tenant.Request{Claimed: j.Claimed, Token: j.Token, Limits: limits, Urgent: j.Priority == high})
		}
	}
	return asked, requests
}

// ask runs one admission. It marks the admitted jobs and holds the tenants of the others.
func (t *tenantAdmissions) ask(ctx context.Context, jobs []*Job) error {
	asked, requests := t.requests(jobs)
	if len(asked) == 0 {
		return nil
	}
	e, state := t.s.e, tenant.StateFor(requests...)
	ctx, cancel := e.call(ctx)
	defer cancel()
	var now time.Time
	err := e.cfg.Store.AdmitTenants(ctx, e.cfg.AdmitPool, state, func() store.QuotaChanges {
		now = time.Now()
		return tenant.Decide(state, requests, t.refunds.Take(state, now), e.cfg.Random())
	})
	if err != nil {
		return err
	}
	for i, r := range requests {
		until := now.Add(r.RetryAt.Sub(state.Now))
		switch {
		case r.RetryAt.IsZero():
			asked[i].metered = true
		case r.OverQuota:
			// Other priorities may have jobs with reservations. The limit on the hold corrects for clock drift.
			e.cfg.Tenants.Hold(r.Limits, r.Channel, r.Priority, now.Add(min(until.Sub(now), time.Hour)))
			e.board.restartFlow(asked[i])
		default:
			t.hold(r.Limits, r.Priority, until)
		}
	}
	if len(state.Quotas) > 0 && now.Sub(t.compactedAt) >= compactEvery {
		t.compactedAt = now
		signal(e.usageRead)
	}
	return nil
}

// hold holds a tenant's jobs of the given and lower priorities on all channels, and schedules a claim for the end.
func (t *tenantAdmissions) hold(limits *store.TenantLimits, priority int16, until time.Time) {
	for p := int16(low); p <= max(priority, normal); p++ { // NORMAL and LOW resume together, so that NORMAL goes first
		t.s.e.cfg.Tenants.Hold(limits, "", p, until)
	}
	select {
	case t.s.e.claimer.bookings <- until:
	default:
	}
}

// holdBusy holds the tenants whose locks another session has, so that a frozen process does not delay other tenants.
func (t *tenantAdmissions) holdBusy(ctx context.Context, jobs []*Job) error {
	e := t.s.e
	_, requests := t.requests(jobs)
	locks := make([]int64, len(requests))
	for i, r := range requests {
		locks[i] = e.cfg.Store.TenantLock(r.Tenant)
	}
	ctx, cancel := e.call(ctx)
	defer cancel()
	busy, err := e.cfg.Store.BusyKeys(ctx, e.cfg.Pool, locks)
	for i, r := range requests {
		if slices.Contains(busy, locks[i]) {
			t.hold(r.Limits, high, time.Now().Add(busyWait))
		}
	}
	return err
}

// refund returns the token of an admitted job that will not start, and lets the tenant's next job use it.
func (t *tenantAdmissions) refund(j *Job) {
	if limits := j.lane.limits.Of(j.Tenant); j.metered && limits != nil && limits.Rate > 0 {
		now := time.Now()
		t.refunds.Add(j.Tenant, limits.Rate, now)
		t.hold(limits, high, now)
	}
}

// restartFlow makes the next claim from j's flow start at the beginning, where it finds promoted jobs.
func (b *board) restartFlow(j *Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	lv := &j.lane.levels[j.Priority]
	lv.mark, lv.flows.add(j.storedFlow()).mark = store.Mark{}, store.Mark{}
}
