package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// AuditEntry is a row of the audit log.
type AuditEntry struct {
	ID             int64
	Tenant         *string // nil if the action was not limited to a tenant
	JobID, EventID uuid.UUID
	Affected       int
	Operation

	Channel, Group, Category, Endpoint, KeyName string
}

// AuditFilter selects audit log entries. A zero field matches all.
type AuditFilter struct {
	Tenant      *string
	What, Actor string
}

// AuditScan is the number of entries that one call to AuditLog examines, because actions and actors have no index.
const AuditScan = 20_000

// The last entry of a full scan is returned even if it does not match, so that the next page can start there.
const auditLogTemplate = `
select o.matches, o.n = $6::int, o.id, o.at, o.what, o.actor, o.reason, o.tenant, o.job_id, o.event_id, o.affected,
       coalesce(o.channel, ''), coalesce(o.group_name, ''), coalesce(o.category, ''), coalesce(o.endpoint, o.tenant_endpoint, ''),
       coalesce(o.key_name, '')
  from (select o.*, $3::text in ('', o.what) and $4::text in ('', o.actor) as matches, row_number() over (order by {order}) as n
          from (select * from @operations o where {older} order by {order} limit $6::int) o) o
 where o.matches or o.n = $6::int
 order by {order} limit $5`

var (
	auditLogSQL = register(auditLogTemplate, "{older}", `$1::text is null and o.id < $2::bigint`, "{order}", `o.id desc`)
	// indexScan explains the range on tenant.
	auditLogOfTenantSQL = register(auditLogTemplate,
		"{older}", `(o.tenant, o.id) < ($1::text, $2::bigint) and o.tenant >= $1::text and isfinite(o.at)`, "{order}", `o.tenant desc, o.id desc`)
)

// AuditLog returns up to limit entries with an ID below before, newest first. next is the before of the following page. It
// is nil at the end of the log.
func (s *Store) AuditLog(ctx context.Context, pool *pgxpool.Pool, f AuditFilter, before int64, limit int) (found []AuditEntry, next *int64, err error) {
	sql := auditLogSQL
	if f.Tenant != nil {
		sql = auditLogOfTenantSQL
	}
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(sql), []any{f.Tenant, before, f.What, f.Actor, limit + 1, AuditScan}, func(row pgx.CollectableRow) error {
			var e AuditEntry
			var matches, endsScan bool
			err := row.Scan(&matches, &endsScan, &e.ID, timeScanner{&e.At}, &e.What, &e.By.Actor, &e.By.Reason, &e.Tenant, &e.JobID, &e.EventID,
				&e.Affected, &e.Channel, &e.Group, &e.Category, &e.Endpoint, &e.KeyName)
			if matches {
				found = append(found, e)
			}
			if endsScan {
				next = &e.ID
			}
			return err
		})
	})
	if len(found) > limit {
		found, next = found[:limit], &found[limit-1].ID
	}
	return found, next, err
}
