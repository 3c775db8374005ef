package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
)

// inTransactions returns the measurements of an application that stores an order and enqueues a job in one transaction.
func inTransactions(o options) []measurement {
	plain := task{Do: "notifyq commit", PayloadBytes: 1024, Concurrency: 100, Untuned: true}
	with := func(name string, t task, edits ...func(*task)) contender {
		for _, edit := range edits {
			edit(&t)
		}
		return contender{name, t}
	}

	inRiver := func(t *task) { t.Do = strings.Replace(t.Do, "notifyq", "river", 1) }
	tuned := func(t *task) { t.Untuned = false }
	apart := func(t *task) { t.Apart = true }
	held := func(t *task) { t.Held, t.Lasting = true, o.lasting(10*time.Minute, t.Lasting) }
	steady := plain
	first := plain
	busy := plain
	enqueue := plain
	steady.PerSecond = 100
	steady.Lasting = o.lasting(15*time.Second, 100*time.Millisecond)
	first.PerSecond = 1
	first.Lasting = time.Second
	first.Idle = o.lasting(time.Minute, time.Millisecond)
	busy.Clients = 16
	busy.Lasting = o.lasting(15*time.Second, 100*time.Millisecond)
	enqueue.Do = "interleaved enqueue"
	enqueue.Jobs = o.n(5000, 20)
	slow := steady
	slow.PerSecond = 300
	slow.Lasting = o.lasting(time.Minute, steady.Lasting)

	return []measurement{
		{
			name:   "commit",
			what:   "time from the commit to the provider call, at 100 transactions/s",
			figure: "p50 ms",
			least:  true,
			contenders: []contender{
				with("notifyq", steady), with("another client", steady, apart), with("with Wake", steady, func(t *task) { t.Wake = true }),
				with("river", steady, inRiver), with("river, tuned", steady, inRiver, tuned),
			},
			targets: []target{
				{to: "river", atLeast: 2},
				{to: "river", figure: "p99 ms", atLeast: 2},
				{of: "another client", to: "river", atLeast: 2},
				{of: "another client", to: "river", figure: "p99 ms", atLeast: 2},
			},
		},
		{
			name:       "first",
			what:       "the same for the first job after an idle minute",
			figure:     "p50 ms",
			least:      true,
			atMost:     1,
			contenders: []contender{with("another client", first, apart), with("river", first, inRiver)},
			targets:    []target{{figure: "p50 ms", atMost: 26}},
		},
		{
			name:   "transactions",
			what:   "16 callers' transactions with 1 KB payloads, delivered as they commit",
			figure: "jobs/s",
			contenders: []contender{
				with("notifyq", busy), with("realistic", busy, realistic), with("river", busy, inRiver), with("river, tuned", busy, inRiver, tuned),
			},
			targets: []target{{of: "realistic", to: "notifyq", atLeast: 0.7}},
		},
		{
			name:       "enqueue",
			what:       "time that one job adds to the caller's transaction",
			figure:     "plain ms",
			least:      true,
			contenders: []contender{with("interleaved", enqueue)},
			targets:    []target{{figure: "plain / river", atMost: 1}, {figure: "realistic / plain", atMost: 1.5}},
		},
		{
			name:       "snapshot",
			what:       "300 realistic transactions/s, after another session has held a snapshot for ten minutes",
			figure:     "p99 ms",
			least:      true,
			atMost:     1,
			contenders: []contender{with("with a snapshot", slow, realistic, held), with("without", slow, realistic)},
			targets:    []target{{to: "without", atLeast: 0.5}, {to: "without", figure: "enqueue ms", atLeast: 0.5}},
		},
		{
			name:       "rollback",
			what:       "queries that follow one rolled-back ScheduleTx",
			figure:     "queries",
			least:      true,
			atMost:     1,
			contenders: []contender{{"notifyq", task{Do: "notifyq rollback", Lasting: o.lasting(8*time.Second, 300*time.Millisecond)}}},
			targets:    []target{{figure: "queries", atMost: 20}},
		},
	}
}

// shop is the application.
type shop struct {
	pool      *pgxpool.Pool
	enqueue   func(ctx context.Context, tx pgx.Tx, i int) error
	committed func() // may be nil
	watch     *stopwatch
	enqueuing atomic.Int64 // nanoseconds spent in enqueue for the timed jobs
	ordering  atomic.Int64 // the same for their whole transactions
}

func (s *shop) open(ctx context.Context) error {
	_, err := s.pool.Exec(ctx, "create table if not exists orders (id bigint generated always as identity primary key, email text not null)")
	return err
}

// order runs the i-th transaction. A timed job's clock starts just before the commit.
func (s *shop) order(ctx context.Context, i int, timed bool) error {
	opened := time.Now()
	err := pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into orders (email) values ($1)", "user"+strconv.Itoa(i)+"@example.test"); err != nil {
			return err
		}

		began := time.Now()
		err := s.enqueue(ctx, tx, i)

		if timed {
			s.enqueuing.Add(int64(time.Since(began)))
			s.watch.start(i)
		}
		return err
	})
	if timed {
		s.ordering.Add(int64(time.Since(opened)))
	}
	if err == nil && s.committed != nil {
		s.committed()
	}

	return err
}

// delivered stops the clock of a recipient's job.
func (s *shop) delivered(recipient string) {
	s.watch.stop(userNumber(recipient))
}

