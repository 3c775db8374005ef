package integration

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/migrate"
)

func TestDocumentedTriggerWorksForARoleWithoutGrants(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	tx, err := b.Pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(ctx) // also drops the roles
	names := strings.NewReplacer("notifyq.", b.Schema+".", "notifyq_app", "app_"+b.Schema, "shop", "shop_"+b.Schema)
	run := func(sql string) error {
		savepoint, err := tx.Begin(ctx)
		require.NoError(t, err)
		defer savepoint.Rollback(ctx)
		if _, err := savepoint.Exec(ctx, names.Replace(sql)); err != nil {
			return err
		}
		return savepoint.Commit(ctx)
	}
	grants, err := migrate.Grants(b.Schema, "notifyq_app")
	require.NoError(t, err)
	require.NoError(t, run(`create role notifyq_app; create role shop; `+grants+`
		revoke execute on all functions in schema `+b.Schema+` from public;
		create schema shop; grant all on schema shop to shop; set local search_path = shop, pg_catalog;
		create table orders (id bigint primary key, email text); grant insert on orders to shop`))

	for _, name := range []string{"guides/schedule.md", "reference/jobs.md"} {
		page, err := os.ReadFile("../../../../docs/" + name)
		require.NoError(t, err)
		for _, block := range strings.Split(string(page), "```sql\n")[1:] {
			sql, _, _ := strings.Cut(block, "```")
			require.NoError(t, run(sql))
		}
	}

	// The trigger must not call the role's function, although it comes first in the session's search path.
	require.NoError(t, run(`set local role shop;
		create function jsonb_build_object(text, text, text, text) returns jsonb language sql as 'select null::jsonb'`))
	require.NoError(t, run(`insert into orders values (5, 'bob@bücher.example '), (6, null)`))
	require.NoError(t, run(`insert into orders values (6, 'skipped@example.com') on conflict do nothing`))
	require.ErrorContains(t, run(`insert into orders values (7, 'bob@example,com')`), "recipient: must have a valid domain")
	for _, sql := range []string{
		`select from notifyq.notifications`,
		`select notifyq.schedule_json('{}')`,
		`select notifyq.try_schedule_json('{}')`,
		`create table own (id bigint, email text); create trigger t after insert on own for each row execute function order_placed()`,
	} {
		require.ErrorContains(t, run(sql), "permission denied", sql)
	}

	require.NoError(t, run(`reset role`))
	var jobs []string
	require.NoError(t, tx.QueryRow(ctx, b.sql(`
		select array_agg(concat_ws(' ', idempotency_key, recipient_key, payload ->> 'subject') order by id) from @notifications`)).Scan(&jobs))
	require.Equal(t, []string{
		"order-1234 ann@example.com Thank you", "order-1235 ann@example.com Thank you", "order-5 bob@bücher.example Your order",
	}, jobs)
}
