package store

import (
	"context"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// An advisory lock serializes the claims of a channel. Without it, each claim scans the rows that others have locked.
// It also locks rows claimed since its snapshot in order to recheck them, which blocks recording until it commits. With
// 16 processes, that doubled the CPU time per job, and a third of the outcome writes had to be retried.
//
// A separate statement takes the lock, so that the claim's snapshot includes the previous claim. The lock is
// transaction-scoped, so it is safe with PgBouncer. The wait ends after turnPatience (see IsBusy), because a frozen
// process may hold the lock, and SKIP LOCKED alone is enough for correctness.
//
// The aggregate ensures that the clock is read after all locks are acquired.
var turnsSQL = register(`
select clock_timestamp(), (extract(epoch from clock_timestamp() - statement_timestamp()) * 1000000)::bigint,
       count(pg_advisory_xact_lock(k)), ` + noHurrySQL + `
  from unnest($1::bigint[]) k`)

// turnPatience returns a claim's lock timeout, which leaves time to claim without the lock.
func turnPatience(ctx context.Context) time.Duration {
	const most = 3 * time.Second
	if end, ok := ctx.Deadline(); ok {
		return max(min(most, time.Until(end)/3), time.Millisecond) // 0 would be no limit
	}
	return most
}

// queueTurns queues the statement that locks the lanes' channels in ascending key order.
func (s *Store) queueTurns(ctx context.Context, b *pgx.Batch, lanes []Lane, turn *Turn) {
	keys := make([]int64, len(lanes))
	for i, l := range lanes {
		keys[i] = s.turnKey(l.Channel)
	}
	slices.Sort(keys)
	b.Queue(hurrySQL, strconv.FormatInt(turnPatience(ctx).Milliseconds(), 10))
	b.Queue(s.sql(turnsSQL), keys).QueryRow(func(row pgx.Row) error {
		var micros, locks int64
		err := row.Scan(&turn.At, &micros, &locks, nil)
		turn.Waited = time.Duration(micros) * time.Microsecond
		return err
	})
}

// turnKey is the advisory lock of a channel's claims.
func (s *Store) turnKey(channel string) int64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte("notifyq claim\x00" + s.schema + "\x00" + channel))
	return int64(h.Sum64())
}
