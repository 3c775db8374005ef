package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

type settings = map[string]string

// formats change how the server writes values as text.
var formats = []settings{
	{"datestyle": "ISO, DMY", "intervalstyle": "sql_standard", "bytea_output": "escape", "extra_float_digits": "-15"},
	{"datestyle": "SQL, DMY", "intervalstyle": "postgres", "bytea_output": "hex", "array_nulls": "off"},
	{"datestyle": "German", "intervalstyle": "postgres_verbose", "bytea_output": "escape", "timezone": "America/St_Johns"},
	{"datestyle": "Postgres, MDY", "intervalstyle": "iso_8601", "bytea_output": "escape", "extra_float_digits": "3"},
}

func liveWithEachFormat(t *testing.T, mode pgx.QueryExecMode) {
	for _, set := range formats {
		t.Run(mode.String()+" "+set["datestyle"], func(t *testing.T) {
			t.Parallel()
			liveAsRole(t, set, mode)
		})
	}
}

// liveAsRole runs liveThroughEverything as a role with the given settings.
func liveAsRole(t *testing.T, set settings, mode pgx.QueryExecMode) {
	b := newBundle(t)
	pool := b.poolOf(b.newRole(set), func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
	b.client = b.newClient(pool, notifyq.ClientConfig{})
	b.liveThroughEverything(pool)
}

// role is a database role with access to the bundle's schema.
type role struct{ name, password string }

// newRole creates a role with the given settings.
func (b *bundle) newRole(set settings) role {
	b.t.Helper()
	r := role{name: "role_" + b.Schema, password: rand.Text()}
	rights := "login"
	if _, found := set["session_replication_role"]; found {
		rights += " superuser" // which it takes
	}
	b.exec(fmt.Sprintf(`create role %s %s password '%s'`, r.name, rights, r.password))
	b.t.Cleanup(func() {
		for _, statement := range []string{`drop owned by `, `drop role `} {
			_, err := b.Pool.Exec(context.WithoutCancel(b.t.Context()), statement+r.name)
			require.NoError(b.t, err)
		}
	})
	grants, err := migrate.Grants(b.Schema, r.name)
	require.NoError(b.t, err)
	b.exec(grants)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		b.exec(fmt.Sprintf(`alter role %s set %s to '%s'`, r.name, name, set[name]))
	}
	return r
}

// poolOf opens a pool as a role.
func (b *bundle) poolOf(r role, edit ...func(cfg *pgxpool.Config)) *pgxpool.Pool {
	b.t.Helper()
	u, err := url.Parse(b.URL)
	require.NoError(b.t, err)
	u.User = url.UserPassword(r.name, r.password)
	return openPool(b.t, u.String(), edit...)
}

// The library's statements must not change the format settings of the caller's transaction.
func TestACallersTransactionKeepsItsFormats(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
			const set = `select set_config('datestyle', 'German', true), set_config('bytea_output', 'escape', true), set_config('array_nulls', 'off', true)`
			b.client = b.newClient(pool, notifyq.ClientConfig{})
			tx, err := pool.Begin(t.Context())
			require.NoError(t, err)
			defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
			_, err = tx.Exec(t.Context(), set)
			require.NoError(t, err)
			first, err := b.client.ScheduleTx(t.Context(), tx, email("k"))
			require.NoError(t, err)
			again, err := b.client.ScheduleTx(t.Context(), tx, email("k"))
			require.NoError(t, err)
			require.True(t, again.Replayed)
			_, err = b.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "t", Body: []byte("\x00")})
			require.NoError(t, err)
			_, err = b.client.CancelTx(t.Context(), tx, first.ID, notifyq.Operation{})
			require.NoError(t, err)
			var formats string
			require.NoError(t, tx.QueryRow(t.Context(), `select current_setting('datestyle') || current_setting('bytea_output') ||
				current_setting('array_nulls')`).Scan(&formats))
			require.Equal(t, "German, DMYescapeoff", formats)
			require.NoError(t, tx.Commit(t.Context()))
		})
	}
}

// Under another encoding, "é" would be stored as "Ã©" but read back unchanged, so only the recipient would notice.
func TestAnotherClientEncodingIsRefused(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.requireRefused(b.newPool(func(cfg *pgxpool.Config) {
				cfg.ConnConfig.DefaultQueryExecMode = mode
				cfg.ConnConfig.RuntimeParams["client_encoding"] = "LATIN1"
			}), "client_encoding")
		})
	}
}

func TestDatabaseThatIsNotUTF8IsRefused(t *testing.T) {
	t.Parallel()
	for _, encoding := range []string{"LATIN1", "SQL_ASCII"} {
		t.Run(encoding, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			url := dbtest.NewDatabase(t, "encoding '"+encoding+"' lc_collate 'C' lc_ctype 'C'")
			b.requireRefused(openPool(t, url), encoding)
		})
	}
}

// The simple protocol quotes values for standard-conforming strings, so pgx refuses to use it without them.
func TestSimpleProtocolRequiresStandardConformingStrings(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	if !b.allowsOldStrings() {
		t.Skip("this server always has standard-conforming strings")
	}

	pool := b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
		cfg.ConnConfig.RuntimeParams["standard_conforming_strings"] = "off"
	})
	require.ErrorContains(t, b.runWorker(pool), "standard_conforming_strings")
}

// allowsOldStrings reports whether standard_conforming_strings can be turned off.
func (b *bundle) allowsOldStrings() bool {
	return one[int](b, `select current_setting('server_version_num')::int / 10000`) < 19
}

// requireRefused requires both a client and a worker to fail on this pool with an error that explains why.
func (b *bundle) requireRefused(pool *pgxpool.Pool, why string) {
	b.t.Helper()
	client := b.newClient(pool, notifyq.ClientConfig{})
	_, scheduled := client.Schedule(b.t.Context(), email("é"))
	tx, err := pool.Begin(b.t.Context())
	require.NoError(b.t, err)
	_, scheduledTx := client.ScheduleTx(b.t.Context(), tx, email("é"))
	_, published := client.PublishTx(b.t.Context(), tx, notifyq.Event{Topic: "é", Body: []byte("x")})
	require.NoError(b.t, tx.Rollback(b.t.Context()))
	for call, err := range map[string]error{
		"Schedule": scheduled, "ScheduleTx": scheduledTx, "PublishTx": published, "Worker": b.runWorker(pool),
	} {
		require.ErrorContains(b.t, err, why, call)
		require.ErrorIs(b.t, err, notifyq.ErrSchema, call)
	}
}

// runWorker runs a worker without stopping it and returns its error.
func (b *bundle) runWorker(pool *pgxpool.Pool) error {
	b.t.Helper()
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: b.Schema, Client: b.newClient(pool, notifyq.ClientConfig{}), Logger: b.logs.logger(),
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: provider(func(notifyq.Delivery) error { return nil })},
		},
	}))
	require.NoError(b.t, err)
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	return worker.Run(ctx)
}
