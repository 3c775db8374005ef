package engine

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// tenantAdmissions applies rates, quotas and budgets to jobs that are about to start. It runs before the recipient's
// limits, because its admissions are the easier ones to undo: a quota reservation ends with its claim, and a token can
// be refunded.
type tenantAdmissions struct {
	starter     *starter
	refunds     map[takenToken]int // unused tokens that storeRefunds has yet to return
	compactedAt time.Time
	since       map[store.QuotaKey]time.Time // see store.QuotaUse
	sinceReset  time.Time
	busyUntil   time.Time // until then, no job is admitted early, because its tenant's lock may be the one that timed out
}

// takenToken identifies the rate tokens of one tenant and admission.
type takenToken struct {
	tenant string
	at     time.Time
}

const (
	// compactEvery keeps the usage log short while quota checks read it.
	compactEvery = time.Second
	// fullReadEvery is how often each quota is read from the beginning.
	fullReadEvery = time.Minute
	// earlyAdmissionTTL is how long the admission of a waiting job is valid. Most of an admission's cost is per tenant, so a fast
	// worker also admits the jobs that it will start within half of that time.
	earlyAdmissionTTL = 200 * time.Millisecond
	// maxEarlyTenants bounds the locks that such jobs add.
	maxEarlyTenants = 200
)

func (j *Job) needsTenantAdmission(now time.Time) bool {
	if j.tenantAdmitted || j.admittedEarly(now) {
		return false
	}

	limits := j.channel.limits
	return tenant.Metered(limits.Of(j.Tenant), j.Channel) || limits.Budgets(j.Channel) != nil
}

func (j *Job) admittedEarly(now time.Time) bool {
	return !j.admittedEarlyAt.IsZero() && j.channel.clock.Elapsed(j.admittedEarlyAt, now) <= earlyAdmissionTTL
}

// admit releases the jobs that their tenants' limits refuse, and returns the rest.
func (t *tenantAdmissions) admit(ctx context.Context, jobs []*Job) ([]*Job, error) {
	now := time.Now()
	needed := false
	for _, j := range jobs {
		j.tenantAdmitted = j.tenantAdmitted || j.admittedEarly(now)
		needed = needed || j.needsTenantAdmission(now)
	}

	if !needed {
		return jobs, nil
	}

	err := t.admitOnce(ctx, jobs, time.Now().After(t.busyUntil))
	if store.IsBusy(err) {
		// Another session holds a tenant's lock. Hold that tenant's jobs, and try once more with the others.
		t.busyUntil = time.Now().Add(skipLockFor)
		if err := t.holdBusy(ctx, jobs); err != nil {
			return jobs, err
		}
		err = t.admitOnce(ctx, jobs, false)
	}
	if err != nil {
		return jobs, err
	}

	return slices.DeleteFunc(jobs, func(j *Job) bool {
		if j.stopped() {
			t.starter.engine.jobs.finishStarting(j)
			t.starter.engine.stopJob(j)
			return true
		}

		refused := j.needsTenantAdmission(now)
		if refused {
			t.starter.abort([]*Job{j}, whySurplus)
		}
		return refused
	}), nil
}

// buildRequests returns the jobs that need an admission and are not held, highest priority first.
func (t *tenantAdmissions) buildRequests(jobs []*Job) (pending []*Job, requests []tenant.Request) {
	tenants := t.starter.engine.cfg.Tenants
	now := time.Now()
	for _, j := range slices.SortedStableFunc(slices.Values(jobs), byPriorityAndDueTime) {
		req, needed := tenants.Request(j.Claimed, j.Token, tenants.Of(j.Tenant))
		if needed && !j.tenantAdmitted && !tenants.Held(j.Tenant, j.Channel, j.Priority, now) {
			if tenant.CountsCopies(req.Limits, j.Channel) {
				req.Copies = tenant.Copies(j.Claimed)
			}
			pending = append(pending, j)
			requests = append(requests, req)
		}
	}

	return pending, requests
}