// Deliver makes the shop a provider.
func (s *shop) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	s.delivered(d.Recipient)
	return notifyq.Receipt{}, nil
}

// timedFor is how much of a long run's end is timed.
const timedFor = 30 * time.Second

// trade runs transactions for t.Lasting, at t.PerSecond or else as fast as t.Clients callers can. The rate and CPU time
// include the wait for the last delivery.
func (s *shop) trade(ctx context.Context, t task) (figures, error) {
	if err := s.warmUp(ctx, t); err != nil {
		return nil, err
	}

	m, err := settle(ctx, s.pool, t, "orders")
	if err != nil {
		return nil, err
	}

	if err := pause(ctx, t.Idle); err != nil {
		return nil, err
	}

	var next, jobs atomic.Int64
	var callers errgroup.Group
	m.start(ctx)

	for range max(t.Clients, 16) {
		callers.Go(func() error {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				at := time.Since(m.began)
				if t.PerSecond > 0 {
					at = max(at, time.Duration(float64(i)/t.PerSecond*float64(time.Second)))
				}

				if at >= t.Lasting {
					return nil
				}

				time.Sleep(time.Until(m.began.Add(at)))
				jobs.Add(1)

				if err := s.order(ctx, warmUpJobs+i, at >= t.Lasting-timedFor); err != nil {
					return err
				}
			}

			return ctx.Err()
		})
	}

	if err := errors.Join(callers.Wait(), s.watch.wait(ctx)); err != nil {
		return nil, err
	}

	out := s.watch.figures()
	out["enqueue ms"] = milliseconds(time.Duration(s.enqueuing.Load())) / out["jobs"]
	out["transaction ms"] = milliseconds(time.Duration(s.ordering.Load())) / out["jobs"]
	return out, m.stop(ctx, int(jobs.Load()), out)
}

const warmUpJobs = 100

// warmUp opens connections, prepares statements and waits until the worker runs.
func (s *shop) warmUp(ctx context.Context, t task) error {
	if err := s.open(ctx); err != nil {
		return err
	}

	t.Jobs = warmUpJobs - 1
	t.Clients = 16
	err := errors.Join(each(ctx, t, func(ctx context.Context, i int) error { return s.order(ctx, i, true) }), s.watch.wait(ctx))
	s.watch.reset()
	s.enqueuing.Store(0)
	s.ordering.Store(0)
	return err
}

func (q *queue) enqueuer(t task) func(context.Context, pgx.Tx, int) error {
	return func(ctx context.Context, tx pgx.Tx, i int) error {
		_, err := q.client.ScheduleTx(ctx, tx, notification(t, i))
		return err
	}
}

func riverEnqueuer(client *river.Client[pgx.Tx], t task) func(context.Context, pgx.Tx, int) error {
	return func(ctx context.Context, tx pgx.Tx, i int) error {
		_, err := client.InsertTx(ctx, tx, newMessage(t, i), nil)
		return err
	}
}

func commitNotifyq(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	if err := q.setRules(ctx, t); err != nil {
		return nil, err
	}

	s := &shop{pool: q.pool, enqueue: q.enqueuer(t), watch: newStopwatch()}
	if t.Wake {
		s.committed = q.client.Wake
	}

	w, err := q.worker(t, s, func(cfg *notifyq.WorkerConfig) {
		if t.Apart {
			cfg.Client = nil
		}
	})
	if err != nil {
		return nil, err
	}

	stop := running(ctx, w)
	out, err := s.trade(ctx, t)
	return out, errors.Join(err, stop())
}

func commitRiver(ctx context.Context, t task) (figures, error) {
	s := &shop{watch: newStopwatch()}
	pool, client, err := openRiver(ctx, t, &messenger{on: func(job *river.Job[message]) { s.delivered(job.Args.Recipient) }})
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	if err := client.Start(ctx); err != nil {
		return nil, err
	}

	s.pool = pool
	s.enqueue = riverEnqueuer(client, t)
	out, err := s.trade(ctx, t)
	return out, errors.Join(err, client.Stop(ctx))
}

// enqueueInterleaved takes turns between the contenders in one database, without workers, and reports their mean times.
func enqueueInterleaved(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	pool, client, err := openRiver(ctx, t, &messenger{})
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	withRules := t
	realistic(&withRules)

	shops := map[string]*shop{
		"plain":     {pool: q.pool, enqueue: q.enqueuer(t), watch: newStopwatch()},
		"realistic": {pool: q.pool, enqueue: q.enqueuer(withRules), watch: newStopwatch()},
		"river":     {pool: q.pool, enqueue: riverEnqueuer(client, t), watch: newStopwatch()},
	}

	if err := errors.Join(q.setRules(ctx, withRules), shops["plain"].open(ctx)); err != nil {
		return nil, err
	}

	startProfile()
	defer stopProfile()

	for i := range t.Jobs {
		for name, s := range shops {
			if err := s.order(ctx, i, true); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}

	out := figures{}
	for name, s := range shops {
		out[name+" ms"] = milliseconds(time.Duration(s.enqueuing.Load())) / float64(t.Jobs)
	}

	out["plain / river"], out["realistic / plain"] = out["plain ms"]/out["river ms"], out["realistic ms"]/out["plain ms"]
	return out, nil
}
