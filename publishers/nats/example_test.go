package nats_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
)

// Publish an event to a JetStream stream. In a service, set WorkerConfig.Publisher, and the relay calls Start and Wait.
func Example() {
	url, stop := startServer() // stands for your NATS server, with the stream SHOP for the subjects shop.>
	defer stop()

	publisher, err := nats.New(nats.Config{URL: url, SubjectPrefix: "shop.", Stream: "SHOP"})
	if err != nil {
		panic(err)
	}
	defer publisher.Close()

	ctx := context.Background()
	pending, err := publisher.Start(ctx, notifyq.Event{
		ID:    uuid.New(),
		Topic: "order.placed",
		Body:  []byte(`{"order":1001}`),
	})
	if err != nil {
		panic(err)
	}

	fmt.Println("acknowledged:", pending.Wait(ctx) == nil)
	// Output: acknowledged: true
}

// startServer runs a NATS server in this process, on a free loopback port.
func startServer() (url string, stop func()) {
	dir, err := os.MkdirTemp("", "nats")
	if err != nil {
		panic(err)
	}

	s, err := server.NewServer(&server.Options{
		Host:      "127.0.0.1",
		Port:      -1,
		JetStream: true,
		StoreDir:  dir,
		NoLog:     true,
		NoSigs:    true,
	})
	if err != nil {
		panic(err)
	}

	s.Start()
	if !s.ReadyForConnections(time.Minute) {
		panic("the NATS server did not start")
	}

	conn, err := natsgo.Connect(s.ClientURL(), natsgo.Timeout(time.Minute))
	if err != nil {
		panic(err)
	}
	defer conn.Close()

	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		panic(err)
	}

	if _, err := js.CreateStream(context.Background(), jetstream.StreamConfig{Name: "SHOP", Subjects: []string{"shop.>"}}); err != nil {
		panic(err)
	}

	return s.ClientURL(), func() {
		s.Shutdown()
		s.WaitForShutdown()
		_ = os.RemoveAll(dir)
	}
}
