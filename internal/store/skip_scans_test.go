package store

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// countingStore counts the pages that calls read through its pool, which has one connection.
type countingStore struct {
	*testStore
	pool *pgxpool.Pool
}

func newCountingStore(t *testing.T) *countingStore {
	t.Helper()
	if dbtest.OnCitus(t) {
		t.Skip("the nodes count the pages")
	}

	b := newTestStore(t)
	require.NoError(t, dbtest.DisableAutovacuum(t.Context(), b.Pool, b.Schema))

	cfg := b.Pool.Config()
	cfg.MaxConns = 1
	pool := must(pgxpool.NewWithConfig(t.Context(), cfg))
	t.Cleanup(pool.Close)

	// The rows of addQueueRows would break the invariants.
	t.Cleanup(func() { must(b.Fixture(context.Background(), b.sql(`delete from @notification_queue`))) })
	return &countingStore{b, pool}
}

// pages returns how many pages of the schema the second of two calls reads.
func (b *countingStore) pages(call func()) int {
	// A session reports its counts between transactions. The sum has those that are reported and those that are not.
	const sql = `
select sum(pg_stat_get_blocks_fetched(oid) + pg_stat_get_xact_blocks_fetched(oid))::int
  from pg_class where relnamespace = $1::text::regnamespace`

	fetched := func() (n int) {
		require.NoError(b.t, b.pool.QueryRow(b.t.Context(), sql, b.Schema).Scan(&n))
		return n
	}

	call()
	before := fetched()
	call()
	return fetched() - before
}

func (b *countingStore) dueTenants() []string {
	found, err := b.store.ScanPartitions(b.t.Context(), b.pool, "EMAIL", 2, time.Time{}, nil)
	require.NoError(b.t, err)
	require.Nil(b.t, found.Next)

	var tenants []string
	for _, p := range found.Partitions {
		tenants = append(tenants, p.Tenant)
	}
	slices.Sort(tenants)
	return slices.Compact(tenants)
}

// addQueueRows is enqueue without the notifications, which no scan reads.
func (b *countingStore) addQueueRows(n int, tenant, due string) {
	b.exec(`insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at)
		select gen_random_uuid(), `+tenant+`, 'EMAIL', 2, `+due+`, 9, now() from generate_series(1, $1) i`, n)
}

const tomorrowSQL = `now() + interval '1 day'`

func TestSystemPartitionScanPassesIdleTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newCountingStore(t)
	check := func(stage string, most int, want ...string) {
		pages := b.pages(func() { require.Equal(t, want, b.dueTenants(), stage) })
		t.Logf("%s: %d pages", stage, pages)
		assert.LessOrEqual(t, pages, most, stage)
	}

	b.addQueueRows(5000, `'t' || i`, tomorrowSQL)
	b.addQueueRows(60, `'paused'`, `now()`)
	check("a small backlog", 100, "paused")

	b.addQueueRows(20_000, `'paused'`, `now()`)
	check("a large backlog", 200, "paused")

	// The first scan after a late commit finds it, although an earlier scan has counted its tenant as idle.
	b.addQueueRows(3, `(array['', 't2500', 'z'])[i]`, `now() - interval '1 day'`)
	require.Equal(t, []string{"", "paused", "t2500", "z"}, b.dueTenants())
}

func TestSystemPartitionScanDoesNotFilterALargeCampaignForLater(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newCountingStore(t)
	scan := func() { require.Equal(t, []string{"paused"}, b.dueTenants()) }

	b.addQueueRows(minIdleKeys, `'t' || i`, tomorrowSQL)
	b.addQueueRows(60, `'paused'`, `now()`)
	scan()

	// Long names make the index large with few rows.
	b.addQueueRows(30_000, `repeat('x', 60)`, tomorrowSQL)
	plan, err := b.store.planSkipScan(t.Context(), b.pool, skipScan{"notification_queue_flow", "EMAIL", 2})
	require.NoError(t, err)
	require.Equal(t, skipPlan{pages: minIdleKeys * pagesPerKey}, plan)

	require.Less(t, b.pages(scan), 50, "a small backlog is read directly")
}

func TestSystemEndpointSearchPassesEndpointsInRetry(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newCountingStore(t)
	add := func(n int, endpoint, due string) {
		b.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
			select gen_random_uuid(), gen_random_uuid(), `+endpoint+`, now(), `+due+`, 't', '', '{}' from generate_series(1, $1) i`, n)
	}
	dueEndpoints := func() (ids []string) {
		for _, e := range must(b.store.DueEndpoints(t.Context(), b.pool, time.Time{})) {
			ids = append(ids, e.ID)
		}
		return ids
	}
	search := func() { require.Equal(t, []string{"silent"}, dueEndpoints()) }

	add(3000, `'silent'`, `now()`)
	add(200, `md5('a' || i)::uuid`, tomorrowSQL)
	few := b.pages(search)

	add(1800, `md5('b' || i)::uuid`, tomorrowSQL)
	many := b.pages(search)
	t.Logf("%d pages beside 200 endpoints, %d beside 2,000", few, many)
	assert.LessOrEqual(t, many, few*3/2)

	add(3, `(array['0', md5('a1')::uuid::text, 'z'])[i]`, `now() - interval '1 day'`)
	require.Len(t, dueEndpoints(), 4, "late commits behind the backlog")
}

func TestCountOfIdleKeysExpires(t *testing.T) {
	t.Parallel()
	var counts idleKeys
	scan := skipScan{index: "i"}
	start := time.Now()

	counts.set(scan, pgtype.Int8{Int64: 70, Valid: true}, start)
	counts.set(scan, pgtype.Int8{}, start.Add(time.Minute))
	require.Equal(t, 70, counts.get(scan, start.Add(idleKeysLifetime)))
	require.Zero(t, counts.get(scan, start.Add(idleKeysLifetime+time.Second)))
	require.Zero(t, counts.get(skipScan{index: "other"}, start))
}
