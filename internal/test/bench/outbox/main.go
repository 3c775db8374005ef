// Command outbox compares notifyq's relay with Watermill's forwarder. Each relays a backlog of 1 KB events in 100 topics from
// PostgreSQL to an embedded NATS JetStream server, with default settings. Compare figures only within one run.
//
//	cd internal/test/bench
//	go run ./outbox
//
// The time ends when the broker has acknowledged every event. Pages are the buffers that PostgreSQL used meanwhile.
//
// With -snapshot, it measures instead how long other events wait beside a busy key while an old snapshot is open.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

var (
	events  = flag.Int("events", 20_000, "number of events to relay")
	backlog = flag.Int("backlog", 100_000, "number of blocked events")
	rounds  = flag.Int("rounds", 3, "number of rounds")
	only    = flag.String("only", "", "measure only Watermill and the contenders whose names contain this text")

	snapshot = flag.Bool("snapshot", false, "measure the latency beside a key that has had -backlog events since the oldest snapshot")
)

const (
	topicCount = 100
	stream     = "SHOP"
	prefix     = "shop."
)

var body = []byte(strings.Repeat("x", 1024))

func topicOf(i int) string { return fmt.Sprint("order.", i%topicCount) }

// A contender fills an empty database, and then relays the events until ctx is done.
type contender interface {
	fmt.Stringer
	fill(ctx context.Context, pool *pgxpool.Pool) error
	relay(ctx context.Context, pool *pgxpool.Pool, broker *nats.Conn, acknowledged func()) error
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	db, err := devdb.Start(ctx, devdb.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = db.Stop() }()

	admin, err := pgxpool.New(ctx, db.URL())
	if err != nil {
		return err
	}
	defer admin.Close()

	if *snapshot {
		return measureSnapshot(ctx, admin)
	}

	contenders := []contender{watermillForwarder{}}
	for _, c := range relays {
		if strings.Contains(c.name, *only) {
			contenders = append(contenders, c)
		}
	}

	rates := make([][]float64, len(contenders))
	pages := make([][]float64, len(contenders))
	for range *rounds {
		for i, c := range contenders {
			took, used, err := measure(ctx, admin, c)
			if err != nil {
				return fmt.Errorf("%s: %w", c, err)
			}
			rates[i] = append(rates[i], float64(*events)/took.Seconds())
			pages[i] = append(pages[i], float64(used)/float64(*events))
		}
	}

	for i, c := range contenders {
		rate := median(rates[i])
		fmt.Printf("%-36s %6.0f events/s %5.2f× %6.1f pages/event\n", c, rate, rate/median(rates[0]), median(pages[i]))
	}
	return nil
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// measure runs one contender in a new database.
func measure(ctx context.Context, admin *pgxpool.Pool, c contender) (took time.Duration, pages int64, err error) {
	if err := exec(ctx, admin, "drop database if exists outbox with (force)", "create database outbox"); err != nil {
		return 0, 0, err
	}

	cfg := admin.Config()
	cfg.ConnConfig.Database = "outbox"
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return 0, 0, err
	}
	defer pool.Close()

	if err := c.fill(ctx, pool); err != nil {
		return 0, 0, err
	}
	if err := exec(ctx, pool, "vacuum analyze", "checkpoint"); err != nil {
		return 0, 0, err
	}

	before, err := pagesUsed(ctx, admin, pool)
	if err != nil {
		return 0, 0, err
	}

	err = withBroker(ctx, func(broker *nats.Conn) (err error) {
		took, err = timeRelay(ctx, c, pool, broker)
		return err
	})
	if err != nil {
		return 0, 0, err
	}

	after, err := pagesUsed(ctx, admin, pool)
	if err != nil {
		return 0, 0, err
	}
	return took, after - before, nil
}

func exec(ctx context.Context, pool *pgxpool.Pool, statements ...string) error {
	for _, sql := range statements {
		if _, err := pool.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

func pagesUsed(ctx context.Context, admin, pool *pgxpool.Pool) (int64, error) {
	pool.Reset() // a backend reports its statistics when it exits
	time.Sleep(300 * time.Millisecond)

	rows, _ := admin.Query(ctx, "select blks_hit + blks_read from pg_stat_database where datname = 'outbox'")
	return pgx.CollectExactlyOneRow(rows, pgx.RowTo[int64])
}

func timeRelay(ctx context.Context, c contender, pool *pgxpool.Pool, broker *nats.Conn) (time.Duration, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	started := time.Now()
	took := sync.OnceValue(func() time.Duration { return time.Since(started) })

	var count atomic.Int64
	err := c.relay(ctx, pool, broker, func() {
		if count.Add(1) == int64(*events) {
			took()
			cancel()
		}
	})
	if err != nil {
		return 0, err
	}
	return took(), nil
}

// withBroker calls use with a new server, which must then have every event.
func withBroker(ctx context.Context, use func(*nats.Conn) error) error {
	folder, err := os.MkdirTemp("", "notifyq-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(folder) }()

	broker, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: folder, NoSigs: true})
	if err != nil {
		return err
	}
	broker.Start()
	defer broker.Shutdown()
	broker.ReadyForConnections(time.Minute)

	conn, err := nats.Connect(broker.ClientURL())
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	stored, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: stream, Subjects: []string{prefix + "order.>"}})
	if err != nil {
		return err
	}

	if err := use(conn); err != nil {
		return err
	}

	info, err := stored.Info(ctx)
	if err != nil {
		return err
	}
	if float64(info.State.Msgs) != float64(*events) {
		return fmt.Errorf("the stream has %d of %d events", info.State.Msgs, *events)
	}
	return nil
}
