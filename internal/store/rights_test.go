package store

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// Every statement is explained as a role that has only the grants, which checks its privileges without needing rows.
// The grants must allow every statement, and each grant must be needed by at least one.
func TestGrantsAreExactlyWhatStatementsNeed(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	statements := textsOf(newStore(db.Schema, Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}}))
	require.Greater(t, len(statements), 50)

	// EXPLAIN does not check constraints, so queries with their expressions stand in for them.
	rows, _ := db.Pool.Query(t.Context(), `select format('select %s from %s', pg_get_expr(conbin, conrelid), conrelid::regclass)
		from pg_constraint where connamespace = $1::text::regnamespace and contype = 'c' and conname ~ '_rules$'`, db.Schema)
	for _, sql := range must(pgx.CollectRows(rows, pgx.RowTo[string])) {
		statements[fmt.Sprint("constraint", len(statements))] = sql
	}

	role := "r_" + db.Schema
	grants, err := migrate.Grants(db.Schema, role)
	require.NoError(t, err)
	_, err = db.Pool.Exec(t.Context(), fmt.Sprintf(`create role %s; %s`, role, grants))
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := db.Pool.Exec(context.WithoutCancel(t.Context()), fmt.Sprintf("drop owned by %s; drop role %[1]s", role))
		require.NoError(t, err)
	})
	_, err = db.Pool.Exec(t.Context(), fmt.Sprintf("revoke execute on all functions in schema %s from public", db.Schema))
	require.NoError(t, err)
	conn := connectAs(t, db, role)
	params := prepareAll(t, conn, statements)
	optIn := fmt.Sprint(int(pruneAuditSQL))
	require.Equal(t, []string{optIn}, denied(t, conn, params), "only audit retention needs a grant of its own")
	delete(params, optIn)
	delete(statements, optIn)

	alter := func(format, right string) {
		_, err := db.Pool.Exec(t.Context(), fmt.Sprintf(format, right, role))
		require.NoError(t, err)
	}
	for _, right := range grantedRights(db.Schema) {
		alter("revoke %s from %s", right)
		assert.True(t, slices.ContainsFunc(likelyUsersFirst(statements, right), func(name string) bool {
			return isDenied(t, conn, params[name])
		}), "no statement needs %s", right)
		alter("grant %s to %s", right)
	}
	require.Empty(t, denied(t, conn, params))
}

func TestOutboxStatisticsNeedNoPrivilegeOnOrder(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	role := "r_" + b.Schema
	b.exec(fmt.Sprintf(`create role %[1]s login; grant usage on schema %[2]s to %[1]s;
		grant select on all tables in schema %[2]s to %[1]s; revoke all on @outbox_signals from %[1]s`, role, b.Schema))
	t.Cleanup(func() {
		_, err := b.Pool.Exec(context.WithoutCancel(t.Context()), fmt.Sprintf("drop owned by %s; drop role %[1]s", role))
		require.NoError(t, err)
	})

	cfg := b.Pool.Config()
	cfg.ConnConfig.RuntimeParams["role"] = role
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()

	_, err = publishOne(t.Context(), b.store, b.Pool, NewEvent{Topic: "t", Key: "k", Body: []byte("x"), Ordered: true})
	require.NoError(t, err)

	stats, err := b.store.Outbox(t.Context(), pool, []int32{1})
	require.NoError(t, err)
	require.EqualValues(t, 1, stats.Pending)
	require.True(t, stats.HasOrdered)

	b.exec(fmt.Sprintf(`revoke all on @outbox_events from %[1]s;
		grant select (id, created_at, next_attempt_at, published_at, parked_at, parked_reason, failure_count) on @outbox_events to %[1]s`, role))
	stats, err = b.store.Outbox(t.Context(), pool, []int32{1})
	require.NoError(t, err)
	require.EqualValues(t, 1, stats.Pending)
}

