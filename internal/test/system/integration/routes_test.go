package integration

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// returning is a named provider whose every call returns err.
func returning(name string, err error) notifyq.ProviderConfig {
	return notifyq.ProviderConfig{Name: name, Provider: newCourier(func(context.Context, notifyq.Delivery) error { return err })}
}

func failover(providers ...notifyq.ProviderConfig) *notifyq.Route {
	return &notifyq.Route{Failover: providers}
}

func (b *bundle) routed(r *notifyq.Route) notifyq.WorkerConfig {
	cfg := b.config(nil)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Route: r}}
	return cfg
}

func atMostAttempts(n int) func(*notifyq.Notification) {
	return func(job *notifyq.Notification) { job.MaxAttempts = n }
}

func TestJobChangesProviderOnlyIfItWasNotAccepted(t *testing.T) {
	t.Parallel()
	const sent, dead = notifyq.StatusSent, notifyq.StatusDeadLettered
	for name, c := range map[string]struct {
		err        error
		duplicates bool
		status     notifyq.Status
		attempts   []string
	}{
		"credentials":    {notifyq.Misconfigured(errNo), false, sent, []string{"b"}},
		"503":            {notifyq.Rejected(errNo), false, sent, []string{"a", "b"}},
		"429":            {notifyq.SlowDown(errNo, time.Hour), false, sent, []string{"a", "b"}},
		"no connection":  {&net.OpError{Op: "dial", Err: errNo}, false, sent, []string{"a", "b"}},
		"500":            {notifyq.AmbiguousResponse(errNo), false, dead, []string{"a", "a"}},
		"500, opted in":  {notifyq.AmbiguousResponse(errNo), true, sent, []string{"a", "b"}},
		"unmarked error": {errNo, false, dead, []string{"a", "a"}},
		"full mailbox":   {notifyq.WithScope(notifyq.Rejected(errNo), notifyq.ScopeRecipient), true, dead, []string{"a", "a"}},
		"no mailbox":     {notifyq.Permanent(errNo), true, notifyq.StatusFailed, []string{"a"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			id := b.schedule(atMostAttempts(2))
			route := failover(returning("a", notifyq.WithCode(c.err, "E42")), returning("b", nil))
			route.AllowDuplicates = c.duplicates
			b.start(b.routed(route))
			job := b.await(id, c.status)
			var providers []string
			for _, a := range b.attempts(id) {
				providers = append(providers, a.Provider)
				require.Equal(t, map[string]string{"a": "E42"}[a.Provider], a.ErrorCode)
			}
			require.Equal(t, c.attempts, providers)
			require.Equal(t, providers[len(providers)-1], job.Provider)
			require.Equal(t, "E42", job.ErrorCode)
		})
	}
}

func TestJobWithOneAttemptFailsOver(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.start(b.routed(failover(returning("a", notifyq.Rejected(errNo)), returning("b", nil))))
	require.Equal(t, "b", b.await(b.schedule(atMostAttempts(1), parked), notifyq.StatusSent).Provider)
}

func TestJobStaysWithItsProviderAfterACrashAndARedrive(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(atMostAttempts(3))
	called := make(chan struct{})
	cfg := b.routed(failover(notifyq.ProviderConfig{Name: "a", Provider: newCourier(func(ctx context.Context, _ notifyq.Delivery) error {
		close(called)
		<-ctx.Done()
		return nil
	})}))
	cfg.ShutdownTimeout = time.Millisecond
	crashing := b.start(cfg)
	<-called
	require.ErrorIs(t, crashing.drain(), notifyq.ErrDrainTimeout)
	b.expireLeases(id)

	redrive := func() {
		_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
		require.NoError(t, err)
	}
	second := b.start(b.routed(failover(returning("b", nil), returning("a", notifyq.Rejected(errNo)))))
	b.await(id, notifyq.StatusDeadLettered)
	redrive()
	b.await(id, notifyq.StatusDeadLettered)
	require.Len(t, b.attempts(id), 6)
	for _, a := range b.attempts(id) {
		require.Equal(t, "a", a.Provider)
	}

	require.NoError(t, second.stop())
	b.start(b.routed(failover(returning("b", nil))))
	redrive()
	require.Equal(t, "b", b.await(id, notifyq.StatusSent).Provider, "its provider was removed")
}

