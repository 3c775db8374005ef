package main

import (
	"errors"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// broker is an in-process NATS server.
type broker struct {
	server *server.Server
	folder string
	conn   *nats.Conn
	js     jetstream.JetStream
}

func (b *broker) start() error {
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

	b.conn, err = nats.Connect(b.url(), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort())
	if err != nil {
		return err
	}

	b.js, err = jetstream.New(b.conn)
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