// textsOf returns every statement of the store. A list's text depends on its filter, but other filters read no other tables.
func textsOf(s *Store) map[string]string {
	texts := map[string]string{}
	for i := range registry {
		text := s.render(statement(i))
		texts[fmt.Sprint(i)] = text
	}
	keys := NewAPIKeys(s.schema) // the grants allow only reading them
	texts["holdingKeys"] = keys.validQuery
	texts["anyKey"] = keys.existsQuery
	texts["listKeys"] = keys.listQuery
	sessions := NewConsoleSessions(nil, s.schema)
	texts["readSeal"], texts["makeSeal"] = sessions.readSecretQuery, sessions.createSecretQuery
	texts["sessionEnded"] = sessions.endedQuery
	texts["endSession"] = sessions.endQuery
	texts["pruneSignouts"] = sessions.pruneQuery
	// EXPLAIN does not check the statements inside backlog_room_for(), so these stand in for them.
	texts["lockBacklogs"] = s.expand(`select id from @tenant_backlogs for update skip locked`)
	texts["deleteBacklogs"] = s.expand(`delete from @tenant_backlogs`)
	texts["addBacklog"] = s.expand(`insert into @tenant_backlogs (id) values ($1)`)
	// These stand in for the statements of lock_notices().
	texts["addLock"] = s.expand(`insert into @notice_locks (id) values ($1) returning id`)
	texts["deleteLocks"] = s.expand(`delete from @notice_locks`)
	// Package users has its own statements, and tests them with the grants.
	for table, column := range map[string]string{
		"users": "id", "user_contacts": "channel", "user_preferences": "channel", "user_categories": "name", "user_notices": "key",
		"user_timings": "channel",
	} {
		texts["add_"+table] = s.expand(`insert into @{table} ({column}) values ($1)`, "{table}", table, "{column}", column)
		texts["change_"+table] = s.expand(`update @{table} set {column} = {column}`, "{table}", table, "{column}", column)
	}
	texts["addNoticeRequest"] = s.expand(`insert into @notice_requests (id) values ($1)`) // for notify_json()
	texts["deleteCategory"] = s.expand(`delete from @user_categories`)
	texts["movedUser"] = s.expand(`select tenant from @moved_users`)
	return texts
}

func grantedRights(name string) (rights []string) {
	rights = append(rights, "usage on schema "+name)
	for _, table := range schema.Tables() {
		for _, right := range schema.Rights(table) {
			rights = append(rights, fmt.Sprintf("%s on %s.%s", right, name, table))
		}
	}
	for _, function := range schema.Functions() {
		rights = append(rights, fmt.Sprintf("execute on function %s.%s", name, function))
	}
	return rights
}

func connectAs(t *testing.T, db *dbtest.DB, role string) *pgx.Conn {
	t.Helper()
	cfg := db.Pool.Config().ConnConfig
	cfg.RuntimeParams["role"] = role
	cfg.RuntimeParams["plan_cache_mode"] = "force_generic_plan" // a NULL would let the planner skip the whole statement
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	return conn
}

// prepareAll prepares the statements and returns the EXPLAIN command for each.
func prepareAll(t *testing.T, conn *pgx.Conn, statements map[string]string) map[string]string {
	t.Helper()
	explained := map[string]string{}
	for name, sql := range statements {
		prepared, err := conn.Prepare(t.Context(), "s_"+name, sql)
		require.NoError(t, err, sql)
		explained[name] = `explain execute "s_` + name + `"`
		if n := len(prepared.ParamOIDs); n > 0 {
			explained[name] += "(" + strings.TrimSuffix(strings.Repeat("null,", n), ",") + ")"
		}
	}
	return explained
}

// likelyUsersFirst orders statements so that those that name the right's table or function come first. Each revocation makes
// the server plan every statement again, so the search should end early.
func likelyUsersFirst(statements map[string]string, right string) []string {
	object, _, _ := strings.Cut(right[strings.IndexByte(right, '.')+1:], "(")
	var likely, others []string
	for name, sql := range statements {
		if strings.Contains(sql, "."+object) {
			likely = append(likely, name)
		} else {
			others = append(others, name)
		}
	}
	return append(likely, others...)
}

// denied lists the statements that the role may not run.
func denied(t *testing.T, conn *pgx.Conn, explained map[string]string) (names []string) {
	t.Helper()
	for name, sql := range explained {
		if isDenied(t, conn, sql) {
			names = append(names, name)
		}
	}
	return names
}

func isDenied(t *testing.T, conn *pgx.Conn, sql string) bool {
	t.Helper()
	_, err := conn.Exec(t.Context(), sql, pgx.QueryExecModeSimpleProtocol)
	if Code(err) == "42501" {
		return true
	}
	require.NoError(t, err, sql)
	return false
}
