package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

// acmeRoute gives the tenant acme its own account. All others use the shared provider.
func acmeRoute(account notifyq.Provider) *notifyq.Route {
	route := failover(returning("shared", nil))
	route.LookUp = func(_ context.Context, tenant string) (notifyq.Provider, error) {
		if tenant != "acme" {
			return nil, nil
		}
		return account, nil
	}
	return route
}

// startRouted also returns the worker, for its counters.
func (b *bundle) startRouted(route *notifyq.Route) *notifyq.Worker {
	b.t.Helper()
	cfg := b.routed(route)
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: route, Timeout: patience}

	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	b.startRun(worker.Run)
	return worker
}

// scheduleSpread schedules jobs for recipients in different domains, so that a failure concerns the whole tenant.
func (b *bundle) scheduleSpread(tenant string, n int, edit ...func(*notifyq.Notification)) []uuid.UUID {
	b.t.Helper()
	spread := func(job *notifyq.Notification) { job.Recipient = "u@" + job.IdempotencyKey + ".test" }
	return b.scheduleMany(n, append(edit, ownedBy(tenant), spread)...)
}

// awaitProblem waits for a problem with the given code, and returns it.
func (b *bundle) awaitProblem(c *notifyq.Client, code notifyq.ProblemCode) notifyq.Problem {
	b.t.Helper()
	var problem notifyq.Problem
	require.Eventually(b.t, func() bool {
		h, err := c.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
		require.NoError(b.t, err)
		require.NotContains(b.t, fmt.Sprint(h.Problems), "_tenant")

		i := slices.IndexFunc(h.Problems, func(p notifyq.Problem) bool { return p.Code == code })
		if i >= 0 {
			problem = h.Problems[i]
		}
		return i >= 0
	}, patience, poll, code)
	return problem
}

// awaitCause waits until a job's first cause has one of the codes, and returns that cause.
func (b *bundle) awaitCause(c *notifyq.Client, id uuid.UUID, codes ...notifyq.CauseCode) notifyq.Cause {
	b.t.Helper()
	var cause notifyq.Cause
	require.Eventually(b.t, func() bool {
		why, err := c.Explain(b.t.Context(), id)
		require.NoError(b.t, err)

		cause = why.Causes[0]
		return slices.Contains(codes, cause.Code)
	}, patience, poll, codes)
	return cause
}

// requireOperatorUndisturbed checks the operator's report, and the values that the alerts watch.
func (b *bundle) requireOperatorUndisturbed(worker *notifyq.Worker) {
	b.t.Helper()
	for _, channel := range b.health(b.client).Channels {
		require.Zero(b.t, channel.Lag)
		require.Zero(b.t, channel.DoubtedAt)
	}
	b.health(b.client.ForTenant("bolt"))

	stats, err := b.client.Stats(b.t.Context())
	require.NoError(b.t, err)
	require.Zero(b.t, stats.QueueLag)

	counts := worker.Stats()
	require.Zero(b.t, counts.Released+counts.Retried+counts.Failed+counts.DeadLettered+counts.IsolatedFailures, "%+v", counts)
	require.False(b.t, counts.Doubted[notifyq.ChannelEmail])
}

// ageBacklog makes the jobs that have not been called an hour late.
func (b *bundle) ageBacklog() {
	b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour' where provider is null`)
}

// expireBacklog waits until the jobs that have not been called have expired.
func (b *bundle) expireBacklog() {
	b.t.Helper()
	b.exec(`update @notification_queue set expires_at = now() where provider is null`)
	require.Eventually(b.t, func() bool { return b.count(`@notification_queue where expires_at is not null`) == 0 }, patience, poll)
}

