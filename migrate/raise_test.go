package migrate_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// lastWithoutTryForms is the last version whose schedule_json, schedule and notify_json return a refusal.
const lastWithoutTryForms = 89

// guardedCall is the changelog's upgrade step for a caller that commits despite a refusal.
const guardedCall = `do $$ begin perform %s.%s; exception when sqlstate '22023' or sqlstate 'NQ000' then null; end $$`

func scheduleJSONCall(tenant, key, payload string) string {
	const call = `schedule_json('{"tenant":%q,"idempotencyKey":%q,"recipient":"ann@example.com","channel":"EMAIL","payload":%s}')`
	return fmt.Sprintf(call, tenant, key, payload)
}

func scheduleCall(tenant, key, payload string) string {
	return fmt.Sprintf(`schedule('%s', 'ann@example.com', 'EMAIL', '%s', tenant => '%s')`, key, payload, tenant)
}

func notifyJSONCall(tenant, key string) string {
	return fmt.Sprintf(`notify_json('{"tenant":%q,"idempotencyKey":%q,"category":"news","to":["ann"]}')`, tenant, key)
}

func TestRefusalIsRaisedUnlessTheTryFormIsCalled(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	exec(t, db.Pool, `
		insert into %[1]s.user_categories values ('news', '{}');
		insert into %[1]s.tenant_limits (tenant, updated_at, moved_at, backlog) values ('moved', now(), now(), 1);
		insert into %[1]s.tenant_limits (tenant, updated_at, backlog) values ('full', now(), 1), ('purged', now(), 1);
		insert into %[1]s.tenant_limits (tenant, updated_at, options) values ('capped', now(), '{"contentBytes": 1}');
		insert into %[1]s.tenant_purges (tenant, actor, started_at) values ('purged', '', now());
		select %[1]s.%[2]s`, db.Schema, scheduleCall("full", "first", "{}"))
	large := `{"text":"` + strings.Repeat("x", 70000) + `"}`

	for _, test := range []struct {
		code, name           string
		tenant, key, payload string
		refusesNotices       bool
	}{
		{"22023", "invalid", "", "", "{}", true},
		{"NQ002", "cap_reached", "capped", "k", large, false},
		{"NQ003", "tenant_purging", "purged", "k", "{}", true},
		{"NQ004", "tenant_moved", "moved", "k", "{}", true},
		{"NQ005", "key_reused", "full", "first", "[]", false},
		{"NQ006", "backlog_full", "full", "second", "{}", false},
	} {
		calls := []string{scheduleJSONCall(test.tenant, test.key, test.payload), scheduleCall(test.tenant, test.key, test.payload)}
		if test.refusesNotices {
			calls = append(calls, notifyJSONCall(test.tenant, test.key))
		}

		for _, call := range calls {
			_, err := db.Pool.Exec(t.Context(), fmt.Sprintf("do $$ begin perform %s.%s; end $$", db.Schema, call))
			var raised *pgconn.PgError
			require.ErrorAs(t, err, &raised, "%.100s", call)
			require.Equal(t, test.code, raised.Code, "%.100s", call)

			returned := text(t, db.Pool, "select error || ' ' || detail from "+db.Schema+".try_"+call)
			require.Equal(t, test.name+" "+raised.Message, returned)

			exec(t, db.Pool, guardedCall, db.Schema, call)
		}
	}

	require.Equal(t, 1, count(t, db.Pool, "select count(*) from "+db.Schema+".notifications"))
	require.Zero(t, count(t, db.Pool, "select count(*) from "+db.Schema+".notice_requests"))
}

// A replay shows that both forms got the same arguments, because it needs the same fingerprint.
func TestRepeatedRequestRaisesNothing(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)

	for _, call := range []string{
		scheduleJSONCall("", "json", "{}"),
		`schedule('at', 'ann@example.com', 'EMAIL', '{}', send_at => date_trunc('year', now()), expires_at => '9000-01-01',
			priority => 3, max_attempts => 5, on_ambiguous => 'park', tenant => 'acme', recipient_key => 'ann')`,
		`schedule('delayed', 'ann@example.com', 'EMAIL', '{}', delay => '1 hour')`,
	} {
		const result = "select concat_ws(' ', id, replayed, error, detail) from "
		id, isNew := strings.CutSuffix(text(t, db.Pool, result+db.Schema+"."+call), " f")
		require.True(t, isNew, id)

		require.Equal(t, id+" t", text(t, db.Pool, result+db.Schema+"."+call))
		require.Equal(t, id+" t", text(t, db.Pool, result+db.Schema+".try_"+call))
	}
}

func TestDocumentedGrantsWorkBeforeAndAfterTheTryForms(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "%s", upTo(t, lastWithoutTryForms))
	exec(t, admin, "insert into notifyq.user_categories values ('news', '{}')")

	guide, err := os.ReadFile("../docs/guides/run-service.md")
	require.NoError(t, err)
	for _, grant := range regexp.MustCompile(`(?m)^(grant [^;]+ to) shop;`).FindAllStringSubmatch(string(guide), -1) {
		exec(t, admin, "%s %s", grant[1], role)
	}

	calls := func(key string) []string {
		return []string{scheduleJSONCall("", key, "{}"), scheduleCall("", key, "{}"), notifyJSONCall("", key)}
	}
	requireAccepted := func(prefix, key string) {
		for _, call := range calls(key) {
			require.Equal(t, 1, count(t, pool, "select count(*) from notifyq."+prefix+call+" where error is null"), call)
		}
		for _, refused := range calls("") {
			exec(t, pool, guardedCall, "notifyq", prefix+refused)
		}
	}

	requireAccepted("", "before")
	exec(t, admin, "%s", upgradeSQL(t, lastWithoutTryForms, false))
	requireAccepted("", "before")
	requireAccepted("", "after")
	requireAccepted("try_", "try")
	require.Equal(t, 3, count(t, admin, "select count(*) from notifyq.notifications"))
}

func TestTryFormsGetExactlyTheRightsOfTheirOriginals(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, _ := withRole(t)
	exec(t, admin, "%s", upTo(t, lastWithoutTryForms))
	exec(t, admin, `revoke execute on function notifyq.schedule_json, notifyq.notify_json from public;
		grant execute on function notifyq.schedule_json to %[1]s with grant option;
		alter default privileges grant execute on functions to %[1]s`, role)

	rights := func(function string) string {
		return text(t, admin, `select string_agg(a::text, ' ' order by a::text)
			from pg_proc p, unnest(coalesce(p.proacl, acldefault('f', p.proowner))) a where p.oid = 'notifyq.`+function+`'::regproc`)
	}
	before := map[string]string{}
	for _, function := range []string{"schedule_json", "schedule", "notify_json"} {
		before[function] = rights(function)
	}

	exec(t, admin, "%s", upgradeSQL(t, lastWithoutTryForms, false))

	for function, want := range before {
		require.Equal(t, want, rights(function), function)
		require.Equal(t, want, rights("try_"+function), function)
	}
}
