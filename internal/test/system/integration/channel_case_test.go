package integration

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// registerWorker stores the row of a running worker.
func (s *stage) registerWorker(channels ...string) {
	s.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for)
		values (gen_random_uuid(), 1, true, false, 'w', 'devel', $1, '{}', '{}', '{}')`, channels)
}

// scheduleOn uses a new client, which has cached nothing.
func (s *stage) scheduleOn(channel notifyq.Channel, key string, known ...notifyq.Channel) (notifyq.Scheduled, error) {
	return s.newClient(s.Pool, notifyq.ClientConfig{Channels: known}).Schedule(s.t.Context(), to(channel, annMail, key))
}

func TestChannelInTheWrongCaseIsRefused(t *testing.T) {
	t.Parallel()
	s, ctx := newStage(t), t.Context()
	stored, err := s.scheduleOn("email", "stored")
	require.NoError(t, err, "no worker has registered yet")
	s.registerWorker("EMAIL", "SMS", "PUSH.ios", "SLACK")

	for wrong, right := range map[notifyq.Channel]string{"email": "EMAIL", "Sms": "SMS", "push.iOS": "PUSH.ios", "slack": "SLACK"} {
		_, err := s.scheduleOn(wrong, "new", "SLACK")
		requireInvalid(t, err, "Channel")
		require.ErrorContains(t, err, `"`+right+`"`)
	}

	again, err := s.scheduleOn("email", "stored")
	s.ok(err)
	require.Equal(t, stored.ID, again.ID)

	withFallback := email("with fallback")
	withFallback.Fallback = &notifyq.Fallback{Channel: "sms", Recipient: annPhone, Payload: withFallback.Payload}
	_, err = s.client.Schedule(ctx, withFallback)
	requireInvalid(t, err, "Fallback.Channel")

	s.ok(pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error {
		batch := []notifyq.Notification{to("email", annMail, "wrong"), email("right")}
		results, err := s.newClient(s.Pool, notifyq.ClientConfig{}).ScheduleManyTx(ctx, tx, batch)
		s.ok(err)
		requireInvalid(t, results[0].Err, "Channel")
		return results[1].Err
	}))
	require.Equal(t, 2, s.count("@notifications"))
}

func TestOwnChannelInLowerCaseIsAccepted(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.serve("sms")
	s.request(sentTo("sms", annPhone))
	s.expectCalls(0, "sms")
	s.exec(`delete from @outcome_minutes`)
	s.exec(`delete from @workers`)

	s.registerWorker("EMAIL", "SMS", "PUSH", "email")
	s.exec(`insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
		values (now() - interval '7 days', gen_random_uuid(), 2, 'push', 1, '1s', '1s')`)

	for _, channel := range []notifyq.Channel{"email", "sms", "push", "email.unknown"} {
		scheduled, err := s.scheduleOn(channel, string(channel))
		s.ok(err)
		require.Equal(t, channel, s.job(scheduled.ID).Channel)
	}
	s.ok(errorOf(s.scheduleOn("Email", "listed", "Email")))
}

// countedTx counts a transaction's round trips.
type countedTx struct {
	pgx.Tx
	n *atomic.Int32
}

func (c countedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	c.n.Add(1)
	return c.Tx.Query(ctx, sql, args...)
}

func (c countedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	c.n.Add(1)
	return c.Tx.QueryRow(ctx, sql, args...)
}

func (c countedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	c.n.Add(1)
	return c.Tx.SendBatch(ctx, b)
}

func TestCheckOfAChannelsCaseCostsNoRoundTrip(t *testing.T) {
	t.Parallel()
	s, ctx := newStage(t), t.Context()
	s.registerWorker("EMAIL", "email", "PUSH.ios", "slack")
	roundTrips := func(channel notifyq.Channel, key string) int32 {
		var n atomic.Int32
		s.ok(pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error {
			return errorOf(s.client.ScheduleTx(ctx, countedTx{Tx: tx, n: &n}, to(channel, annMail, key)))
		}))
		return n.Load()
	}

	roundTrips("EMAIL", "first")
	usual := roundTrips("EMAIL", "second")
	for _, channel := range []notifyq.Channel{"PUSH.ios", "slack"} {
		require.Equal(t, usual, roundTrips(channel, string(channel)), channel)
	}

	require.Greater(t, roundTrips("email", "looked up"), usual)
	require.Equal(t, usual, roundTrips("email", "remembered"))
}

func TestRoleThatCannotReadWorkersKeepsItsChannel(t *testing.T) {
	t.Parallel()
	s, ctx := newStage(t), t.Context()
	s.registerWorker("EMAIL", "email")
	role := "shop_" + s.Schema
	s.exec("create role " + role)
	t.Cleanup(func() {
		s.ok(errorOf(s.Pool.Exec(context.WithoutCancel(ctx), "drop owned by "+role+"; drop role "+role)))
	})
	s.exec("grant usage on schema " + s.Schema + " to " + role)
	s.exec("grant select, insert on @notifications, @notification_queue to " + role)

	s.ok(pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error {
		s.ok(errorOf(tx.Exec(ctx, "set local role "+role)))
		return errorOf(s.client.ScheduleTx(ctx, tx, to("email", annMail, "own")))
	}))
}
