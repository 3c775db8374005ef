package categoryjson_test

import (
	"encoding/json"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/categoryjson"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
)

func TestMain(m *testing.M) {
	dbtest.Main(m)
}

func clientConfig(db *dbtest.DB) notifyq.ClientConfig {
	return dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: slog.New(slog.DiscardHandler)})
}

func newQueue(t *testing.T, db *dbtest.DB) *notifyq.Client {
	t.Helper()
	queue, err := notifyq.NewClient(db.Pool, clientConfig(db))
	require.NoError(t, err)
	return queue
}

// auditLog returns the entries with their hashes, oldest first.
func auditLog(t *testing.T, db *dbtest.DB) []string {
	t.Helper()
	sql := "select concat_ws(' ', actor, what, category, reason) from " + schema.Quote(db.Schema) + ".operations order by id"
	rows, _ := db.Pool.Query(t.Context(), sql)
	entries, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return entries
}

// A different hash would count as a new declaration, and add entries.
func TestAFileHasTheHashOfTheEqualGoDeclaration(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	app, err := users.Open(t.Context(), db.Pool, users.Setup{
		Config:     users.Config{URL: "https://app.example"},
		Client:     clientConfig(db),
		Remote:     map[notifyq.Channel]func(json.RawMessage) error{"EMAIL": nil, "SMS": nil, "PUSH.ios": nil},
		Categories: everyField,
	})
	require.NoError(t, err)
	require.NoError(t, app.Queue.Policies().Set(t.Context(), "mention", notifyq.Policy{}, notifyq.Operation{Actor: "ann"}))

	before := auditLog(t, db)
	require.Len(t, before, 3)

	require.NoError(t, parse(t, everyMember).Store(t.Context(), newQueue(t, db)))
	require.Equal(t, before, auditLog(t, db))
}

func TestAPolicyAloneNeitherEnablesUsersNorChangesItsCategory(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	queue := newQueue(t, db)
	require.NoError(t, parse(t, `{"a": {"via": [{"channel": "SMS"}], "policy": {}}}`).Store(t.Context(), queue))
	require.NoError(t, parse(t, `{"a": {"policy": {"essential": true}}}`).Store(t.Context(), queue))

	entries := auditLog(t, db)
	require.Len(t, entries, 3)
	require.Contains(t, entries[2], "users.Open set_policy a declaration")
	require.Nil(t, core.Of(queue).Users.Get().Directory)
}

func TestAConflictStoresNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	queue := newQueue(t, db)
	const value = `{"via": [{"channel": "SMS"}], "policy": {}}`
	require.NoError(t, parse(t, `{"News": `+value+`}`).Store(t.Context(), queue))
	before := auditLog(t, db)

	err := parse(t, `{"a": `+value+",\n"+`"news": `+value+`}`).Store(t.Context(), queue)
	require.ErrorAs(t, err, new(*categoryjson.ConflictError))
	require.ErrorContains(t, err, "f:2:1: news must differ from other categories in more than case")
	require.Equal(t, before, auditLog(t, db))
}
