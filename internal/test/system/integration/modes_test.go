package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

var queryModes = []pgx.QueryExecMode{
	pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
	pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
}

// liveThroughEverything makes each call of the client and has a worker record each kind of outcome.
func (b *bundle) liveThroughEverything(pool *pgxpool.Pool) {
	b.t.Helper()
	ctx := b.t.Context()
	n := notifyq.Notification{
		IdempotencyKey: `o'k", {\x00} $1`, Recipient: `o'u"\ {,}@example.test`, Channel: notifyq.ChannelEmail, Tenant: `a'\"{}`,
		Payload: []byte(`{"mode":"ok","text":"'\\ \" {,} $1 -- é😀"}`), Priority: notifyq.PriorityLow, SendAt: time.Now().Add(-time.Hour),
		ExpiresAt: time.Now().Add(time.Hour), OnAmbiguous: notifyq.AmbiguousPark,
	}
	first := b.scheduled(n)
	require.True(b.t, b.scheduled(n).Replayed)
	job, err := b.client.ForTenant(n.Tenant).GetByKey(ctx, n.IdempotencyKey)
	require.NoError(b.t, err)
	require.Equal(b.t, first.Job, job)
	require.Equal(b.t, string(n.Payload), one[string](b, `select payload::text from @notifications`))
	page, err := b.client.List(ctx, notifyq.ListParams{
		Tenant: n.Tenant, Recipient: n.Recipient, Channel: n.Channel, Status: notifyq.StatusPending,
	})
	require.NoError(b.t, err)
	require.Equal(b.t, []notifyq.Job{job}, page.Jobs)

	results, err := b.client.ScheduleMany(ctx, emails("many", 30))
	require.NoError(b.t, err)
	ids := make([]uuid.UUID, len(results))
	for i, a := range results {
		require.NoError(b.t, a.Err)
		ids[i] = a.ID
	}
	tx, err := pool.Begin(ctx)
	require.NoError(b.t, err)
	inTx, err := b.client.ScheduleTx(ctx, tx, email("tx"))
	require.NoError(b.t, err)
	_, err = b.client.CancelTx(ctx, tx, ids[0], notifyq.Operation{Actor: "o'a", Reason: `\"`})
	require.NoError(b.t, err)
	event, err := b.client.PublishTx(ctx, tx, notifyq.Event{ID: uuid.New(), Topic: "t", Key: "k", Body: []byte("\x00'\\\xff")})
	require.NoError(b.t, err)
	_, err = b.client.PublishTx(ctx, tx, notifyq.Event{Topic: "t", Body: []byte("x")})
	require.NoError(b.t, err)
	ordered := notifyq.Event{Topic: "t", Key: `o'k"\{,}`, Body: []byte("\x00"), Headers: map[string]string{"A": `'"\`}, Ordered: true}
	_, err = b.client.PublishManyTx(ctx, tx, []notifyq.Event{ordered, ordered})
	require.NoError(b.t, err)
	require.NoError(b.t, tx.Commit(ctx))
	require.Equal(b.t, []byte("\x00'\\\xff"), one[[]byte](b, `select body from @outbox_events where id = $1`, event))
	_, err = b.client.Cancel(ctx, ids[1], notifyq.Operation{})
	require.NoError(b.t, err)
	require.NoError(b.t, b.client.PauseChannel(ctx, notifyq.ChannelSMS, notifyq.Operation{}))
	require.NoError(b.t, b.client.ResumeChannel(ctx, notifyq.ChannelSMS, notifyq.Operation{}))

	tries := make(chan notifyq.Delivery, 1000)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		tries <- d
		switch d.Key {
		case ids[2]:
			return notifyq.Permanent(fmt.Errorf("o'no \\ \x00"))
		case ids[3]:
			return fmt.Errorf("again")
		}
		return nil
	}))
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}}
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	// Each statement may be planned, or even compiled, anew here.
	cfg.PollInterval, cfg.RecoveryInterval = 200*time.Millisecond, time.Minute
	w := b.through(pool).start(cfg)
	require.Equal(b.t, notifyq.StatusSent, b.await(first.ID, notifyq.StatusSent).Status)
	b.await(inTx.ID, notifyq.StatusSent)
	failed := b.await(ids[2], notifyq.StatusFailed)
	require.Equal(b.t, "o'no \\ \uFFFD", failed.LastError)
	b.await(ids[3], notifyq.StatusDeadLettered)
	for _, id := range ids[4:] {
		b.await(id, notifyq.StatusSent)
	}
	require.Eventually(b.t, func() bool { return b.count("@outbox_events where published_at is null") == 0 }, patience, poll)
	require.Equal(b.t, 34, b.count("@outbox_events"), "four of our own, and one for each job that was not cancelled")
	require.NoError(b.t, w.stop())
	close(tries)
	for d := range tries {
		if d.Key == first.ID {
			require.Equal(b.t, string(n.Payload), string(d.Payload))
			require.Equal(b.t, n.Recipient, d.Recipient)
		}
	}

	attempts, err := b.client.Attempts(ctx, ids[3])
	require.NoError(b.t, err)
	require.Len(b.t, attempts, fewAttempts)
	_, err = b.client.Redrive(ctx, ids[2], notifyq.Operation{})
	require.NoError(b.t, err)
	done, err := b.client.RedriveMany(ctx, notifyq.RedriveParams{
		Since: time.Now().Add(-time.Hour), Recipient: "u@example.test", PerSecond: 1, Operation: notifyq.Operation{Actor: "ann"},
	})
	require.NoError(b.t, err)
	require.Equal(b.t, notifyq.Redriven{Retried: 1}, done)
	for i, what := range map[int]string{1: "cancel  ", 2: "redrive  ", 3: "redrive_many ann "} {
		require.Equal(b.t, []string{what}, b.auditTrail(b.client, ids[i]))
	}
	events, err := b.client.JobEvents(ctx, ids[3])
	require.NoError(b.t, err)
	require.Len(b.t, events, 1)
	shown, err := b.client.Reveal(ctx, first.ID, notifyq.Operation{Actor: "o'a", Reason: `\"`})
	require.NoError(b.t, err)
	require.Equal(b.t, string(n.Payload), string(shown.Payload))
	require.Equal(b.t, []string{`reveal o'a \"`}, b.auditTrail(b.client, first.ID))
	stats, err := b.client.Stats(ctx)
	require.NoError(b.t, err)
	require.Equal(b.t, map[notifyq.Status]int64{
		notifyq.StatusPending: 2, notifyq.StatusProcessing: 0, notifyq.StatusSent: 28, notifyq.StatusFailed: 0,
		notifyq.StatusDeadLettered: 0, notifyq.StatusCancelled: 2,
	}, stats.Jobs)
	erased, err := b.client.EraseRecipient(ctx, n.Recipient)
	require.NoError(b.t, err)
	require.Equal(b.t, notifyq.Erased{Erased: 1}, erased)
	for _, status := range append([]notifyq.Status{""}, everyStatus...) {
		_, _ = walk(b.t, b.client, notifyq.ListParams{Status: status, Limit: 7}, nil)
	}
}

func TestTwoSchemasInOneDatabaseAreIndependent(t *testing.T) {
	t.Parallel()
	one, two := newBundle(t), newBundle(t)
	id := one.scheduled(email("k")).ID
	_, err := two.client.Get(t.Context(), id)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.False(t, two.scheduled(email("k")).Replayed)
}

func TestASchemaMayBeNamedLikeAKeyword(t *testing.T) {
	t.Parallel()
	pool := openPool(t, dbtest.NewDatabase(t))
	const name = "order"
	sql, err := migrate.SQL(name)
	require.NoError(t, err)
	_, err = pool.Exec(t.Context(), sql)
	require.NoError(t, err)
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: name}))
	require.NoError(t, err)
	id := uuid.Nil
	for _, key := range []string{"first", "second"} {
		scheduled, err := client.Schedule(t.Context(), email(key))
		require.NoError(t, err)
		id = scheduled.ID
	}
	calls := everyCall(client, id)
	for _, name := range []string{"Get", "Attempts", "List", "Stats", "PauseChannel", "ResumeChannel", "Cancel", "RedriveMany", "EraseRecipient"} {
		require.NoError(t, calls[name](t.Context()), name)
	}
}

func TestMissingPrivilegeIsASchemaError(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	role := "role_" + b.Schema
	b.exec(`create role ` + role + ` login`)
	t.Cleanup(func() {
		_, err := b.Pool.Exec(context.WithoutCancel(t.Context()), `drop role `+role)
		require.NoError(t, err)
	})
	pool := b.newPool(with("role", role))
	for name, call := range everyCall(b.newClient(pool, notifyq.ClientConfig{}), uuid.New()) {
		err := call(t.Context())
		require.ErrorIs(t, err, notifyq.ErrSchema, name)
		var pg *pgconn.PgError
		require.ErrorAs(t, err, &pg, name)
		require.Equal(t, "42501", pg.Code, name)
	}
}
