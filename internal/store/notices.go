package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// The queue's operations on the notices of package users.

// The order rules out the other indexes.
const dropScheduledTemplate = `
with waiting as materialized (
    select n.tenant, n.ref, n.key from @user_notices n
     where n.group_name = any(array(select $2::text)) and {tenant} and n.scheduled_content is not null
       and n.created_at > statement_timestamp() and n.key <> $3
     order by n.group_name for update
)
update @user_notices n set scheduled_content = null from waiting w
 where n.tenant = any(array[w.tenant]) and n.ref = w.ref and n.key = w.key`

var (
	dropScheduledSQL             = register(dropScheduledTemplate, "{tenant}", `n.tenant = $1`)
	dropScheduledInAllTenantsSQL = register(dropScheduledTemplate, "{tenant}", `$1::text is not null`)
)

// DropScheduledItems removes a group's inbox items that are not due yet, except those of the notice with the key keep.
func (s *Store) DropScheduledItems(ctx context.Context, tx Querier, g GroupKey, keep string) error {
	st := dropScheduledSQL
	if g.Tenant == AllTenants {
		st = dropScheduledInAllTenantsSQL
	}
	_, err := collectPinned(ctx, tx, s.sql(st), []any{g.Tenant, g.Name, keep}, pgx.RowTo[bool])
	return err
}

var isNoticeSQL = register(`
select true from @user_notices n where n.key = any(array[$2::text]) and n.tenant = $1 and octet_length(n.category) > 0 order by n.key limit 1`)

// IsNotice reports whether a user of the tenant has a notice with the key.
func (s *Store) IsNotice(ctx context.Context, tx Querier, tenant, key string) (bool, error) {
	found, err := collectPinned(ctx, tx, s.sql(isNoticeSQL), []any{tenant, key}, pgx.RowTo[bool])
	return len(found) > 0, err
}

var auditRetractionSQL = register(`
insert into @operations (id, what, tenant, group_name, affected, actor, reason) overriding system value
values ({operation_id}, 'retract', $1, nullif($2::text, ''), $3::integer, $4, '')`)

// AuditRetraction records a retraction. g has no name if it was by key, which is omitted because it may be personal.
func (s *Store) AuditRetraction(ctx context.Context, tx Querier, g GroupKey, notices int, actor string) error {
	_, err := tx.Exec(ctx, s.sql(auditRetractionSQL), g.Tenant, g.Name, notices, actor)
	return err
}

var auditUserSQL = register(`
insert into @operations (id, what, tenant, user_ref, actor, reason) overriding system value values ({operation_id}, $1, $2, $3::uuid, $4, $5)`)

// AuditUser records an access to a user's data.
func (s *Store) AuditUser(ctx context.Context, tx Querier, what, tenant string, ref uuid.UUID, by By) error {
	_, err := tx.Exec(ctx, s.sql(auditUserSQL), what, tenant, pgUUID(ref), by.Actor, by.Reason)
	return err
}
