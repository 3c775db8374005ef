package integration

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// callersTx is a caller's transaction from any driver.
type callersTx struct {
	schedule         func(ns ...notifyq.Notification) ([]notifyq.Scheduled, error)
	cancel           func(id uuid.UUID) (notifyq.Job, error)
	publish          func(e notifyq.Event) (uuid.UUID, error)
	publishMany      func(events []notifyq.Event) ([]uuid.UUID, error)
	wake             func() error
	commit, rollback func() error
}

func beginPgx(b *bundle, client *notifyq.Client, options string) callersTx {
	ctx := b.t.Context()
	tx, err := b.Pool.Begin(ctx)
	require.NoError(b.t, err)
	if options != "" {
		_, err = tx.Exec(ctx, options)
		require.NoError(b.t, err)
	}
	return callersTx{
		schedule: func(ns ...notifyq.Notification) ([]notifyq.Scheduled, error) {
			return client.ScheduleManyTx(ctx, tx, ns)
		},
		cancel: func(id uuid.UUID) (notifyq.Job, error) {
			return client.CancelTx(ctx, tx, id, notifyq.Operation{Reason: `o'"\`})
		},
		publish:     func(e notifyq.Event) (uuid.UUID, error) { return client.PublishTx(ctx, tx, e) },
		publishMany: func(events []notifyq.Event) ([]uuid.UUID, error) { return client.PublishManyTx(ctx, tx, events) },
		wake:        func() error { return client.WakeTx(ctx, tx) },
		commit:      func() error { return tx.Commit(ctx) },
		rollback:    func() error { return tx.Rollback(ctx) },
	}
}

func overSQL(ctx context.Context, client *notifyq.Client, tx notifyq.SQLTx) callersTx {
	return callersTx{
		schedule: func(ns ...notifyq.Notification) ([]notifyq.Scheduled, error) {
			return client.ScheduleManySQLTx(ctx, tx, ns)
		},
		cancel: func(id uuid.UUID) (notifyq.Job, error) {
			return client.CancelSQLTx(ctx, tx, id, notifyq.Operation{Reason: `o'"\`})
		},
		publish:     func(e notifyq.Event) (uuid.UUID, error) { return client.PublishSQLTx(ctx, tx, e) },
		publishMany: func(events []notifyq.Event) ([]uuid.UUID, error) { return client.PublishManySQLTx(ctx, tx, events) },
		wake:        func() error { return client.WakeSQLTx(ctx, tx) },
	}
}

// openSQL opens the bundle's database with a driver and further parameters of its connection string.
func (b *bundle) openSQL(driver string, parameters ...string) *sql.DB {
	b.t.Helper()
	u, err := url.Parse(b.URL)
	require.NoError(b.t, err)
	query := u.Query()
	if driver == "postgres" && !query.Has("sslmode") {
		query.Set("sslmode", "disable")
	}
	for _, p := range parameters {
		name, value, _ := strings.Cut(p, "=")
		query.Set(name, value)
	}
	u.RawQuery = query.Encode()
	db, err := sql.Open(driver, u.String())
	require.NoError(b.t, err)
	b.t.Cleanup(func() { require.NoError(b.t, db.Close()) })
	return db
}

func beginSQL(driver string, parameters ...string) func(b *bundle, client *notifyq.Client, options string) callersTx {
	return func(b *bundle, client *notifyq.Client, options string) callersTx {
		ctx := b.t.Context()
		tx, err := b.openSQL(driver, parameters...).BeginTx(ctx, nil)
		require.NoError(b.t, err)
		if options != "" {
			_, err = tx.ExecContext(ctx, options)
			require.NoError(b.t, err)
		}
		over := overSQL(ctx, client, tx)
		over.commit, over.rollback = tx.Commit, tx.Rollback
		return over
	}
}

// beginnings lists the ways to begin a transaction. The first is the reference for the others.
var beginnings = []struct {
	name  string
	begin func(b *bundle, client *notifyq.Client, options string) callersTx
}{
	{"pgx", beginPgx},
	{"stdlib", beginSQL("pgx")},
	{"stdlib, cache_describe", beginSQL("pgx", "default_query_exec_mode=cache_describe")},
	{"stdlib, exec", beginSQL("pgx", "default_query_exec_mode=exec")},
	{"stdlib, simple_protocol", beginSQL("pgx", "default_query_exec_mode=simple_protocol")},
	{"lib/pq", beginSQL("postgres")},
	{"lib/pq, binary_parameters", beginSQL("postgres", "binary_parameters=yes")},
}

// callersCases are batches scheduled in order in one transaction. They share keys.
func callersCases(now time.Time) []struct {
	name string
	ns   []notifyq.Notification
	want string // for each: new, replay, or the error
} {
	with := func(key string, change func(n *notifyq.Notification)) notifyq.Notification {
		n := email(key)
		n.Payload = []byte(`{"b":1.0,"a":[1e300,-0,12345678901234567890.10]}`)
		change(&n)
		return n
	}
	plain := func(*notifyq.Notification) {}
	return []struct {
		name string
		ns   []notifyq.Notification
		want string
	}{
		{"new", []notifyq.Notification{with("a", plain)}, "new"},
		{"replay, written otherwise", []notifyq.Notification{with("a", func(n *notifyq.Notification) {
			n.Recipient, n.Payload = " u@example.test\u200b", []byte(` { "\u0061":[1e300, -0,12345678901234567890.10], "b":1.0 }`)
		})}, "replay"},
		{"another number under the key", []notifyq.Notification{with("a", func(n *notifyq.Notification) { n.Payload = []byte(`{"b":1,"a":[1e300,-0,12345678901234567890.10]}`) })}, "reused"},
		{"a client's default under the key", []notifyq.Notification{with("a", func(n *notifyq.Notification) { n.MaxAttempts = 7 })}, "reused"},
		{"valid ones among others", []notifyq.Notification{
			with("z", plain), with("", plain), with("y", func(n *notifyq.Notification) { n.Payload = []byte(`{"a":1,"a":2}`) }), with("a", plain),
			with("x", func(n *notifyq.Notification) { n.SendAt = now.AddDate(2, 0, 0) }), with("z", plain),
			with("w", func(n *notifyq.Notification) { n.ExpiresAt = now.Add(-time.Hour) }), with("b", plain),
		}, "new, IdempotencyKey, Payload, replay, SendAt, replay, ExpiresAt, new"},
		{"texts that need quoting", []notifyq.Notification{with(`o'k", {\x00} $1 ? ?0 é😀`, func(n *notifyq.Notification) {
			n.Recipient = `NULL`
			n.Tenant = `a'\"{},null`
			n.Channel = "fax.2"
			n.Payload = []byte("{\"😀\\u0001\":\"'\\\\ \\\" {,} $1 ? -- é \\u2028\u2028 \\ud83d\\ude00 <&>\"}")
		}), with("NULL", func(n *notifyq.Notification) { n.Payload = []byte(`null`) })}, "new, new"},
		{"times", []notifyq.Notification{
			with("t1", func(n *notifyq.Notification) {
				n.SendAt, n.ExpiresAt = now.Add(time.Hour+1).In(time.FixedZone("", 20700)), now.Add(2*time.Hour)
			}),
			with("t2", func(n *notifyq.Notification) { n.Delay = 90*time.Minute + 1 }),
			with("t3", func(n *notifyq.Notification) { n.SendAt = time.Date(1, 1, 1, 0, 0, 0, 1000, time.UTC) }),
			with("t4", func(n *notifyq.Notification) {
				n.SendAt, n.ExpiresAt = now, time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
			}),
		}, "new, new, new, new"},
		{"times again", []notifyq.Notification{with("t2", func(n *notifyq.Notification) { n.Delay = 90 * time.Minute })}, "replay"},
		{"the rest", []notifyq.Notification{with("r", func(n *notifyq.Notification) {
			n.Priority = notifyq.PriorityHigh
			n.MaxAttempts = 9
			n.OnAmbiguous = notifyq.AmbiguousPark
		})}, "new"},
		{"nothing", nil, ""},
	}
}

func outcome(s notifyq.Scheduled) string {
	var broken *notifyq.InvalidError
	switch {
	case s.Err == nil && s.Replayed:
		return "replay"
	case s.Err == nil:
		return "new"
	case errors.Is(s.Err, notifyq.ErrKeyReused):
		return "reused"
	case errors.As(s.Err, &broken):
		return broken.Field
	default:
		return s.Err.Error()
	}
}

// odd holds valid session formats that no driver expects.
const odd = `set local datestyle = 'German'; set local bytea_output = 'escape'; set local array_nulls = off; set local timezone = 'Asia/Kathmandu'`

// throughCallersTx makes every call and returns a transcript, omitting values that vary between runs.
func throughCallersTx(t *testing.T, now time.Time, begin func(b *bundle, c *notifyq.Client) callersTx) (transcript []string) {
	b := newBundle(t)
	client := b.newClient(b.Pool, notifyq.ClientConfig{
		RecipientKey: func(_ notifyq.Channel, r string) string { return strings.ToLower(r) },
		TraceContext: func(context.Context) string { return `00-'"-01` },
	})
	note := func(format string, args ...any) { transcript = append(transcript, fmt.Sprintf(format, args...)) }
	lost := begin(b, client)
	_, err := lost.schedule(email("lost"))
	require.NoError(t, err)
	require.NoError(t, lost.rollback())
	_, err = lost.schedule(email("lost"))
	require.Error(t, err)

	var ids []uuid.UUID
	tx := begin(b, client)
	for _, c := range callersCases(now) {
		results, err := tx.schedule(c.ns...)
		require.NoError(t, err, c.name)
		outcomes := make([]string, len(results))
		for i, a := range results {
			outcomes[i] = outcome(a)
			if a.Err == nil {
				ids = append(ids, a.ID)
				require.Equal(t, a.ID, a.Job.ID)
				require.WithinDuration(t, time.Now(), a.Job.CreatedAt, patience)
				j := a.Job
				delay := j.ScheduledAt.Sub(j.CreatedAt).Round(time.Hour / 2)
				if c.ns[i].Delay == 0 && !c.ns[i].SendAt.IsZero() {
					note("%s scheduled at %v", j.IdempotencyKey, j.ScheduledAt)
				}
				require.Equal(t, j.CreatedAt, j.UpdatedAt)
				j.ID = uuid.Nil
				j.CreatedAt = time.Time{}
				j.UpdatedAt = time.Time{}
				j.ScheduledAt = time.Time{}
				j.NextAttemptAt = time.Time{}
				note("%+v after %v", j, delay)
			}
		}
		require.Equal(t, c.want, strings.Join(outcomes, ", "), c.name)
	}
	job, err := tx.cancel(ids[0])
	note("cancelled: %s %v", job.Status, err)
	job, err = tx.cancel(ids[0])
	note("again: %s %v", job.Status, err)
	_, err = tx.cancel(uuid.Nil)
	note("unknown: %v", err)
	event := uuid.NewSHA1(uuid.Nil, []byte("event"))
	id, err := tx.publish(notifyq.Event{ID: event, Topic: "order.paid", Key: `k'"`, Body: []byte("\x00'\\\xff?")})
	require.NoError(t, err)
	require.Equal(t, event, id)
	id, err = tx.publish(notifyq.Event{Topic: "order.paid", Body: []byte("{}")})
	require.NoError(t, err)
	require.NotEqual(t, uuid.Nil, id)
	require.NoError(t, tx.wake())
	require.Zero(t, b.count("@notifications")+b.count("@outbox_events"), "before the commit")
	require.NoError(t, tx.commit())

	for _, row := range one[[]string](b, `select array_agg(concat_ws('|', tenant, idempotency_key, encode(request_fingerprint, 'hex'),
		recipient, recipient_key, channel, payload::text, priority, max_attempts, on_ambiguous, trace_context, extract(epoch from expires_at)) order by tenant, idempotency_key)
		from @notifications`) {
		note("%s", row)
	}
	note("%s", one[string](b, `select string_agg(concat_ws('|', topic, key, encode(body, 'hex')), ' ' order by body) from @outbox_events`))
	note("%s", one[string](b, `select string_agg(concat_ws('|', what, actor, reason), ' ') from @operations`))
	return transcript
}

// After a call, the session is unchanged and the transaction is still usable.
func TestScheduleSQLTxLeavesTheSessionAsItWas(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "postgres"} {
		b := newBundle(t)
		ctx := t.Context()
		tx, err := b.openSQL(driver).BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, odd)
		require.NoError(t, err)
		n := email("k")
		for range 2 {
			_, err = b.client.ScheduleSQLTx(ctx, tx, n)
			require.NoError(t, err)
		}
		n.Recipient = "other@example.test"
		_, err = b.client.ScheduleSQLTx(ctx, tx, n)
		require.ErrorIs(t, err, notifyq.ErrKeyReused)
		var formats string
		require.NoError(t, tx.QueryRowContext(ctx, `select concat_ws(' ', current_setting('datestyle'), current_setting('bytea_output'),
			current_setting('array_nulls'), current_setting('timezone'))`).Scan(&formats))
		require.Equal(t, "German, DMY escape off Asia/Kathmandu", formats)
		require.NoError(t, tx.Commit())
		require.Equal(t, 1, b.count("@notifications"))
	}
}

