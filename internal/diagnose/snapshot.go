package diagnose

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/templateaccess"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// Limits on the rows that a health check reads.
const (
	maxFailures     = 10_000
	maxEndpoints    = 1000
	maxPolicyWaits  = 5000 // combinations of category, cause and tenant
	maxQuotedErrors = 10
)

// HealthParams configures [Reader.Health]. Both durations are required.
type HealthParams struct {
	LagWarning  time.Duration
	LagCritical time.Duration

	// Own holds settings of the caller that are compared even though it is not registered.
	Own []registration.Setting

	// MissingFiles is nil unless the caller has users and templates.
	MissingFiles func(context.Context) ([]templateaccess.MissingFile, error)
}

// Health checks the queue. If no check completes, it returns an error together with a report that says so.
func (r Reader) Health(ctx context.Context, p HealthParams) (Health, error) {
	s, err := r.snapshot(ctx, p) // s is usable even after an error
	if len(s.unchecked) == 0 {
		s.upkeep, _ = r.Store.Upkeep(ctx, r.Pool, r.Tenant, keyNotice, maxKeyReminders) // reminders never change the level
	}

	h := s.report()
	r.quoteErrors(ctx, h.Problems)

	if len(s.unchecked) == 0 && r.Tenant == nil {
		h.Reminders = append(h.Reminders, r.reserveReminders(ctx)...)
	}
	return h, err
}

// quoteErrors adds the example job's last error to the problems of a failing provider, because it often names the remedy.
// A problem stays as it is if its job cannot be read.
func (r Reader) quoteErrors(ctx context.Context, problems []Problem) {
	var failing []*Problem
	var ids []uuid.UUID
	for i := range problems {
		p := &problems[i]
		if slices.Contains(providerProblems, p.Code) && p.JobID != uuid.Nil && len(ids) < maxQuotedErrors {
			failing = append(failing, p)
			ids = append(ids, p.JobID)
		}
	}

	if len(ids) == 0 {
		return
	}

	jobs, _ := r.Store.Jobs(ctx, r.Pool, r.Tenant, ids...)
	for _, p := range failing {
		i := slices.IndexFunc(jobs, func(j store.Job) bool { return j.ID == p.JobID })
		if i >= 0 && jobs[i].LastError != "" {
			p.Text += ` Last error: "` + errorkind.Of(jobs[i].LastError) + `".`
		}
	}
}

var providerProblems = []ProblemCode{ProblemCircuitOpen, ProblemJobsHeld, ProblemFailedOver, ProblemChannelFailing}

// snapshot is the input to the health rules. The rules do no I/O.
type snapshot struct {
	HealthParams
	tenant    *string
	now       time.Time
	unchecked []string
	err       error // of the first unchecked part

	upkeep    store.Upkeep
	database  store.Writability
	workers   []store.KnownWorker
	holds     []store.HoldRow
	failures  []store.FailureRow
	redrives  []store.Redrive
	endpoints []store.Endpoint
	webhooks  []store.TenantEndpoint // only in a tenant's snapshot
	outbox    store.Outbox
	channels  []Channel
	stalled   []store.Stalled
	results   []store.Results
	rejected  []store.Rejection

	processes    []store.Process              // only in the operator's snapshot
	missingFiles []templateaccess.MissingFile // likewise
	unreadable   []store.UnreadableEndpoint

	requestsOverdue bool
	reputations     []store.Reputation
	policyWaits     []string // in order of category
	limitWaits      []tenant.Wait
	hookWaits       []hookWait
	oversized       []store.OversizedJobs
	budgets         []budgetAlert // only in the operator's snapshot
}

// healthCheck loads one part of a snapshot.
type healthCheck struct {
	name string
	load func(ctx context.Context, s *snapshot) error
	err  error
}

