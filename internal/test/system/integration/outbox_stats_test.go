package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) outbox() notifyq.OutboxStats {
	b.t.Helper()
	stats, err := b.client.Stats(b.t.Context())
	require.NoError(b.t, err)
	return stats.Outbox
}

// pending stores n due events with the given age and failure count.
func (b *bundle) pending(n int, made string, failures int) []uuid.UUID {
	b.t.Helper()
	return one[[]uuid.UUID](b, `with made as (
		insert into @outbox_events (id, topic, key, body, created_at, next_attempt_at, failure_count)
		select gen_random_uuid(), 'topic', 'key', 'body', now() - $2::text::interval, now() - $2::text::interval, $3
		  from generate_series(1, $1::int) returning id)
		select array_agg(id order by id) from made`, n, made, failures)
}

// sinceTime requires a duration to match the age, by the database's clock, of the time that a query returns.
func (b *bundle) sinceTime(read func() time.Duration, query string, args ...any) {
	b.t.Helper()
	age := func() time.Duration {
		micros := one[int64](b, `select (extract(epoch from clock_timestamp() - (`+query+`)) * 1000000)::bigint`, args...)
		return time.Duration(micros) * time.Microsecond
	}
	least := age()
	got := read()
	require.GreaterOrEqual(b.t, got, least)
	require.LessOrEqual(b.t, got, age())
}

func TestStatsOfAnEmptyOutboxAreZero(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.Equal(t, notifyq.OutboxStats{Failing: map[int]int64{1: 0, 3: 0, 10: 0}}, b.outbox())
}

func TestStatsCountEventsByState(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, failures := range []int{0, 0, 1, 2, 3, 9, 10, 11} {
		b.pending(1, "1 hour", failures)
	}
	waiting, claimed := b.pending(2, "1 hour", 0), b.pending(3, "1 hour", 4)
	b.exec(`update @outbox_events set next_attempt_at = now() + interval '1 hour' where id = any($1)`, waiting)
	b.exec(`update @outbox_events set claim_token = gen_random_uuid(), locked_by = 'r' where id = any($1)`, claimed)
	b.park(4, "a", notifyq.ParkedDisabled)
	b.park(5, "a", notifyq.ParkedExhausted)
	b.park(6, "", notifyq.ParkedRefused)
	published := b.pending(7, "1 hour", 5)
	b.exec(`update @outbox_events set published_at = now() where id = any($1)`, published)
	b.endpoint("healthy", "", "")
	b.endpoint("failing", "1 hour", "")
	b.endpoint("off", "1 hour", "1 minute")
	b.endpoint("gone", "", "1 minute")

	stats := b.outbox()
	require.Equal(t, notifyq.OutboxStats{
		Pending: 13, Parked: 15, Held: 4, Published: 7, Failing: map[int]int64{1: 9, 3: 7, 10: 2}, DisabledEndpoints: 2,
		OldestPending: stats.OldestPending, OldestDue: stats.OldestDue,
	}, stats)
	b.exec(`analyze @outbox_events`)
	stats.OldestPending, stats.OldestDue = 0, 0
	analyzed := b.outbox()
	analyzed.OldestPending, analyzed.OldestDue = 0, 0
	require.Equal(t, stats, analyzed, "what can be counted is not estimated")
}

func TestATenantSeesNothingOfTheOutbox(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.pending(3, "1 hour", 3)
	b.endpoint("off", "1 hour", "1 minute")
	for _, tenant := range []string{"acme", ""} {
		stats, err := b.client.ForTenant(tenant).Stats(t.Context())
		require.NoError(t, err)
		require.Zero(t, stats.Outbox)
	}
}

func TestOldestDueIsTheLongestWaitingClaimableEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	due := func() time.Duration { return b.outbox().OldestDue }
	old := b.pending(6, "3 days", 1)
	b.exec(`update @outbox_events set next_attempt_at = now() + interval '1 hour' where id = $1`, old[0])
	b.exec(`update @outbox_events set claim_token = gen_random_uuid(), locked_by = 'r',
		next_attempt_at = now() + interval '1 minute' where id = $1`, old[1])
	b.exec(`update @outbox_events set published_at = now() where id = $1`, old[2])
	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused' where id = $1`, old[3])
	b.exec(`delete from @outbox_events where id = $1`, old[4])
	b.exec(`update @outbox_events set next_attempt_at = now() - interval '2 hours' where id = $1`, old[5])
	b.sinceTime(due, `select next_attempt_at from @outbox_events where id = $1`, old[5])
	young := b.pending(1, "5 minutes", 0)
	b.sinceTime(due, `select next_attempt_at from @outbox_events where id = $1`, old[5])
	b.exec(`update @outbox_events set next_attempt_at = now() - interval '1 day' where id = $1`, old[1]) // its lease ran out
	b.sinceTime(due, `select next_attempt_at from @outbox_events where id = $1`, old[1])
	b.exec(`delete from @outbox_events where id = any($1)`, []uuid.UUID{old[1], old[5]})
	b.sinceTime(due, `select next_attempt_at from @outbox_events where id = $1`, young[0])
	b.exec(`delete from @outbox_events where id = $1`, young[0])
	require.Zero(t, due())
	require.NotZero(t, b.outbox().OldestPending)
}

// Each of these is older than what is due, and all but the first one wait for something.
func TestOldestPendingIncludesEventsThatAreNotDue(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"due":                 `next_attempt_at = created_at`,
		"in flight":           `claim_token = gen_random_uuid(), locked_by = 'r', next_attempt_at = now() + interval '1 minute'`,
		"lease ran out":       `claim_token = gen_random_uuid(), locked_by = 'r', next_attempt_at = now() - interval '1 second'`,
		"in backoff":          `failure_count = 1, next_attempt_at = now() + interval '1 minute'`,
		"due after backoff":   `failure_count = 1, next_attempt_at = now() - interval '1 second'`,
		"handed back to wait": `next_attempt_at = now() + interval '1 minute'`,
		"handed back as due":  `next_attempt_at = now() - interval '1 second'`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.pending(2, "5 minutes", 0)
			ended := b.pending(2, "9 days", 1)
			b.exec(`update @outbox_events set published_at = now() where id = $1`, ended[0])
			b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'refused' where id = $1`, ended[1])
			oldest := b.pending(1, "2 days", 0)[0]
			b.exec(`update @outbox_events set `+change+` where id = $1`, oldest)
			b.sinceTime(func() time.Duration { return b.outbox().OldestPending }, `select created_at from @outbox_events where id = $1`, oldest)
		})
	}
}

// A paced redrive spreads old events over the future.
func TestOldestPendingIncludesRedrivenEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.park(3, "a", notifyq.ParkedExhausted)
	b.exec(`update @outbox_events set created_at = now() - interval '1 hour'`)
	b.exec(`update @outbox_events set created_at = now() - interval '2 days' where id = $1`, ids[2])
	_, err := b.client.RedriveEvents(t.Context(), notifyq.RedriveEventsParams{PerSecond: 0.01})
	require.NoError(t, err)
	b.sinceTime(func() time.Duration { return b.outbox().OldestPending }, `select created_at from @outbox_events where id = $1`, ids[2])
}
