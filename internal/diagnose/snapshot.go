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
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Limits on the rows that a health check reads.
const (
	maxFailures     = 10_000
	maxEndpoints    = 1000
	maxPolicyWaits  = 5000 // combinations of category, cause and tenant
	maxQuotedErrors = 10
)

// HealthRequest configures [Reader.Health]. Both lags are required. The caller applies the timeout.
type HealthRequest struct {
	notifyqtype.HealthParams

	// Own holds settings of the caller that are compared even though it is not registered.
	Own []registration.Setting

	// MissingFiles is nil unless the caller has users and templates.
	MissingFiles func(context.Context) ([]core.MissingFile, error)
}

// Health checks the queue. If no check completes, it returns an error together with a report that says so.
func (r Reader) Health(ctx context.Context, params HealthRequest) (notifyqtype.Health, error) {
	snap, err := r.loadSnapshot(ctx, params) // snap is usable even after an error
	if len(snap.unchecked) == 0 {
		snap.upkeep, _ = r.Store.Upkeep(ctx, r.Pool, r.Tenant, keyExpiryNotice, maxKeyReminders) // reminders never change the level
	}
	if len(snap.unchecked) == 0 && r.Tenant == nil { // a tenant's own endpoints are among its problems
		snap.disabledEndpoints, _ = r.Store.DisabledEndpoints(ctx, r.Pool, maxNamedEndpoints)
	}
	if len(snap.retentionReminders()) > 0 {
		snap.schemaBytes, _ = r.Store.SchemaBytes(ctx, r.Pool) // the reminder is useful without it
	}

	h := snap.report()
	r.quoteErrors(ctx, h.Problems)

	if len(snap.unchecked) == 0 && r.Tenant == nil {
		h.Reminders = append(h.Reminders, r.reserveReminders(ctx)...)
	}
	return h, err
}

// quoteErrors adds the example job's last error to the problems of a failing provider, because it often names the remedy.
// A problem stays as it is if its job cannot be read.
func (r Reader) quoteErrors(ctx context.Context, problems []notifyqtype.Problem) {
	var failing []*notifyqtype.Problem
	var ids []uuid.UUID
	for i := range problems {
		problem := &problems[i]
		if slices.Contains(providerProblems, problem.Code) && problem.JobID != uuid.Nil && len(ids) < maxQuotedErrors {
			failing = append(failing, problem)
			ids = append(ids, problem.JobID)
		}
	}

	if len(ids) == 0 {
		return
	}

	jobs, _ := r.Store.Jobs(ctx, r.Pool, r.Tenant, ids...)
	for _, problem := range failing {
		i := slices.IndexFunc(jobs, func(j store.Job) bool { return j.ID == problem.JobID })
		if i >= 0 && jobs[i].LastError != "" {
			problem.Text += ` Last error: "` + errorkind.Of(jobs[i].LastError) + `".`
		}
	}
}

var providerProblems = []notifyqtype.ProblemCode{
	notifyqtype.ProblemCircuitOpen,
	notifyqtype.ProblemJobsHeld,
	notifyqtype.ProblemFailedOver,
	notifyqtype.ProblemChannelFailing,
}

