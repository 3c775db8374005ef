package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	idleTrips = "round trips/s"
	idleBytes = "GB/month" // that the database sends in 30 days
)

func idleCosts(o options) measurement {
	idle := func(do string) task { return task{Do: do, Lasting: o.lasting(time.Minute, 3*time.Second)} }
	scraped := idle("binaries idle")
	scraped.ScrapeEvery = 15 * time.Second
	return measurement{
		name:   "idle",
		what:   "resources used in one idle minute",
		figure: idleTrips,
		least:  true,
		atMost: 1,
		contenders: []contender{
			{"embedded worker", idle("notifyq idle")},
			{"the same with users", idle("notifyq users idle")},
			{"river", idle("river idle")},
			{"API and worker", idle("binaries idle")},
			{"the same, scraped every 15 s", scraped},
		},
		targets: []target{
			{figure: "CPU %", atMost: 1},
			{figure: "WAL bytes", atMost: 0},
			{figure: "transaction ids", atMost: 0},
			{of: "API and worker", figure: idleTrips, atMost: 5},
			{of: "API and worker", figure: idleBytes, atMost: 2},
		},
	}
}

func idleNotifyq(ctx context.Context, t task) (figures, error) {
	t.roundTrips = &roundTrips{}
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	w, err := q.worker(task{Concurrency: 10, BatchSize: 100}, &counting{})
	if err != nil {
		return nil, err
	}

	stop := running(ctx, w)
	out, err := measureIdle(ctx, t)
	return out, errors.Join(err, stop())
}

func idleRiver(ctx context.Context, t task) (figures, error) {
	t.roundTrips = &roundTrips{}
	t.Untuned = true
	pool, client, err := openRiver(ctx, t, &messenger{})
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	if err := client.Start(ctx); err != nil {
		return nil, err
	}

	out, err := measureIdle(ctx, t)
	return out, errors.Join(err, client.Stop(ctx))
}

// idleBinaries runs notifyq-api and notifyq-worker with their defaults, behind a proxy that counts their traffic.
func idleBinaries(ctx context.Context, t task) (out figures, err error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}

	q.pool.Close()
	t.roundTrips = &roundTrips{}
	proxy, dsn, err := startProxy(ctx, t.DSN, 0, t.roundTrips)
	if err != nil {
		return nil, err
	}
	defer proxy.Close()

	proxied := t
	proxied.DSN = dsn
	measuring, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	for _, name := range []string{"notifyq-api", "notifyq-worker"} {
		p, failed := startBinary(ctx, proxied, name, "PROVIDER=mock")
		if failed != nil {
			return nil, failed
		}
		defer func() { err = errors.Join(err, p.stop()) }()

		if t.ScrapeEvery > 0 {
			go func() { fail(p.scrape(measuring, t.ScrapeEvery)) }()
		}
	}

	out, err = measureIdle(measuring, t)
	delete(out, "CPU %") // these are the proxy's
	delete(out, "peak MB")
	return out, errors.Join(err, context.Cause(measuring))
}

// scrape reads the metrics until that fails.
func (a *process) scrape(ctx context.Context, every time.Duration) (err error) {
	l := &load{api: a, client: http.DefaultClient}
	for err == nil {
		err = errors.Join(l.request(ctx, http.MethodGet, "/metrics", nil, http.StatusOK, nil), pause(ctx, every))
	}
	return err
}

// measureIdle waits until what has just started is quiet, and then measures it for t.Lasting.
func measureIdle(ctx context.Context, t task) (figures, error) {
	pool, err := pgxpool.New(ctx, t.DSN) // its traffic is not counted
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	if _, err := pool.Exec(ctx, "alter system set autovacuum = off"); err != nil { // its writes are not the worker's
		return nil, err
	}
	if _, err := pool.Exec(ctx, "select pg_reload_conf()"); err != nil {
		return nil, err
	}
	defer func() {
		_, _ = pool.Exec(context.WithoutCancel(ctx), "alter system reset autovacuum")
		_, _ = pool.Exec(context.WithoutCancel(ctx), "select pg_reload_conf()")
	}()

	if err := pause(ctx, 3*time.Second); err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, "checkpoint"); err != nil {
		return nil, err
	}

	// The server logs its running transactions to the WAL within 15 s of the last change. Wait until that has happened.
	if err := pause(ctx, min(20*time.Second, t.Lasting)); err != nil {
		return nil, err
	}

	const used = `select pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint, pg_snapshot_xmax(pg_current_snapshot())::text::bigint`
	var wal, xid, walAfter, xidAfter int64
	if err := pool.QueryRow(ctx, used).Scan(&wal, &xid); err != nil {
		return nil, err
	}

	startProfile()
	defer stopProfile()

	cpu := cpuTime()
	t.roundTrips.Store(0)
	t.roundTrips.received.Store(0)

	if err := pause(ctx, t.Lasting); err != nil {
		return nil, err
	}

	const month = 30 * 24 * time.Hour
	out := figures{
		idleTrips: float64(t.roundTrips.Load()) / t.Lasting.Seconds(),
		idleBytes: float64(t.roundTrips.received.Load()) / 1e9 * float64(month) / float64(t.Lasting),
		"CPU %":   100 * float64(cpuTime()-cpu) / float64(t.Lasting),
		"peak MB": peakMemory(),
	}

	if err := pool.QueryRow(ctx, used).Scan(&walAfter, &xidAfter); err != nil {
		return nil, err
	}

	out["WAL bytes"], out["transaction ids"] = float64(walAfter-wal), float64(xidAfter-xid)
	return out, nil
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
