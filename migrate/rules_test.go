package migrate_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// lastWithPlainChecks is the version before the rules moved into functions.
const lastWithPlainChecks = 84

type row = map[string]any

const (
	someID   = "01900000-0000-7000-8000-000000000000"
	someTime = "2030-01-01T00:00:00Z"
)

// ruleTables has valid rows of each table, and the values to try in their columns. NULL is always tried too.
var ruleTables = map[string]struct {
	valid  []row
	values map[string][]any
}{
	"notifications": {
		valid: []row{
			{"idempotency_key": "k", "recipient": "r", "channel": "EMAIL", "priority": 2, "max_attempts": 5, "scheduled_at": someTime},
			{"idempotency_key": "k", "recipient": "", "channel": "chat", "priority": 1, "max_attempts": 1, "erased_at": someTime},
		},
		values: map[string][]any{
			"idempotency_key": {"", " ", "k"},
			"recipient":       {"", " ", "r"},
			"channel":         {"", "SMS", "PUSH", "a.b-c_9", "1a", "é", "a\n", strings.Repeat("x", 64), strings.Repeat("x", 65)},
			"priority":        {0, 1, 3, 4},
			"max_attempts":    {0, 1, 1000, 1001},
			"scheduled_at":    {someTime, "-infinity", "infinity"},
			"expires_at":      {someTime, "-infinity", "infinity"},
			"erased_at":       {someTime},
		},
	},
	"notification_queue": {
		valid: []row{
			{"status": 0, "priority": 2, "attempt_count": 0, "max_attempts": 2, "redrive_count": 0},
			{
				"status": 1, "priority": 2, "attempt_count": 1, "max_attempts": 2, "redrive_count": 1, "last_redriven_at": someTime,
				"claim_token": someID, "locked_by": "w", "locked_at": someTime, "leased_until": someTime, "first_attempt_at": someTime,
			},
		},
		values: map[string][]any{
			"status":           {-1, 0, 1, 2},
			"priority":         {0, 1, 3, 4},
			"attempt_count":    {-1, 0, 1, 2, 3},
			"max_attempts":     {0, 1, 2, 32767},
			"redrive_count":    {-1, 0, 1, 1000, 1001},
			"claim_token":      {someID},
			"locked_by":        {"", "w"},
			"locked_at":        {someTime},
			"leased_until":     {someTime},
			"started_at":       {someTime},
			"first_attempt_at": {someTime},
			"last_redriven_at": {someTime},
		},
	},
	"outbox_events": {
		valid: []row{
			{"topic": "t", "key": "k", "body": "b", "failure_count": 0},
			{"topic": "t", "key": "k", "body": "b", "failure_count": 1, "parked_at": someTime, "parked_reason": "refused"},
			{"job_id": someID, "status": 2, "redrive_count": 0, "attempt_count": 0, "claim_token": someID, "locked_by": "w"},
			{"job_id": someID, "status": 4, "redrive_count": 1, "attempt_count": 1, "failure_count": 0, "published_at": someTime},
		},
		values: map[string][]any{
			"job_id":        {someID},
			"status":        {1, 2, 4, 5},
			"redrive_count": {-1, 0},
			"attempt_count": {-1, 0},
			"topic":         {""},
			"key":           {""},
			"body":          {""},
			"failure_count": {-1, 0},
			"claim_token":   {someID},
			"locked_by":     {""},
			"published_at":  {someTime},
			"parked_at":     {someTime},
			"parked_reason": {"", "exhausted", "refused", "disabled", "bored"},
		},
	},
}

// drawRows returns valid rows with up to three changed columns.
func drawRows(table string, seed uint64, n int) []row {
	random := rand.New(rand.NewPCG(seed, 0))
	spec := ruleTables[table]
	columns := slices.Sorted(maps.Keys(spec.values))

	rows := make([]row, n)
	for i := range rows {
		rows[i] = maps.Clone(spec.valid[random.IntN(len(spec.valid))])
		for range 1 + random.IntN(3) {
			column := columns[random.IntN(len(columns))]
			values := append([]any{nil}, spec.values[column]...)
			rows[i][column] = values[random.IntN(len(values))]
		}
	}
	return rows
}

// The function verdicts inserts rows into a copy of a table that allows NULL everywhere. It returns the SQLSTATE and
// constraint of each refusal. The inserts run under the given search path.
const verdictsSQL = `
create function public.verdicts(original regclass, all_rows jsonb[], path text) returns setof text language plpgsql as $$
declare
    copy text := (select format('pg_temp.%I', relname) from pg_class where oid = original);
    insert_row text := format('insert into %s select * from pg_catalog.jsonb_populate_record(null::%1$s, $1)', copy);
    r jsonb;
    rule text;
begin
    execute format('create table %s (like %s including constraints) on commit drop', copy, original);
    execute (select format('alter table %s ', copy) || string_agg(format('alter %I drop not null', attname), ', ')
               from pg_attribute where attrelid = original and attnum > 0 and not attisdropped);

    perform set_config('search_path', path, true);
    foreach r in array all_rows loop
        begin
            execute insert_row using r;
            return next 'accepted';
        exception when others then
            get stacked diagnostics rule = constraint_name;
            return next pg_catalog.concat_ws(' ', sqlstate, rule);
        end;
    end loop;
end $$`