// snapshot is the input to the health rules. The rules do no I/O.
type snapshot struct {
	HealthRequest
	tenant    *string
	now       time.Time
	unchecked []string

	// err is the error of the first check that failed.
	err error

	upkeep            store.Upkeep
	disabledEndpoints store.DisabledEndpoints
	database          store.Writability
	origin            store.Origin
	copyHasWork       bool
	restoring         string // a table that a restore has not finished
	workers           []store.KnownWorker
	holds             []store.HoldRow
	failures          []store.FailureRow
	redrives          []store.Redrive
	endpoints         []store.Endpoint
	webhooks          []store.TenantEndpoint // only in a tenant's snapshot
	outbox            store.Outbox
	channels          []Channel
	stalled           []store.Stalled
	notices           []store.NoticeGroup
	results           []store.Results
	rejected          []store.Rejection

	processes    []store.Process    // only in the operator's snapshot
	missingFiles []core.MissingFile // likewise
	secret       store.SecretState  // likewise
	skipped      []store.SkippedEndpoint

	// These are read only if a rule needs them.
	schemaBytes      int64 // 0 if unknown
	outboxOnly       bool  // a relay runs, and the schema has no jobs
	purgeNeedsWorker bool  // outboxOnly, and a purge is unfinished that no relay runs
	firstWrittenDue  time.Time
	dueTopics        map[topics.Topic]time.Time
	blockedKeys      store.BlockedKeys
	untakenKeys      store.BlockedKeys
	retriedTopics    []store.FailedTopic
	parkedTopics     []store.FailedTopic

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

// loadSnapshot runs the health checks. It returns an error only if all of them failed.
func (r Reader) loadSnapshot(ctx context.Context, params HealthRequest) (*snapshot, error) {
	snap := &snapshot{HealthRequest: params, tenant: r.Tenant, now: time.Now().UTC()}
	others, queue := r.healthChecks(params)

	// The database check runs first, because it reads the clock and can explain why later checks block.
	snap.runChecks(ctx, others[:1])

	// The two lists fill different fields of the snapshot, so they can run concurrently.
	var wg sync.WaitGroup
	wg.Go(func() {
		err := guard.Call(r.Logger, "Health", func() error {
			snap.runChecks(ctx, queue)
			return nil
		})
		if err != nil { // a check panicked
			for i := range queue {
				queue[i].err = err
			}
		}
	})
	snap.runChecks(ctx, others[1:])
	wg.Wait()

	all := slices.Concat(others, queue)
	for _, check := range all {
		if check.err != nil {
			snap.unchecked = append(snap.unchecked, check.name)
			snap.err = cmp.Or(snap.err, check.err)
		}
	}

	if len(snap.unchecked) == len(all) {
		return snap, snap.err
	}
	return snap, nil
}

// runChecks records each check's error in the check. What a failed check has loaded stays in the snapshot.
func (s *snapshot) runChecks(ctx context.Context, checks []healthCheck) {
	for i := range checks {
		checks[i].err = checks[i].load(ctx, s)
	}
}

// healthChecks separates the checks that read the queue table, so that a lock on it does not block the others.
func (r Reader) healthChecks(params HealthRequest) (others, queue []healthCheck) {
	others = []healthCheck{
		{name: "database", load: r.checkWritable},
		{name: "workers", load: r.checkWorkers},
		{name: "holds", load: r.checkHolds},
		{name: "redrives", load: r.checkRedrives},
		{name: "failures", load: r.checkFailures},
	}
	if r.Tenant == nil && params.MissingFiles != nil {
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

func (r Reader) checkHolds(ctx context.Context, snap *snapshot) error {
	var err error
	snap.holds, err = r.visibleHolds(ctx)
	if err != nil {
		return err
	}

	return r.checkOrigin(ctx, snap)
}

func (r Reader) checkRedrives(ctx context.Context, snap *snapshot) error {
	var err error
	snap.redrives, err = r.Store.Redrives(ctx, r.Pool, r.Tenant)
	return err
}

func checkTemplates(ctx context.Context, snap *snapshot) error {
	var err error
	snap.missingFiles, err = snap.MissingFiles(ctx)
	return err
}

func (r Reader) checkTenantWebhooks(ctx context.Context, snap *snapshot) error {
	var err error
	snap.webhooks, err = r.Store.EndpointsOfTenant(ctx, r.Pool, *r.Tenant)
	if err != nil {
		return err
	}
	if len(snap.webhooks) == 0 {
		return nil
	}

	snap.skipped, err = r.Store.SkippedEndpoints(ctx, r.Pool, r.Tenant)
	return err
}

// checkLeases also reads the notice requests, which saves a round trip.
func (r Reader) checkLeases(ctx context.Context, snap *snapshot) error {
	claimed := min(hungAfter, snap.LagCritical)

	var err error
	if !snap.database.ReadsNotices {
		snap.stalled, err = r.Store.Stalled(ctx, r.Pool, r.Tenant, snap.LagWarning, claimed)
		return err
	}

	snap.stalled, snap.notices, err = r.Store.StalledAndNotices(ctx, r.Pool, r.Tenant, snap.LagWarning, claimed)
	return err
}

func (r Reader) checkDeliveries(ctx context.Context, snap *snapshot) error {
	var err error
	snap.results, err = r.Store.Results(ctx, r.Pool, r.Tenant, recentWindow)
	if err != nil {
		return err
	}

	snap.rejected, err = r.Store.Rejections(ctx, r.Pool, r.Tenant)
	if err != nil {
		return err
	}

	snap.reputations, err = r.Store.Reputations(ctx, r.Pool, r.Tenant, fewestBounces, fewestComplaints)
	if err != nil {
		return err
	}
	if r.Tenant != nil {
		return nil
	}

	snap.secret, err = r.Store.CheckSecret(ctx, r.Pool)
	return err
}

func (r Reader) checkChannels(ctx context.Context, snap *snapshot) error {
	var err error
	snap.channels, snap.limitWaits, err = r.loadChannels(ctx, true)
	if err != nil {
		return err
	}

	snap.limitWaits, err = r.withoutPurges(ctx, snap.limitWaits)
	if err != nil {
		return err
	}

	snap.policyWaits, err = r.Store.PolicyWaits(ctx, r.Pool, "", maxPolicyWaits)
	if err != nil {
		return err
	}

	snap.hookWaits, err = r.hookWaits(ctx, snap.channels)
	if err != nil {
		return err
	}

	snap.budgets, err = r.budgetAlerts(ctx, snap.channels)
	if err != nil {
		return err
	}

	snap.oversized, err = r.oversizedJobs(ctx, snap.channels)
	return err
}

// withoutPurges drops the waits of tenants that are being purged, because their pause cannot be ended.
func (r Reader) withoutPurges(ctx context.Context, waits []tenant.Wait) ([]tenant.Wait, error) {
	if !slices.ContainsFunc(waits, func(wait tenant.Wait) bool { return wait.Paused }) {
		return waits, nil
	}

	// The remaining waits are reported even after an error.
	purging, err := r.Store.PurgingTenants(ctx, r.Pool)
	waits = slices.DeleteFunc(waits, func(wait tenant.Wait) bool { return slices.Contains(purging, wait.Tenant) })
	return waits, err
}

func (r Reader) oversizedJobs(ctx context.Context, channels []Channel) ([]store.OversizedJobs, error) {
	names := make([]string, len(channels))
	for i := range channels {
		names[i] = channels[i].Name
	}
	return r.Store.OversizedJobs(ctx, r.Pool, names, r.Tenant)
}

func (r Reader) checkWorkers(ctx context.Context, snap *snapshot) error {
	err := r.loadProcesses(ctx, snap)

	// The caller's own settings are known even after an error.
	if snap.Own != nil {
		snap.processes = append(snap.processes, store.Process{Name: "the process that made this report", Settings: snap.Own})
	}
	return err
}

func (r Reader) loadProcesses(ctx context.Context, snap *snapshot) error {
	var err error
	snap.workers, err = r.Store.Workers(ctx, r.Pool)
	if err != nil {
		return err
	}
	if r.Tenant != nil {
		return nil
	}

	snap.processes, err = r.Store.Processes(ctx, r.Pool)
	if err != nil {
		return err
	}
	if snap.hasLiveWorker() || len(snap.relays()) == 0 {
		return nil
	}

	hasJobs, err := r.Store.HasAnyJob(ctx, r.Pool)
	if err != nil {
		return err
	}
	if hasJobs {
		return nil
	}
	snap.outboxOnly = true
	if slices.ContainsFunc(snap.processes, runsPurges) {
		return nil
	}

	purging, err := r.Store.PurgingTenants(ctx, r.Pool)
	snap.purgeNeedsWorker = len(purging) > 0
	return err
}

func runsPurges(p store.Process) bool {
	return slices.ContainsFunc(p.Settings, func(s registration.Setting) bool { return s.Relay != nil && s.Relay.Purges })
}

func (r Reader) checkEvents(ctx context.Context, snap *snapshot) error {
	var err error
	snap.endpoints, err = r.Store.ListEndpoints(ctx, r.Pool, maxEndpoints)
	if err != nil {
		return err
	}

	snap.outbox, err = r.Store.Outbox(ctx, r.Pool, []int32{repeatedFailures})
	if err != nil {
		return err
	}

	if snap.outbox.Pending > 0 || snap.outbox.Parked > 0 {
		snap.retriedTopics, snap.parkedTopics, err = r.Store.FailedTopics(ctx, r.Pool, repeatedFailures)
		if err != nil {
			return err
		}
	}

	snap.skipped, err = r.Store.SkippedEndpoints(ctx, r.Pool, nil)
	if err != nil {
		return err
	}

	snap.requestsOverdue, err = r.Store.RequestEventsOverdue(ctx, r.Pool)
	if err != nil {
		return err
	}

	return r.checkRelays(ctx, snap)
}

// checkFailures keeps the failures of the requests that ended within recentWindow.
func (r Reader) checkFailures(ctx context.Context, snap *snapshot) error {
	statuses := []int16{store.StatusFailed, store.StatusDeadLettered}
	start := snap.now.Add(-recentWindow)
	failures, err := r.Store.FailuresFor(ctx, r.Pool, r.Tenant, statuses, maxFailures, start)
	if err != nil {
		return err
	}

	for i, failure := range failures {
		if !failure.EndedAt.After(start) {
			// The failure counts because its fallback ended recently. But a redrive that reached back to it would
			// requeue failures that are not counted.
			failures[i].EndedAt = failure.FallbackEndedAt
			failures[i].Redrivable = false
		}
	}

	if err := r.markCovered(ctx, failures); err != nil {
		return err
	}

	snap.failures = failures
	return nil
}

// briefLock is how long a table lock is ignored. Vacuum and migrations take brief locks.
const briefLock = 200 * time.Millisecond

func (r Reader) checkWritable(ctx context.Context, snap *snapshot) error {
	var err error
	snap.database, err = r.Store.Writability(ctx, r.Pool)
	if err != nil {
		return err
	}

	snap.now = snap.database.Now
	if len(snap.database.Locked) == 0 {
		return nil
	}

	// Report a lock only if a second look also finds one.
	timing.Sleep(ctx, briefLock)
	snap.database, err = r.Store.Writability(ctx, r.Pool)
	return err
}
