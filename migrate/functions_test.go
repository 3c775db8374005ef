package migrate_test

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// On a server where PUBLIC cannot execute functions, a role that was granted schedule() also needs its new helpers.
func TestNewFunctionsGetTheGranteesOfSchedule(t *testing.T) {
	t.Parallel()
	db, ctx := dbtest.New(t), t.Context()
	file, err := os.ReadFile("sql/023_schedule_json.sql")
	require.NoError(t, err)
	up, down, _ := strings.Cut(string(file), "---- create above / drop below ----")
	names := strings.NewReplacer("{{.Schema}}", db.Schema, "{{.Role}}", "r_"+strings.ToLower(rand.Text()))
	tx, err := db.Pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(ctx)
	_, err = tx.Exec(ctx, names.Replace(down+`
		create role {{.Role}};
		revoke execute on all functions in schema {{.Schema}} from public;
		grant usage on schema {{.Schema}} to {{.Role}};
		grant select, insert on {{.Schema}}.notifications, {{.Schema}}.notification_queue to {{.Role}};
		grant execute on function {{.Schema}}.schedule, {{.Schema}}.canonical_payload, {{.Schema}}.request_fingerprint to {{.Role}};
		select {{.Schema}}.schedule('old', 'ann@example.com', 'EMAIL', '{}');
		`+up+up+`
		set local role {{.Role}}`))
	require.NoError(t, err)

	var stored, replayed, public bool
	require.NoError(t, tx.QueryRow(ctx, names.Replace(`
		select s.id is not null, j.replayed, has_function_privilege('public', '{{.Schema}}.enqueue'::regproc, 'execute')
		  from {{.Schema}}.schedule('new', 'ann@example.com', 'EMAIL', '{}') s,
		       {{.Schema}}.schedule_json('{"idempotencyKey":"old","recipient":"ann@example.com","channel":"email","payload":{}}') j`),
	).Scan(&stored, &replayed, &public))
	require.True(t, stored)
	require.True(t, replayed)
	require.False(t, public)
}
