package store

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// planTables holds the tables against which statements are explained.
type planTables struct {
	pool  *pgxpool.Pool
	store *Store
	token uuid.UUID
	// The jobs and events claimed with token.
	jobs   []Claimed
	events []uuid.UUID
	filled int // by how many rows
	// Start positions of job and event claims.
	low, lowEvent Cursor
	little        bool // the tables are nearly empty, or their statistics say so
	analyzed      bool // the statistics describe a filled queue, so checkStale has a cost to compare with
}

const smallRows = 5_000

// installSQL is cheaper than migrate.Up.
var installSQL = sync.OnceValue(func() string { return must(migrate.SQL("")) })

func newPlanTables(t *testing.T) *planTables {
	t.Helper()
	// A dedicated database, because other tests' snapshots would block vacuum here, and a snapshot held here would block theirs.
	pool, err := pgxpool.New(t.Context(), dbtest.NewDatabase(t))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	_, err = pool.Exec(t.Context(), installSQL())
	require.NoError(t, err)
	p := &planTables{
		pool:  pool,
		store: newStore("notifyq", Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}}),
		token: uuid.New(),
	}
	p.store.detected.Store(true) // the plans are PostgreSQL's, even if the server looks like Citus
	require.NoError(t, dbtest.DisableAutovacuum(t.Context(), pool, "notifyq"))
	return p
}

func (p *planTables) exec(t *testing.T, sql string, args ...any) {
	t.Helper()
	_, err := p.pool.Exec(t.Context(), strings.ReplaceAll(sql, "@", "notifyq."), args...)
	require.NoError(t, err)
}

func (p *planTables) analyze(t *testing.T) {
	t.Helper()
	p.exec(t, "analyze "+p.tableList(t))
}

// tableList names the schema's tables. Without it, ANALYZE spends most of its time on the catalog.
func (p *planTables) tableList(t *testing.T) (list string) {
	t.Helper()
	const listSQL = `select string_agg(oid::regclass::text, ', ') from pg_class where relnamespace = 'notifyq'::regnamespace and relkind = 'r'`
	require.NoError(t, p.pool.QueryRow(t.Context(), listSQL).Scan(&list))
	return list
}

// planID generates the ID of row i. IDs ascend from a month ago. The subquery computes that date only once.
const planID = `(lpad(to_hex((select (extract(epoch from current_date - 30) * 1000)::bigint) + i / 10), 12, '0') || '7' || lpad(to_hex(i % 4096), 3, '0')
	|| '8' || lpad(to_hex(hashint4extended(i, 0)), 15, '0'))::uuid`

