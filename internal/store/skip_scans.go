package store

// A skip scan finds the keys of an index that have due rows, such as tenants or endpoints. Suppose that one paused tenant has due
// jobs, and 5,000 idle tenants have one job for tomorrow each. There are two ways to pass the idle ones:
//
//   - The scan visits each key, which reads 20,000 pages. The number of a key's rows does not matter.
//   - The scan filters by due time within the index, which reads 50 pages. A million jobs for tomorrow would make that 10,000.
//
// Both find the same keys. A scan that visits each key counts the idle ones. Later scans filter, unless the whole index has more
// pages than those visits would read. An outdated count therefore costs time, but hides no row.

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// pagesPerKey is the least that a visit reads: two pages of the index and one of the table.
	pagesPerKey = 3
	// minIdleKeys is the count from which filtering is worth a round trip for the size of the index.
	minIdleKeys = 50
	// idleKeysLifetime is how long a count is used. A scan that filters cannot renew it.
	idleKeysLifetime = 10 * time.Minute
)

// skipScan names the part of an index that a scan reads.
type skipScan struct {
	index    string
	channel  string
	priority int16
}

// idleKeys has the last count of each skip scan.
type idleKeys struct {
	mu     sync.Mutex
	counts map[skipScan]idleCount
}

type idleCount struct {
	keys int
	at   time.Time
}

// get returns 0 if there is no recent count.
func (k *idleKeys) get(scan skipScan, now time.Time) int {
	k.mu.Lock()
	defer k.mu.Unlock()

	count := k.counts[scan]
	if now.Sub(count.at) > idleKeysLifetime {
		return 0
	}
	return count.keys
}

// set ignores a null, which means that the statement has not visited each key.
func (k *idleKeys) set(scan skipScan, keys pgtype.Int8, now time.Time) {
	if !keys.Valid {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	if k.counts == nil {
		k.counts = make(map[skipScan]idleCount)
	}
	k.counts[scan] = idleCount{keys: int(keys.Int64), at: now}
}

// skipPlan says how a skip scan passes the idle keys.
type skipPlan struct {
	filters bool
	pages   int // about how many pages that reads; 0 if there are few idle keys
}

// The result is 0 if the size is unknown. On Citus, the coordinator's index is always empty.
var indexPagesSQL = register(`
select case when ` + isCitusSQL + ` then 0
            else coalesce(pg_relation_size(to_regclass('@' || $1::text)) / current_setting('block_size')::int, 0) end`)

// planSkipScan reads the size of the index each time, because one transaction can multiply it.
func (s *Store) planSkipScan(ctx context.Context, pool *pgxpool.Pool, scan skipScan) (skipPlan, error) {
	keys := s.idleKeys.get(scan, time.Now())
	if keys < minIdleKeys {
		return skipPlan{}, nil
	}

	var indexPages int
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(indexPagesSQL), scan.index).QueryRow(scanInto(&indexPages))
	})
	if err != nil {
		return skipPlan{}, err
	}

	if indexPages == 0 || indexPages > keys*pagesPerKey {
		return skipPlan{pages: keys * pagesPerKey}, nil
	}
	return skipPlan{filters: true, pages: indexPages}, nil
}

// skipScanEndSQL returns the latest due time that a skip scan reads. filters is the parameter for skipPlan.filters.
func skipScanEndSQL(filters string) string {
	return `case when ` + filters + `::boolean then statement_timestamp() else 'infinity' end`
}