// snapshot returns an error only if no part could be loaded.
func (r Reader) snapshot(ctx context.Context, p HealthParams) (*snapshot, error) {
	s := &snapshot{HealthParams: p, tenant: r.Tenant, now: time.Now().UTC()}
	others, queue := r.healthChecks(p)

	// The database check runs first, because it reads the clock and can explain why later checks block.
	s.runChecks(ctx, others[:1])

	var wg sync.WaitGroup
	wg.Go(func() {
		err := guard.Call(r.Logger, "Health", func() error {
			s.runChecks(ctx, queue)
			return nil
		})
		if err != nil { // a check panicked
			for i := range queue {
				queue[i].err = err
			}
		}
	})
	s.runChecks(ctx, others[1:])
	wg.Wait()

	all := slices.Concat(others, queue)
	for _, check := range all {
		if check.err != nil {
			s.unchecked = append(s.unchecked, check.name)
			s.err = cmp.Or(s.err, check.err)
		}
	}

	if len(s.unchecked) == len(all) {
		return s, s.err
	}
	return s, nil
}

// runChecks records each check's error in the check. What a failed check has loaded stays in the snapshot.
func (s *snapshot) runChecks(ctx context.Context, checks []healthCheck) {
	for i := range checks {
		checks[i].err = checks[i].load(ctx, s)
	}
}

// healthChecks separates the checks that read the queue table, so that a lock on it does not block the others.
func (r Reader) healthChecks(p HealthParams) (others, queue []healthCheck) {
	others = []healthCheck{
		{name: "database", load: r.checkWritable},
		{name: "workers", load: r.checkWorkers},
		{name: "holds", load: r.checkHolds},
		{name: "redrives", load: r.checkRedrives},
		{name: "failures", load: r.checkFailures},
	}
	if r.Tenant == nil && p.MissingFiles != nil {
		others = append(others, healthCheck{name: "templates", load: checkTemplates})
	}
	if r.Tenant == nil {
		others = append(others, healthCheck{name: "events", load: r.checkEvents})
	} else {
		others = append(others, healthCheck{name: "events", load: r.checkTenantWebhooks})
	}

	queue = []healthCheck{
		{name: "channels", load: r.checkChannels},
		{name: "leases", load: r.checkLeases},
		{name: "deliveries", load: r.checkDeliveries},
	}
	return others, queue
}

func (r Reader) checkHolds(ctx context.Context, s *snapshot) error {
	var err error
	s.holds, err = r.holds(ctx)
	return err
}

func (r Reader) checkRedrives(ctx context.Context, s *snapshot) error {
	var err error
	s.redrives, err = r.Store.Redrives(ctx, r.Pool, r.Tenant)
	return err
}

func checkTemplates(ctx context.Context, s *snapshot) error {
	var err error
	s.missingFiles, err = s.MissingFiles(ctx)
	return err
}

func (r Reader) checkTenantWebhooks(ctx context.Context, s *snapshot) error {
	var err error
	s.webhooks, err = r.Store.EndpointsOfTenant(ctx, r.Pool, *r.Tenant)
	if err != nil {
		return err
	}
	if len(s.webhooks) == 0 {
		return nil
	}

	s.unreadable, err = r.Store.UnreadableEndpoints(ctx, r.Pool, r.Tenant)
	return err
}

func (r Reader) checkLeases(ctx context.Context, s *snapshot) error {
	var err error
	s.stalled, err = r.Store.Stalled(ctx, r.Pool, r.Tenant, s.LagWarning, min(hungAfter, s.LagCritical))
	return err
}

func (r Reader) checkDeliveries(ctx context.Context, s *snapshot) error {
	var err error
	s.results, err = r.Store.Results(ctx, r.Pool, r.Tenant, recentWindow)
	if err != nil {
		return err
	}

	s.rejected, err = r.Store.Rejections(ctx, r.Pool, r.Tenant)
	if err != nil {
		return err
	}

	s.reputations, err = r.Store.Reputations(ctx, r.Pool, r.Tenant, fewestBounces, fewestComplaints)
	return err
}

