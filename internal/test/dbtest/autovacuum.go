package dbtest

import (
	"context"
	"flag"
	"os"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"
)

// measuring reports whether this run is a benchmark, or has a load test at full size. Only those need autovacuum. In other
// tests, it would change estimates, discard plans and use transaction IDs at random moments.
func measuring() bool {
	if flag.Lookup("test.bench").Value.String() != "" {
		return true
	}

	sizes := []string{
		"NOTIFYQ_TEST_CONTENT",
		"NOTIFYQ_TEST_FLEET",
		"NOTIFYQ_TEST_ISOLATION",
		"NOTIFYQ_TEST_NEIGHBOURS",
		"NOTIFYQ_TEST_PURGE_JOBS",
		"NOTIFYQ_TEST_RESTORE_ROUNDS",
		"NOTIFYQ_TEST_UPGRADE_JOBS",
	}
	return slices.ContainsFunc(sizes, func(name string) bool { return os.Getenv(name) != "" })
}

// DisableAutovacuum excludes a schema's tables from autovacuum if the server runs it, as the one at NOTIFYQ_TEST_DATABASE_URL
// may. [New] calls it, so a test needs it only for a schema in a [NewDatabase].
func DisableAutovacuum(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	const listSQL = `
		select array_agg(format('alter table %s set (autovacuum_enabled = off)', oid::regclass))
		  from pg_class where relnamespace = $1::text::regnamespace and relkind = 'r' and current_setting('autovacuum')::bool`

	var statements []string
	if err := pool.QueryRow(ctx, listSQL, schema).Scan(&statements); err != nil {
		return err
	}

	for _, sql := range statements {
		if _, err := pool.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}