func TestAccountWithAnOpenCircuitConcernsOnlyItsTenant(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]error{
		"login":      notifyq.Misconfigured(errors.New("535 wrong password")),
		"connection": errors.New("connection refused"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			acme := b.client.ForTenant("acme")
			worker := b.startRouted(acmeRoute(failing(refusal)))

			b.scheduleSpread("acme", 30, atMostAttempts(100))
			require.Eventually(t, func() bool {
				return slices.ContainsFunc(b.openCircuits(), func(h notifyq.Hold) bool { return h.Scope == notifyq.ScopeTenant })
			}, patience, poll, "the operator can still see the hold")

			problem := b.awaitProblem(acme, notifyqtype.ProblemJobsHeld)
			require.Contains(t, problem.Text, "on its own account")
			require.Contains(t, problem.Do, "account's address and credentials")

			waiting := b.scheduleSpread("acme", 30)
			cause := b.awaitCause(acme, waiting[10], notifyqtype.CauseCircuitOpen)
			require.Contains(t, cause.Text, "on its own account")
			require.Equal(t, problem.Do, cause.Do)

			b.ageBacklog()
			require.Contains(t, b.awaitProblem(acme, notifyqtype.ProblemChannelLagging).Text, "own account")
			b.requireOperatorUndisturbed(worker)

			b.expireBacklog()
			require.Contains(t, b.awaitProblem(acme, notifyqtype.ProblemJobsFailed).Text, "own account")
			b.requireOperatorUndisturbed(worker)
			require.Positive(t, worker.Stats().AccountFailures)
		})
	}
}

func TestSilentAccountConcernsOnlyItsTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	acme := b.client.ForTenant("acme")
	account, results := held()
	defer close(results)
	worker := b.startRouted(acmeRoute(account))

	called := b.scheduleSpread("acme", 3)
	<-account.started
	<-account.started
	<-account.started
	b.exec(`update @notification_queue set locked_at = now() - interval '1 hour', started_at = now() - interval '1 hour'`)
	waiting := b.scheduleSpread("acme", 20)
	b.ageBacklog()

	for _, code := range []notifyq.ProblemCode{notifyqtype.ProblemJobsStalled, notifyqtype.ProblemChannelLagging} {
		problem := b.awaitProblem(acme, code)
		require.Contains(t, problem.Text, "own account")
		require.Contains(t, problem.Do, "its server is responding")
	}
	for id, code := range map[uuid.UUID]notifyq.CauseCode{called[0]: notifyqtype.CauseDelivering, waiting[10]: notifyqtype.CauseBehind} {
		cause := b.awaitCause(acme, id, code)
		require.Contains(t, cause.Text, "own account")
		require.Contains(t, cause.Do, "its server is responding")
	}
	b.requireOperatorUndisturbed(worker)

	b.expireBacklog()
	require.Contains(t, b.awaitCause(acme, waiting[10], notifyqtype.CauseFailed).Text, "own account")
	b.requireOperatorUndisturbed(worker)
}

func TestJobsThatAnAccountEndsConcernOnlyItsTenant(t *testing.T) {
	t.Parallel()
	for status, err := range map[notifyq.Status]error{
		notifyq.StatusFailed:       notifyq.Permanent(errors.New("550 relaying denied")),
		notifyq.StatusDeadLettered: errors.New("451 try later"),
	} {
		t.Run(string(status), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			acme := b.client.ForTenant("acme")
			worker := b.startRouted(acmeRoute(failing(err)))

			ids := b.scheduleSpread("acme", 3, atMostAttempts(1))
			require.Eventually(t, func() bool { return worker.Stats().AccountFailures == 3 }, patience, poll)
			b.awaitCount(status, 3)

			require.Contains(t, b.awaitProblem(acme, notifyqtype.ProblemJobsFailed).Text, "own account")
			require.Contains(t, b.awaitProblem(acme, notifyqtype.ProblemChannelFailing).Text, "own account")
			require.Contains(t, b.awaitCause(acme, ids[0], notifyqtype.CauseFailed, notifyqtype.CauseDeadLettered).Text, "own account")
			b.requireOperatorUndisturbed(worker)

			failures, err := b.client.Failures(t.Context(), notifyq.FailuresParams{})
			require.NoError(t, err)
			require.Equal(t, 3, failures.LookedAt, "the operator can still see them")
		})
	}
}

// callAccount makes jobs look as if a worker had been calling their tenant's account for the given time.
func (b *bundle) callAccount(since time.Duration, ids ...uuid.UUID) {
	b.t.Helper()
	b.hold(ids...)
	b.exec(`update @notification_queue set provider = '_tenant', started_at = now() - $2::interval where id = any($1)`, ids, since)
}

