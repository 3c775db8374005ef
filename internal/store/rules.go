package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Rules is the set of stored rules that are in use and may apply to any job. Claims and handoffs read it in their own
// snapshot, so an unused rule costs no round trip, and a new one applies to the next job.
type Rules int16

// The rules. Each has a term in rulesSQL.
const (
	RuleSuppressions Rules = 1 << iota
	RuleTenantLimits
	RuleWebhookEndpoints

	allRules Rules = 1<<iota - 1
)

// rulesSQL is evaluated once per statement, and is NULL if no rule is in use. ORDER BY selects an index in plans that are
// not pinned, where a sequential scan could read a large table that was emptied.
const rulesSQL = `(select nullif(0
    + coalesce((select 1 from @suppressions r order by r.address_hash limit 1), 0)
    + coalesce((select 2 from @tenant_limits r order by r.tenant limit 1), 0)
    + coalesce((select 4 from @tenant_endpoints r order by r.id limit 1), 0)
    , 0))`

var readRulesSQL = register(`select ` + rulesSQL)

// Has reports whether r includes rule.
func (r Rules) Has(rule Rules) bool { return r&rule != 0 }

// ScanInt64 implements pgtype.Int64Scanner.
func (r *Rules) ScanInt64(v pgtype.Int8) error {
	*r = Rules(v.Int64)
	return nil
}

// Rules returns the rules that are in use.
func (s *Store) Rules(ctx context.Context, pool *pgxpool.Pool) (r Rules, err error) {
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(readRulesSQL)).QueryRow(func(row pgx.Row) error { return row.Scan(&r) })
	})
	return r, err
}
