package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

const (
	busyTenant  = "busy"
	otherTenant = "other"
	probeEvery  = 90 * time.Millisecond // out of step with the relay's timers

	worstDelay     = "other tenant, worst ms"
	medianDelay    = "other tenant, p50 ms"
	backlogShare   = "backlog, % of capacity"
	stillWaiting   = "waiting at the end" // a figure is void if the backlog ran out
	buffersPerSend = "buffers/delivery"
	rowsPerSend    = "rows written/delivery"
	cpuPerSend     = "server CPU µs/delivery"
)

// backlogCases returns a slow and a silent endpoint, each with one worker and with three.
func backlogCases(o options, do string) []contender {
	var all []contender
	for _, endpoint := range []string{"slow", "silent"} {
		for _, workers := range []int{1, 3} {
			all = append(all, contender{fmt.Sprintf("%s x%d", endpoint, workers), task{
				Do:       do,
				Jobs:     cmp.Or(o.backlog, o.n(100_000, 2_000)),
				Replicas: workers,
				CallTime: 50 * time.Millisecond,
				Silent:   endpoint == "silent",
				Lasting:  o.lasting(10*time.Second, 200*time.Millisecond),
			}})
		}
	}
	return all
}

// webhookBursts returns the measurement of what one endpoint's backlog does to another tenant, and of how fast it drains.
func webhookBursts(o options) measurement {
	m := measurement{
		name:   "webhooks-burst",
		what:   "a backlog for one endpoint, with one worker and with three",
		figure: "burst: " + worstDelay,
		least:  true,
		table:  true,
	}

	for _, c := range backlogCases(o, "notifyq burst") {
		if c.task.Silent {
			c.task.Lasting *= 2 // outlasts webhookTimeout
		}
		m.contenders = append(m.contenders, c)

		for _, phase := range []string{"burst: ", "expiry: "} {
			m.targets = append(m.targets, target{of: c.name, figure: phase + worstDelay, atMost: 1000})
			if !c.task.Silent {
				m.targets = append(m.targets, target{of: c.name, figure: phase + backlogShare, atLeast: 80})
			}
		}
	}
	return m
}

// webhookWork returns the measurement of how the database's work grows with one endpoint's backlog.
func webhookWork(o options) measurement {
	m := measurement{
		name:   "webhooks-work",
		what:   "database work with a backlog for one endpoint, and with a tenth of it",
		figure: buffersPerSend,
		least:  true,
	}

	for _, c := range backlogCases(o, "notifyq backlog") {
		tenth := c
		tenth.name += ", a tenth"
		tenth.task.Jobs /= 10
		m.contenders = append(m.contenders, c, tenth)

		for _, figure := range []string{buffersPerSend, rowsPerSend, cpuPerSend} {
			m.targets = append(m.targets, target{of: c.name, to: tenth.name, figure: figure, atMost: 1})
		}
	}

	retrying := func(name string, endpoints int) contender {
		t := backlogCases(o, "notifyq backlog")[0].task
		t.Silent = true
		t.Tenants = endpoints
		return contender{name, t}
	}
	few := retrying("silent x1, 200 in retry", o.n(200, 2))
	many := retrying("silent x1, 2,000 in retry", o.n(2000, 20))
	m.contenders = append(m.contenders, few, many)
	m.targets = append(m.targets, target{of: many.name, to: few.name, figure: buffersPerSend, atMost: 1.5})
	return m
}

// backlog is a queue with two tenants. The busy tenant's endpoint is slow or silent, and the other's is healthy.
type backlog struct {
	*webhookQueue
	task    task
	busy    *receiver
	other   *receiver
	workers []func() error // their stop functions
}

// withBacklog prepares the tenants for a measurement, and afterwards checks that no event was lost.
func withBacklog(measure func(context.Context, *backlog) (figures, error)) func(context.Context, task) (figures, error) {
	return func(ctx context.Context, t task) (figures, error) {
		q, err := openWebhookQueue(ctx, t)
		if err != nil {
			return nil, err
		}
		defer q.pool.Close()

		delay := t.CallTime
		if t.Silent {
			delay = time.Hour
		}

		b := &backlog{webhookQueue: q, task: t, busy: startReceiver(1, delay), other: startReceiver(1, 0)}
		defer b.busy.close()
		defer b.other.close()

		if err := errors.Join(q.subscribe(ctx, busyTenant, b.busy.urls[0]), q.subscribe(ctx, otherTenant, b.other.urls[0])); err != nil {
			return nil, err
		}

		out, err := measure(ctx, b)
		if err := errors.Join(err, b.stopWorkers()); err != nil {
			return nil, err
		}
		return out, b.verify(ctx)
	}
}

