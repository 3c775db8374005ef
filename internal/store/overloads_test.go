package store

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/notifyqtype"
)

// addOverloadsSQL gives each function overloads that differ in the type of one parameter. They are procedures, so a statement
// that resolves to one fails.
const addOverloadsSQL = `
do $$
declare overload record;
begin
    for overload in
        select p.proname, array_to_string(a.types[:i - 1] || other || a.types[i + 1:], ', ') as types
          from pg_proc p, string_to_array(oidvectortypes(p.proargtypes), ', ') a (types), generate_series(1, p.pronargs) i,
               unnest('{text, smallint, integer, bigint}'::text[]) other
         where p.pronamespace = '{schema}'::regnamespace and other <> a.types[i]
    loop
        continue when to_regprocedure(format('{schema}.%I(%s)', overload.proname, overload.types)) is not null;
        execute format('create procedure {schema}.%I(%s) begin atomic end', overload.proname, overload.types);
    end loop;
end $$`

func TestOverloadsCaptureNoCall(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	b.exec(b.store.expand(addOverloadsSQL, "{schema}", b.Schema))

	conn, err := b.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()

	for _, sql := range textsOf(b.store) {
		_, err := conn.Conn().PgConn().Prepare(t.Context(), "", sql, nil)
		assert.NoError(t, err, sql)
	}

	// These run the calls inside the SQL functions.
	b.exec(`insert into @tenant_limits (tenant, updated_at, backlog) values ('acme', now(), 10)`)
	for _, key := range []string{"first", "replacement"} {
		var detail *string
		require.NoError(t, conn.QueryRow(t.Context(), b.store.expand(`
			select detail from @schedule_json(jsonb_build_object(
				'idempotencyKey', $1::text, 'tenant', 'acme', 'channel', 'EMAIL', 'recipient', 'ann@example.com',
				'payload', jsonb_build_object('text', repeat('x', 70000)), 'group', 'g', 'replace', true, 'timeZone', 'UTC',
				'fallback', jsonb_build_object('channel', 'SMS', 'recipient', '+15550100', 'payload', 1)))`), key).Scan(&detail))
		require.Nil(t, detail)
	}

	_, _, err = b.store.RevokeTenantKeys(t.Context(), conn, "acme", notifyqtype.Operation{Actor: "test"})
	require.NoError(t, err)

	found, err := NewAPIKeys(b.Schema).Grant(t.Context(), b.Pool, b.Pool.Config().ConnConfig.User, "")
	require.NoError(t, err)
	require.True(t, found)
}
