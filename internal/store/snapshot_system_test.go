package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

const deadRows = 3000

// underSnapshot returns a store in which tenant a sent deadRows jobs an hour ago, while another session holds a snapshot.
func underSnapshot(t *testing.T) *testStore {
	if dbtest.OnCitus(t) {
		t.Skip("the coordinator has no statistics of the rows that a node reads")
	}
	db := dbtest.New(t)
	b := &testStore{db, t, newStore(db.Schema, Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}})}
	b.store.detected.Store(true) // the statements are PostgreSQL's, even if the server looks like Citus
	conn := must(pgx.Connect(t.Context(), b.URL))
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	must(conn.Exec(t.Context(), `begin isolation level repeatable read; select 1`))
	b.exec(`insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at)
		select lpad(to_hex(i), 32, '0')::uuid, 'a', 'EMAIL', 2, now() - interval '1 hour', 9, now() from generate_series(1, $1) i`, deadRows)
	b.exec(`insert into @quota_reservations select id, id, current_date, 0, 1, 'a', 'EMAIL', next_attempt_at from @notification_queue`)
	b.exec(`insert into @tenant_usage_log select id, 1, (now() at time zone 'UTC')::date, 'a', 'EMAIL' from @notification_queue`)
	for _, table := range []string{"notification_queue", "quota_reservations"} {
		b.exec(`delete from @` + table)
	}
	return b
}

// entriesRead returns how many index entries do reads, dead ones included.
func (b *testStore) entriesRead(do func(tx pgx.Tx)) (n int) {
	require.NoError(b.t, pgx.BeginFunc(b.t.Context(), b.Pool, func(tx pgx.Tx) error {
		count := func() (n int) {
			require.NoError(b.t, tx.QueryRow(b.t.Context(), `
				select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = $1::text::regnamespace`, b.Schema).Scan(&n))
			return n
		}
		must(tx.Exec(b.t.Context(), forcePlansSQL))
		before := count()
		do(tx)
		n = count() - before
		return nil
	}))
	return n
}

func (b *testStore) statementReads(st statement, args ...any) int {
	return b.entriesRead(func(tx pgx.Tx) { must(tx.Exec(b.t.Context(), b.store.sql(st), args...)) })
}

func TestSystemLowerBoundSkipsTheDeadEntriesOfASnapshot(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := underSnapshot(t)
	lowerBound := func() time.Time {
		oldest, took, err := b.store.OldestDue(t.Context(), b.Pool, []string{"EMAIL"}, time.Second)
		require.NoError(t, err)
		require.Positive(t, took)
		return oldest[1].At
	}
	require.WithinDuration(t, b.now(), lowerBound(), time.Minute)
	b.enqueue(scannedJobs, `'b'`, `now() - interval '10 minutes'`) // late commits
	at := lowerBound()
	partitionScan := func(lowerBound time.Time) int {
		return b.statementReads(scanPartitionsSQL, scanPartitionsArgs(skipScan{channel: "EMAIL", priority: 2}, skipPlan{}, lowerBound, nil)...)
	}
	require.Greater(t, partitionScan(time.Time{}), deadRows)
	require.Less(t, partitionScan(at), 200)
	for _, partition := range []*Partition{{Tenant: "a"}, nil} {
		lanes := []Lane{{Channel: "EMAIL", Limit: 10, Ranges: []Range{{Priority: 2, Partition: partition, LowerBound: at, Limit: 10}}}}
		st := map[bool]statement{false: claimSQL, true: claimPartitionsSQL}[partition != nil]
		require.Less(t, b.statementReads(st, claimArgs(claimant(), lanes)...), 200)
	}
	require.Equal(t, 10, got(b, pgx.RowTo[int], `select count(*) from @notification_queue where status = 1`), "jobs at the floor are found")
	jobs, _ := b.claimRanges(100, Range{Priority: 2, LowerBound: at, Limit: 100})
	require.Len(t, jobs, scannedJobs-10)
}