func TestSilentAccountHidesNoOtherDelay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.callAccount(time.Minute, b.scheduleSpread("acme", 3)[0])
	b.ageBacklog()
	b.health(b.client)

	// The account of bolt responds, so its jobs are waiting for slots.
	b.callAccount(-time.Hour, b.scheduleSpread("bolt", 3)[0])
	b.ageBacklog()
	b.health(b.client, "critical channel_lagging")
	require.NotContains(t, b.health(b.client.ForTenant("bolt"), "critical channel_lagging").Problems[0].Text, "own account")

	b.exec(`update @notification_queue set expires_at = now() where status = 0`)
	expired, _, err := b.store.Expire(t.Context(), b.Pool, 100, false)
	require.NoError(t, err)
	require.Len(t, expired.IDs, 4)
	require.Equal(t, 2, expired.OnAccounts)
	require.Equal(t, 2, b.health(b.client, "warning jobs_failed").Problems[0].Count)

	// A crashed worker is not the account's fault.
	b.exec(`update @notification_queue set leased_until = now() - interval '1 hour' where tenant = 'acme'`)
	b.health(b.client, "warning jobs_stalled", "warning jobs_failed")
}

func TestJobsExpireAfterTheCallsThatHeldThemUp(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	ids := b.scheduleSpread("acme", 3)
	b.end(notifyq.StatusFailed, "expired", ids[0])
	b.exec(`update @notification_outcomes set provider = '_tenant'`)

	b.exec(`update @notification_queue set expires_at = now()`)
	expired, _, err := b.store.Expire(t.Context(), b.Pool, 100, false)
	require.NoError(t, err)
	require.Equal(t, 2, expired.OnAccounts)
	b.health(b.client)

	b.scheduleSpread("acme", 1)
	b.exec(`update @notification_queue set expires_at = now()`)
	expired, _, err = b.store.Expire(t.Context(), b.Pool, 100, false)
	require.NoError(t, err)
	require.Len(t, expired.IDs, 1)
	require.Zero(t, expired.OnAccounts, "this job became due after the account's last failure")
}

func TestSharedOutageShowsBesideManyFailingAccounts(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.callAccount(-time.Hour, b.scheduleSpread("acme", 1)...)
	waiting := b.scheduleSpread("acme", 1)

	const insertHolds = `insert into @holds (channel, open, kind, tenant, destination, recipient, provider, cause, wide, job_id,
		since, probe_at, retry_at, expires_at) select 'EMAIL', true, $1, $2::text || i, $3, 0, $4, 'failing', false, gen_random_uuid(),
		now(), now(), now(), now() + interval '1 hour' from generate_series(1, $5::int) i`
	b.exec(insertHolds, 4, "t", "", "_tenant", 1001)
	b.exec(insertHolds, 2, "bolt", "a.test", "shared", 1)
	b.sentByAccount("healthy", 1)

	require.Equal(t, "bolt1", b.health(b.client, "warning jobs_held").Problems[0].Tenant)
	require.Equal(t, "shared", b.openCircuits()[0].Provider)
	b.scheduleSpread("t999", 1)
	b.health(b.client.ForTenant("t999"), "warning jobs_held")

	b.exec(`update @holds set kind = 5, tenant = '', destination = '' where provider = 'shared'`)
	b.health(b.client, "warning jobs_held")
	b.health(b.client.ForTenant("acme"))
	b.awaitCause(b.client.ForTenant("acme"), waiting[0], notifyqtype.CauseNext)
}

func TestFailingLookupConcernsTheOperator(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	acme := b.client.ForTenant("acme")
	route := failover(returning("shared", nil))
	route.LookUp = func(context.Context, string) (notifyq.Provider, error) { return nil, errors.New("no such table") }
	b.startRouted(route)

	ids := b.scheduleSpread("acme", 5)
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(b.openCircuits(), func(h notifyq.Hold) bool { return h.Cause == "lookup_failed" })
	}, patience, poll, "an alert watches this cause")

	const advice = `Route\.LookUp.*worker\.lookup_failed`
	for _, c := range []*notifyq.Client{b.client, acme} {
		problem := b.awaitProblem(c, notifyqtype.ProblemJobsHeld)
		require.Contains(t, problem.Text, "cannot be looked up")
		require.Regexp(t, advice, problem.Do)
		require.Regexp(t, advice, b.awaitCause(c, ids[4], notifyqtype.CauseCircuitOpen).Do)
	}
	b.health(b.client.ForTenant("bolt"))
}

