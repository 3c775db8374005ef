package store

// No claim meets the rows of deleted jobs that wait for later. Workers therefore search for them all the time, so a search must cost
// the same for a queue of any size. It reads one page of rows after a cursor, and looks up a random sample of them. A deletion
// usually leaves many rows, and one of them is enough to start the repair. A search also reports hidden rows, so that the repair
// warns of them.

import (
	"context"
	"strconv"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The budget of a search. All three together read under a third of the pages that an idle worker's polls read meanwhile.
const (
	searchedKeys    = 20   // tenants, or reasons for waiting
	searchedRows    = 100  // each can cost a page of its table
	searchedEntries = 4000 // of an index that needs no table
	sampledRows     = 10   // each costs one or two lookups
)

// RepairCursor is where a search continues. The zero value is the beginning.
type RepairCursor struct {
	key string
	id  uuid.UUID
}

// searchByKeyTemplate is a loose index scan that reads the rows of the next keys. It ends with the next cursor. That is the last row
// of a full page, or else the end of the last key, or the beginning if no key is left.
const searchByKeyTemplate = `
with recursive walk (key, after, step) as (
    select $1::text collate "C", $2::uuid, 0
    union all
    select {next key}, '{min}'::uuid, w.step + 1 from walk w where w.key is not null and w.step < {keys}
), page as materialized (
    select w.key, q.* from (select * from walk w where {wanted} offset 0) w cross join lateral ({rows} limit {page}) q limit {page}
)
select exists (select from ({sample} limit {sampled}) q where {damaged}),
       coalesce(r.key, k.key, ''), coalesce(r.id, k.id, '{min}')
  from (select) one
  left join (select key, id from page offset {page} - 1) r on true
  left join (select key, '{max}'::uuid as id from walk where step = {keys} and key is not null) k on true`

var searchBudget = []string{
	"{keys}", strconv.Itoa(searchedKeys),
	"{sampled}", strconv.Itoa(sampledRows),
	"{min}", uuid.Nil.String(),
	"{max}", uuid.Max.String(),
}

// Without a default limit, only the tenants with limits of their own are visited. Each tenant has the same chance in the sample.
var searchBacklogsSQL = register(searchByKeyTemplate, append([]string{
	"{next key}", `case when {has default}
                then (select q.tenant from @notification_queue q where q.tenant <> '' and q.tenant > w.key order by q.tenant limit 1)
                else (select l.tenant from @tenant_limits l where l.tenant > w.key order by l.tenant limit 1) end`,
	"{wanted}", `w.key <> '' and ({has default} or (select l.backlog > 0 from @tenant_limits l where l.tenant = w.key))`,
	"{has default}", `(select l.backlog > 0 from @tenant_limits l where l.tenant = '')`,
	"{rows}", `
        select q.id from @notification_queue q
         where q.tenant = w.key and q.tenant <> '' and (q.status, q.id) > ({pending}, w.after) and q.status <= {pending}
         order by q.status, q.id`,
	"{page}", strconv.Itoa(searchedEntries),
	"{sample}", `select id from page order by random() * count(*) over (partition by key)`,
	"{damaged}", `not exists (select from @notifications n where n.id = q.id offset 0)`,
}, searchBudget...)...)

var searchWaitlistsSQL = register(searchByKeyTemplate, append([]string{
	"{next key}", `(select q.waits_for from @notification_queue q
             where ` + waitsForCategorySQL + ` and q.waits_for > w.key order by q.waits_for limit 1)`,
	"{wanted}", `split_part(w.key, ' ', 3) = 'limit'`,
	"{rows}", `
        select q.id, q.next_attempt_at, q.expires_at from @notification_queue q
         where ` + waitsForCategorySQL + ` and (q.waits_for, q.id) > (w.key, w.after) and q.waits_for <= w.key
         order by q.waits_for, q.id`,
	"{page}", strconv.Itoa(searchedRows),
	"{sample}", `select * from page q where ` + isWaitlistedSQL + ` order by random()`,
	"{damaged}", hasLostWaitlistSQL,
}, searchBudget...)...)

var searchBookingsSQL = register(`
with page as materialized (
    select r.job_id, r.booked, r.reserved_at from @rate_limit_reservations r where r.job_id > $2::uuid order by r.job_id limit {page}
)
select exists (select from (select * from page where booked and reserved_at > statement_timestamp() order by random() limit {sampled}) r
                where `+seemsDanglingBookingSQL+`),
       $1::text, coalesce((select job_id from page offset {page} - 1), '{min}')`,
	"{page}", strconv.Itoa(searchedRows),
	"{sampled}", strconv.Itoa(sampledRows),
	"{min}", uuid.Nil.String(),
)

// SearchBacklogs reports whether it has found a dangling row in a tenant's limited backlog. It advances the cursor.
func (s *Store) SearchBacklogs(ctx context.Context, pool *pgxpool.Pool, cursor *RepairCursor) (bool, error) {
	return searchDamage(ctx, pool, s.sql(searchBacklogsSQL), cursor)
}

// SearchWaitlists is like SearchBacklogs, for a job whose waitlist was deleted.
func (s *Store) SearchWaitlists(ctx context.Context, pool *pgxpool.Pool, cursor *RepairCursor) (bool, error) {
	return searchDamage(ctx, pool, s.sql(searchWaitlistsSQL), cursor)
}

// SearchBookings is like SearchBacklogs, for a dangling booking.
func (s *Store) SearchBookings(ctx context.Context, pool *pgxpool.Pool, cursor *RepairCursor) (bool, error) {
	return searchDamage(ctx, pool, s.sql(searchBookingsSQL), cursor)
}

func searchDamage(ctx context.Context, pool *pgxpool.Pool, sql string, cursor *RepairCursor) (found bool, err error) {
	var next RepairCursor
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, cursor.key, pgUUID(cursor.id)).QueryRow(scanInto(&found, &next.key, (*[16]byte)(&next.id)))
	})
	if err != nil {
		return false, err
	}

	*cursor = next
	return found, nil
}
