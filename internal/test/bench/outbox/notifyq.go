package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	natsgo "github.com/nats-io/nats.go"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/publishers/nats"
)

// notifyqRelay is one configuration of notifyq's relay.
type notifyqRelay struct {
	name    string
	topics  string
	keys    int  // 0 for unordered events
	blocked bool // an older backlog of one topic and key cannot be published
}

var relays = []notifyqRelay{
	{name: "unordered"},
	{name: "unordered, behind a failing topic", blocked: true},
	{name: "named topics", topics: "order.*"},
	{name: "named topics, behind another topic", topics: "order.*", blocked: true},
	{name: "1,000 keys", keys: 1000},
	{name: "1,000 keys, behind a blocked key", keys: 1000, blocked: true},
	{name: "one key", keys: 1},
}

const blockedTopic = "forbidden"

var quiet = slog.New(slog.DiscardHandler)

func (r notifyqRelay) String() string { return r.name }

func (r notifyqRelay) fill(ctx context.Context, pool *pgxpool.Pool) error {
	if _, err := migrate.Up(ctx, pool, migrate.Options{Logger: quiet}); err != nil {
		return err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: quiet})
	if err != nil {
		return err
	}

	var all []notifyq.Event
	if r.blocked {
		all = slices.Repeat([]notifyq.Event{{Topic: blockedTopic, Key: "blocked", Body: body, Ordered: r.keys > 0}}, *backlog)
	}
	for i := range *events {
		all = append(all, notifyq.Event{Topic: topicOf(i), Key: fmt.Sprint(i % max(r.keys, 1)), Body: body, Ordered: r.keys > 0})
	}

	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for batch := range slices.Chunk(all, 100) {
			if _, err := client.PublishManyTx(ctx, tx, batch); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r notifyqRelay) relay(ctx context.Context, pool *pgxpool.Pool, broker *natsgo.Conn, acknowledged func()) error {
	publisher, err := nats.New(nats.Config{URL: broker.ConnectedUrl(), SubjectPrefix: prefix, Stream: stream})
	if err != nil {
		return err
	}
	defer publisher.Close()

	send := func(ctx context.Context, e notifyq.Event) error {
		if e.Topic == blockedTopic {
			return notifyq.Rejected(errors.New("no permission"))
		}

		pending, err := publisher.Start(ctx, e)
		if err != nil {
			return err
		}
		if err := pending.Wait(ctx); err != nil {
			return err
		}

		acknowledged()
		return nil
	}

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{Publisher: notifyq.PublisherFunc(send), Topics: cmp.Or(r.topics, "*"), Logger: quiet})
	if err != nil {
		return err
	}
	return relay.Run(ctx)
}
