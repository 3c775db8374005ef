package store

import (
	"hash/fnv"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Recipients are locked in two ways. Admit locks its few recipients individually, so a frozen process blocks no others.
// AdmitFirst handles up to two thousand, which would exhaust the server's lock table of about 6,400 entries, so it
// locks their stripes exclusively. Admit first locks its recipients' stripes in shared mode. To prevent deadlocks,
// stripes are locked before recipients, in ascending order.
const (
	stripes = 64

	lockStripesSQL  = `select count(pg_advisory_xact_lock($1::int, k)) from unnest($2::int[]) k`
	shareStripesSQL = `select count(pg_advisory_xact_lock_shared($1::int, k)) from unnest($2::int[]) k`

	// The wait is short, because shared requests queue behind it and Admit is available as a fallback.
	stripePatienceSQL = `select set_config('lock_timeout', '200ms', true), set_config('statement_timeout', '1s', true), ` + aliveSQL

	// How long the locks took, in microseconds.
	waitedSQL = `select (extract(epoch from statement_timestamp() - transaction_timestamp()) * 1000000)::bigint, ` + noHurrySQL
)

// queueStripes queues the statement that locks the stripes of the given recipient lock keys.
func (s *Store) queueStripes(b *pgx.Batch, sql string, locks []int64) {
	taken := make([]int32, len(locks))
	for i, lock := range locks {
		taken[i] = int32(uint64(lock) % stripes)
	}
	slices.Sort(taken)
	h := fnv.New32a()
	_, _ = h.Write([]byte("notifyq limit\x00" + s.schema))
	b.Queue(sql, int32(h.Sum32()), slices.Compact(taken))
}
