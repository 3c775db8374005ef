package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const streamName = "SHOP"

// broker is an in-process NATS server with a stream for the shop's events.
type broker struct {
	server *server.Server
	folder string
	conn   *natsgo.Conn
	stream jetstream.Stream
}

func startBroker(ctx context.Context) (*broker, error) {
	b := &broker{}
	if err := b.start(ctx); err != nil {
		b.stop()
		return nil, err
	}
	return b, nil
}

func (b *broker) start(ctx context.Context) error {
	var err error
	b.folder, err = os.MkdirTemp("", "notifyq-nats-")
	if err != nil {
		return err
	}

	b.server, err = server.NewServer(&server.Options{
		Host:      "127.0.0.1",
		Port:      server.RANDOM_PORT,
		JetStream: true,
		StoreDir:  b.folder,
		NoLog:     true,
		NoSigs:    true,
	})
	if err != nil {
		return err
	}

	b.server.Start()
	if !b.server.ReadyForConnections(10 * time.Second) {
		return errors.New("the NATS server did not start")
	}

	b.conn, err = natsgo.Connect(b.url())
	if err != nil {
		return err
	}

	js, err := jetstream.New(b.conn)
	if err != nil {
		return err
	}

	b.stream, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: streamName, Subjects: []string{"shop.>"}})
	return err
}

func (b *broker) url() string { return b.server.ClientURL() }

func (b *broker) stop() {
	if b.conn != nil {
		b.conn.Close()
	}
	if b.server != nil {
		b.server.Shutdown()
		b.server.WaitForShutdown()
	}
	_ = os.RemoveAll(b.folder)
}