// fillTables returns the inserts for jobs $1 to $2. Even jobs are unfinished and odd ones finished. One in 50 belongs
// to tenant 'rare', and as many have recipient 'hot'.
func fillTables() map[string]string {
	const (
		tenant  = ` case when i % 100 < 2 then 'rare' when i % 100 < 40 then 'many' else '' end`
		channel = ` (array['EMAIL', 'SMS', 'PUSH'])[1 + i / 2 % 3]`
		ended   = ` case when i % 20 < 17 then 2 else 3 + i / 20 % 3 end`
	)
	return map[string]string{
		"notifications": `insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
			priority, scheduled_at, expires_at, max_attempts)
			select ` + planID + `,` + tenant + `, 'k' || i, '\x00', 'u', case when i % 100 in (2, 3) then 'hot' else 'u' || i / 8 end,` + channel + `, '{}',
			       1 + i / 6 % 3, now() - interval '1 h', case when i % 40 = 0 then now() + interval '1 h' end, 4
			  from generate_series($1::int, $2::int) i`,
		"queue": `insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, updated_at)
			select ` + planID + `,` + tenant + `,` + channel + `, 1 + i / 6 % 3, now() - interval '1 h' + i * interval '1 us',
			       case when i % 40 = 0 then now() + interval '1 h' end, 4, now()
			  from generate_series($1::int, $2::int, 2) i`,
		"outcomes": `insert into @notification_outcomes (id, tenant, status, finished_at, first_attempt_at, attempt_count, max_attempts, reason)
			select ` + planID + `,` + tenant + `,` + ended + `, now() - interval '20 days', now(), 1, 4, 'x'
			  from generate_series($1::int + 1, $2::int, 2) i`,
		// One in ten is an application event. Events are pending (some with failures), parked (a few for endpoint
		// 'few') or published. heldSQL skips events that were parked in the last ten seconds.
		"outbox": `insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, topic, key, body, failure_count, created_at, next_attempt_at,
			                                  published_at, parked_at, parked_reason, endpoint)
			select case when own then id else @event_id(id, 2::smallint, 0) end,
			       case when not own then id end, case when not own then 2 end, case when not own then 0 end, case when not own then 1 end,
			       case when own then 't' end, case when own then 'k' end, case when own then 'body'::bytea end, case when part = 1 then i % 8 / 2 else 0 end,
			       now() - interval '20 days', now() - interval '1 h' + i * interval '1 us', case when part > 2 then now() - interval '10 days' end,
			       case when part = 2 then now() - interval '1 min' end, case when part = 2 then 'disabled' end,
			       case when part <> 2 then null when i % 1000 < 20 then 'few' else 'many' end
			  from (select i, ` + planID + ` as id, i % 20 < 2 as own, i / 20 % 6 as part
			          from generate_series($1::int + 1, $2::int, 2) i offset 0) t`,
		"marks": `insert into @claim_marks (channel, priority, marked_at, next_attempt_at, id)
			select 'EMAIL', 1 + i % 3, now() - interval '50 s' + i * interval '1 us', now() - interval '2 h', ` + planID + `
			  from generate_series($1::int, $2::int, 100) i`,
		"reservations": `insert into @rate_limit_reservations (job_id, limit_key, channel, reserved_at, booked)
			select gen_random_uuid(), case when i % 10 = 0 then $3::uuid else md5((i % 3000)::text)::uuid end, 'EMAIL',
			       now() + (i % 1000 - 800) * interval '1 s', i % 1000 > 800
			  from generate_series($1::int / 20, $2::int / 20) i`,
		"limits":  `insert into @tenant_limits (tenant, updated_at, backlog) select 'other-' || i, now(), 10 from generate_series($1::int, $2::int, 20) i`,
		"senders": `insert into @tenant_senders select 'other-' || i, array['example.com'] from generate_series($1::int, $2::int, 20) i`,
		"preferences": `insert into @user_preferences (ref, changed_at, enabled, tenant, category, channel)
			select gen_random_uuid(), now(), true, 'other-' || i, 'news', 'EMAIL' from generate_series($1::int, $2::int, 20) i`,
		"timings": `insert into @user_timings (ref, changed_at, tenant, category, channel, frequency)
			select gen_random_uuid(), now(), 'other-' || i, 'news', 'EMAIL', 'daily' from generate_series($1::int, $2::int, 20) i`,
		"endpoints": `insert into @tenant_endpoints (id, tenant, name, target, url, topics, secret)
			select gen_random_uuid(), 'other-' || i, 'crm', '', '', '{}', '' from generate_series($1::int, $2::int, 100) i`,
		"suppressions": `insert into @suppressions (id, address_hash, created_at, tenant, channel, category, reason)
			select gen_random_uuid(), hashint4extended(i, 0), now(), '', 'EMAIL', '', 'stop' from generate_series($1::int, $2::int, 100) i`,
		// Two weeks of rows.
		"minutes": `insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
			select date_trunc('minute', now()) - i % 20000 * interval '1 min', gen_random_uuid(), 2, 'EMAIL', 1, '1 s', '1 s'
			  from generate_series($1::int, $2::int, 100) i`,
		"attempts": `insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
			select ` + planID + `, 0, 1, now(), now(), 'transient', 'w' from generate_series($1::int + 1, $2::int, 20) i`,
	}
}