// Without a transaction, the caller could not roll back what was stored.
func TestScheduleSQLTxRequiresATransaction(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	for _, driver := range []string{"pgx", "postgres"} {
		db := b.openSQL(driver)
		db.SetMaxOpenConns(1) // so that all statements use one session
		conn, err := db.Conn(ctx)
		require.NoError(t, err)
		for _, tx := range []notifyq.SQLTx{nil, (*sql.Tx)(nil), conn} {
			_, err := b.client.ScheduleSQLTx(ctx, tx, email("k"))
			requireInvalid(t, err, "tx")
			_, err = b.client.PublishSQLTx(ctx, tx, notifyq.Event{Topic: "t", Body: []byte("x")})
			requireInvalid(t, err, "tx")
			requireInvalid(t, b.client.WakeSQLTx(ctx, tx), "tx")
		}
		_, err = conn.ExecContext(ctx, `begin`)
		require.NoError(t, err)
		_, err = b.client.ScheduleSQLTx(ctx, conn, email("k"))
		require.NoError(t, err)
		_, err = conn.ExecContext(ctx, `rollback`)
		require.NoError(t, err)
		_, err = b.client.ScheduleSQLTx(ctx, conn, email("k"))
		requireInvalid(t, err, "tx")
		require.NoError(t, conn.Close())
		_, err = b.client.ScheduleSQLTx(ctx, db, email("k"))
		requireInvalid(t, err, "tx")
	}
	require.Zero(t, b.count("@notifications")+b.count("@outbox_events"))
}

