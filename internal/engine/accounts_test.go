package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// newAccountJobs returns a worker with 10 slots, on which the tenants A, B and C have accounts.
func newAccountJobs() *claimedJobs {
	member := func(name string) ProviderConfig { return ProviderConfig{Name: name, Concurrency: 10} }
	return newTestJobs(10, 100, ChannelConfig{Channel: "EMAIL", Route: &Route{
		Failover:  []ProviderConfig{member("shared")},
		Accounts:  []ProviderConfig{member("A"), member("B"), member("C")},
		ForTenant: func(tenant string) string { return tenant },
	}})
}

// This is the example at the top of accounts.go.
func TestAccountsExample(t *testing.T) {
	t.Parallel()
	cj := newAccountJobs()
	now := time.Now()
	ch := cj.channels[0]
	ch.highSlot = true
	ch.highSeenAt = now

	add := func(n int, tenant string, priority int16) []*Job {
		cj.put(tenantJobs(n, "EMAIL", tenant, priority), now)
		return startAll(cj, now)
	}

	silent := add(30, "A", normal)
	require.Len(t, silent, 7, "step 1")

	for _, j := range silent {
		j.markSlow(now)
	}
	require.Empty(t, add(1, "A", high), "step 2")
	require.Len(t, add(5, "B", normal), 1, "step 3")
	require.Len(t, add(1, "C", high), 1, "step 4")
	require.Empty(t, add(1, "B", high), "step 5")
	require.Len(t, add(5, "", low), 1, "step 5")
	require.Equal(t, 10, cj.slots.active)
}

func TestAccountsGetTheOnlySlotOfAChannel(t *testing.T) {
	t.Parallel()
	cj := newAccountJobs()
	cj.channels[0].share.maxRunning = 1

	cj.put(tenantJobs(3, "EMAIL", "A", normal), time.Now())
	require.Len(t, startAll(cj, time.Now()), 1)
}

func TestAnAccountsAttachmentsDoNotStopSharedMail(t *testing.T) {
	t.Parallel()
	cj := newAccountJobs()
	cj.memory = newPayloadMemory(8 << 20)

	add := func(tenant string) []*Job {
		jobs := tenantJobs(3, "EMAIL", tenant, normal)
		for _, j := range jobs {
			j.Packed = true
			j.packed = &packedPayload{manifest: content.Manifest{Bytes: 10 << 20}, class: largePayloads}
		}

		cj.put(jobs, time.Now())
		return startAll(cj, time.Now())
	}

	require.Len(t, add("A"), 1)
	require.Len(t, add(""), 1, "only one payload may exceed the budget")
}

func TestAnAccountThatIgnoresItsContextStopsOnlyItself(t *testing.T) {
	t.Parallel()
	cj := newAccountJobs()
	now := time.Now()
	add := func(tenant string) []*Job {
		cj.put(tenantJobs(1, "EMAIL", tenant, normal), now)
		return startAll(cj, now)
	}

	var abandoned []*Job
	for range 100 {
		for _, j := range add("A") {
			cj.abandon(j)
			cj.drop(j)
			abandoned = append(abandoned, j)
		}
	}

	require.Len(t, abandoned, 40, "four for each slot")
	require.Len(t, add(""), 1)
	require.Len(t, add("B"), 1)

	cj.callReturned(abandoned[0])
	require.NotEmpty(t, add("A"))
}