func TestTenantsOwnAccountNeverFailsOver(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	route := failover(returning("shared", nil))
	route.Accounts = []notifyq.ProviderConfig{returning("good", nil), returning("broken", notifyq.Misconfigured(errNo))}
	route.AllowDuplicates, route.ForTenant = true, func(tenant string) string {
		if tenant == "panics" {
			panic("oh")
		}
		return tenant
	}
	b.start(b.routed(route))
	for _, tenant := range []string{"broken", "unknown", "panics"} {
		b.awaitJob(b.schedule(func(n *notifyq.Notification) { n.Tenant = tenant }), func(j notifyq.Job) bool { return j.LastError != "" })
	}
	for tenant, provider := range map[string]string{"": "shared", "good": "good"} {
		require.Equal(t, provider, b.await(b.schedule(func(n *notifyq.Notification) { n.Tenant = tenant }), notifyq.StatusSent).Provider)
	}
	b.awaitCircuits(3)
	require.Equal(t, 3, b.count("@notification_queue"))
	require.Zero(t, b.count("@channel_states where doubted_at is not null"))
}

func TestChannelIsFailingOnlyWhenAllItsProvidersAre(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	refused := notifyq.WithScope(notifyq.Misconfigured(errNo), notifyq.ScopeProvider)
	var down atomic.Bool
	b.start(b.routed(failover(returning("a", refused), notifyq.ProviderConfig{
		Name: "b", RatePerSecond: 100, RateShared: true,
		Provider: newCourier(func(context.Context, notifyq.Delivery) error {
			if down.Load() {
				return refused
			}
			return nil
		}),
	})))
	b.scheduleMany(20)
	b.awaitCount(notifyq.StatusSent, 20)
	var open []notifyq.Hold
	require.Eventually(t, func() bool {
		b.await(b.schedule(), notifyq.StatusSent) // a circuit without jobs closes after ten seconds
		open = b.openCircuits()
		return len(open) == 1
	}, patience, poll)
	hold := open[0]
	require.Equal(t, "a", hold.Provider)
	require.True(t, hold.FailedOver)
	require.Zero(t, b.count("@channel_states where doubted_at is not null"))

	down.Store(true)
	b.scheduleMany(20)
	require.Eventually(t, func() bool {
		return !slices.ContainsFunc(b.awaitCircuits(2), func(h notifyq.Hold) bool { return h.FailedOver })
	}, time.Minute, 10*time.Millisecond)
	require.Equal(t, 1, b.count("@channel_states where doubted_at is not null"))
}

func TestInvalidRouteNamesItsField(t *testing.T) {
	t.Parallel()
	b, a := newBundle(t), returning("a", nil)
	for want, route := range map[string]*notifyq.Route{
		"Route.Failover":       {},
		"Failover[0].Name":     failover(returning("a@b", nil)),
		"Failover[1].Name":     failover(a, a),
		"Failover[1].Provider": failover(a, notifyq.ProviderConfig{Name: "b"}),
		"Failover[0].Route":    failover(notifyq.ProviderConfig{Name: "b", Route: failover(a)}),
		"Route.Accounts":       {Failover: []notifyq.ProviderConfig{a}, Accounts: []notifyq.ProviderConfig{a}},
	} {
		_, err := notifyq.NewWorker(b.Pool, b.routed(route))
		require.ErrorContains(t, err, want)
	}
}

// lookingUp returns a route whose accounts come from find.
func lookingUp(find func(tenant string) notifyq.Provider, shared ...notifyq.ProviderConfig) *notifyq.Route {
	return &notifyq.Route{
		Failover: shared,
		LookUp:   func(_ context.Context, tenant string) (notifyq.Provider, error) { return find(tenant), nil },
	}
}

func jobOfTenant(tenant string, priority notifyq.Priority) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) {
		n.Tenant = tenant
		n.Priority = priority
	}
}

func TestSilentAccountDelaysNoOtherTenant(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"fixed", "looked up"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)

			var hanging atomic.Int32
			answer := make(chan struct{})
			defer close(answer)
			silent := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
				hanging.Add(1)
				<-answer
				return notifyq.Receipt{}, nil
			})

			accounts := map[string]notifyq.Provider{"silent": silent, "good": returning("", nil).Provider}
			route := lookingUp(func(tenant string) notifyq.Provider { return accounts[tenant] }, returning("shared", nil))
			slots := 3
			if kind == "fixed" {
				slots = 7
				route.LookUp = nil
				route.Accounts = []notifyq.ProviderConfig{{Name: "silent", Provider: silent}, returning("good", nil)}
				route.ForTenant = func(tenant string) string { return strings.TrimPrefix(tenant, "plain") }
			}

			b.scheduleMany(30, jobOfTenant("silent", notifyq.PriorityNormal))
			b.schedule(jobOfTenant("silent", notifyq.PriorityHigh))

			cfg := b.config(nil)
			cfg.Concurrency = 10
			cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Route: route, Timeout: time.Hour}}
			b.start(cfg)
			require.Eventually(t, func() bool { return int(hanging.Load()) >= slots }, patience, poll)

			for _, tenant := range []string{"", "plain", "good"} {
				for _, priority := range []notifyq.Priority{notifyq.PriorityLow, notifyq.PriorityHigh} {
					b.await(b.schedule(jobOfTenant(tenant, priority)), notifyq.StatusSent)
				}
			}
			require.EqualValues(t, slots, hanging.Load())
		})
	}
}

func TestWrongPasswordsHoldOnlyTheirTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	refused := returning("", notifyq.WithScope(notifyq.Misconfigured(errNo), notifyq.ScopeProvider)).Provider
	route := lookingUp(func(tenant string) notifyq.Provider {
		if tenant == "good" {
			return returning("", nil).Provider
		}
		return refused
	}, returning("shared", nil))
	b.start(b.routed(route))

	for _, tenant := range []string{"a", "b", "c", "d"} {
		b.scheduleMany(5, jobOfTenant(tenant, notifyq.PriorityHigh))
	}
	for _, hold := range b.awaitCircuits(4) {
		require.False(t, hold.AllTenants)
	}

	job := b.await(b.schedule(jobOfTenant("good", notifyq.PriorityHigh)), notifyq.StatusSent)
	require.Equal(t, "_tenant", job.Provider)
	require.Equal(t, 20, b.count("@notification_queue"), "a broken account never uses the shared provider")
	require.Zero(t, b.count("@holds where kind in (3, 5) or wide"))
}

func TestJobsWaitWhileTheirLookupFails(t *testing.T) {
	t.Parallel()
	b := newBundle(t)

	var repaired atomic.Bool
	route := failover(returning("shared", nil))
	route.Accounts = []notifyq.ProviderConfig{returning("fixed", nil)}
	route.ForTenant = func(tenant string) string { return map[string]string{"named": "fixed"}[tenant] }
	route.LookUp = func(context.Context, string) (notifyq.Provider, error) {
		if repaired.Load() {
			return returning("", nil).Provider, nil
		}
		return nil, errors.New("password canary")
	}
	b.start(b.routed(route))

	id := b.schedule(jobOfTenant("acme", notifyq.PriorityNormal), atMostAttempts(1))
	waiting := b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" })
	require.Equal(t, "lookup_failed", waiting.ErrorCode)
	require.Equal(t, "fixed", b.await(b.schedule(jobOfTenant("named", notifyq.PriorityNormal)), notifyq.StatusSent).Provider)
	require.Equal(t, "shared", b.await(b.schedule(), notifyq.StatusSent).Provider)

	repaired.Store(true)
	require.Equal(t, "_tenant", b.await(id, notifyq.StatusSent).Provider)
	require.Contains(t, b.logs.written(), "worker.lookup_failed")
	require.NotContains(t, b.logs.written()+waiting.LastError, "canary")
}

func TestFallbackWithoutAProviderLeavesItsPrimary(t *testing.T) {
	t.Parallel()
	for code, lookupErr := range map[string]error{"lookup_failed": errNo, "no_account": nil} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.start(b.routed(&notifyq.Route{
				LookUp: func(context.Context, string) (notifyq.Provider, error) { return nil, lookupErr },
			}))

			// No worker serves the primary yet, so it misses its deadline.
			primary := b.schedule(jobOfTenant("acme", notifyq.PriorityNormal), asSMSOrEmail, func(n *notifyq.Notification) {
				n.Fallback.After = time.Millisecond
			})
			b.awaitJob(b.job(primary).FallbackID, func(j notifyq.Job) bool { return j.ErrorCode == code })
			require.Equal(t, notifyq.StatusPending, b.job(primary).Status)

			b.start(b.fallbackConfig(nil))
			b.await(primary, notifyq.StatusSent)
			if lookupErr != nil {
				require.Equal(t, notifyq.ReasonFallbackUnused, b.await(b.job(primary).FallbackID, notifyq.StatusCancelled).Reason)
			}
		})
	}
}

func TestChannelWithoutASharedProviderUsesANewAccountAtOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)

	var connected atomic.Bool
	b.start(b.routed(lookingUp(func(string) notifyq.Provider {
		if connected.Load() {
			return returning("", nil).Provider
		}
		return nil
	})))

	for _, tenant := range []string{"", "acme"} {
		require.Equal(t, "no_account", b.await(b.schedule(jobOfTenant(tenant, notifyq.PriorityNormal)), notifyq.StatusFailed).ErrorCode)
	}

	connected.Store(true)
	b.await(b.schedule(jobOfTenant("acme", notifyq.PriorityNormal)), notifyq.StatusSent)
}

