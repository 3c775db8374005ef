package integration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) workers(ok func(w notifyq.KnownWorker) bool) (w notifyq.KnownWorker) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		known, err := b.client.Workers(b.t.Context())
		require.NoError(b.t, err)
		for _, w = range known {
			if ok(w) {
				return true
			}
		}
		return false
	}, patience, poll)
	return w
}

// An idle worker costs nothing, and its crash is detected at once.
func TestWorkerLivenessUsesASessionLock(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.ID = "w1"
	w := b.start(cfg)
	listed := func(name string) func(notifyq.KnownWorker) bool {
		return func(w notifyq.KnownWorker) bool { return w.Name == name && w.Alive }
	}
	known := b.workers(listed("w1"))
	require.Equal(t, []notifyq.Channel{notifyq.ChannelEmail}, known.Channels)
	require.NotEmpty(t, known.Version)
	require.Eventually(t, func() bool { return b.count(`@workers where not beats`) == 1 }, patience, poll)
	written := one[time.Time](b, `select seen_at from @workers`)

	// When its session ends, it falls back to written heartbeats and then opens a new session.
	b.exec(`select pg_terminate_backend(l.pid) from pg_locks l join @workers w on l.objid::bigint = w.lock_key & 4294967295
		where l.locktype = 'advisory' and l.classid::bigint = w.lock_key >> 32`)
	require.Eventually(t, func() bool { return b.count(`@workers where not beats and seen_at > $1`, written) == 1 }, patience, poll)
	b.workers(listed("w1"))

	require.NoError(t, w.stop())
	require.Zero(t, b.count(`@workers`))
}

func TestWorkerWithoutDedicatedConnectionWritesHeartbeats(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.ID, cfg.PollOnly = "polls", true
	b.start(cfg)
	b.workers(func(w notifyq.KnownWorker) bool { return w.Name == "polls" && w.Alive })
	require.Equal(t, 1, b.count(`@workers where beats`))
	b.exec(`update @workers set seen_at = now() - interval '2 minutes'`)
	known, err := b.client.Workers(t.Context())
	require.NoError(t, err)
	require.False(t, known[0].Alive)
}

// A killed worker's record is detected, shown for a day, and then removed.
func TestWorkersThatAreGoneAreRemoved(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, name := range []string{"today", "long ago"} {
		b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
			values (gen_random_uuid(), 1, false, false, $1, '', '{EMAIL}', '{}', '{}', '{}')`, name)
	}
	b.sweepFleet(0)
	gone := b.workers(func(w notifyq.KnownWorker) bool { return w.Name == "today" })
	require.False(t, gone.Alive)
	require.NotZero(t, gone.GoneAt)
	b.exec(`update @workers set gone_at = now() - interval '25 hours' where name = 'long ago'`)
	b.sweepFleet(0)
	require.Equal(t, "today", one[string](b, `select name from @workers`))
}

func TestChannelStatesReportTheirWorkers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(accepting())
	b.workers(func(w notifyq.KnownWorker) bool { return w.Alive })
	b.scheduleMany(3, onChannel("TYPO"))
	b.exec(`update @notification_queue set next_attempt_at = '-infinity' where id = (select id from @notification_queue order by id limit 1)`)
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelSMS, operator))
	states, err := b.client.ChannelStates(t.Context())
	require.NoError(t, err)
	found := map[notifyq.Channel]notifyq.ChannelState{}
	for _, s := range states {
		found[s.Channel] = s
	}
	require.Len(t, states, 3)
	require.Equal(t, 1, found[notifyq.ChannelEmail].Workers)
	require.Equal(t, 3, found["TYPO"].Due)
	require.Zero(t, found["TYPO"].Workers)
	require.Positive(t, found["TYPO"].Lag)
	require.Equal(t, "ann", found[notifyq.ChannelSMS].PausedBy)

	b.exec(`insert into @notification_queue (id, next_attempt_at, updated_at, priority, max_attempts, tenant, channel)
		select gen_random_uuid(), now(), now(), 1 + i % 2, 1, '', 'MANY' from generate_series(1, 20002) i`)
	states, err = b.client.ChannelStates(t.Context())
	require.NoError(t, err)
	require.Equal(t, notifyq.Channel("MANY"), states[1].Channel)
	require.Equal(t, 10_001, states[1].Due, "of whatever priorities")
	b.exec(`delete from @notification_queue where channel = 'MANY'`)
}

func (b *bundle) sweepFleet(previous time.Duration) {
	b.t.Helper()
	_, err := b.store.SweepFleet(b.t.Context(), b.Pool, previous)
	require.NoError(b.t, err)
}
