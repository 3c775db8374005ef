package migrate

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/guard"
)

// progressEvery is the interval between progress log messages. Tests shorten it.
var progressEvery = 5 * time.Second

// An index build can take minutes on a large table, and longer if it waits for another transaction.
const progressSQL = `
	select p.phase, coalesce(100 * p.blocks_done / nullif(p.blocks_total, 0), 0), coalesce(p.current_locker_pid, 0)
	  from pg_catalog.pg_stat_progress_create_index p where p.pid = $1`

// logProgress logs the progress of conn's index build until stop is called. It logs nothing if it cannot open a second
// connection.
func logProgress(ctx context.Context, conn *pgx.Conn, opts Options, s step) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	cfg := conn.Config()
	builder := conn.PgConn().PID()
	done := make(chan struct{})

	go guard.Run(guard.Logger(opts.Logger), "migration progress", func() {
		defer close(done)

		if sleep(ctx, progressEvery) != nil {
			return
		}

		onlooker, err := pgx.ConnectConfig(ctx, cfg)
		if err != nil {
			return
		}
		defer disconnect(ctx, onlooker)

		for {
			var phase string
			var percent, waitsFor int
			if onlooker.QueryRow(ctx, progressSQL, builder).Scan(&phase, &percent, &waitsFor) == nil {
				opts.Logger.InfoContext(ctx, "an index is being built", "schema", opts.Schema, "step", s.what, "phase", phase,
					"percent", percent, "waitsForBackend", waitsFor)
			}

			if sleep(ctx, progressEvery) != nil {
				return
			}
		}
	})

	return func() {
		cancel()
		<-done
	}
}