func TestWorkerWithoutLookUpConcernsTheOperator(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]notifyq.ProviderConfig{
		"route":    {Route: failover(returning("shared", nil))},
		"provider": returning("", nil),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.startRouted(acmeRoute(accepting()))

			cfg := b.config(nil)
			cfg.Providers[notifyq.ChannelEmail] = other
			b.start(cfg)

			require.Eventually(t, func() bool {
				h, err := b.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
				require.NoError(t, err)
				return slices.ContainsFunc(h.Problems, func(p notifyq.Problem) bool {
					return p.Code == notifyqtype.ProblemSettingsDiffer && strings.Contains(p.Text, "LookUp")
				})
			}, patience, poll)
		})
	}
}

func TestMissingAccountConcernsTheOperator(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	route := acmeRoute(accepting())
	route.Failover = nil
	worker := b.startRouted(route)

	b.scheduleSpread("bolt", 1)
	require.Eventually(t, func() bool { return worker.Stats().Failed == 1 }, patience, poll)
	require.Contains(t, b.health(b.client, "warning jobs_failed").Problems[0].Error, "has no account")

	b.scheduleSpread("acme", 2)
	require.Eventually(t, func() bool { return worker.Stats().AccountSent == 2 }, patience, poll)
	require.EqualValues(t, 1, worker.Stats().NoAccount)
}

// sentByAccount returns jobs that the tenant's own account has sent.
func (b *bundle) sentByAccount(tenant string, n int) []uuid.UUID {
	b.t.Helper()
	ids := b.sentMail(n, ownedBy(tenant))
	b.exec(`update @notification_outcomes set provider = '_tenant' where id = any($1)`, ids)
	return ids
}

func TestOutageOfAllAccountsConcernsTheOperator(t *testing.T) {
	t.Parallel()
	for name, attempts := range map[string]int{"retrying": 100, "dead-lettered": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			route := failover(returning("shared", nil))
			route.LookUp = func(context.Context, string) (notifyq.Provider, error) {
				return failing(errors.New("connection refused")), nil
			}
			b.sentByAccount("t0", 1)
			b.startRouted(route)
			require.Eventually(t, func() bool { return b.count("@workers") == 1 }, patience, poll)

			for i := range 10 {
				b.scheduleSpread(fmt.Sprint("t", i), 1, atMostAttempts(attempts))
			}
			require.Eventually(t, func() bool {
				return one[int](b, `select count(distinct id)::int from @notification_attempts`) == 10
			}, patience, poll)

			require.Contains(t, b.health(b.client, "warning channel_failing").Problems[0].Text, "10 tenants")
			b.health(b.client.ForTenant("bolt"))
		})
	}
}

func TestRefusedAddressesAreNoOutageOfAccounts(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	route := failover(returning("shared", nil))
	route.LookUp = func(context.Context, string) (notifyq.Provider, error) {
		return failing(notifyq.Permanent(errors.New("no such mailbox"))), nil
	}
	b.startRouted(route)
	require.Eventually(t, func() bool { return b.count("@workers") == 1 }, patience, poll)

	for i := range 10 {
		b.await(b.schedule(ownedBy(fmt.Sprint("t", i))), notifyq.StatusFailed)
	}
	b.health(b.client)
}

func TestAccountsThatRefuseEveryMailConcernTheOperator(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	route := failover(returning("shared", nil))
	route.LookUp = func(_ context.Context, tenant string) (notifyq.Provider, error) {
		if tenant == "acme" {
			return returning("own", nil).Provider, nil
		}
		return failing(notifyq.Permanent(errors.New("554 message rejected"))), nil
	}
	b.startRouted(route)
	require.Eventually(t, func() bool { return b.count("@workers") == 1 }, patience, poll)

	for i := range 40 {
		b.schedule(ownedBy(fmt.Sprint("t", i)))
	}
	require.Eventually(t, func() bool { return b.count("@notification_outcomes") == 40 }, patience, poll)

	health := b.health(b.client, "warning channel_failing")
	require.Contains(t, health.Problems[0].Text, "40 tenants")
	require.Equal(t, 40, health.Channels[0].AccountsDown)
	b.health(b.client.ForTenant("bolt"))

	b.await(b.schedule(ownedBy("acme")), notifyq.StatusSent)
	b.health(b.client)
}

