package integration

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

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