// With any driver, database errors can be inspected as pgx errors can, and still unwrap to the driver's error.
func TestErrorsOverDatabaseSQLHaveTheirCode(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fix := b.sabotage("notifications", "insert", "true", "42501")
	defer fix()
	for _, driver := range []string{"pgx", "postgres"} {
		tx, err := b.openSQL(driver).BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = b.client.ScheduleSQLTx(t.Context(), tx, email("k"))
		require.ErrorIs(t, err, notifyq.ErrSchema)
		var pg *pgconn.PgError
		require.ErrorAs(t, err, &pg)
		require.Equal(t, "42501", pg.Code)
		require.NotContains(t, err.Error(), "canary")
		require.NoError(t, tx.Rollback())
		_, err = b.client.ScheduleSQLTx(t.Context(), tx, email("k"))
		require.ErrorIs(t, err, sql.ErrTxDone)
	}
}

// A call that conflicts with an uncommitted key waits for that transaction and continues according to its outcome.
func TestCallersTransactionsWaitForEachOthersKeys(t *testing.T) {
	t.Parallel()
	for _, way := range beginnings[:6] {
		for _, committed := range []bool{true, false} {
			t.Run(fmt.Sprint(way.name, committed), func(t *testing.T) {
				t.Parallel()
				b := newBundle(t)
				first, second := beginPgx(b, b.client, ""), way.begin(b, b.client, "")
				_, err := first.schedule(email("k"))
				require.NoError(t, err)
				results, failed := make(chan []notifyq.Scheduled, 1), make(chan error, 1)
				go func() {
					a, err := second.schedule(email("k"))
					results <- a
					failed <- err
				}()
				b.awaitLock()
				if committed {
					require.NoError(t, first.commit())
				} else {
					require.NoError(t, first.rollback())
				}
				require.Equal(t, committed, (<-results)[0].Replayed)
				require.NoError(t, <-failed)
				_, err = second.schedule(email("another"))
				require.NoError(t, err)
				require.NoError(t, second.commit())
				require.Equal(t, 2, b.count("@notifications"))
			})
		}
	}
}