// withEarly adds the waiting jobs that will start soon. Their payloads are not final, so their copies cannot be counted.
func (t *tenantAdmissions) withEarly(pending []*Job, requests []tenant.Request) ([]*Job, []tenant.Request) {
	tenants := t.starter.engine.cfg.Tenants
	now := time.Now()
	limits := make(map[string]*store.TenantLimits) // a decision needs one version of each tenant's limits
	for _, req := range requests {
		limits[req.Tenant] = req.Limits
	}

	within := func(*channelState) time.Duration { return earlyAdmissionTTL / 2 }
	wanted := func(j *Job) bool { return j.needsTenantAdmission(now) }
	for _, j := range t.starter.engine.jobs.waitingAhead(2*startBatch, now, within, wanted) {
		if _, known := limits[j.Tenant]; !known {
			if len(limits) >= maxEarlyTenants {
				continue
			}
			limits[j.Tenant] = tenants.Of(j.Tenant)
		}

		req, needed := tenants.Request(j.Claimed, j.Token, limits[j.Tenant])
		req.Early = true
		if needed && !tenant.CountsCopies(req.Limits, j.Channel) && !tenants.Held(j.Tenant, j.Channel, j.Priority, now) {
			pending = append(pending, j)
			requests = append(requests, req)
		}
	}

	return pending, requests
}

// decide stores the decisions on requests. It returns the state that it has read, and the local time of that reading.
func (t *tenantAdmissions) decide(ctx context.Context, requests []tenant.Request) (state *store.TenantState, now time.Time, err error) {
	if time.Since(t.sinceReset) > fullReadEvery {
		t.since = make(map[store.QuotaKey]time.Time)
		t.sinceReset = time.Now()
	}

	e := t.starter.engine
	state = tenant.StateFor(requests...)
	for key, use := range state.Quotas {
		use.Since = t.since[key]
	}

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	err = e.cfg.Store.AdmitTenants(ctx, e.cfg.AdmitPool, state, func() store.QuotaChanges {
		now = time.Now()
		return tenant.Decide(state, requests, e.cfg.Random())
	})
	if err != nil {
		clear(t.since) // a failover can restore deleted rows
		return nil, now, err
	}

	for key, use := range state.Quotas {
		t.since[key] = use.NextSince(state.Now)
	}
	return state, now, nil
}

// admitOnce runs one admission. It marks the admitted jobs and holds the tenants of the others.
func (t *tenantAdmissions) admitOnce(ctx context.Context, jobs []*Job, withEarly bool) error {
	pending, requests := t.buildRequests(jobs)
	if len(pending) == 0 {
		return nil
	}
	if withEarly {
		pending, requests = t.withEarly(pending, requests)
	}

	state, now, err := t.decide(ctx, requests)
	if err != nil {
		return err
	}

	var early []*Job
	for i, req := range requests {
		j := pending[i]
		if !req.RetryAt.IsZero() {
			if !req.Early { // a waiting job is decided again when it has a slot
				t.refuse(j, req, req.RetryAt.Sub(state.Now), now)
			}
			continue
		}

		if req.Limits.Rate > 0 {
			j.tokenTakenAt = state.Now
		}
		if req.Early {
			early = append(early, j)
		} else {
			j.tenantAdmitted = true
		}
	}
	t.starter.engine.jobs.setAdmittedEarly(early, now)

	if len(state.Quotas) > 0 && now.Sub(t.compactedAt) >= compactEvery {
		t.compactedAt = now
		signal(t.starter.engine.usageRead)
	}
	return nil
}

// refuse makes a refused job wait, or holds all jobs that the same limit would refuse.
func (t *tenantAdmissions) refuse(j *Job, req tenant.Request, wait time.Duration, now time.Time) {
	e := t.starter.engine
	if req.NeedsHigh && j.urgent() {
		e.reserves.warn(applyQuotas, j.ID, j.Channel)
	}

	switch {
	case req.WaitsFor != "":
		j.verdict = presend.Verdict{
			Action:  presend.Wait,
			Reason:  req.WaitsFor,
			Delay:   wait,
			Premise: &store.Premise{Limits: req.Limits},
		}
		if req.WaitsFor == store.WaitsForLargerQuota {
			e.log.Warn("worker.job_exceeds_quota",
				"jobId", req.ID,
				"tenant", req.Tenant,
				"channel", req.Channel,
				"addresses", 1+req.Copies,
			)
		}
	case req.OverQuota:
		// Other priorities may have jobs with reservations. The limit on the hold corrects for clock drift.
		e.cfg.Tenants.HoldRefused(&req, now.Add(min(wait, time.Hour)))
		e.jobs.restartPartition(j)
	default:
		t.holdTenant(req.Limits, req.Priority, now.Add(wait))
	}
}

