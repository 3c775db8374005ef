// Package dbpool is how a worker and a relay come to a database that fits, on connections of their own, and hear of what
// other processes commit there.
package dbpool

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// OwnPool opens a small pool to the same database: what keeps leases must not queue behind the service's own queries.
func OwnPool(ctx context.Context, pool *pgxpool.Pool, conns int32) (*pgxpool.Pool, error) {
	cfg := pool.Config().Copy()
	cfg.MaxConns, cfg.MinConns, cfg.MinIdleConns = conns, 0, 0
	Patient(cfg.ConnConfig)
	store.Tend(cfg)
	return pgxpool.NewWithConfig(context.WithoutCancel(ctx), cfg)
}

// Taken is how many connections somebody takes at most who has a pool of his own, and may listen beside it.
func Taken(own *pgxpool.Pool, listens bool) int {
	most := int(own.Config().MaxConns)
	if listens {
		most++
	}
	return most
}

// ClosePool closes a pool, and leaves it to itself if the server does not answer within d: pgx waits up to 15 s for the farewell
// of each connection, which a process that is to stop may not have.
func ClosePool(pool *pgxpool.Pool, d time.Duration) { Within(d, pool.Close) }

// Within waits for do to return, for d at most.
func Within(d time.Duration, do func()) {
	done := make(chan struct{})
	go func() {
		do()
		close(done)
	}()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

// AwaitSchema waits until the database answers and has a schema that fits. It returns an error that waiting can't mend: a
// *schema.Error, a misfit (see store.IsMisfit), a pooler where none may be, or a refused login. away is the event that is
// logged while the database does not answer.
func AwaitSchema(ctx context.Context, pool *pgxpool.Pool, name string, log *slog.Logger, away string) error {
	limit := 15 * time.Second
	for tries := 1; ; tries++ {
		version, err := checkSchema(ctx, pool, name, limit)
		switch {
		case err == nil:
			tell(ctx, pool, name, log, version)
			return nil
		case isFinal(err):
			return err
		}
		wait := timing.Backoff(tries, rand.Float64())
		log.Warn(away, "error", store.Describe(err), "retryInMs", wait.Milliseconds())
		if timing.Sleep(ctx, wait); ctx.Err() != nil {
			return ctx.Err()
		}
		limit = min(2*limit, time.Minute)
	}
}

// tell logs what is unusual about a schema that fits.
func tell(ctx context.Context, pool *pgxpool.Pool, name string, log *slog.Logger, version int) {
	if version > schema.Version {
		log.Warn("schema.ahead", "found", version, "known", schema.Version)
	}
	if tables, err := schema.Unlogged(ctx, pool, name); err == nil && len(tables) > 0 {
		log.Warn("schema.unlogged", "tables", tables, "risk", "a crash of the server empties them")
	}
}

// checkSchema asks once. One that is only slow needs more time with each try, or nothing could start while it is.
func checkSchema(ctx context.Context, pool *pgxpool.Pool, name string, limit time.Duration) (version int, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return schema.Check(ctx, pool, name)
}

// isFinal tells a refusal that waiting does not change: a schema that does not fit, a pooler, wrong credentials, an unknown
// database, role or parameter.
func isFinal(err error) bool {
	var unfit *schema.Error
	if errors.As(err, &unfit) || store.IsMisfit(err) || store.IsPooled(err) {
		return true
	}
	switch store.Code(err) {
	case "28P01", "28000", "3D000", "42704":
		return true
	default:
		return false
	}
}
