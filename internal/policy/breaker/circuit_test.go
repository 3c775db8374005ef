package breaker

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// calls feeds a breaker one call every 200 ms.
type calls struct {
	*Breaker
	now time.Time
}

func newCalls() *calls { return &calls{Breaker: newBreaker(), now: time.Now()} }

// to returns a call for "tenant/recipient", in which each N stands for n.
func (c *calls) to(pattern string, n int) *Call {
	tenant, recipient, _ := strings.Cut(strings.ReplaceAll(pattern, "N", strconv.Itoa(n)), "/")
	c.now = c.now.Add(200 * time.Millisecond)
	return &Call{Traits: TraitsOf(tenant, recipient), Job: uuid.New(), Priority: low, Started: c.now, Ended: c.now}
}

func (c *calls) holds(job string) bool { return c.Restriction(c.to(job, 0).Traits, low, c.now).Open }

func TestCircuitOpensForTheNarrowestScope(t *testing.T) {
	t.Parallel()
	jobs := []string{"a/u@x", "a/v@x", "a/v@y", "b/v@x", "b/v@y"}
	for _, tc := range []struct {
		failing string
		failure Failure
		held    []string
	}{
		{"a/u@x", Failure{}, jobs[:1]},
		{"a/N@x", Failure{}, jobs[:2]},
		{"a/N@N", Failure{}, jobs[:3]},
		{"a/+N", Failure{}, jobs[:3]},
		{"N/N@x", Failure{}, []string{"a/u@x", "a/v@x", "b/v@x"}},
		{"N/N@N", Failure{}, jobs},
		{"a/N@x", Failure{Cause: Misconfigured}, jobs[:3]},
		{"a/N@x", Failure{Cause: Misconfigured, Scope: store.ScopeProvider}, jobs[:3]},
		{"N/N@x", Failure{Cause: Misconfigured, Scope: store.ScopeProvider}, jobs},
		{"a/N@N", Failure{Scope: store.ScopeDestination}, nil},
		{"a/N@x", Failure{Cause: Misconfigured, Scope: store.ScopeRecipient}, nil},
		{"a/u@x", Failure{Cause: Misconfigured, Scope: ScopeMessage}, nil},
		{"a/N@x", Failure{Wait: time.Hour}, nil},
	} {
		c := newCalls()
		for n := range 50 {
			c.Failed(c.to(tc.failing, n), tc.failure)
		}
		require.ElementsMatch(t, tc.held, slices.DeleteFunc(slices.Clone(jobs), func(job string) bool { return !c.holds(job) }), "%+v", tc)
	}
}

func TestHigherPrioritiesPassUntilTheyFail(t *testing.T) {
	t.Parallel()
	c := newCalls()
	for n := range openAfter {
		c.Failed(c.to("a/N@x", n), Failure{})
	}
	for priority := low + 1; priority <= high; priority++ {
		call := c.to("a/code@x", 0)
		call.Priority = priority
		require.False(t, c.Restriction(call.Traits, priority, c.now).Open)
		c.Failed(call, Failure{})
		require.True(t, c.Restriction(call.Traits, priority, c.now).Open)
	}
}

func TestJobIsBlamedOnlyAfterALaterSuccessOfItsTenant(t *testing.T) {
	t.Parallel()
	c := newCalls()
	c.Succeeded(c.to("a/good@x", 0))
	require.False(t, c.Failed(c.to("a/bad@x", 0), Failure{Cause: Misconfigured}).Blamed)
	again := Failure{Cause: Misconfigured, RefusedAt: c.now}
	c.Succeeded(c.to("b/good@x", 0))
	require.False(t, c.Failed(c.to("a/bad@x", 0), again).Blamed)
	c.Succeeded(c.to("a/good@x", 0))
	require.True(t, c.Failed(c.to("a/bad@x", 0), again).Blamed)
	c.Failed(c.to("a/new@x", 0), Failure{Cause: Misconfigured})
	require.False(t, c.Failed(c.to("a/bad@x", 0), again).Blamed, "the account may have broken again")
}

// In the wrong APNs environment, only a developer's own token works.
func TestStraySuccessDoesNotFailABacklog(t *testing.T) {
	t.Parallel()
	c := newCalls()
	f := Failure{Cause: Misconfigured, Scope: store.ScopeRecipient}
	blamed := 0
	for n := range 2000 {
		if n == 1000 {
			f.RefusedAt = c.now
			c.Succeeded(c.to("a/sandbox", 0))
		}
		if c.Failed(c.to("a/tokenN", n%1000), f).Blamed {
			blamed++
		}
	}
	require.Equal(t, minBlames, blamed)
}

