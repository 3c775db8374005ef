package integration

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// patience is the timeout for anything that must eventually happen. No test measures it.
const patience = 2 * time.Minute

// beyondStall is the shortest time for a timer that must let a few statements finish, and whose end the test then awaits.
// It outlasts a pause of .ci/pause.
const beyondStall = 8 * time.Second

// poll is the polling interval for waits that have no signal.
const poll = 30 * time.Millisecond

// bundle is a test's fixture: its own schema, a client, and the log of everything that runs on the schema.
type bundle struct {
	*dbtest.DB
	t      testing.TB
	client *notifyq.Client
	store  *store.Store
	logs   *logBook
	keys   atomic.Int64
}

func newBundle(t testing.TB) *bundle {
	t.Helper()
	return bundleOn(t, dbtest.New(t))
}

func bundleOn(t testing.TB, db *dbtest.DB) *bundle {
	t.Helper()
	b := &bundle{DB: db, t: t, logs: newLogBook()}
	b.client = b.newClient(db.Pool, notifyq.ClientConfig{})
	b.store = store.New(db.Schema, store.Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}})
	b.store.Margin = dbtest.Margins().Timeout
	if db.Storage() != db.Pool { // a worker would do this at startup
		require.NoError(t, b.store.Detect(t.Context(), db.Pool))
	}
	return b
}

// fewAttempts is the default attempt limit, so that a job that keeps failing ends within a test.
const fewAttempts = 4

// newClient returns another client on the bundle's schema.
func (b *bundle) newClient(pool *pgxpool.Pool, cfg notifyq.ClientConfig) *notifyq.Client {
	cfg.MaxAttempts = cmp.Or(cfg.MaxAttempts, fewAttempts)
	b.t.Helper()
	cfg.Schema, cfg.Logger = b.Schema, b.logs.logger()
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	return client
}

// sql replaces each '@' with the schema prefix.
func (b *bundle) sql(text string) string { return strings.ReplaceAll(text, "@", b.Schema+".") }

// exec runs one statement and returns the number of rows affected.
func (b *bundle) exec(text string, args ...any) int64 {
	b.t.Helper()
	tag, err := b.Fixture(b.t.Context(), b.sql(text), args...)
	require.NoError(b.t, err)
	return tag.RowsAffected()
}

// one reads a single value.
func one[T any](b *bundle, text string, args ...any) T {
	b.t.Helper()
	rows, err := b.Pool.Query(b.t.Context(), b.sql(text), args...)
	require.NoError(b.t, err)
	value, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	require.NoError(b.t, err)
	return value
}

func (b *bundle) count(from string, args ...any) int {
	b.t.Helper()
	return one[int](b, "select count(*) from "+from, args...)
}

// inTx runs do in a caller-owned transaction and commits it.
func (b *bundle) inTx(isolation pgx.TxIsoLevel, do func(tx pgx.Tx)) {
	b.t.Helper()
	tx, err := b.Pool.BeginTx(b.t.Context(), pgx.TxOptions{IsoLevel: isolation})
	require.NoError(b.t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(b.t.Context())) }()
	do(tx)
	require.NoError(b.t, tx.Commit(b.t.Context()))
}

// awaitLock returns when a statement on the bundle's schema waits for a lock.
func (b *bundle) awaitLock() {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		var waits bool
		err := b.Storage().QueryRow(b.t.Context(), `select exists (select from pg_stat_activity
			where wait_event_type = 'Lock' and strpos(query, $1) > 0)`, b.Schema).Scan(&waits)
		return err == nil && waits
	}, patience, poll)
}

// sabotage makes an operation on a table fail with a SQLSTATE for rows that meet a condition, until fix is called.
// Without a condition, the statement fails before it locks a row.
func (b *bundle) sabotage(table, operation, condition, code string) (fix func()) {
	b.t.Helper()
	each := "statement"
	if condition != "" {
		each = "row when (" + condition + ")"
	}

	name := fmt.Sprintf("sabotage_%d", b.keys.Add(1))
	b.exec(fmt.Sprintf(`create function @%s() returns trigger language plpgsql as
		$$begin raise exception 'canary-detail' using errcode = '%s'; end$$`, name, code))
	b.exec(fmt.Sprintf(`create trigger %s before %s on @%s for each %s execute function @%s()`, name, operation, table, each, name))
	return func() {
		b.t.Helper()
		b.exec(fmt.Sprintf(`drop trigger %s on @%s`, name, table))
	}
}