func (b *backlog) startWorkers(ctx context.Context) error {
	for range b.task.Replicas {
		w, err := b.newWorker()
		if err != nil {
			return err
		}
		b.workers = append(b.workers, running(ctx, w))
	}
	return nil
}

// stopWorkers stops all workers together, so that none of them drains the backlog meanwhile.
func (b *backlog) stopWorkers() error {
	var stopping errgroup.Group
	for _, stop := range b.workers {
		stopping.Go(stop)
	}

	b.workers = nil
	letSettle(200 * time.Millisecond)
	b.busy.hurry() // a worker waits for its requests
	return stopping.Wait()
}

// verify fails unless each of the backlog's events has arrived or is still pending.
func (b *backlog) verify(ctx context.Context) error {
	rows, err := b.pool.Query(ctx, `select event_id::text, published_at is null and parked_at is null from notifyq.webhook_deliveries
		where endpoint_id = (select id from notifyq.tenant_endpoints where tenant = $1)`, busyTenant)
	if err != nil {
		return err
	}

	var id string
	var pending bool
	missing := b.task.Jobs
	_, err = pgx.ForEachRow(rows, []any{&id, &pending}, func() error {
		if _, arrived := b.busy.acceptedAt(id); arrived || pending {
			missing--
		}
		return nil
	})
	if err != nil {
		return err
	}

	if missing != 0 {
		return fmt.Errorf("%d of %d events have not arrived and are not pending", missing, b.task.Jobs)
	}
	return nil
}

// probe sends the other tenant's events for one window. It returns their commit times by ID.
func (b *backlog) probe(ctx context.Context) (map[string]time.Time, error) {
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()

	commits := make(map[string]time.Time)
	for began := time.Now(); time.Since(began) < b.task.Lasting; <-ticker.C {
		ids, at, err := b.send(ctx, 1, otherTenant)
		if err != nil {
			return nil, err
		}
		commits[ids[0].String()] = at
	}
	return commits, nil
}

// awaitProbes waits for the other tenant's events, and returns their sorted delays.
func (b *backlog) awaitProbes(ctx context.Context, commits map[string]time.Time) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, webhookPatience)
	defer cancel()

	var delays []time.Duration
	for id, commit := range commits {
		at, arrived := b.other.acceptedAt(id)
		for !arrived {
			if err := pause(ctx, 5*time.Millisecond); err != nil {
				return nil, fmt.Errorf("wait for the other tenant's event %s: %w", id, err)
			}
			at, arrived = b.other.acceptedAt(id)
		}
		delays = append(delays, at.Sub(commit))
	}

	slices.Sort(delays)
	return delays, nil
}

// observe adds the other tenant's delays and the backlog's rate during one window to out.
func (b *backlog) observe(ctx context.Context, phase string, out figures) error {
	began := time.Now()
	before := b.busy.count()
	commits, err := b.probe(ctx)
	if err != nil {
		return err
	}

	rate := float64(b.busy.count()-before) / time.Since(began).Seconds()
	capacity := float64(endpointConcurrency*b.task.Replicas) / b.task.CallTime.Seconds()
	delays, err := b.awaitProbes(ctx, commits)
	if err != nil {
		return err
	}

	out[phase+worstDelay] = percentile(delays, 1)
	out[phase+medianDelay] = percentile(delays, 0.5)
	out[phase+backlogShare] = 100 * rate / capacity
	return nil
}

// measureBurst commits the backlog beside running workers. It leaves vacuum and statistics to the server, as in production.
func measureBurst(ctx context.Context, b *backlog) (figures, error) {
	if err := b.startWorkers(ctx); err != nil {
		return nil, err
	}
	letSettle(2 * time.Second)

	if _, _, err := b.send(ctx, b.task.Jobs, busyTenant); err != nil {
		return nil, err
	}

	startProfile()
	out := figures{}
	if err := b.observe(ctx, "burst: ", out); err != nil {
		return nil, err
	}
	if err := b.expireDeferrals(ctx); err != nil {
		return nil, err
	}
	if err := b.observe(ctx, "expiry: ", out); err != nil {
		return nil, err
	}

	out[stillWaiting] = float64(b.task.Jobs - b.busy.count())
	return out, nil
}

