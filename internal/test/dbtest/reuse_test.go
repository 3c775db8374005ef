package dbtest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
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

func describe(t *testing.T, pool *pgxpool.Pool, name string) (text string) {
	t.Helper()
	require.NoError(t, pool.QueryRow(t.Context(), `select string_agg(d, e'\n' order by d) from (
		select pg_get_functiondef(oid) from pg_proc where pronamespace = $1::text::regnamespace union all
		select pg_get_constraintdef(oid) from pg_constraint where connamespace = $1::text::regnamespace union all
		select concat_ws(' ', relname, pg_relation_size(oid), pg_get_viewdef(oid), pg_get_indexdef(oid))
		  from pg_class where relnamespace = $1::text::regnamespace) parts (d)`, name).Scan(&text))
	return strings.ReplaceAll(text, name, "@")
}

func TestCopiedSchemaEqualsANewOneAndIsReused(t *testing.T) {
	t.Parallel()
	if OnCitus(t) {
		t.Skip("a Citus cluster has one database")
	}

	p := shared.start(t)
	p.mu.Lock()
	d, err := p.copyTemplate(t.Context())
	p.mu.Unlock()
	require.NoError(t, err)
	require.Len(t, d.idle, 1)

	copied, err := d.acquire(t.Context())
	require.NoError(t, err)
	fresh, err := d.create(t.Context())
	require.NoError(t, err)
	require.Equal(t, describe(t, d.admin, fresh.name), describe(t, d.admin, copied.name))

	require.NoError(t, d.release(t.Context(), copied))
	require.Len(t, d.idle, 1)
	require.NoError(t, p.drop(t.Context(), d))
}

func TestReusedSchemaEqualsANewOne(t *testing.T) {
	t.Parallel()
	p, used, next := afterUse(t, `insert into @.channel_states (channel) values ('c')`)
	require.Equal(t, used.oid, next.oid)
	require.NotEqual(t, used.name, next.name)

	fresh, err := p.create(t.Context())
	require.NoError(t, err)
	require.Equal(t, describe(t, p.admin, fresh.name), describe(t, p.admin, next.name))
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

func TestDatabaseWithAnAlteredSchemaIsNotReused(t *testing.T) {
	t.Parallel()
	if OnCitus(t) {
		t.Skip("a Citus cluster has one database")
	}

	var altered *DB
	t.Run("inner", func(t *testing.T) {
		altered = New(t)
		New(t) // a reusable schema must not keep the database
		_, err := altered.Pool.Exec(t.Context(), "create table "+altered.Schema+".extra ()")
		require.NoError(t, err)
	})

	p := shared.start(t)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.idle {
		require.NotEqual(t, altered.URL, d.url)
	}
}