func TestStateIsBounded(t *testing.T) {
	t.Parallel()
	c := newCalls()
	for n := range 3 * maxScopes {
		c.Failed(c.to("N/N@N", n), Failure{Cause: Throttled, Scope: store.ScopeRecipient, Wait: time.Hour})
		c.Succeeded(c.to("N/other", n))
	}
	require.LessOrEqual(t, len(c.scopes), maxScopes)
	require.LessOrEqual(t, len(c.successes.tenants), maxTenants)
	require.Len(t, c.restricted, restrictedPerKind)
	require.True(t, c.Failed(c.to("a/u@x", 0), Failure{Scope: store.ScopeTenant, Wait: time.Hour}).CircuitOpen, "wider scopes still have room")
}

func TestDestination(t *testing.T) {
	t.Parallel()
	for recipient, want := range map[string]string{
		"Ann <ann@Example.test>": "example.test", "https://user:secret@push.test/a@b?c": "push.test", "+15550100": "", "@channel": "",
	} {
		require.Equal(t, want, destinationOf(recipient))
	}
}

func FuzzSubqueueKeepsTheTraits(f *testing.F) {
	for _, recipient := range []string{"u@example.test", "https://push.test/#x", "a@b#c", "+15550100", ""} {
		f.Add(recipient)
	}
	f.Fuzz(func(t *testing.T, recipient string) {
		traits := TraitsOf("a", recipient)
		require.Equal(t, traits, TraitsOfPartition(store.Partition{Tenant: "a", Subqueue: traits.subqueue(store.ScopeRecipient)}))
		require.LessOrEqual(t, len(traits.Destination), maxDestination)
	})
}

func TestRetryAfterForAWholeTenantOpensItsCircuit(t *testing.T) {
	t.Parallel()
	c := newCalls()
	for n := range 2 * openAfter {
		c.Failed(c.to("a/N@N", n), Failure{Wait: time.Second})
		c.Succeeded(c.to("b/N@N", n))
	}
	require.True(t, c.holds("a/v@y"))
	require.False(t, c.holds("b/v@y"))
}

func TestRetryAfterForEverythingOpensACircuitOnceItLasts(t *testing.T) {
	t.Parallel()
	c := newCalls()
	for n, start := 0, c.now; c.now.Sub(start) <= minThrottled; n++ {
		require.False(t, c.Restriction(TraitsOf("a", "v@y"), low, c.now).Open)
		c.Failed(c.to("a/N@N", n), Failure{Wait: time.Second})
	}
	require.True(t, c.holds("a/v@y"))
}

func TestOneFastCallClearsADestinationAfterTheProviderHung(t *testing.T) {
	t.Parallel()
	c := newCalls()
	timeOut := func(pattern string, n int) {
		call := c.to(pattern, n)
		call.Started = call.Started.Add(-10 * time.Second)
		c.RecordLatency(call, false)
		c.Failed(call, Failure{Cause: Unanswered})
		c.Tick(c.now)
	}
	slow := func() bool { return c.Restriction(TraitsOf("b", "v@x"), low, c.now).Slow }
	for n := range 50 {
		timeOut("N/N@x", n)
		timeOut("N/N@N", n)
	}
	require.True(t, slow())

	succeed := func(job string) {
		call := c.to(job, 0)
		c.RecordLatency(call, true)
		c.Succeeded(call)
	}
	succeed("a/v@y")
	require.True(t, slow(), "it may be what hung")
	succeed("b/v@x")
	for n := range 5 { // these began during the outage
		timeOut("N/N@x", n)
	}
	require.False(t, slow())
}

func TestPausesGrow(t *testing.T) {
	t.Parallel()
	for i, want := range []time.Duration{5, 10, 20, 25, 25} {
		require.Equal(t, want*time.Second, DefaultCooldown.After(i, 0))
		require.Equal(t, want*time.Second*9/10, DefaultCooldown.After(i, 0.5))
	}
	require.Equal(t, 25*time.Second, DefaultCooldown.After(1<<30, 0))
	require.Equal(t, 5*time.Minute, Cooldown{First: 5 * time.Minute, Max: 5 * time.Minute}.After(1<<30, 0))
}
