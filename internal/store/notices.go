package store

import (
	"context"
	"math"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/notifyqtype"
)

// The queue's operations on the notices of package users.

// A pause writes no inbox item, so that it is equally fast for any size of group. These expressions compare the scheduled item n
// with the pauses of its group, in its tenant and in all tenants.
const (
	itemPausesSQL = ` from @groups g where g.tenant = any(array[n.tenant, chr(10)]) and g.name = n.group_name`
	// itemDueSQL is the item's own time, or else the end of the pause in which that fell.
	itemDueSQL = `coalesce((select max(g.held_until)` + itemPausesSQL + ` and g.held_from <= n.created_at and g.held_until > n.created_at), n.created_at)`

	// ItemPausedSQL is true if a current pause began before the item was due.
	ItemPausedSQL = `exists (select` + itemPausesSQL + ` and g.paused_at <= ` + itemDueSQL + ` offset 0)`
	// ItemResumedSQL is when the last pause that held the item ended, or null.
	ItemResumedSQL = `(select max(g.held_until)` + itemPausesSQL + ` and g.held_until > n.created_at and g.held_from <= ` + itemDueSQL + `)`

	// itemWaitsSQL is true if the user cannot have seen the item. A cancellation ends the pause before it removes the items.
	itemWaitsSQL = `n.scheduled_content is not null and coalesce(n.expires_at, 'infinity') > statement_timestamp()
       and (n.created_at > statement_timestamp() or ` + ItemPausedSQL + ` or ` + ItemResumedSQL + ` >= transaction_timestamp())`

	// $3 is the time before which the item was stored, and $4 is the first job ID of that time. If stored_at is NULL,
	// the group's newest job stands in.
	storedBeforeSQL = `($3::timestamptz is null or n.stored_at < $3 or n.stored_at is null and (
           select j.id from @notifications j where j.group_name = any(array[$2::text]) and j.tenant = $1 and j.id >= $4::uuid
            order by j.group_name, j.id limit 1) is null)`

	ofItemGroupSQL  = `n.group_name = any(array(select $2::text))`
	ofItemTenantSQL = `n.tenant = $1`
)

// ItemFilter selects inbox items that wait for their time, or for the end of a pause. Empty fields other than Tenant match all.
type ItemFilter struct {
	GroupKey     // Tenant may be AllTenants, unless User or StoredBefore is set
	Category     string
	User         string
	Key          string
	StoredBefore time.Time // requires a group
}

func (f ItemFilter) args(more ...any) []any {
	return append([]any{f.Tenant, f.Name, optionalTime(f.StoredBefore), pgUUID(FirstIDAt(f.StoredBefore))}, more...)
}

// The order rules out the other indexes.
const countItemsTemplate = `
select count(*) from (
    select from @user_notices n
     where {scope} and ` + itemWaitsSQL + ` and ` + storedBeforeSQL + `
       and $5::text in ('', n.category) and $6::text in ('', n.key) and $7::text is not null
     order by {order} limit $8::bigint) n`

var (
	countGroupItemsSQL = register(countItemsTemplate,
		"{scope}", ofItemGroupSQL+` and `+ofItemTenantSQL,
		"{order}", `n.group_name`,
	)
	countEveryGroupItemSQL = register(countItemsTemplate, "{scope}", ofItemGroupSQL, "{order}", `n.group_name`)
	countAnyItemsSQL       = register(countItemsTemplate, "{scope}", `$1::text in (chr(10), n.tenant)`, "{order}", `n.group_name`)
	countUserItemsSQL      = register(countItemsTemplate,
		"{order}", `n.created_at`,
		"{scope}", `n.ref = (select u.ref from @users u where u.tenant = $1 and u.id = $7) and $2::text in ('', n.group_name)`,
	)
)

// CountWaitingItems counts up to limit items. Without a group or a user, it may read the scheduled items of all tenants.
func (s *Store) CountWaitingItems(ctx context.Context, q Querier, filter ItemFilter, limit int) (int, error) {
	st := countGroupItemsSQL
	switch {
	case filter.User != "":
		st = countUserItemsSQL
	case filter.Name == "":
		st = countAnyItemsSQL
	case filter.Tenant == AllTenants:
		st = countEveryGroupItemSQL
	}
	return s.countWithForcedPlan(ctx, q, st, filter.args(filter.Category, filter.Key, filter.User, limit))
}

func (s *Store) countWithForcedPlan(ctx context.Context, q Querier, st statement, args []any) (int, error) {
	counts, err := collectWithForcedPlan(ctx, s, q, s.sql(st), args, pgx.RowTo[int])
	if err != nil {
		return 0, err
	}
	return counts[0], nil
}

const dropScheduledTemplate = `
with waiting as materialized (
    select n.tenant, n.ref, n.key, n.created_at from @user_notices n
     where {scope} and ` + itemWaitsSQL + ` and ` + storedBeforeSQL + ` and n.key <> $5
     order by n.group_name limit $6::bigint for update of n
), dropped as (
    update @user_notices n set scheduled_content = null, expires_at = null from waiting w
     where n.tenant = any(array[w.tenant]) and n.ref = w.ref and n.key = w.key
)
select tenant, count(*), array_agg(distinct key), min(created_at) from waiting group by tenant`

