package main

import (
	"context"
	"time"
)

// idleNotifyq measures the resource use of an idle worker.
func idleNotifyq(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	w, err := q.worker(task{Concurrency: 10, BatchSize: 100}, &counting{})
	if err != nil {
		return nil, err
	}
	if _, err := q.pool.Exec(ctx, "alter system set autovacuum = off"); err != nil { // its writes are not the worker's
		return nil, err
	}
	if _, err := q.pool.Exec(ctx, "select pg_reload_conf()"); err != nil {
		return nil, err
	}
	defer func() {
		_, _ = q.pool.Exec(context.WithoutCancel(ctx), "alter system reset autovacuum")
		_, _ = q.pool.Exec(context.WithoutCancel(ctx), "select pg_reload_conf()")
	}()
	stop := running(ctx, w)
	if err := pause(ctx, 3*time.Second); err != nil { // let the worker start
		return nil, err
	}
	if _, err := q.pool.Exec(ctx, "checkpoint"); err != nil {
		return nil, err
	}
	// The server logs its running transactions to the WAL within 15 s of the last change. Wait until that has happened.
	if err := pause(ctx, min(20*time.Second, t.Lasting)); err != nil {
		return nil, err
	}
	const used = `select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint, pg_snapshot_xmax(pg_current_snapshot())::text::bigint`
	var wal, xid, walAfter, xidAfter int64
	if err := q.pool.QueryRow(ctx, used).Scan(&wal, &xid); err != nil {
		return nil, err
	}
	startProfile()
	defer stopProfile()
	cpu := cpuTime()
	if err := pause(ctx, t.Lasting); err != nil {
		return nil, err
	}
	out := figures{"CPU %": 100 * float64(cpuTime()-cpu) / float64(t.Lasting), "peak MB": peakMemory()}
	if err := q.pool.QueryRow(ctx, used).Scan(&walAfter, &xidAfter); err != nil {
		return nil, err
	}
	out["WAL bytes"], out["transaction ids"] = float64(walAfter-wal), float64(xidAfter-xid)
	return out, stop()
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
