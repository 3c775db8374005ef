//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

const (
	outboxWriters = 8
	outboxKeys    = 1000
	hotKeys       = 10 // get half of the events, so that writers race on them and relays send long runs

	orderTopic   = "order.changed"
	invoiceTopic = "invoice.changed"
)

// commits stands for the application's own table. It shows whether a commit without a response succeeded.
const createCommitsSQL = `create table notifyq.commits (id bigint primary key)`

// transaction is an entry of the writers' ledger. Its times are ticks of a counter that the writers share.
type transaction struct {
	events      []notifyq.Event
	beganAt     int64 // before its first event was written; also its ID
	committedAt int64 // after the commit was confirmed, or 0
	unanswered  bool  // the commit was sent, but returned an error
	committed   bool
}

// workload describes the writers' transactions.
type workload struct {
	draw     func(*rand.Rand) []notifyq.Event
	maxPause time.Duration // between two transactions of a writer
	withSQL  bool          // a quarter of them call the SQL function
}

// writers publish events. They take no locks, so transactions for one key overlap and commit in any order.
type writers struct {
	workload
	pool   *pgxpool.Pool
	client *notifyq.Client
	clock  atomic.Int64

	mu     sync.Mutex
	ledger []*transaction
}

func newWriters(pool *pgxpool.Pool, load workload) (*writers, error) {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	return &writers{workload: load, pool: pool, client: client}, nil
}

// run is one writer. It ends when done is closed.
func (w *writers) run(ctx context.Context, done <-chan struct{}, random *rand.Rand) {
	for {
		select {
		case <-done:
			return
		case <-time.After(time.Duration(random.Int64N(int64(w.maxPause)))):
		}

		t := &transaction{events: w.draw(random)}
		w.write(ctx, t, random)
		if t.beganAt != 0 {
			w.mu.Lock()
			w.ledger = append(w.ledger, t)
			w.mu.Unlock()
		}
	}
}

func drawEvents(random *rand.Rand) []notifyq.Event {
	var key string
	events := make([]notifyq.Event, 1+random.IntN(6))
	for i := range events {
		if i == 0 || random.IntN(3) == 0 {
			keys := []int{hotKeys, outboxKeys}[random.IntN(2)]
			key = fmt.Sprint("key-", random.IntN(keys))
		}

		events[i] = notifyq.Event{
			ID:      uuid.New(),
			Topic:   []string{orderTopic, invoiceTopic}[random.IntN(2)],
			Key:     key,
			Body:    fmt.Appendf(nil, `{"amount":%d}`, random.Int()),
			Ordered: random.IntN(4) > 0,
		}
	}
	return events
}

// write attempts t once and records its outcome. Errors are expected, because the database may be down.
func (w *writers) write(ctx context.Context, t *transaction, random *rand.Rand) {
	usesSQL := w.withSQL && random.IntN(4) == 0
	commitsLate := random.IntN(20) == 0
	rollsBack := random.IntN(10) == 0

	tx, err := w.pool.Begin(ctx)
	if err != nil {
		return
	}
	defer tx.Rollback(ctx)

	t.beganAt = w.clock.Add(1)
	if _, err := tx.Exec(ctx, `insert into notifyq.commits values ($1)`, t.beganAt); err != nil {
		return
	}
	if err := w.publish(ctx, tx, t.events, usesSQL); err != nil {
		return
	}

	if commitsLate {
		pause(ctx, 100*time.Millisecond)
	}
	if rollsBack {
		return
	}

	if err := tx.Commit(ctx); err != nil {
		t.unanswered = true
		return
	}
	t.committed = true
	t.committedAt = w.clock.Add(1)
}

func (w *writers) publish(ctx context.Context, tx pgx.Tx, events []notifyq.Event, usesSQL bool) error {
	if !usesSQL {
		_, err := w.client.PublishManyTx(ctx, tx, events)
		return err
	}

	const sql = `select notifyq.publish($1, binary_body => $2, key => $3, ordered => $4, id => $5)`
	for _, e := range events {
		if _, err := tx.Exec(ctx, sql, e.Topic, e.Body, e.Key, e.Ordered, e.ID); err != nil {
			return err
		}
	}
	return nil
}

// resolveCommits finds out whether the unanswered transactions committed.
func resolveCommits(ctx context.Context, pool *pgxpool.Pool, ledger []*transaction, r *report) error {
	for _, t := range ledger {
		if !t.unanswered {
			continue
		}

		r.count("transactions", "commits without a response", 1)
		if err := pool.QueryRow(ctx, `select exists (select from notifyq.commits where id = $1)`, t.beganAt).Scan(&t.committed); err != nil {
			return err
		}
	}
	return nil
}
