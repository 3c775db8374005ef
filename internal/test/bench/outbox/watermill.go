package main

import (
	"context"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
)

type watermillForwarder struct{}

func (watermillForwarder) String() string { return "Watermill" }

func (watermillForwarder) fill(_ context.Context, pool *pgxpool.Pool) error {
	cfg := sql.PublisherConfig{SchemaAdapter: sql.DefaultPostgreSQLSchema{}, AutoInitializeSchema: true}
	table, err := sql.NewPublisher(sql.BeginnerFromPgx(pool), cfg, watermill.NopLogger{})
	if err != nil {
		return err
	}

	byTopic := map[string][]*message.Message{}
	for i := range *events {
		byTopic[topicOf(i)] = append(byTopic[topicOf(i)], message.NewMessage(watermill.NewUUID(), body))
	}

	outbox := forwarder.NewPublisher(table, forwarder.PublisherConfig{})
	for topic, messages := range byTopic {
		if err := outbox.Publish(topic, messages...); err != nil {
			return err
		}
	}
	return nil
}

func (watermillForwarder) relay(ctx context.Context, pool *pgxpool.Pool, broker *nats.Conn, acknowledged func()) error {
	table, err := sql.NewSubscriber(sql.BeginnerFromPgx(pool), sql.SubscriberConfig{
		SchemaAdapter:    sql.DefaultPostgreSQLSchema{},
		OffsetsAdapter:   sql.DefaultPostgreSQLOffsetsAdapter{},
		InitializeSchema: true,
	}, watermill.NopLogger{})
	if err != nil {
		return err
	}
	defer func() { _ = table.Close() }()

	js, err := broker.JetStream()
	if err != nil {
		return err
	}

	publisher := jetStreamPublisher{js: js, acknowledged: acknowledged}
	relay, err := forwarder.NewForwarder(table, publisher, watermill.NopLogger{}, forwarder.Config{})
	if err != nil {
		return err
	}
	return relay.Run(ctx)
}

// jetStreamPublisher waits for each acknowledgement, because the forwarder moves its offset when Publish returns.
type jetStreamPublisher struct {
	js           nats.JetStreamContext
	acknowledged func()
}

func (p jetStreamPublisher) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		if _, err := p.js.Publish(prefix+topic, m.Payload, nats.MsgId(m.UUID)); err != nil {
			return err
		}
		p.acknowledged()
	}
	return nil
}

func (jetStreamPublisher) Close() error { return nil }
