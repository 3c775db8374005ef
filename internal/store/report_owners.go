package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// SentMessage is a job that a report with a provider's message ID may be about.
type SentMessage struct {
	JobID      uuid.UUID
	ProviderID string
	Provider   string // empty unless the channel has several
	Tenant     string
	Channel    string
	Recipient  string
	InFlight   bool // its ProviderID is not known yet
}

// An index on provider_id would slow every delivery, so this searches each recipient's latest jobs, and the latest of all.
// IS TRUE makes the list of IDs a hashed subplan.
var findMessagesSQL = register(`
select o.id, coalesce(o.provider_id, ''), coalesce(o.provider, ''), n.tenant, n.channel, n.recipient, o.in_flight
  from (select o.id, o.provider_id, o.provider, o.in_flight
          from unnest($2::text[]) given (key)
         cross join lateral ` + spellingsSQL("given.key", "strpos(given.key, chr(64)) > 0", "n.recipient_key <> ''") + ` k
         cross join lateral (select x.id from ` + recipientScan(nil, "", "k.key").latest("x") + ` limit 100) x
         cross join lateral (select o.id, o.provider_id, o.provider, false as in_flight from @notification_outcomes o where o.id = x.id
                             union all
                             select q.id, null, q.provider, true from @notification_queue q
                              where q.id = x.id and q.status + 0 = {processing} offset 0) o
        union all
        (select o.id, o.provider_id, o.provider, false from @notification_outcomes o where o.id < ` + lastID + ` order by o.id desc limit $3)) o
 cross join lateral (select n.tenant, n.channel, n.recipient from @notifications n where n.id = o.id offset 0) n
 where (o.in_flight or o.provider_id in (select unnest($1::text[]))) is true`)

// FindMessages looks for provider IDs among the recipients' recent jobs and the given number of latest finished jobs. It also
// returns the recipients' jobs in flight. A job may be listed twice.
func (s *Store) FindMessages(
	ctx context.Context, tx Querier, providerIDs, recipientKeys []string, latest int,
) ([]SentMessage, error) {
	args := []any{providerIDs, distinct(recipientKeys), latest}
	return collect(ctx, tx, s.sql(findMessagesSQL), args, pgx.RowToStructByPos[SentMessage])
}

var findMovedMessagesSQL = register(`
select w.id, p.id, '', w.tenant, w.channel, '', false
  from unnest($1::text[]) p (id)
 cross join lateral (select w.id, w.tenant, w.channel from @job_owners w
                      where w.provider_id_hash = sha256(convert_to(p.id, 'UTF8')) offset 0) w`)

// FindMovedMessages looks for provider IDs among the jobs that have moved with their tenants. Their providers and recipients are unknown.
func (s *Store) FindMovedMessages(ctx context.Context, tx Querier, providerIDs []string) ([]SentMessage, error) {
	if len(providerIDs) == 0 {
		return nil, nil
	}
	return collect(ctx, tx, s.sql(findMovedMessagesSQL), []any{distinct(providerIDs)}, pgx.RowToStructByPos[SentMessage])
}

// Owner is what decides the scope of a job's reports. It outlives the job, because people complain weeks later.
type Owner struct {
	JobID      uuid.UUID
	Tenant     string
	Channel    string
	Category   string
	FinishedAt time.Time // zero while the job exists
}

// OwnerRetention is how long after a job has finished its Owner is kept.
const OwnerRetention = 90 * 24 * time.Hour

// Nobody reports a job that was never attempted. This is not part of the deletion, because Citus would run each of its CTEs
// separately.
const keepOwnersTemplate = `
insert into @job_owners (id, finished_at, tenant, channel, category)
select n.id, o.finished_at, n.tenant, n.channel, n.category
  from unnest($1::uuid[]) x (id)
  join @notifications n on n.id = any(array[x.id])
  join @notification_outcomes o on o.id = any(array[x.id])
 where (n.tenant <> '' or n.category is not null) and (o.attempt_count > 0 or o.redrive_count > 0)
on conflict do nothing`

var keepOwnersSQL = register(keepOwnersTemplate)

var ownersSQL = register(`select w.id, w.tenant, w.channel, coalesce(w.category, ''), w.finished_at from @job_owners w where w.id = any($1::uuid[])`)

// Owners returns the owners of those jobs that retention has deleted.
func (s *Store) Owners(ctx context.Context, q Querier, jobs []uuid.UUID) ([]Owner, error) {
	if len(jobs) == 0 {
		return nil, nil
	}

	return collect(ctx, q, s.sql(ownersSQL), []any{uuids(jobs)}, func(row pgx.CollectableRow) (Owner, error) {
		var o Owner
		err := row.Scan(&o.JobID, &o.Tenant, &o.Channel, &o.Category, timeScanner{&o.FinishedAt})
		return o, err
	})
}

var pruneOwnersSQL = register(`
with walk as materialized (
    select w.id, w.finished_at < statement_timestamp() - $2::bigint * interval '1 microsecond' as old
      from @job_owners w
     where w.id > $1
       and w.id < (lpad(to_hex(((extract(epoch from statement_timestamp()) * 1000000)::bigint - $2::bigint) / 1000), 12, '0') || repeat('0', 20))::uuid
     order by w.id
     limit $3
), gone as (
    delete from @job_owners w
     using (select w.id from walk join @job_owners w on w.id = any(array[walk.id]) where walk.old for update of w skip locked) mine
     where w.id = any(array[mine.id])
    returning w.id
)
select (select count(*) from walk), (select count(*) from gone), (select max(id::text)::uuid from walk)`)

// PruneOwners deletes the owners of jobs that finished more than keep ago.
func (s *Store) PruneOwners(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int,
) (Pruned, error) {
	return s.prune(ctx, pool, s.sql(pruneOwnersSQL), after, keep, limit)
}
