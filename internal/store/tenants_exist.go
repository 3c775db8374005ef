package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// Each term stops at its first row, and the first term with a row ends the statement. The ORDER BY clauses keep the planner from
// scanning a table in the hope of an early match. In tenant_limits, the names up to chr(10) are the defaults and the budgets.
const mayHaveTenantsTemplate = `
select coalesce((select true from @notifications x where x.tenant <> '' order by x.tenant, x.id limit 1),
                (select true from @users x where x.tenant > '' order by x.tenant limit 1),
                (select true from @tenant_limits l where l.tenant > chr(10) and ` + hasLimitsSQL + ` order by l.tenant limit 1),
                {keys}
                (select row_security_active('@notifications') or row_security_active('@users')
                     or row_security_active('@tenant_limits') or row_security_active('@api_keys')))`

const anyTenantKeySQL = `(select true from @api_keys x
                  where x.tenant > '' and x.tenant <> '*' and x.revoked_at is null
                    and coalesce(x.expires_at, 'infinity') > statement_timestamp() order by x.tenant limit 1),`

var (
	mayHaveTenantsSQL            = register(mayHaveTenantsTemplate, "{keys}", anyTenantKeySQL)
	mayHaveTenantsWithoutKeysSQL = register(mayHaveTenantsTemplate, "{keys}", "")
)

// MayHaveTenants reports whether any tenant except the default one has jobs, users, limits or a key. It is also true if row-level
// security could hide those. It ignores API keys if the role may not read them.
func (s *Store) MayHaveTenants(ctx context.Context, q Querier) (bool, error) {
	var seesKeys bool
	if err := q.QueryRow(ctx, maySelectSQL, schema.Quote(s.schema)+".api_keys").Scan(&seesKeys); err != nil {
		return false, err
	}

	sql := s.sql(mayHaveTenantsWithoutKeysSQL)
	if seesKeys {
		sql = s.sql(mayHaveTenantsSQL)
	}

	var found []bool
	if err := s.Query(ctx, q, sql, nil, collectInto(&found, pgx.RowTo[bool])); err != nil {
		return false, err
	}
	return found[0], nil
}
