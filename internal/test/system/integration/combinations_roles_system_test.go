package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

// The table privileges that each way of scheduling needs on the schema of 0.3.0.
const (
	grantsToSchedule = `
		grant select, insert on @notifications, @notification_queue to {role};
		grant select on @tenant_limits to {role};
		do $$ begin
			if current_setting('citus.version', true) is not null then -- inserts read this table to find their node
				grant select on @schema_version to {role};
			end if;
		end $$;`
	grantsToAddFallbacks = `
		grant update on @notifications, @notification_queue to {role};`
	grantsToReplace = `
		grant select, insert, update on @groups to {role};
		grant update, delete on @notification_queue to {role};
		grant insert on @notification_outcomes to {role};
		grant select, delete on @rate_limit_reservations to {role};`
)

// roleAtSchema29 recreates the schema as 0.3.0 has it, and returns a pool whose role has only the given table privileges.
func (s *stage) roleAtSchema29(grants string) *pgxpool.Pool {
	s.t.Helper()
	script, err := migrate.SQL(s.Schema)
	s.ok(err)
	const end = `.schema_version set version = 29;`
	script, _, found := strings.Cut(script, end)
	require.True(s.t, found)
	role := "r_" + s.Schema
	s.ok(errorOf(s.Pool.Exec(s.t.Context(), "drop schema "+s.Schema+" cascade; "+script+end)))
	s.ok(errorOf(s.Pool.Exec(s.t.Context(), s.sql(strings.NewReplacer("{role}", role, "{schema}", s.Schema).Replace(`
		create role {role} login;
		grant usage on schema {schema} to {role};
		grant execute on all functions in schema {schema} to {role};`+grants)))))
	s.t.Cleanup(func() {
		s.ok(errorOf(s.Pool.Exec(context.WithoutCancel(s.t.Context()), fmt.Sprintf("drop owned by %s; drop role %[1]s", role))))
	})
	return s.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["role"] = role })
}

func TestSystemRoleThatOnlySchedulesSurvivesTheMigration(t *testing.T) {
	t.Parallel()
	type use struct {
		grants   string
		members  string // of the request in SQL
		edit     requestEdit
		replaces bool
	}
	const fallback = `,"fallback":{"channel":"SMS","recipient":"` + annPhone + `","payload":{},"afterSeconds":3600}`
	eachOnStage(t, map[string]use{
		"plain":    {grantsToSchedule, ``, func(*notifyq.Notification) {}, false},
		"fallback": {grantsToSchedule + grantsToAddFallbacks, fallback, orSMSAfter(time.Hour), false},
		"replace": {grantsToSchedule + grantsToReplace, `,"group":"campaign","replace":true`, func(n *notifyq.Notification) {
			n.Group, n.Replace = "campaign", true
		}, true},
	}, func(t *testing.T, s *stage, c use) {
		pool := s.roleAtSchema29(c.grants)
		fromSQL := func(key string) {
			request := fmt.Sprintf(`{"idempotencyKey":%q,"tenant":"shop","channel":"EMAIL","recipient":%q,"payload":{}%s}`, key, annMail, c.members)
			var failure *string
			require.NoError(t, pool.QueryRow(t.Context(), s.sql(`select detail from @schedule_json($1)`), request).Scan(&failure))
			require.Nil(t, failure)
		}
		fromSQL("before")
		// Concurrent index builds wait for other tests' transactions in this database.
		s.ok(errorOf(migrate.Up(t.Context(), s.Pool, migrate.Options{Schema: s.Schema, LockTimeout: 5 * patience})))
		s.exec(`revoke execute on all functions in schema ` + s.Schema + ` from public`)
		pool.Reset()

		// A replacement then marks a dead letter, ends pending jobs, and notes them for request events.
		s.cfg.RequestEvents, s.cfg.Retry.GiveUpAfter = true, time.Second
		s.answer("EMAIL", notifyq.Rejected(errNo))
		s.after(0, "EMAIL")
		s.answer("EMAIL", nil)
		fromSQL("first")
		fromSQL("second")
		fromSQL("second")
		owner := s.client
		s.client = s.newClient(pool, notifyq.ClientConfig{})
		s.request(c.edit)
		s.request(c.edit)
		s.client = owner

		want := 4
		if c.replaces {
			want = 1
			s.ok(errorOf(s.client.RedriveMany(t.Context(), notifyq.RedriveParams{})))
		}
		require.Len(t, s.after(0, "EMAIL"), want)
	})
}