func TestJobThatAnAccountMayHaveSentNeverUsesTheSharedProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	shared := returning("shared", nil)

	unclear := returning("", notifyq.RetryAfter(notifyq.AmbiguousResponse(errNo), time.Hour)).Provider
	first := b.start(b.routed(lookingUp(func(string) notifyq.Provider { return unclear }, shared)))
	id := b.schedule(jobOfTenant("acme", notifyq.PriorityNormal))
	b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" })
	require.NoError(t, first.stop())

	b.exec(`update @notification_queue set next_attempt_at = now()`)
	b.start(b.routed(lookingUp(func(string) notifyq.Provider { return nil }, shared)))
	require.Equal(t, notifyq.ReasonAmbiguous, b.await(id, notifyq.StatusDeadLettered).Reason)

	_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, "shared", b.await(id, notifyq.StatusSent).Provider)
}

func TestJobInDoubtFromBeforeTheRouteStaysWithItsTenantsProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	first := b.start(b.config(returning("", notifyq.RetryAfter(notifyq.AmbiguousResponse(errNo), time.Hour)).Provider))

	own := b.schedule(jobOfTenant("acme", notifyq.PriorityNormal))
	plain := b.schedule(jobOfTenant("plain", notifyq.PriorityNormal))
	for _, id := range []uuid.UUID{own, plain} {
		b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" })
	}
	require.NoError(t, first.stop())

	b.exec(`update @notification_queue set next_attempt_at = now()`)
	accounts := map[string]notifyq.Provider{"acme": returning("", nil).Provider}
	find := func(tenant string) notifyq.Provider { return accounts[tenant] }
	b.start(b.routed(lookingUp(find, returning("a", notifyq.Rejected(errNo)), returning("b", nil))))

	require.Equal(t, "_tenant", b.await(own, notifyq.StatusSent).Provider)
	require.Equal(t, "a", b.await(plain, notifyq.StatusDeadLettered).Provider)
}

// declaringProvider reports the time that its calls have, and when it is closed.
type declaringProvider struct {
	timeLeft chan time.Duration
	closed   chan struct{}
}

func (declaringProvider) DefaultTimeout() time.Duration { return 30 * time.Minute }

func (p declaringProvider) CloseIdleConnections() {
	select {
	case p.closed <- struct{}{}:
	default:
	}
}

func (p declaringProvider) Deliver(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
	deadline, _ := ctx.Deadline()
	p.timeLeft <- time.Until(deadline)
	return notifyq.Receipt{}, nil
}

func TestLookedUpProviderKeepsItsTimeoutAndIsClosed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	own := declaringProvider{timeLeft: make(chan time.Duration, 1), closed: make(chan struct{}, 1)}
	worker := b.start(b.routed(lookingUp(func(string) notifyq.Provider { return own })))

	b.await(b.schedule(jobOfTenant("acme", notifyq.PriorityNormal)), notifyq.StatusSent)
	require.Greater(t, <-own.timeLeft, 20*time.Minute)

	require.NoError(t, worker.stop())
	require.Len(t, own.closed, 1)
}

func TestRouteWithALookupIsValidated(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	none := lookingUp(func(string) notifyq.Provider { return nil }).LookUp
	shared := []notifyq.ProviderConfig{returning("shared", nil)}

	for _, c := range []struct {
		route notifyq.Route
		field string
	}{
		{route: notifyq.Route{}, field: "Failover"},
		{route: notifyq.Route{Failover: shared, LookUpConcurrency: 2}, field: "LookUpConcurrency"},
		{route: notifyq.Route{LookUp: none, LookUpConcurrency: -1}, field: "LookUpConcurrency"},
		{route: notifyq.Route{LookUp: none, Failover: []notifyq.ProviderConfig{returning("_tenant", nil)}}, field: "Failover[0].Name"},
	} {
		_, err := notifyq.NewWorker(b.Pool, b.routed(&c.route))
		requireInvalid(t, err, "Providers[EMAIL].Route."+c.field)
	}
}

func TestAtMostOnceJobDoesNotRelyOnAnAccountToDeduplicate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	gateway := returning("", notifyq.RetryAfter(notifyq.AmbiguousResponse(errNo), 0)).Provider
	b.start(b.routed(lookingUp(func(string) notifyq.Provider { return gateway })))

	id := b.schedule(jobOfTenant("acme", notifyq.PriorityNormal), parked)
	require.Equal(t, notifyq.ReasonAmbiguous, b.await(id, notifyq.StatusDeadLettered).Reason)
	require.Len(t, b.attempts(id), 1)
}
