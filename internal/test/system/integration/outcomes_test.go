package integration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// total sums a channel's Outcomes, because a test may cross a minute boundary.
func (b *bundle) total(channel notifyq.Channel) (all notifyq.Outcomes) {
	b.t.Helper()
	steps, err := b.client.Outcomes(b.t.Context(), notifyq.OutcomesParams{Channel: channel})
	require.NoError(b.t, err)
	all.Channel = channel
	for _, o := range steps {
		require.Equal(b.t, channel, o.Channel)
		require.WithinDuration(b.t, time.Now(), o.At, 10*time.Minute)
		all.Sent += o.Sent
		all.Retried += o.Retried
		all.Failed += o.Failed
		all.DeadLettered += o.DeadLettered
		all.MostLate = max(all.MostLate, o.MostLate)
		require.LessOrEqual(b.t, o.MeanLate, o.MostLate)
	}
	return all
}

// A worker writes its counts before it exits, and another worker's counts are added to them.
func TestOutcomesReportResultsAndStartDelays(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	results := map[string]error{`"permanent"`: notifyq.Permanent(errNo), `"never"`: errNo}
	p := provider(func(d notifyq.Delivery) error { return results[string(d.Payload)] })
	payload := func(text string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Payload = []byte(`"` + text + `"`) }
	}
	for i := range 2 {
		ids := b.scheduleMany(3)
		b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour' where id = $1`, ids[0])
		refused, dead := b.schedule(payload("permanent")), b.schedule(payload("never"), withAttempts(3))
		w := b.run(p)
		for _, id := range ids {
			b.await(id, notifyq.StatusSent)
		}
		b.await(refused, notifyq.StatusFailed)
		b.await(dead, notifyq.StatusDeadLettered)
		require.NoError(t, w.stop())

		n := i + 1
		all := b.total(notifyq.ChannelEmail)
		require.InDelta(t, time.Hour, all.MostLate, float64(10*time.Minute))
		all.MostLate = 0
		require.Equal(t, notifyq.Outcomes{Channel: notifyq.ChannelEmail, Sent: 3 * n, Retried: 2 * n, Failed: n, DeadLettered: n}, all)
		require.Equal(t, n, b.count(`(select distinct worker from @outcome_minutes) w`))
	}
	require.Zero(t, b.total(notifyq.ChannelSMS).Sent)
}

func TestAHandedOffJobIsNotLate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	cfg.PollInterval = time.Hour
	w := b.start(cfg)
	b.await(b.schedule(), notifyq.StatusSent)
	require.NoError(t, w.stop())
	all := b.total(notifyq.ChannelEmail)
	require.Equal(t, 1, all.Sent)
	require.Less(t, all.MostLate, time.Minute)
}

func TestIdleWorkerCountsNothingAndRemovesOldRollups(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
		select date_trunc('minute', now()) - i * interval '1 day', gen_random_uuid(), 2, 'EMAIL', 1, '1s', '1s' from generate_series(7, 1500) i`)
	w := b.run(accepting())
	require.Eventually(t, func() bool { return b.count(`@outcome_minutes`) == 1 }, patience, poll)
	require.NoError(t, w.stop())
	require.Equal(t, 1, b.count(`@outcome_minutes`))
}

func TestOutcomesAreAggregatedByStep(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
		select '2030-01-01 00:00Z'::timestamptz + i * interval '1 minute', gen_random_uuid(), o, c, 1, i * interval '1 s', i * interval '1 s'
		  from generate_series(0, 9) i, unnest(array[0, 2]) o, unnest(array['SMS', 'EMAIL']) c`)
	at := func(minute int) time.Time { return time.Date(2030, 1, 1, 0, minute, 0, 0, time.UTC) }
	steps, err := b.client.Outcomes(t.Context(), notifyq.OutcomesParams{Since: at(1), Until: at(9), Step: 5 * time.Minute})
	require.NoError(t, err)
	step := func(minute int, channel notifyq.Channel, n int, mean, most time.Duration) notifyq.Outcomes {
		return notifyq.Outcomes{At: at(minute), Channel: channel, Sent: n, Retried: n, MeanLate: mean, MostLate: most}
	}
	require.Equal(t, []notifyq.Outcomes{
		step(0, "EMAIL", 5, 2*time.Second, 4*time.Second), step(0, "SMS", 5, 2*time.Second, 4*time.Second),
		step(5, "EMAIL", 4, 6500*time.Millisecond, 8*time.Second), step(5, "SMS", 4, 6500*time.Millisecond, 8*time.Second),
	}, steps)
}

func TestOutcomesReportInvalidParameters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	now := time.Now()
	for field, wrong := range map[string][]notifyq.OutcomesParams{
		"Step": {
			{Step: time.Second},
			{Step: 90 * time.Second},
			{Step: -time.Minute},
			{Since: now.Add(-25*time.Hour - time.Minute)},
			{Since: now.Add(-1500*time.Minute - time.Second), Until: now},
			{Since: time.Date(1, 1, 2, 0, 0, 0, 0, time.UTC)},
		},
		"Until":   {{Since: now, Until: now}, {Until: time.Date(10_000, 1, 2, 0, 0, 0, 0, time.UTC)}},
		"Since":   {{Since: time.Date(-5, 1, 2, 0, 0, 0, 0, time.UTC)}},
		"Channel": {{Channel: "1"}},
	} {
		for _, p := range wrong {
			_, err := b.client.Outcomes(t.Context(), p)
			requireInvalid(t, err, field)
		}
	}
	_, err := b.client.Outcomes(t.Context(), notifyq.OutcomesParams{Since: now.Add(-1500 * time.Minute), Until: now})
	require.NoError(t, err)
	_, err = b.client.ForTenant("acme").Outcomes(t.Context(), notifyq.OutcomesParams{})
	requireInvalid(t, err, "Tenant")
}
