package integration

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestEndpointsReportEachReceiversState(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	list, err := b.client.Endpoints(t.Context())
	require.NoError(t, err)
	require.Empty(t, list)
	b.exec(`insert into @webhook_endpoints (name, target, failures, failing_since, disabled_at, reason) values
		('c', 'x', 9, '2026-01-02 03:04:05+02', '2026-01-03 00:00:00+02', 'gone'), ('a', '', 0, null, null, null),
		('b', 'x', 2, '2026-01-01 00:00:00+00', null, null)`)
	list, err = b.client.Endpoints(t.Context())
	require.NoError(t, err)
	require.Equal(t, []notifyq.EndpointStatus{
		{Name: "a"},
		{Name: "b", Failures: 2, FailingSince: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)},
		{
			Name: "c", Failures: 9, FailingSince: time.Date(2026, 1, 2, 1, 4, 5, 0, time.UTC),
			DisabledAt: time.Date(2026, 1, 2, 22, 0, 0, 0, time.UTC), Reason: "gone",
		},
	}, list)
}

func (b *bundle) enable(p notifyq.EnableParams) int {
	b.t.Helper()
	n, err := b.client.EnableEndpoint(b.t.Context(), p)
	require.NoError(b.t, err)
	return n
}

func TestEnableEndpointRedrivesMissedEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "2 hours", "1 hour")
	b.endpoint("b", "2 hours", "1 hour")
	held := b.park(3, "a", notifyq.ParkedDisabled)
	exhausted, refused := b.park(2, "a", notifyq.ParkedExhausted), b.park(2, "a", notifyq.ParkedRefused)
	b.parkedAgo("119 minutes", exhausted[0])
	b.parkedAgo("120 minutes 30 seconds", exhausted[1]) // just before a relay marked the endpoint as failing
	older := b.park(2, "a", notifyq.ParkedExhausted)
	b.parkedAgo("125 minutes", older...)
	others := append(b.park(2, "b", notifyq.ParkedDisabled), b.park(2, "", notifyq.ParkedExhausted)...)

	require.Equal(t, 7, b.enable(notifyq.EnableParams{Name: "a", Operation: notifyq.Operation{Actor: "ann", Reason: "fixed"}}))
	require.ElementsMatch(t, slices.Concat(held, exhausted, refused), b.back())
	parked, _ := b.listed(notifyq.ParkedParams{}, nil)
	require.ElementsMatch(t, append(others, older...), parked)
	require.Equal(t, "enable_endpoint a ann fixed 1", b.outboxOperations()[0])
	require.EqualValues(t, 7, one[int64](b, `select sum(affected) from @operations
		where what = 'redrive_events' and endpoint = 'a' and actor = 'ann' and reason = 'fixed'`))
	list, err := b.client.Endpoints(t.Context())
	require.NoError(t, err)
	require.Equal(t, notifyq.EndpointStatus{Name: "a"}, list[0])
	require.NotZero(t, list[1].DisabledAt)
}

func TestEnableEndpointRedrivesHeldEventsIfAlreadyEnabled(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "", "")
	require.Zero(t, b.enable(notifyq.EnableParams{Name: "a"}))
	held := b.park(3, "a", notifyq.ParkedDisabled)
	b.park(2, "a", notifyq.ParkedExhausted)
	require.Equal(t, 3, b.enable(notifyq.EnableParams{Name: "a"}))
	require.ElementsMatch(t, held, b.back())
	require.Zero(t, b.enable(notifyq.EnableParams{Name: "a"}))
	require.Equal(t, 2, b.count("@outbox_events where parked_at is not null"))
}

func TestEnableEndpointWithLimitResumesOnNextCall(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "2 hours", "1 hour")
	ids := append(b.park(1200, "a", notifyq.ParkedExhausted), b.park(300, "a", notifyq.ParkedDisabled)...)
	p := notifyq.EnableParams{Name: "a", Limit: 1100}
	require.Equal(t, 1100, b.enable(p))
	require.Len(t, b.back(), 1100)
	require.Equal(t, 400, b.enable(p), "what it missed while it failed is still known")
	require.ElementsMatch(t, ids, b.back())
	require.Zero(t, b.enable(p))
	later := b.park(1, "a", notifyq.ParkedExhausted) // the endpoint is not failing
	require.Zero(t, b.enable(p))
	require.NotContains(t, b.back(), later[0])
	for _, limit := range []int{-1, 1_000_001} {
		_, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "a", Limit: limit})
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
}

func TestEnablingAnUnknownEndpointIsNotFound(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.park(3, "a", notifyq.ParkedDisabled)
	n, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "a"})
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Zero(t, n)
	require.Empty(t, b.back())
	require.Empty(t, b.outboxOperations())
}

func TestEnablingAnEndpointCanBeRepeatedAfterAnError(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "2 hours", "1 hour")
	missed := append(b.park(3, "a", notifyq.ParkedDisabled), b.park(2, "a", notifyq.ParkedExhausted)...)
	b.exec(`alter table @outbox_events add constraint broken check (parked_at is not null) not valid`)
	n, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "a"})
	require.ErrorContains(t, err, "23514")
	require.Zero(t, n)
	b.exec(`alter table @outbox_events drop constraint broken`)
	require.Equal(t, len(missed), b.enable(notifyq.EnableParams{Name: "a"}))
	require.ElementsMatch(t, missed, b.back())
	b.park(2, "a", notifyq.ParkedExhausted)
	require.Zero(t, b.enable(notifyq.EnableParams{Name: "a"}), "it has missed nothing more")
}

// The first call enables the endpoint but returns an error, and the endpoint starts failing again before the retry.
func TestEnableEndpointRedrivesEventsHeldBeforeLatestFailure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "1 minute", "")
	held := b.park(3, "a", notifyq.ParkedDisabled)
	b.parkedAgo("1 hour", held...)
	require.Equal(t, 3, b.enable(notifyq.EnableParams{Name: "a"}))
	require.ElementsMatch(t, held, b.back())
}

func TestMissedEventsAreRedrivenAtTheRequestedRate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "2 hours", "1 hour")
	ids := b.park(2100, "a", notifyq.ParkedDisabled)
	before := one[time.Time](b, `select clock_timestamp()`)
	require.Equal(t, len(ids), b.enable(notifyq.EnableParams{Name: "a", PerSecond: 4}))
	after := one[time.Time](b, `select clock_timestamp()`)
	due := b.due(ids)
	requirePaced(t, due, 250*time.Millisecond)
	require.False(t, due[0].Before(before) || due[0].After(after), "the first is due now")
	require.EqualValues(t, len(ids), one[int64](b, `select sum(affected) from @operations where what = 'redrive_events'`))
}

func TestConcurrentEnableEndpointRedrivesEachEventOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.endpoint("a", "2 hours", "1 hour")
	ids := append(b.park(30, "a", notifyq.ParkedDisabled), b.park(10, "a", notifyq.ParkedExhausted)...)
	var back atomic.Int64
	together(4, func(int) {
		n, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "a"})
		if err != nil {
			t.Errorf("enable: %v", err)
		}
		back.Add(int64(n))
	})
	require.EqualValues(t, len(ids), back.Load())
	require.ElementsMatch(t, ids, b.back())
}
