package dbtest

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestUndeclaredStatementsAreTracedToTheirSender(t *testing.T) {
	t.Parallel()
	db, ctx := New(t), t.Context()
	s := store.New(db.Schema, store.Guards{})
	for name, c := range map[string]struct {
		send   func(pool *pgxpool.Pool) error
		sender string // empty for the test itself
	}{
		"alone": {func(pool *pgxpool.Pool) error {
			_, err := s.TenantKeys(ctx, pool, "acme")
			return err
		}, "internal/store/tenant_keys.go"},
		"in a batch": {func(pool *pgxpool.Pool) error {
			_, err := s.Channels(ctx, pool, nil)
			return err
		}, "internal/store/channels.go"},
		"through database/sql": {func(pool *pgxpool.Pool) error {
			sqlDB := stdlib.OpenDBFromPool(pool)
			defer sqlDB.Close()
			tx, err := sqlDB.BeginTx(ctx, nil)
			require.NoError(t, err)
			defer func() { _ = tx.Rollback() }()
			return store.InSQLTx(ctx, tx, func(q store.Querier) error {
				_, err := s.TenantKeys(ctx, q, "acme")
				return err
			})
		}, "internal/store/tenant_keys.go"},
		"by the test": {func(pool *pgxpool.Pool) error {
			return store.New(db.Schema, store.Guards{}).Query(ctx, pool, `select 1`, nil, func(pgx.Rows) error { return nil })
		}, ""},
	} {
		checker := &statementChecker{declared: parseDeclared(""), undeclared: map[string]string{}}
		pool, err := connect(ctx, db.URL, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = checker })
		require.NoError(t, err)
		err = c.send(pool)
		pool.Close()
		require.NoError(t, err, name)
		require.Equal(t, c.sender == "", len(checker.undeclared) == 0, name)
		for _, sender := range checker.undeclared {
			require.True(t, strings.HasPrefix(sender, c.sender+":"), "%s: %s", name, sender)
		}
	}
}

func TestChangedStatementIsNotDeclared(t *testing.T) {
	t.Parallel()
	all := declaredStatements(t)
	statements := Statements(t, "other")
	require.Contains(t, statements["store.claimSQL"], `"other".notification_queue`)
	for name, sql := range statements {
		require.True(t, all.fixed[inDefaultSchema("\n"+sql+"\n")], name)
		changed := inDefaultSchema(sql + " and tenant = 'acme'")
		require.False(t, all.fixed[changed] || all.builds(changed), name)
	}
	require.True(t, all.builds(`select x.id from any jobs order by any order limit $4`))
	require.False(t, all.builds(`select x.id from any jobs order by any order limit $4 offset 1`))
}