func TestSystemQuotaSkipsTheDeadRowsOfASnapshot(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := underSnapshot(t)
	key, progress := QuotaKey{"a", "EMAIL"}, new(UsageCompaction)
	admit := func(daily int64, since time.Time) (sent int64, next time.Time) {
		use := &QuotaUse{Limit: Quota{Daily: daily}, Since: since}
		state := &TenantState{Quotas: map[QuotaKey]*QuotaUse{key: use}}
		require.NoError(t, b.store.AdmitTenants(t.Context(), b.Pool, state, func() (c QuotaChanges) { return c }))
		for _, n := range use.Sent {
			sent += n
		}
		return sent + int64(len(use.Reservations)), use.NextSince(state.Now)
	}
	compact := func() (total int) {
		for moved := 500; moved == 500; total += moved {
			moved = must(b.store.CompactUsage(t.Context(), b.Pool, progress, 500))
		}
		return total
	}
	_, since := admit(1e6, time.Time{})
	sent, _ := admit(1e6, since)
	require.EqualValues(t, deadRows, sent, "old rows of the log count until they are moved")
	require.Equal(t, deadRows, compact())

	_, since = admit(1e6, since)
	b.exec(`insert into @tenant_usage_log (tenant, channel, day, sent) values ('a', 'EMAIL', (now() at time zone 'UTC')::date, 1)`)
	b.exec(`insert into @quota_reservations values ($1, $1, current_date, 0, 1, 'a', 'EMAIL')`, uuid.New())
	sent, _ = admit(1e6, since)
	require.EqualValues(t, deadRows+2, sent, "rows of earlier releases get their times from the defaults")
	require.Less(t, b.statementReads(quotaUseSQL, quotaArgs([]quotaRead{{QuotaKey: key, QuotaUse: &QuotaUse{Since: since}}}, false)...), 50)
	require.Less(t, b.statementReads(compactUsageSQL, 500, "", pgUUID(uuid.Nil), pgUUID(firstUsageID(progress.since))), 50)

	b.exec(`insert into @tenant_usage_log values ($1, 1, (now() at time zone 'UTC')::date, 'a', 'EMAIL')`, firstUsageID(since.Add(-time.Minute)))
	sent, next := admit(deadRows+100, since)
	require.EqualValues(t, deadRows+3, sent, "near the limit, a row that committed late counts")
	require.Zero(t, next)
}

func TestSystemBacklogCountSkipsTheDeadRowsOfASnapshot(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := underSnapshot(t)
	b.exec(`insert into @tenant_limits (tenant, backlog, updated_at) values ('a', 5, now() - interval '1 hour')`)
	schedule := func() (stored bool, entries int) {
		b.exec(`update @tenant_backlogs set counted_at = now() + '30 s'`) // however slow this test is
		job := aJob()
		job.Tenant = "a"
		entries = b.entriesRead(func(tx pgx.Tx) {
			stored = must(b.store.Insert(t.Context(), tx, []NewJob{job}, []int{0}))[0].ID != uuid.Nil
		})
		return stored, entries
	}
	_, entries := schedule()
	require.Greater(t, entries, deadRows)
	for range 3 {
		stored, entries := schedule()
		require.True(t, stored)
		require.Less(t, entries, 100)
	}
	b.exec(`update @tenant_backlogs set before_id = $1`, pgUUID(uuid.Nil)) // as if the dead rows were newer than the count
	b.deleteJobs()
	for _, most := range []int{deadRows + 100, 100, 100, 100} {
		stored, entries := schedule()
		require.True(t, stored)
		require.Less(t, entries, most, "the boundary moves past the dead rows, and the older ones are not counted again")
	}
	stored, _ := schedule()
	require.False(t, stored, "the caller decides about the last room")

	b.deleteJobs()
	b.exec(`update @tenant_backlogs set jobs = 4, counted_at = now() + '30 s'`)
	limits := must(b.store.SchedulingLimits(t.Context(), b.Pool, []string{"a"}, 5))
	require.Equal(t, 5, limits["a"].Room, "an old count must not refuse a job")

	b.exec(`update @tenant_limits set backlog = 100`)
	for counted, room := range map[int]int{50: 50, 51: 100} {
		b.exec(`update @tenant_backlogs set jobs = $1, counted_at = now() + '30 s', before_id = $2, slow = true`, counted, pgUUID(uuid.Max))
		limits = must(b.store.SchedulingLimits(t.Context(), b.Pool, []string{"a"}, 1))
		require.Equal(t, room, limits["a"].Room, "an old count is used only while half of the limit is free")
	}
}