// setAdmittedEarly takes the lock, because runners read the field of waiting jobs.
func (cj *claimedJobs) setAdmittedEarly(jobs []*Job, at time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, j := range jobs {
		j.admittedEarlyAt = at
	}
}

// holdTenant holds a tenant's jobs of the given and lower priorities on all channels, and schedules a claim for the end.
func (t *tenantAdmissions) holdTenant(limits *store.TenantLimits, priority int16, until time.Time) {
	for p := int16(low); p <= max(priority, normal); p++ { // NORMAL and LOW resume together, so that NORMAL goes first
		t.starter.engine.cfg.Tenants.Hold(limits, "", p, until)
	}

	select {
	case t.starter.engine.claimer.dueTimes <- until:
	default:
	}
}

// holdBusy holds the tenants and budgets whose locks another session has, so that a frozen process delays no other jobs.
func (t *tenantAdmissions) holdBusy(ctx context.Context, jobs []*Job) error {
	e := t.starter.engine
	_, requests := t.buildRequests(jobs)
	locks := make([]int64, len(requests))
	for i, req := range requests {
		locks[i] = e.cfg.Store.TenantLock(req.Tenant)
	}

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	budgetLock := e.cfg.Store.TenantLock(store.AllTenants)

	// The locks that were found busy count even if the transaction then failed.
	busy, err := e.cfg.Store.BusyKeys(ctx, e.cfg.Pool, append(locks, budgetLock))
	for i, req := range requests {
		if req.Budgets != nil && slices.Contains(busy, budgetLock) {
			e.cfg.Tenants.HoldBudget(req.Budgets, req.Channel, req.Priority, time.Now().Add(busyWait))
		}
		if slices.Contains(busy, locks[i]) {
			t.holdTenant(req.Limits, high, time.Now().Add(busyWait))
		}
	}

	return err
}

// refund marks the token of an admitted job that will not start as unused.
func (t *tenantAdmissions) refund(j *Job) {
	if j.tokenTakenAt.IsZero() {
		return
	}

	if t.refunds == nil {
		t.refunds = make(map[takenToken]int)
	}
	t.refunds[takenToken{tenant: j.Tenant, at: j.tokenTakenAt}]++
}

// storeRefunds returns the unused tokens to their tenants' shared buckets, and lets this worker try again at once. It is not
// retried after an error, because a repeated refund would exceed the rate.
func (t *tenantAdmissions) storeRefunds(ctx context.Context) {
	if len(t.refunds) == 0 || ctx.Err() != nil {
		return
	}
	defer clear(t.refunds)

	e := t.starter.engine
	state := tenant.StateFor()
	for token := range t.refunds {
		state.Rates[token.tenant] = &store.RateBucket{}
	}

	ctx, cancel := e.callContext(ctx)
	defer cancel()

	err := e.cfg.Store.AdmitTenants(ctx, e.cfg.AdmitPool, state, func() store.QuotaChanges {
		for token, n := range t.refunds {
			tenant.Refund(state.Rates[token.tenant], n, token.at)
		}
		return store.QuotaChanges{}
	})
	if err != nil {
		e.log.Warn("worker.refund_failed", "tenants", len(state.Rates), "error", store.Describe(err))
		return
	}

	for name := range state.Rates {
		if limits := e.cfg.Tenants.Of(name); limits != nil {
			t.holdTenant(limits, high, time.Now())
		}
	}
}

// refreshLimits lets held tenants resume. The pre-send checks also refresh the limits, but only while jobs are being claimed.
func (c *claimer) refreshLimits(ctx context.Context, ch *channelState) error {
	if !ch.skippedTenant.Swap(false) {
		return nil
	}
	ctx, cancel := c.engine.callContext(ctx)
	defer cancel()

	if c.poll.beginsForPeers() {
		return ch.limits.RefreshAfter(ctx, timing.PaceGap) // an idle peer would know that a tenant was just resumed
	}
	return ch.limits.Refresh(ctx)
}
