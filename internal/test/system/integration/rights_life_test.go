package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// limitedBundle returns a bundle whose calls use a role that has only the required grants.
func limitedBundle(t *testing.T) *bundle {
	t.Helper()
	db := dbtest.New(t)
	role := "r_" + db.Schema
	grants, err := migrate.Grants(db.Schema, role)
	require.NoError(t, err)
	_, err = db.Pool.Exec(t.Context(), fmt.Sprintf(`create role %s login; %s; revoke execute on all functions in schema %s from public`, role, grants, db.Schema))
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := db.Pool.Exec(context.WithoutCancel(t.Context()), fmt.Sprintf("drop owned by %s; drop role %[1]s", role))
		require.NoError(t, err)
	})
	cfg := db.Pool.Config()
	cfg.ConnConfig.RuntimeParams["role"] = role
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	limited := *db
	limited.Pool = pool
	return bundleOn(t, &limited)
}

// internal/store checks that every grant is needed.
func TestRoleWithTheGrantsRunsEverything(t *testing.T) {
	t.Parallel()
	b := limitedBundle(t)
	b.runEverything()
	b.requireNothingDenied()
}

// runEverything takes jobs through their whole life cycle, including every operator action.
// Its worker and relay run until stop is called or the test ends.
func (b *bundle) runEverything() (stop func()) {
	t := b.t
	t.Helper()
	ctx := t.Context()
	by := notifyq.Operation{Actor: "operator", Reason: "test"}
	c := newCourier(nil)
	c.respond = func(_ context.Context, d notifyq.Delivery) error {
		switch d.Recipient {
		case "refused@example.test":
			return notifyq.Permanent(errNo)
		case "dead@example.test":
			return errNo
		default:
			return nil
		}
	}
	to := func(address string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Recipient = address }
	}
	cancelled := b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour })
	expired := b.schedule(expiring)
	b.expire(expired)
	sent := b.schedule(to("sent@example.test"), parked)
	refused := b.schedule(to("refused@example.test"))
	dead := b.schedule(to("dead@example.test"), withAttempts(2))
	cfg := b.config(c)
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1000, Window: time.Minute}}
	cfg.Retention = time.Minute
	cfg.EventRetention = time.Minute
	cfg.RecordEvents = true
	worker := b.start(cfg)
	p := acknowledging()
	p.begin = func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "parked" {
			return notifyq.Rejected(errors.New("no"))
		}
		return nil
	}
	relay := b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.MaxAttempts = 1 })

	_, err := b.client.Cancel(ctx, cancelled, by)
	require.NoError(t, err)
	b.await(expired, notifyq.StatusFailed)
	b.await(sent, notifyq.StatusSent)
	b.await(refused, notifyq.StatusFailed)
	b.await(dead, notifyq.StatusDeadLettered)
	own, bad := b.publish(1)[0], b.publish(1, withTopic("parked"))[0]
	b.awaitPublished(own)
	b.awaitPublished(b.publish(2, orderedBy("a"))...)
	inSQL, err := b.publishInSQL(b.Pool, notifyq.Event{Topic: "t", Key: "a", Body: []byte("x"), Ordered: true})
	require.NoError(t, err)
	b.awaitPublished(inSQL)
	b.awaitEvent(bad, func(e eventRow) bool { return e.Parked })

	require.NoError(t, b.client.RedriveEvent(ctx, bad, by))
	head := b.publish(1, withTopic("parked"), orderedBy("a"))[0]
	require.Eventually(t, func() bool { return b.count("@outbox_events where id = $1 and parked_at is not null", head) == 1 }, patience, poll)
	require.Len(t, b.blocked(), 1)
	require.NoError(t, b.client.DiscardEvent(ctx, head, by))
	b.storeFailed(1, "stuck")
	_, err = b.client.DiscardEvents(ctx, b.countForDiscard("stuck", 1))
	require.NoError(t, err)
	_, err = b.client.Redrive(ctx, refused, by)
	require.NoError(t, err)
	_, err = b.client.RedriveMany(ctx, notifyq.RedriveParams{Status: notifyq.StatusDeadLettered, Operation: by})
	require.NoError(t, err)
	require.NoError(t, b.client.PauseChannel(ctx, "SMS", by))
	require.NoError(t, b.client.ResumeChannel(ctx, "SMS", by))
	_, err = b.client.List(ctx, notifyq.ListParams{})
	require.NoError(t, err)
	_, err = b.client.Attempts(ctx, dead)
	require.NoError(t, err)
	_, err = b.client.Stats(ctx)
	require.NoError(t, err)
	_, err = b.client.EraseRecipient(ctx, "sent@example.test")
	require.NoError(t, err)
	require.NoError(t, migrate.Validate(ctx, b.Pool, migrate.Options{Schema: b.Schema}))
	return func() { require.NoError(t, errors.Join(worker.stop(), relay.stop())) }
}

// requireNothingDenied checks the log, because background loops only log permission errors.
func (b *bundle) requireNothingDenied() {
	b.t.Helper()
	require.NotRegexp(b.t, `\b42501\b`, b.logs.written()) // a timestamp or an ID can contain these digits
}