// Libraries wrap *sql.Tx, and statements are then prepared. Behind a pooler, the next transaction's connection may have
// a different statement of the same name.
func TestScheduleSQLTxWorksThroughPgBouncer(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pooled := &bundle{t: t, DB: &dbtest.DB{URL: dbtest.NewPooler(t, b.URL, 2), Schema: b.Schema}}
	const each = 20
	for _, way := range []struct{ driver, parameter string }{
		{"pgx", "default_query_exec_mode=cache_describe"},
		{"pgx", "default_query_exec_mode=exec"},
		{"pgx", "default_query_exec_mode=simple_protocol"},
		{"postgres", "application_name=test"},
	} {
		db := pooled.openSQL(way.driver, way.parameter)
		errs := make([]error, each)
		together(each, func(i int) {
			tx, err := db.BeginTx(t.Context(), nil)
			if err != nil {
				errs[i] = err
				return
			}
			var given notifyq.SQLTx = tx
			if i%2 == 0 {
				given = struct{ *sql.Tx }{tx}
			}
			_, err = b.client.ScheduleSQLTx(t.Context(), given, email(fmt.Sprint(way, i)))
			errs[i] = errors.Join(err, tx.Commit())
		})
		require.NoError(t, errors.Join(errs...), way)
	}
	require.Equal(t, 4*each, b.count("@notifications"))
}
