package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
)

const (
	relayTopics = 100
	relayDelay  = 5 * time.Millisecond
)

// relayDrains returns the measurement of a relay that empties the outbox.
func relayDrains(o options) measurement {
	drain := drainer(o.n(50_000, 2_000))
	relay := func(name string, change func(*task)) contender {
		return drain(name, "notifyq relay", func(t *task) {
			t.Broker = true
			change(t)
		})
	}

	return measurement{
		name:   "relay",
		what:   "drain of 1 KB events in 100 topics to NATS",
		figure: "jobs/s",
		contenders: []contender{
			relay("local", func(*task) {}),
			relay("far broker", func(t *task) { t.BrokerDelay = relayDelay }),
			relay("far database", func(t *task) { t.DatabaseDelay = relayDelay }),
			relay("named topics", func(t *task) { t.Topics = "@application" }),
			relay("ordered", func(t *task) { t.Keys = 1000 }),
		},
	}
}

// broker is a NATS server with one stream, behind a proxy if it is far.
type broker struct {
	url     string
	cleanUp []func()
}

func startBroker(ctx context.Context, delay time.Duration) (_ *broker, err error) {
	b := &broker{}
	defer func() {
		if err != nil {
			b.stop()
		}
	}()

	folder, err := os.MkdirTemp("", "notifyq-bench-")
	if err != nil {
		return nil, err
	}
	b.cleanUp = append(b.cleanUp, func() { _ = os.RemoveAll(folder) })

	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: folder, NoSigs: true})
	if err != nil {
		return nil, err
	}

	s.Start()
	b.cleanUp = append(b.cleanUp, s.Shutdown)
	if !s.ReadyForConnections(time.Minute) {
		return nil, errors.New("NATS did not start")
	}

	b.url = s.ClientURL()
	if err := createStream(ctx, b.url); err != nil {
		return nil, err
	}
	if delay == 0 {
		return b, nil
	}

	proxy, url, err := startProxy(ctx, b.url, delay, &roundTrips{})
	if err != nil {
		return nil, err
	}

	b.cleanUp = append(b.cleanUp, func() { _ = proxy.Close() })
	b.url = url
	return b, nil
}

func (b *broker) stop() {
	for _, f := range slices.Backward(b.cleanUp) {
		f()
	}
}

func createStream(ctx context.Context, url string) error {
	conn, err := natsgo.Connect(url)
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}

	_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"order.>"}})
	return err
}

// drainOutbox measures from the start of the relay until every event is recorded as published.
func drainOutbox(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	if err := q.fillOutbox(ctx, t); err != nil {
		return nil, err
	}

	m, err := settle(ctx, q.pool, t, "notifyq.outbox_events")
	if err != nil {
		return nil, err
	}

	publisher, err := nats.New(nats.Config{URL: t.BrokerURL})
	if err != nil {
		return nil, err
	}
	defer publisher.Close()

	relay, err := notifyq.NewRelay(q.pool, notifyq.RelayConfig{
		Publisher: publisher,
		Topics:    cmp.Or(t.Topics, "*"),
		Logger:    slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		return nil, err
	}

	m.start(ctx)
	stop := running(ctx, relay)

	const left = `select exists (select from notifyq.outbox_events where published_at is null and parked_at is null)`
	if err := emptied(ctx, q.pool, left, func() bool { return relay.Stats().Published >= int64(t.Jobs) }); err != nil {
		return nil, err
	}

	out := figures{}
	if err := m.stop(ctx, t.Jobs, out); err != nil {
		return nil, err
	}
	return out, stop()
}

func (q *queue) fillOutbox(ctx context.Context, t task) error {
	body := []byte(strings.Repeat("x", 1024))
	events := make([]notifyq.Event, t.Jobs)
	for i := range events {
		events[i] = notifyq.Event{
			Topic:   fmt.Sprint("order.", i%relayTopics),
			Key:     fmt.Sprint(i % max(t.Keys, 1)),
			Body:    body,
			Ordered: t.Keys > 0,
		}
	}

	return pgx.BeginFunc(ctx, q.pool, func(tx pgx.Tx) error {
		for batch := range slices.Chunk(events, 1000) {
			if _, err := q.client.PublishManyTx(ctx, tx, batch); err != nil {
				return err
			}
		}
		return nil
	})
}