var (
	dropScheduledSQL             = register(dropScheduledTemplate, "{scope}", ofItemGroupSQL+` and `+ofItemTenantSQL)
	dropScheduledInAllTenantsSQL = register(dropScheduledTemplate, "{scope}", ofItemGroupSQL)
)

// DropScheduledItems removes and counts a group's waiting inbox items, except those of the notice with the key keep.
func (s *Store) DropScheduledItems(ctx context.Context, tx Querier, filter ItemFilter, keep string) (int, error) {
	st := dropScheduledSQL
	if filter.Tenant == AllTenants {
		st = dropScheduledInAllTenantsSQL
	}
	return s.dropItems(ctx, tx, st, filter, keep, math.MaxInt32)
}

// dropItems runs a form of dropScheduledTemplate, and writes the restore events.
func (s *Store) dropItems(
	ctx context.Context, tx Querier, st statement, filter ItemFilter, keep string, limit int,
) (total int, err error) {
	type dropped struct {
		tenant  string
		items   int
		keys    []string
		dueFrom time.Time
	}

	byTenant, err := collectWithForcedPlan(ctx, s, tx, s.sql(st), filter.args(keep, limit), func(row pgx.CollectableRow) (dropped, error) {
		var d dropped
		err := row.Scan(&d.tenant, &d.items, &d.keys, timeScanner{&d.dueFrom})
		return d, err
	})
	if err != nil {
		return 0, err
	}

	for _, d := range byTenant {
		if err := s.WriteWithdrawal(ctx, tx, d.tenant, filter.Name, d.keys, d.dueFrom, filter.StoredBefore); err != nil {
			return 0, err
		}
		total += d.items
	}
	return total, nil
}

// CancelItems removes up to limit waiting items of one tenant's group that were stored before a time, and audits that.
func (s *Store) CancelItems(
	ctx context.Context, tx Querier, group GroupKey, before time.Time, limit int, action BulkAction,
) (int, error) {
	n, err := s.dropItems(ctx, tx, dropScheduledSQL, ItemFilter{GroupKey: group, StoredBefore: before}, "", limit)
	if err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, nil
	}

	return n, s.Audit(ctx, tx, AuditRecord{
		What:     "cancel_items",
		By:       action.Operation,
		Tenant:   &group.Tenant,
		Group:    group.Name,
		Affected: n,
		Details:  action.Details,
		BulkID:   action.ID,
	})
}

var isNoticeSQL = register(`
select true from @user_notices n where n.key = any(array[$2::text]) and n.tenant = $1 and octet_length(n.category) > 0 order by n.key limit 1`)

// IsNotice reports whether a user of the tenant has a notice with the key.
func (s *Store) IsNotice(ctx context.Context, tx Querier, tenant, key string) (bool, error) {
	found, err := collectWithForcedPlan(ctx, s, tx, s.sql(isNoticeSQL), []any{tenant, key}, pgx.RowTo[bool])
	if err != nil {
		return false, err
	}
	return len(found) > 0, nil
}

var auditRetractionSQL = register(`
insert into @operations (id, what, tenant, group_name, affected, actor, reason) overriding system value
values ({operation_id}, 'retract', $1, nullif($2::text, ''), $3::integer, $4, '')`)

// AuditRetraction records a retraction. group has no name if it was by key, which is omitted because it may be personal.
func (s *Store) AuditRetraction(ctx context.Context, tx Querier, group GroupKey, notices int, actor string) error {
	_, err := tx.Exec(ctx, s.sql(auditRetractionSQL), group.Tenant, group.Name, notices, actor)
	return err
}

var auditUserRetractionSQL = register(`
insert into @operations (id, what, tenant, group_name, user_ref, affected, actor, reason) overriding system value
values ({operation_id}, 'retract_for_user', $1, nullif($2::text, ''), $3::uuid, $4::integer, $5, $6)`)

// AuditUserRetraction is like AuditRetraction, for the notices of one user.
func (s *Store) AuditUserRetraction(ctx context.Context, tx Querier, group GroupKey, ref uuid.UUID, notices int, by notifyqtype.Operation) error {
	_, err := tx.Exec(ctx, s.sql(auditUserRetractionSQL), group.Tenant, group.Name, ref.String(), notices, by.Actor, by.Reason)
	return err
}

var auditUserSQL = register(`
insert into @operations (id, what, tenant, user_ref, actor, reason) overriding system value values ({operation_id}, $1, $2, $3::uuid, $4, $5)`)

// AuditUser records an access to a user's data.
func (s *Store) AuditUser(ctx context.Context, tx Querier, what, tenant string, ref uuid.UUID, by notifyqtype.Operation) error {
	_, err := tx.Exec(ctx, s.sql(auditUserSQL), what, tenant, pgUUID(ref), by.Actor, by.Reason)
	return err
}
