package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/notifyqtype"
)

// BulkAction identifies an action that can take several transactions. Each of them adds a row to the audit log, which is
// append-only. A job's history finds that row by its time, and AuditLog returns all the rows as one entry.
type BulkAction struct {
	notifyqtype.Operation
	ID      uuid.UUID
	Details audittext.Details
}

// NewBulkAction gives an action its ID.
func NewBulkAction(by notifyqtype.Operation, details audittext.Details) BulkAction {
	return BulkAction{Operation: by, ID: uuid.Must(uuid.NewV7()), Details: details}
}

// args returns the values of the columns actor, reason, bulk_id and details.
func (a BulkAction) args() []any {
	return []any{a.Actor, a.Reason, optionalUUID(a.ID), optionalText(string(a.Details))}
}

// AuditRecord is a new entry of the audit log. The subjects that do not apply are zero.
type AuditRecord struct {
	What     string
	By       notifyqtype.Operation
	Tenant   *string // nil if the action was not limited to a tenant
	Affected int
	Details  audittext.Details
	BulkID   uuid.UUID

	Channel  string
	Group    string
	Category string
	Endpoint string // of a tenant
	Redrive  uuid.UUID
}

var auditSQL = register(`
insert into @operations (id, what, actor, reason, tenant, affected, details, bulk_id, channel, group_name, category, tenant_endpoint, redrive_id)
overriding system value values ({operation_id}, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)`)

// Audit writes an entry. tx must be the transaction that has made the change.
func (s *Store) Audit(ctx context.Context, tx Querier, r AuditRecord) error {
	_, err := tx.Exec(ctx, s.sql(auditSQL),
		r.What,
		r.By.Actor,
		r.By.Reason,
		r.Tenant,
		r.Affected,
		optionalText(string(r.Details)),
		optionalUUID(r.BulkID),
		optionalText(r.Channel),
		optionalText(r.Group),
		optionalText(r.Category),
		optionalText(r.Endpoint),
		optionalUUID(r.Redrive),
	)
	return err
}

// AuditFilter selects audit log entries. A zero field matches all.
type AuditFilter struct {
	Tenant *string
	What   string
	Actor  string
}

// AuditScan is the number of rows that one call to AuditLog examines, because actions and actors have no index.
const AuditScan = 20_000

const sameActionSQL = ` from @operations b where b.bulk_id = any(array[o.bulk_id])`

// The last entry of a full scan is returned even if it does not match, so that the next page can start there.
const auditLogTemplate = `
select o.matches, o.n = $6::int, o.id, o.at, o.what, o.actor, o.reason, o.tenant, o.job_id, o.event_id, o.redrive_id,
       coalesce((select sum(b.affected) filter (where b.what = o.what)` + sameActionSQL + `), o.affected),
       coalesce((select sum(b.affected) filter (where b.what <> o.what)` + sameActionSQL + `), 0), coalesce(o.details, ''),
       coalesce(o.channel, ''), coalesce(o.group_name, ''), coalesce(o.category, ''), coalesce(o.endpoint, o.tenant_endpoint, ''),
       coalesce(o.topic, ''), coalesce(o.key_name, ''), coalesce((select u.id from @users u where u.ref = o.user_ref and not u.erasing), '')
  from (select o.*, row_number() over (order by {order}) as n,
               $3::text in ('', o.what) and $4::text in ('', o.actor)
               and (o.bulk_id is null or o.id = (select b.id` + sameActionSQL + ` order by b.bulk_id, b.id limit 1)) as matches
          from (select * from @operations o where {older} order by {order} limit $6::int) o) o
 where o.matches or o.n = $6::int
 order by {order} limit $5`

var (
	auditLogSQL = register(auditLogTemplate, "{older}", `$1::text is null and o.id < $2::bigint`, "{order}", `o.id desc`)
	// indexScan explains the range on tenant.
	auditLogOfTenantSQL = register(auditLogTemplate,
		"{older}", `(o.tenant, o.id) < ($1::text, $2::bigint) and o.tenant >= $1::text and isfinite(o.at)`,
		"{order}", `o.tenant desc, o.id desc`,
	)
)

// AuditLog returns up to limit entries with an ID below before, newest first. next is the before of the following page. It
// is nil at the end of the log. A BulkAction is one entry, which its first row describes.
func (s *Store) AuditLog(
	ctx context.Context, pool *pgxpool.Pool, filter AuditFilter, before int64, limit int,
) (found []notifyqtype.AuditEntry, next *int64, err error) {
	st := auditLogSQL
	if filter.Tenant != nil {
		st = auditLogOfTenantSQL
	}

	var ids []int64 // of the entries in found
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{filter.Tenant, before, filter.What, filter.Actor, limit + 1, AuditScan}
		queueForEachRow(b, s.sql(st), args, func(row pgx.CollectableRow) error {
			var entry notifyqtype.AuditEntry
			var matches, endsScan bool
			var id int64
			var tenant pgtype.Text
			var others int // affected in the action's rows of another kind
			var details audittext.Details
			err := row.Scan(
				&matches,
				&endsScan,
				&id,
				timeScanner{&entry.At},
				&entry.Action,
				&entry.Actor,
				&entry.Reason,
				&tenant,
				&entry.JobID,
				&entry.EventID,
				&entry.RedriveID,
				&entry.Affected,
				&others,
				&details,
				(*string)(&entry.Channel),
				&entry.Group,
				&entry.Category,
				&entry.Endpoint,
				&entry.Topic,
				&entry.KeyName,
				&entry.User,
			)
			if err != nil {
				return err
			}

			if matches {
				entry.At = entry.At.UTC()
				entry.Tenant = tenant.String
				entry.AllTenants = !tenant.Valid
				entry.Details = string(details.WithFollowing(entry.Action, others))
				found = append(found, entry)
				ids = append(ids, id)
			}
			if endsScan {
				next = &id
			}
			return nil
		})
	})
	if err != nil {
		return nil, nil, err
	}

	if len(found) > limit {
		found = found[:limit]
		next = &ids[limit-1]
	}
	return found, next, nil
}
