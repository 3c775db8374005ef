package dbtest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// afterUse runs sql in a schema of a new pool, releases the schema, and acquires the next one.
func afterUse(t *testing.T, sql string) (p *schemaPool, used, next pooledSchema) {
	t.Helper()
	admin := shared.start(t).root.admin
	p = &schemaPool{admin: admin}
	used, err := p.acquire(t.Context())
	require.NoError(t, err)
	_, err = admin.Exec(t.Context(), strings.ReplaceAll(sql, "@", used.name))
	require.NoError(t, err)
	require.NoError(t, p.release(t.Context(), used))
	next, err = p.acquire(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.drop(context.WithoutCancel(t.Context()), next)) })
	return p, used, next
}

func TestReusedSchemaEqualsANewOne(t *testing.T) {
	t.Parallel()
	p, used, next := afterUse(t, `insert into @.channel_states (channel) values ('c')`)
	require.Equal(t, used.oid, next.oid)
	require.NotEqual(t, used.name, next.name)

	describe := func(s pooledSchema) (text string) {
		require.NoError(t, p.admin.QueryRow(t.Context(), `select string_agg(d, e'\n' order by d) from (
			select pg_get_functiondef(oid) from pg_proc where pronamespace = $1 union all
			select pg_get_constraintdef(oid) from pg_constraint where connamespace = $1 union all
			select concat_ws(' ', relname, pg_relation_size(oid), pg_get_viewdef(oid), pg_get_indexdef(oid))
			  from pg_class where relnamespace = $1) parts (d)`, s.oid).Scan(&text))
		return strings.ReplaceAll(text, s.name, "@")
	}
	fresh, err := p.create(t.Context())
	require.NoError(t, err)
	require.Equal(t, describe(fresh), describe(next))
	require.NoError(t, p.drop(t.Context(), fresh))
}

func TestSchemaIsReusedAfterEveryTableWasEmptied(t *testing.T) {
	t.Parallel()
	p, used, next := afterUse(t, `select @.schedule('k', 'ann@example.com', 'EMAIL', '{}')`)
	require.Equal(t, used.oid, next.oid)
	// Like a reset after a test that wrote to all tables.
	tables := slices.DeleteFunc(schema.Tables(), func(table string) bool { return slices.Contains(next.seeded, table) })
	_, err := p.admin.Exec(t.Context(), "truncate "+next.name+"."+strings.Join(tables, ", "+next.name+"."))
	require.NoError(t, err)
	require.NoError(t, p.admin.QueryRow(t.Context(), startUseSQL, next.oid).Scan(&next.nextXID))
	sum, err := p.fingerprint(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, used.fingerprint, sum)
}