func TestOutageOfAccountsNeedsTenThatBeginTogetherAndNoSuccess(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.exec(`insert into @holds (channel, open, kind, tenant, destination, recipient, provider, cause, wide, job_id,
		since, probe_at, retry_at, expires_at) select 'EMAIL', true, 4, 't' || i, '', 0, '_tenant', 'failing', false, gen_random_uuid(),
		now() - interval '2 hours' + i * interval '100 seconds', now(), now(), now() + interval '1 hour' from generate_series(0, 9) i`)
	b.sentMail(1, ownedBy("bolt"))
	b.health(b.client) // no worker has Route.LookUp, so accounts are not checked

	b.exec(`update @workers set known_rules = 16384`)
	b.health(b.client, "warning channel_failing")

	b.exec(`update @holds set since = since - interval '1 second' where tenant = 't0'`)
	b.health(b.client)

	b.exec(`update @holds set since = now() - interval '1 minute'`)
	b.health(b.client, "warning channel_failing")

	// An open connection outlasts the firewall change, so one account is cut off later.
	b.sentByAccount("t0", 1)
	b.health(b.client)
	b.exec(`update @holds set since = now() where tenant = 't0'`)
	b.health(b.client, "warning channel_failing")

	b.sentByAccount("acme", 1)
	b.health(b.client)
}

func TestAccountsSuccessesOutweighOnlyMissingAccounts(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	ids := b.scheduleSpread("bolt", 12)
	b.end(notifyq.StatusFailed, "permanent", ids...)
	b.exec(`update @notification_outcomes set provider = '_tenant', error_code = 'no_account'`)
	b.health(b.client, "critical channel_failing", "warning jobs_failed")

	b.sentByAccount("acme", 100)
	b.health(b.client, "warning jobs_failed")
	b.health(b.client.ForTenant("bolt"), "critical channel_failing", "warning jobs_failed")

	b.exec(`update @notification_outcomes set provider = 'shared', error_code = null where id = any($1)`, ids)
	b.health(b.client, "critical channel_failing", "warning jobs_failed")
}

func TestFallbacksOfMissingAccountsHideNoSharedOutage(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.end(notifyq.StatusFailed, "permanent", b.scheduleSpread("bolt", 12)...)
	b.exec(`update @notification_outcomes set provider = '_tenant', error_code = 'no_account'`)
	b.exec(`update @notifications set fallback_id = gen_random_uuid(), fallback_state = 'started'`)
	b.sentByAccount("acme", 20)

	b.end(notifyq.StatusFailed, "permanent", b.scheduleSpread("dune", 12)...)
	b.health(b.client, "critical channel_failing", "warning jobs_failed")
}

func TestReportsOnAnAccountConcernOnlyItsTenant(t *testing.T) {
	t.Parallel()
	for kind, problem := range map[notifyq.ReportKind]string{
		notifyq.ReportBounced:    "critical bounce_rate",
		notifyq.ReportComplained: "critical complaint_rate",
	} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.idleWorker()
			shared := b.sentMail(20, ownedBy("acme"))
			own := b.sentByAccount("acme", 30)

			b.reportEach(kind, append(own[:15], shared[0])...)
			b.health(b.client.ForTenant("acme"), problem)
			reports := b.health(b.client).Channels[0].Reports
			require.Equal(t, 16, reports.Bounced+reports.Complained, "the channel's counts include accounts")

			b.reportEach(kind, shared[1:10]...)
			require.Contains(t, b.health(b.client, problem).Problems[0].Text, "10 of 20 sent")

			for _, table := range []string{"@report_counts", "@bounce_counts"} {
				require.Equal(t, 15, one[int](b, `select sum(account_bounced + account_complained)::int from `+table))
			}
		})
	}
}
