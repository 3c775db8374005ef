package dbtest

import (
	"context"
	"slices"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// keptByPurge lists the tables in which a purged tenant's name may remain. The guide on purging gives the reasons.
var keptByPurge = []string{
	"api_keys", "job_owners", "operations", "suppressions", "tenant_limits", "tenant_purges", "tenant_rates", "tenant_usage", "tenant_usage_log",
}

// TablesWith returns the tables in which a row contains text. It reads every table, so that a new one cannot be forgotten.
func (db *DB) TablesWith(ctx context.Context, text string) (tables []string, err error) {
	for _, table := range schema.Tables() {
		var found bool
		sql := "select exists (select from " + db.Schema + "." + table + " t where strpos(t::text, $1) + strpos(t::text, encode(convert_to($1, 'UTF8'), 'hex')) > 0)"
		if err := db.Pool.QueryRow(ctx, sql, text).Scan(&found); err != nil {
			return nil, err
		}

		if found {
			tables = append(tables, table)
		}
	}

	return tables, nil
}

// Unpurged returns the tables that should have lost a purged tenant's name.
func (db *DB) Unpurged(ctx context.Context, tenant string) ([]string, error) {
	tables, err := db.TablesWith(ctx, tenant)
	return slices.DeleteFunc(tables, func(table string) bool { return slices.Contains(keptByPurge, table) }), err
}
