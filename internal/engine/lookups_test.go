package engine

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// lookupTest runs the lookups of an engine that has no jobs. It must be inside a synctest bubble.
type lookupTest struct {
	*Engine
	t *testing.T
}

func newLookupTest(t *testing.T, lookUp func(ctx context.Context, tenant string) (*Account, error)) lookupTest {
	route := &Route{
		Failover: []ProviderConfig{{Name: "shared", Concurrency: 10}},
		LookUp:   lookUp,
		LookedUp: ProviderConfig{Concurrency: 3},
	}

	return lookupTest{t: t, Engine: New(Config{
		Logger:      slog.New(slog.DiscardHandler),
		Channels:    []ChannelConfig{{Channel: "EMAIL", Concurrency: 10, Route: route}},
		Concurrency: 10,
		BatchSize:   100,
		Lease:       time.Minute,
	})}
}

// peek returns where a tenant's jobs would go now: to a provider's name, or "pending" or "failing".
func (l lookupTest) peek(tenant string) string {
	l.jobs.mu.Lock()
	defer l.jobs.mu.Unlock()

	ch := l.jobs.channels[0]
	providers, _ := ch.eligibleProviders(store.Partition{Tenant: tenant}, time.Now())
	switch {
	case ch.isPending(providers[0]):
		return "pending"
	case providers[0].Name == "":
		return "failing"
	}
	return providers[0].Name
}

// settle does the claimer's work.
func (l lookupTest) settle() {
	l.jobs.tick(time.Now())
	l.claimer.runLookups(l.t.Context())
	synctest.Wait()
}

// route is like peek, but lets a quick lookup finish first.
func (l lookupTest) route(tenant string) string {
	l.peek(tenant)
	l.settle()
	return l.peek(tenant)
}

func TestAChangedAccountAppliesWithinAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls, closed atomic.Int32
		var connected, broken bool
		l := newLookupTest(t, func(context.Context, string) (account *Account, err error) {
			calls.Add(1)
			if broken {
				return nil, errors.New("down")
			}
			if connected {
				account = &Account{Close: func() { closed.Add(1) }}
			}
			return account, nil
		})

		require.Equal(t, "shared", l.route(""))
		require.Zero(t, calls.Load())
		require.Equal(t, "shared", l.route("acme"))

		connected = true
		time.Sleep(24 * time.Second)
		require.Equal(t, "shared", l.route("acme"))
		require.EqualValues(t, 1, calls.Load())

		time.Sleep(time.Second)
		require.Equal(t, "shared", l.peek("acme"), "a refresh delays nothing")
		require.Equal(t, store.TenantAccount, l.route("acme"))

		broken = true
		time.Sleep(49 * time.Second)
		require.Equal(t, store.TenantAccount, l.route("acme"))
		time.Sleep(time.Second)
		require.Equal(t, "failing", l.route("acme"))

		time.Sleep(time.Minute)
		l.settle()
		require.EqualValues(t, 1, closed.Load())

		broken = false
		require.Equal(t, "pending", l.peek("acme"), "an old failure says nothing")
		require.Equal(t, store.TenantAccount, l.route("acme"))
	})
}

func TestABadLookupDelaysOnlyItsTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		unblock := make(chan struct{})
		defer close(unblock)

		var stuck atomic.Int32
		l := newLookupTest(t, func(_ context.Context, tenant string) (account *Account, err error) {
			switch tenant {
			case "panics":
				panic("oh")
			case "exits":
				runtime.Goexit()
			case "good":
			default:
				stuck.Add(1)
				<-unblock
			}
			return account, nil
		})

		require.Equal(t, "failing", l.route("panics"))
		require.Equal(t, "failing", l.route("exits"))

		for i := range 2 * maxQuickLookups {
			require.Equal(t, "pending", l.route(strconv.Itoa(i)))
		}
		require.EqualValues(t, maxQuickLookups, stuck.Load())

		time.Sleep(quickLookup / 2)
		require.Equal(t, "pending", l.route("good"), "the calls may be waiting for a connection")

		time.Sleep(quickLookup / 2)
		synctest.Wait()
		require.Equal(t, "shared", l.route("good"))

		time.Sleep(time.Minute)
		require.Equal(t, "failing", l.route("0"))
		require.EqualValues(t, maxQuickLookups, stuck.Load(), "a tenant has one call at a time")
	})
}

func TestADroppedAccountIsClosedAfterItsLastCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var closed atomic.Int32
		l := newLookupTest(t, func(context.Context, string) (*Account, error) {
			return &Account{Timeout: time.Hour, Close: func() { closed.Add(1) }}, nil
		})
		l.launch = func(*Job) {}

		l.route("acme")
		jobs := tenantJobs(5, "EMAIL", "acme", normal)
		l.jobs.put(jobs, time.Now())
		running := startAll(l.jobs, time.Now())
		require.Len(t, running, 3)
		require.Equal(t, time.Hour, running[0].timeout())

		time.Sleep(refreshAccountAfter)
		l.route("acme")
		for _, j := range running {
			l.settle()
			require.Zero(t, closed.Load())
			l.jobs.finishStarting(j)
		}

		l.settle()
		require.EqualValues(t, 1, closed.Load())
		l.claimer.closeAccounts(t.Context())
		require.EqualValues(t, 2, closed.Load())
	})
}

func TestTheCacheOfAccountsIsBounded(t *testing.T) {
	t.Parallel()
	cache := &lookups{byTenant: make(map[string]*lookup)}
	now := time.Now()
	for i := range maxLookedUpTenants + 100 {
		cache.finish(cache.entry(strconv.Itoa(i)), &Account{}, nil, now, now)
	}

	cache.sweep(now)
	require.Len(t, cache.byTenant, maxLookedUpTenants)
	require.Len(t, cache.unused, 100)
}

func TestJobsWithoutAProviderUseNoneOfTheChannelsRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLookupTest(t, func(_ context.Context, tenant string) (account *Account, err error) {
			if tenant == "broken" {
				err = errors.New("down")
			}
			return account, err
		})
		l.jobs.channels[0].sendRate.rate = 1

		start := func(tenant string) []*Job {
			l.route(tenant)
			l.jobs.put(tenantJobs(2, "EMAIL", tenant, normal), time.Now())
			return startAll(l.jobs, time.Now())
		}

		failing := start("broken")
		require.Len(t, failing, 2)
		require.Len(t, start("plain"), 1)

		l.jobs.finishStarting(failing[0])
		require.Empty(t, startAll(l.jobs, time.Now()), "a start that was not taken is not refunded")
	})
}