// requireInvalid requires an InvalidError that names the field and a rule.
func requireInvalid(t *testing.T, err error, field string) {
	t.Helper()
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	var broken *notifyq.InvalidError
	require.ErrorAs(t, err, &broken)
	require.Equal(t, field, broken.Field, "%v", err)
	require.NotEmpty(t, broken.Rule)
}

// together runs n concurrent calls of do and waits for them.
func together(n int, do func(i int)) {
	var wg sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		wg.Go(func() {
			<-start
			do(i)
		})
	}
	close(start)
	wg.Wait()
}

// everyCall returns each client call that queries the database.
func everyCall(c *notifyq.Client, id uuid.UUID) map[string]func(ctx context.Context) error {
	op := notifyq.Operation{}
	health := notifyq.HealthParams{Timeout: patience}
	return map[string]func(ctx context.Context) error{
		"Schedule":       func(ctx context.Context) error { _, err := c.Schedule(ctx, email("every-call")); return err },
		"ScheduleMany":   func(ctx context.Context) error { _, err := c.ScheduleMany(ctx, emails("every", 2)); return err },
		"Get":            func(ctx context.Context) error { _, err := c.Get(ctx, id); return err },
		"GetByKey":       func(ctx context.Context) error { _, err := c.GetByKey(ctx, "every-call"); return err },
		"Attempts":       func(ctx context.Context) error { _, err := c.Attempts(ctx, id); return err },
		"List":           func(ctx context.Context) error { _, err := c.List(ctx, notifyq.ListParams{}); return err },
		"Cancel":         func(ctx context.Context) error { _, err := c.Cancel(ctx, id, op); return err },
		"Redrive":        func(ctx context.Context) error { _, err := c.Redrive(ctx, id, op); return err },
		"RedriveMany":    func(ctx context.Context) error { _, err := c.RedriveMany(ctx, notifyq.RedriveParams{}); return err },
		"PauseChannel":   func(ctx context.Context) error { return c.PauseChannel(ctx, "EMAIL", op) },
		"ResumeChannel":  func(ctx context.Context) error { return c.ResumeChannel(ctx, "EMAIL", op) },
		"EraseRecipient": func(ctx context.Context) error { _, err := c.EraseRecipient(ctx, "u@example.test"); return err },
		"ListByKey":      func(ctx context.Context) error { _, err := c.ListByKey(ctx, "every-call"); return err },
		"Explain":        func(ctx context.Context) error { _, err := c.Explain(ctx, id); return err },
		"Operations":     func(ctx context.Context) error { _, err := c.Operations(ctx, id); return err },
		"JobEvents":      func(ctx context.Context) error { _, err := c.JobEvents(ctx, id); return err },
		"Workers":        func(ctx context.Context) error { _, err := c.Workers(ctx); return err },
		"Health":         func(ctx context.Context) error { _, err := c.Health(ctx, health); return err },
		"Holds":          func(ctx context.Context) error { _, err := c.Holds(ctx); return err },
		"ChannelStates":  func(ctx context.Context) error { _, err := c.ChannelStates(ctx); return err },
		"Stats":          func(ctx context.Context) error { _, err := c.Stats(ctx); return err },
		"Reveal": func(ctx context.Context) error {
			_, err := c.Reveal(ctx, id, notifyq.Operation{Reason: "every call"})
			return err
		},
		"StartRedrive": func(ctx context.Context) error {
			_, err := c.StartRedrive(ctx, notifyq.StartRedriveParams{})
			return err
		},
		"GetRedrive":   func(ctx context.Context) error { _, err := c.GetRedrive(ctx, id); return err },
		"Redrives":     func(ctx context.Context) error { _, err := c.Redrives(ctx); return err },
		"PauseRedrive": func(ctx context.Context) error { _, err := c.PauseRedrive(ctx, id, op); return err },
		"Outcomes":     func(ctx context.Context) error { _, err := c.Outcomes(ctx, notifyq.OutcomesParams{}); return err },
		"Failures":     func(ctx context.Context) error { _, err := c.Failures(ctx, notifyq.FailuresParams{}); return err },
	}
}