func (r Reader) checkChannels(ctx context.Context, s *snapshot) error {
	var err error
	s.channels, s.limitWaits, err = r.channels(ctx, true)
	if err != nil {
		return err
	}

	s.limitWaits, err = r.withoutPurges(ctx, s.limitWaits)
	if err != nil {
		return err
	}

	s.policyWaits, err = r.Store.PolicyWaits(ctx, r.Pool, "", maxPolicyWaits)
	if err != nil {
		return err
	}

	s.hookWaits, err = r.hookWaits(ctx, s.channels)
	if err != nil {
		return err
	}

	s.budgets, err = r.budgetAlerts(ctx, s.channels)
	if err != nil {
		return err
	}

	s.oversized, err = r.oversizedJobs(ctx, s.channels)
	return err
}

// withoutPurges drops the waits of tenants that are being purged, because their pause cannot be ended.
func (r Reader) withoutPurges(ctx context.Context, waits []tenant.Wait) ([]tenant.Wait, error) {
	if !slices.ContainsFunc(waits, func(w tenant.Wait) bool { return w.Paused }) {
		return waits, nil
	}

	// The remaining waits are reported even after an error.
	purging, err := r.Store.PurgingTenants(ctx, r.Pool)
	waits = slices.DeleteFunc(waits, func(w tenant.Wait) bool { return slices.Contains(purging, w.Tenant) })
	return waits, err
}

func (r Reader) oversizedJobs(ctx context.Context, channels []Channel) ([]store.OversizedJobs, error) {
	names := make([]string, len(channels))
	for i := range channels {
		names[i] = channels[i].Name
	}
	return r.Store.OversizedJobs(ctx, r.Pool, names, r.Tenant)
}

func (r Reader) checkWorkers(ctx context.Context, s *snapshot) error {
	err := r.loadProcesses(ctx, s)

	// The caller's own settings are known even after an error.
	if s.Own != nil {
		s.processes = append(s.processes, store.Process{Name: "the process that made this report", Settings: s.Own})
	}
	return err
}

func (r Reader) loadProcesses(ctx context.Context, s *snapshot) error {
	var err error
	s.workers, err = r.Store.Workers(ctx, r.Pool)
	if err != nil {
		return err
	}
	if r.Tenant != nil {
		return nil
	}

	s.processes, err = r.Store.Processes(ctx, r.Pool)
	return err
}

func (r Reader) checkEvents(ctx context.Context, s *snapshot) error {
	var err error
	s.endpoints, err = r.Store.ListEndpoints(ctx, r.Pool, maxEndpoints)
	if err != nil {
		return err
	}

	s.outbox, err = r.Store.Outbox(ctx, r.Pool, []int32{repeatedFailures})
	if err != nil {
		return err
	}

	s.unreadable, err = r.Store.UnreadableEndpoints(ctx, r.Pool, nil)
	if err != nil {
		return err
	}

	s.requestsOverdue, err = r.Store.RequestEventsOverdue(ctx, r.Pool)
	return err
}

// checkFailures keeps the failures of the requests that ended within recentWindow.
func (r Reader) checkFailures(ctx context.Context, s *snapshot) error {
	statuses := []int16{store.StatusFailed, store.StatusDeadLettered}
	all, err := r.Store.LatestFailures(ctx, r.Pool, r.Tenant, statuses, maxFailures)
	if err != nil {
		return err
	}

	old := func(f store.FailureRow) bool { return s.now.Sub(f.EndedAt) >= recentWindow }
	for i, f := range all {
		if old(f) {
			// The failure still counts if its fallback ended recently. But a redrive that reached back to it would
			// requeue failures that are not counted.
			all[i].EndedAt = f.FallbackEndedAt
			all[i].Redrivable = false
		}
	}

	all = slices.DeleteFunc(all, old)
	if err := r.markCovered(ctx, all); err != nil {
		return err
	}

	s.failures = all
	return nil
}

// briefLock is how long a table lock is ignored. Vacuum and migrations take brief locks.
const briefLock = 200 * time.Millisecond

func (r Reader) checkWritable(ctx context.Context, s *snapshot) error {
	var err error
	s.database, err = r.Store.Writability(ctx, r.Pool)
	if err != nil {
		return err
	}

	s.now = s.database.Now
	if len(s.database.Locked) == 0 {
		return nil
	}

	timing.Sleep(ctx, briefLock)
	s.database, err = r.Store.Writability(ctx, r.Pool)
	return err
}