// Both statements skip locked rows, so that they cannot deadlock with a relay.
const (
	deferBacklogSQL = `
update notifyq.webhook_deliveries set deferred_for = endpoint_id, next_attempt_at = now() + interval '1 hour'
 where id in (select id from notifyq.webhook_deliveries where num_nonnulls(claim_token, published_at, parked_at) = 0
                 for update skip locked)`

	expireBacklogSQL = `
update notifyq.webhook_deliveries set next_attempt_at = now()
 where id in (select id from notifyq.webhook_deliveries where num_nonnulls(claim_token, published_at, parked_at) = 0
                 and deferred_for is not null for update skip locked)`
)

// expireDeferrals defers the backlog, and then makes all of it due at once.
func (b *backlog) expireDeferrals(ctx context.Context) error {
	if _, err := b.pool.Exec(ctx, deferBacklogSQL); err != nil {
		return err
	}
	letSettle(time.Second)

	_, err := b.pool.Exec(ctx, expireBacklogSQL)
	return err
}

// measureBacklogWork measures from the start of the workers until they have stopped.
func measureBacklogWork(ctx context.Context, b *backlog) (figures, error) {
	// Autovacuum reads whole indexes, and would fall into some windows only.
	if _, err := b.pool.Exec(ctx, `alter table notifyq.webhook_deliveries set (autovacuum_enabled = off)`); err != nil {
		return nil, err
	}
	if err := b.addEndpointsInRetry(ctx); err != nil {
		return nil, err
	}
	if _, _, err := b.send(ctx, b.task.Jobs, busyTenant); err != nil {
		return nil, err
	}

	m, err := settle(ctx, b.pool, b.task, "notifyq.webhook_deliveries")
	if err != nil {
		return nil, err
	}

	before, err := b.tableWork(ctx)
	if err != nil {
		return nil, err
	}

	m.start(ctx)
	if err := b.startWorkers(ctx); err != nil {
		return nil, err
	}

	commits, err := b.probe(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := b.awaitProbes(ctx, commits); err != nil {
		return nil, err
	}

	// CPU time is known only while the backends live. Their statistics are complete only after they exit.
	cpu := m.serverTime(ctx)
	deliveries := float64(b.busy.count() + b.other.count())
	waiting := b.task.Jobs - b.busy.count()
	if err := b.stopWorkers(); err != nil {
		return nil, err
	}

	after, err := b.tableWork(ctx)
	if err != nil {
		return nil, err
	}

	recorded := float64(b.busy.count() + b.other.count())
	return figures{
		buffersPerSend: float64(after.Buffers-before.Buffers) / recorded,
		rowsPerSend:    float64(after.Rows-before.Rows) / recorded,
		cpuPerSend:     float64(cpu.Microseconds()) / deliveries,
		stillWaiting:   float64(waiting),
	}, nil
}

// addEndpointsInRetry gives each of the task's tenants an endpoint with one delivery, which is due in an hour. It must precede all
// other deliveries.
func (b *backlog) addEndpointsInRetry(ctx context.Context) error {
	for i := range b.task.Tenants {
		tenant := fmt.Sprint("tenant-", i)
		if err := b.subscribe(ctx, tenant, b.other.urls[0]); err != nil {
			return err
		}
		if _, _, err := b.send(ctx, 1, tenant); err != nil {
			return err
		}
	}

	_, err := b.pool.Exec(ctx, `update notifyq.webhook_deliveries set failure_count = 1, next_attempt_at = now() + interval '1 hour'`)
	return err
}

// tableWork is the work in all tables and their indexes so far.
type tableWork struct {
	Buffers int64 // hits and reads
	Rows    int64 // inserted, updated and deleted
}

const tableWorkSQL = `
select (select sum(heap_blks_hit + heap_blks_read + coalesce(idx_blks_hit + idx_blks_read, 0))::bigint from pg_statio_user_tables),
       (select sum(n_tup_ins + n_tup_upd + n_tup_del)::bigint from pg_stat_user_tables)`

// tableWork first closes the pool's connections, because a backend may hold back its statistics until it exits.
func (b *backlog) tableWork(ctx context.Context) (tableWork, error) {
	b.pool.Reset()
	letSettle(time.Second)

	var w tableWork
	err := b.pool.QueryRow(ctx, tableWorkSQL).Scan(&w.Buffers, &w.Rows)
	return w, err
}