// fill adds the given number of unfinished jobs, of finished jobs and of events. It fills the tables concurrently.
func (p *planTables) fill(t *testing.T, rows int) {
	t.Helper()
	from := p.filled
	p.filled += 2 * rows
	all, ctx := errgroup.WithContext(t.Context())
	for name, sql := range fillTables() {
		args := []any{from, p.filled - 1}
		if name == "reservations" {
			args = append(args, pgUUID(hotKey))
		}
		all.Go(func() error {
			_, err := p.pool.Exec(ctx, strings.ReplaceAll(sql, "@", "notifyq."), args...)
			return err
		})
	}
	require.NoError(t, all.Wait())
}

// fillEmpty is like fill, but rebuilds the non-constraint indexes afterwards, which halves the time for many rows.
func (p *planTables) fillEmpty(t *testing.T, rows int) {
	t.Helper()
	found, err := p.pool.Query(t.Context(), `select indexdef from pg_indexes
		where schemaname = 'notifyq' and indexname not in (select conname from pg_constraint)`)
	require.NoError(t, err)
	indexes, err := pgx.CollectRows(found, pgx.RowTo[string])
	require.NoError(t, err)
	for _, create := range indexes {
		p.exec(t, "drop index @"+strings.Fields(strings.Replace(create, " UNIQUE", "", 1))[2])
	}
	p.fill(t, rows)
	all, ctx := errgroup.WithContext(t.Context())
	for _, create := range indexes {
		all.Go(func() error {
			_, err := p.pool.Exec(ctx, create)
			return err
		})
	}
	require.NoError(t, all.Wait())
}

// claim claims jobs and events, and expires the jobs' leases.
func (p *planTables) claim(t *testing.T) {
	t.Helper()
	lease := Claimant{"w", p.token, time.Hour}
	var err error
	p.jobs, _, err = p.store.Claim(t.Context(), p.pool, lease, p.lane())
	require.NoError(t, err)
	require.Len(t, p.jobs, planBatch)
	events, err := p.store.ClaimEvents(t.Context(), p.pool, lease, p.lowEvent, planBatch, 1<<20)
	require.NoError(t, err)
	require.Len(t, events, planBatch)
	p.events = idsOf(events)
	p.exec(t, "update @notification_queue set leased_until = now() - interval '1 s' where status = 1")
	p.exec(t, `update @notification_queue set expires_at = now() - interval '1 s' where id in (
		select id from @notification_queue where status = 0 and expires_at is not null order by id desc limit $1)`, planBatch)
	p.locate(t)
}

// locate refreshes the ctids of the claimed jobs.
func (p *planTables) locate(t *testing.T) {
	t.Helper()
	for i := range p.jobs {
		row := p.pool.QueryRow(t.Context(), "select ctid from notifyq.notification_queue where id = $1", p.jobs[i].ID)
		require.NoError(t, row.Scan(&p.jobs[i].Location))
	}
}

func (p *planTables) lane() Lane {
	lane := Lane{Channel: "EMAIL", Limit: planBatch}
	for priority := int16(3); priority > 0; priority-- {
		lane.Ranges = append(lane.Ranges, Range{Priority: priority, Low: p.low, LowSince: time.Now().Add(-time.Minute), Limit: planBatch})
	}
	return lane
}

// claims are the jobs that p holds.
func (p *planTables) claims() Claims {
	var c Claims
	for _, j := range p.jobs {
		c.Add(j.ID, p.token)
	}
	return c
}

func (p *planTables) ids() (ids []uuid.UUID) {
	for _, j := range p.jobs {
		ids = append(ids, j.ID)
	}
	return ids
}

// hotKey has many reservations.
var hotKey = uuid.Max

func key(i int) string { return "k" + strconv.Itoa(i) }
