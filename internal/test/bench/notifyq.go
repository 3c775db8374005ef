package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

// The high-throughput worker settings.
const (
	fastConcurrency = 64
	fastBatchSize   = 8000
)

// queue is a notifyq client on a migrated database.
type queue struct {
	pool   *pgxpool.Pool
	client *notifyq.Client
}

func openQueue(ctx context.Context, t task) (*queue, error) {
	pool, err := openPool(ctx, t)
	if err != nil {
		return nil, err
	}

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return nil, err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	if err != nil {
		return nil, err
	}
	return &queue{pool, client}, nil
}

func openPool(ctx context.Context, t task) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(t.DSN)
	if err != nil {
		return nil, err
	}

	cfg.MaxConns = 20
	cfg.ConnConfig.Tracer = t.tracer
	apply(featureOf(t).pool, cfg)

	if t.roundTrips != nil {
		cfg.ConnConfig.DialFunc = t.roundTrips.dial
	}

	return pgxpool.NewWithConfig(ctx, cfg)
}

// notification returns the i-th job of a task. Each job has its own recipient.
func notification(t task, i int) notifyq.Notification {
	n := notifyq.Notification{
		IdempotencyKey: fmt.Sprintf("key-%d", i),
		Recipient:      fmt.Sprintf("user%d@example.test", i),
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"subject":"hi","body":"` + bodyText(t) + `"}`),
	}

	if t.Tenants > 0 {
		n.Tenant = fmt.Sprintf("tenant-%d", i%t.Tenants)
	}

	if t.Gated {
		n.Group = "campaign"
		n.Category = "marketing"
		n.TimeZone = "Europe/Berlin"
	}
	return n
}

func bodyText(t task) string {
	if t.PayloadBytes == 0 {
		return "hello there"
	}
	return strings.Repeat("x", t.PayloadBytes)
}

// fill schedules t.Jobs jobs with ScheduleMany, 5,000 per call.
func (q *queue) fill(ctx context.Context, t task) error {
	const atOnce = 5000
	for i := 0; i < t.Jobs; i += atOnce {
		ns := make([]notifyq.Notification, min(atOnce, t.Jobs-i))
		for j := range ns {
			ns[j] = notification(t, i+j)
		}

		many, err := q.client.ScheduleMany(ctx, ns)
		if err != nil {
			return err
		}

		for _, s := range many {
			if s.Err != nil {
				return s.Err
			}
		}
	}

	return nil
}

// counting is a provider that counts deliveries and accepts them immediately.
type counting struct{ n atomic.Int64 }

func (c *counting) Deliver(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	c.n.Add(1)
	return notifyq.Receipt{}, nil
}

func (q *queue) worker(t task, p notifyq.Provider, edits ...func(*notifyq.WorkerConfig)) (*notifyq.Worker, error) {
	cfg := notifyq.WorkerConfig{
		Client:       q.client,
		Providers:    map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: p}},
		Concurrency:  fastConcurrency,
		BatchSize:    fastBatchSize,
		RecordEvents: true,
		Logger:       slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}

	if route := accountRoute(t, p); route != nil {
		cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: route}
	}
	if t.Concurrency > 0 {
		cfg.Concurrency = t.Concurrency
	}
	if t.BatchSize > 0 {
		cfg.BatchSize = t.BatchSize
	}
	if t.Untuned {
		cfg.BatchSize = 0
	}
	if t.Limited {
		cfg.RateLimits = []notifyq.RateLimit{{Max: 5, Window: time.Hour}}
	}

	for _, edit := range edits {
		edit(&cfg)
	}

	return notifyq.NewWorker(q.pool, cfg)
}

// running starts a worker or a relay. The returned function stops it and returns Run's error.
func running(ctx context.Context, w interface{ Run(context.Context) error }) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()

	return func() error {
		cancel()
		return <-done
	}
}

// drainNotifyq measures from the start of the worker until no due job is left in the queue.
func drainNotifyq(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	if err := q.fill(ctx, t); err != nil {
		return nil, err
	}
	if err := q.setRules(ctx, t); err != nil {
		return nil, err
	}

	m, err := settle(ctx, q.pool, t, "notifyq.notification_queue")
	if err != nil {
		return nil, err
	}

	p := &counting{}
	w, err := q.worker(t, p)
	if err != nil {
		return nil, err
	}

	m.start(ctx)
	stop := running(ctx, w)

	// This query uses the indexes: scanning the jobs that are due tomorrow would take a tenth of the measured time.
	const left = `select exists (select from notifyq.notification_queue
		                          where status = 0 and channel = 'EMAIL' and priority = 2 and next_attempt_at <= now())
		or exists (select from notifyq.notification_queue where status = 1)`

	if err := emptied(ctx, q.pool, left, func() bool { return p.n.Load() >= int64(t.Jobs) }); err != nil {
		return nil, err
	}

	out := figures{}
	if err := m.stop(ctx, t.Jobs, out); err != nil {
		return nil, err
	}
	if err := stop(); err != nil {
		return nil, err
	}

	return out, q.check(ctx, t)
}

// makePast fills a template database with preexisting jobs.
func makePast(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	if err := q.past(ctx, t); err != nil {
		return nil, err
	}

	_, err = q.pool.Exec(ctx, "vacuum analyze")
	return nil, err
}

// past inserts finished jobs, or jobs that are due tomorrow, directly into the tables.
func (q *queue) past(ctx context.Context, t task) error {
	rows := t.Finished + t.Tomorrow
	const atOnce = 250_000
	for from := 0; from < rows; from += atOnce {
		if _, err := q.pool.Exec(ctx, pastSQL, from, min(from+atOnce, rows)-1, t.Tomorrow > 0); err != nil {
			return err
		}
	}
	return nil
}

// pastSQL generates time-ordered IDs dated a year ago, like those of real jobs from that time.
const pastSQL = `
with made as materialized (
    select (lpad(to_hex((extract(epoch from now() - interval '365 days') * 1000)::bigint + i / 10), 12, '0') || '7'
            || lpad(to_hex(i % 4096), 3, '0') || '8' || right(md5(i::text), 15))::uuid as id,
           i, case when $3 then now() + interval '1 day' else now() - interval '365 days' end as at
      from generate_series($1::int, $2::int) i
), asked as (
    insert into notifyq.notifications (id, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
                                       priority, scheduled_at, max_attempts, created_at)
    select id, 'past-' || i, sha256(i::text::bytea), 'past' || i || '@example.test', 'past' || i || '@example.test', 'EMAIL',
           '{"subject":"hi","body":"hello there"}', 2, at, 4, now() - interval '365 days' from made
), waiting as (
    insert into notifyq.notification_queue (id, next_attempt_at, updated_at, priority, max_attempts, tenant, channel)
    select id, at, now(), 2, 4, '', 'EMAIL' from made where $3
), ended as (
    insert into notifyq.notification_outcomes (id, finished_at, first_attempt_at, status, attempt_count, max_attempts, tenant)
    select id, at, at, 2, 1, 4, '' from made where not $3
)
insert into notifyq.outbox_events (id, job_id, status, redrive_count, created_at, next_attempt_at, published_at, attempt_count)
select notifyq.event_id(id, 2::smallint, 0), id, 2, 0, at, at, at, 1 from made where not $3`

// expect fails unless a table, or a subset of it, has the given number of rows.
func (q *queue) expect(ctx context.Context, from string, want int) error {
	var got int
	err := q.pool.QueryRow(ctx, "select count(*) from notifyq."+from).Scan(&got)
	if err == nil && got != want {
		err = fmt.Errorf("%s: %d rows, want %d", from, got, want)
	}
	return err
}

// check verifies that the measured work was done: every job has an outcome and an event.
func (q *queue) check(ctx context.Context, t task) error {
	var outcomes, events, broken int
	err := q.pool.QueryRow(ctx, `select (select count(*) from notifyq.notification_outcomes where status = 2),
		(select count(*) from notifyq.outbox_events),
		case when $1 then 0 else (select count(*) from notifyq.check_invariants()) end`, t.Finished+t.Tomorrow > 0).Scan(&outcomes, &events, &broken)

	if want := t.Jobs + t.Finished; err == nil && (outcomes != want || events != want || broken != 0) {
		err = fmt.Errorf("%d outcomes and %d events for %d jobs, %d invariant violations", outcomes, events, want, broken)
	}
	return err
}