// hostileSQL shadows the operators and functions that a rule could use.
const hostileSQL = `
create schema hostile;
create function hostile.num_nonnulls(uuid, text, timestamptz, timestamptz) returns integer return 9;
create function hostile.format(text, text) returns text return '';
do $$
declare o record;
begin
    for o in select oid, oprname, oprleft::regtype as l, oprright::regtype as r, oprresult::regtype as result from pg_operator
              where array[oprleft, oprright]::regtype[] <@ '{bool,int2,int4,text,timestamptz}' loop
        execute format('create function hostile.f%s(%s, %s) returns %s language plpgsql as ''begin raise exception ''''hostile''''; end''',
                       o.oid, o.l, o.r, o.result);
        execute format('create operator hostile.%s (leftarg = %s, rightarg = %s, function = hostile.f%s)', o.oprname, o.l, o.r, o.oid);
    end loop;
end $$`

// verdicts uses a new session, in which the functions are compiled under path.
func verdicts(t *testing.T, pool *pgxpool.Pool, table string, rows []row, path string) (all []string) {
	t.Helper()
	const sql = "select array(select public.verdicts($1::text::regclass, $2, $3))"
	require.NoError(t, session(t, pool).QueryRow(t.Context(), sql, table, rows, path).Scan(&all))
	require.Len(t, all, len(rows))
	return all
}

func TestRuleFunctionsRefuseExactlyWhatPlainChecksRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastWithPlainChecks)
	exec(t, pool, "%s; %s", verdictsSQL, hostileSQL)

	rows := map[string][]row{}
	want := map[string][]string{}
	for table := range ruleTables {
		rows[table] = drawRows(table, 1, level.Size(1000, 50_000))
		want[table] = verdicts(t, pool, "notifyq."+table, rows[table], "")

		seen := slices.Compact(slices.Sorted(slices.Values(want[table])))
		require.Contains(t, seen, "accepted")
		require.Subset(t, strings.Fields(strings.Join(seen, " ")), checksOf(t, pool, table), "every rule must refuse a row")
	}

	compare := func(schemaName, path string) {
		for table := range ruleTables {
			for i, got := range verdicts(t, pool, schemaName+"."+table, rows[table], path) {
				require.Equal(t, want[table][i], got, "%s with search_path %q: %v", table, path, rows[table][i])
			}
		}
	}

	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	if !dbtest.OnCitus(t) {
		for table := range ruleTables {
			require.Equal(t, []string{table + "_rules"}, checksOf(t, pool, table))
		}
	}
	compare("notifyq", "hostile, pg_catalog")

	exec(t, pool, "alter schema notifyq rename to renamed")
	compare("renamed", "")

	pool = atVersion(t, lastWithDown)
	exec(t, pool, "%s", verdictsSQL)
	migrateDown(t, pool, lastWithPlainChecks)
	compare("notifyq", "")
}

func checksOf(t *testing.T, pool *pgxpool.Pool, table string) []string {
	t.Helper()
	const sql = "select conname::text from pg_constraint where conrelid = $1::text::regclass and contype = 'c' order by 1"
	rows, _ := pool.Query(t.Context(), sql, "notifyq."+table)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return names
}

func TestBrokenRuleIsNamedWithoutTheRowsValues(t *testing.T) {
	t.Parallel()
	if dbtest.OnCitus(t) {
		t.Skip("a plain constraint quotes the row")
	}

	db := dbtest.New(t)
	_, err := db.Pool.Exec(t.Context(), "insert into "+db.Schema+`.notifications (id, idempotency_key, request_fingerprint, recipient,
		recipient_key, channel, payload, priority, scheduled_at, max_attempts)
		values (gen_random_uuid(), 'canary', '', 'canary', 'canary', 'EMAIL', '{}', 4, now(), 1)`)
	require.Equal(t, "database error 23514 (constraint notifications_priority)", store.Describe(err))

	var pgErr *pgconn.PgError
	require.ErrorAs(t, err, &pgErr)
	require.NotContains(t, pgErr.Message+pgErr.Detail+pgErr.Hint+pgErr.Where, "canary")
}

// Some databases give PUBLIC no new functions, and some scripts revoke all functions from PUBLIC after each upgrade.
func TestWritersNeedNoNewGrantsForTheRules(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "%s", upTo(t, lastWithPlainChecks))
	exec(t, admin, `alter default privileges revoke execute on functions from public;
		grant usage on schema notifyq to %s;
		grant insert (id, topic, key, body) on notifyq.outbox_events to %[1]s;
		grant update on notifyq.notification_queue to %[1]s`, role)

	_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{})
	require.NoError(t, err)

	executable := func(role string) string {
		return text(t, admin, `select string_agg(proname, ' ' order by proname) from pg_proc
			where pronamespace = 'notifyq'::regnamespace and proname ~ '_row$' and has_function_privilege('`+role+`', oid, 'execute')`)
	}
	require.Equal(t, "check_event_row check_notification_row check_queue_row refuse_row", executable("public"))

	exec(t, admin, "revoke execute on all functions in schema notifyq from public")
	require.Equal(t, "check_event_row check_queue_row refuse_row", executable(role))
	exec(t, pool, "insert into notifyq.outbox_events (id, topic, key, body) values (gen_random_uuid(), 't', 'k', '')")
}
