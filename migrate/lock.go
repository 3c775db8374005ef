package migrate

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// ternLock is tern's database-wide advisory lock key. tern waits for it without a timeout, so Up acquires it first
	// in the same session.
	ternLock = 9628173550095224

	firstPoll = 25 * time.Millisecond
	lastPoll  = time.Second
	// noticeEvery is the interval between log messages while waiting for the lock.
	noticeEvery = 5 * time.Second
)

// lockKey returns the schema's advisory lock key, which works even before the schema exists.
func lockKey(schemaName string) int64 {
	h := fnv.New64a()
	h.Write([]byte("notifyq:" + schemaName))
	return int64(h.Sum64())
}

// acquireLocks acquires the schema's lock and then tern's, which the application's own migrations may also use. The fixed order
// prevents deadlocks. Both locks are released when the session ends.
func acquireLocks(ctx context.Context, conn *pgx.Conn, opts Options) error {
	deadline := time.Now().Add(opts.LockTimeout)
	if err := pollForLock(ctx, conn, opts, lockKey(opts.Schema), deadline); err != nil {
		return fmt.Errorf("%w (migration lock of schema %s)", err, opts.Schema)
	}
	if err := pollForLock(ctx, conn, opts, ternLock, deadline); err != nil {
		return fmt.Errorf("%w (database-wide lock used by tern; Up cannot run inside another tern migration)", err)
	}
	return nil
}

const tryLockSQL = "select pg_catalog.pg_try_advisory_lock($1)"

// pollForLock tries to acquire an advisory lock until the deadline.
func pollForLock(ctx context.Context, conn *pgx.Conn, opts Options, key int64, deadline time.Time) error {
	pause := firstPoll
	nextNotice := time.Now()
	for {
		var acquired bool
		if err := conn.QueryRow(ctx, tryLockSQL, key).Scan(&acquired); err != nil {
			return fmt.Errorf("acquire the lock: %w", err)
		}
		if acquired {
			return nil
		}

		now := time.Now()
		if now.After(deadline) {
			pid := holder(ctx, conn, key)
			return fmt.Errorf("%w: backend %d held the lock for longer than LockTimeout (%s)", ErrLocked, pid, opts.LockTimeout)
		}

		remaining := deadline.Sub(now)
		if now.After(nextNotice) {
			opts.Logger.InfoContext(ctx, "waiting for another migration",
				"schema", opts.Schema,
				"backend", holder(ctx, conn, key),
				"secondsLeft", int(remaining.Seconds()),
			)
			nextNotice = now.Add(noticeEvery)
		}

		// Jitter keeps waiting processes from polling in lockstep.
		jittered := pause/2 + rand.N(pause)
		if err := sleep(ctx, min(jittered, remaining+time.Millisecond)); err != nil {
			return err
		}
		pause = min(2*pause, lastPoll)
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// holder returns the PID of the backend that holds the lock, or 0 if it was just released.
func holder(ctx context.Context, conn *pgx.Conn, key int64) (pid int) {
	const sql = `
		select l.pid from pg_catalog.pg_locks l
		  join pg_catalog.pg_database d on d.oid = l.database and d.datname = pg_catalog.current_database()
		 where l.locktype = 'advisory' and l.objsubid = 1 and l.granted
		   and (l.classid::bigint << 32) | l.objid::bigint = $1`

	if err := conn.QueryRow(ctx, sql, key).Scan(&pid); err != nil {
		return 0
	}
	return pid
}
