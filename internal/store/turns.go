package store

import (
	"context"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// Claims of one channel take turns. Without that, each walks what the others are taking, which SKIP LOCKED skips; and
// where they have committed since its snapshot, it locks their claimed rows in order to look at them again, and keeps
// those locks until its own commit, so that records wait for it. 16 processes spent twice the processor time a job, and
// repeated a third of their records.
//
// The lock is taken in a statement of its own, so that the claim's snapshot is newer than the commit of the claim before.
// It ends with the transaction, so PgBouncer is fine, and whoever waits for longer than turnPatience is told so (see
// IsBusy): a process that is frozen may leave its turn unfinished, and SKIP LOCKED alone keeps claims right without any.
//
// The clock is read when all locks are there, as it stands beside an aggregate.
var turnsSQL = register(`
select clock_timestamp(), (extract(epoch from clock_timestamp() - statement_timestamp()) * 1000000)::bigint,
       count(pg_advisory_xact_lock(k)), ` + noHurrySQL + `
  from unnest($1::bigint[]) k`)

// turnPatience is how long a claim waits for its turn: never so long that no time is left to claim without one.
func turnPatience(ctx context.Context) time.Duration {
	const most = 3 * time.Second
	if end, ok := ctx.Deadline(); ok {
		return max(min(most, time.Until(end)/3), time.Millisecond) // 0 would be no limit
	}
	return most
}

// queueTurns waits for the turns of all lanes, in ascending order.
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
