//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	natsserver "github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
)

// childVariable makes this program the broker or a relay of an -outbox run.
const childVariable = "NOTIFYQ_FAULTS_CHILD"

const streamName = "SHOP"

// runChild returns only if this process is not such a child.
func runChild() {
	children := map[string]func(context.Context, *slog.Logger) error{"broker": runBroker, "relay": runRelay}
	child, ok := children[os.Getenv(childVariable)]
	if !ok {
		return
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := child(ctx, slog.New(slog.NewJSONHandler(os.Stdout, nil)))
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func runBroker(ctx context.Context, log *slog.Logger) error {
	port, err := strconv.Atoi(os.Getenv("PORT"))
	if err != nil {
		return err
	}

	broker, err := natsserver.NewServer(&natsserver.Options{
		Host:      "127.0.0.1",
		Port:      port,
		JetStream: true,
		StoreDir:  os.Getenv("STORE"),
		NoLog:     true,
		NoSigs:    true,
	})
	if err != nil {
		return err
	}

	broker.Start()
	defer broker.Shutdown()
	if !broker.ReadyForConnections(startPatience) {
		return errors.New("the broker did not start")
	}

	log.Info("process.started", "address", broker.Addr().String())
	<-ctx.Done()
	return nil
}

func runRelay(ctx context.Context, log *slog.Logger) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	publisher, err := nats.New(nats.Config{
		URL:     os.Getenv("BROKER_URL"),
		Options: []natsgo.Option{natsgo.ReconnectWait(pollInterval)},
		Stream:  streamName,
		Logger:  log,
	})
	if err != nil {
		return err
	}
	defer publisher.Close()

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		Publisher:    publisher,
		Topics:       os.Getenv("TOPICS"),
		Logger:       log,
		PollInterval: pollInterval,
		Timeout:      providerTimeout,
		Lease:        lease,
		Retry:        notifyq.RetryPolicy{BaseDelay: retryBase, MaxDelay: retryMax},
	})
	if err != nil {
		return err
	}

	log.Info("process.started", "address", "none")
	return relay.Run(ctx)
}

// withJetStream calls use with a new connection to the broker.
func withJetStream(url string, use func(jetstream.JetStream) error) error {
	conn, err := natsgo.Connect(url, natsgo.Timeout(startPatience))
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(startPatience))
	if err != nil {
		return err
	}
	return use(js)
}

func createStream(ctx context.Context, url string) error {
	return withJetStream(url, func(js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name:       streamName,
			Subjects:   []string{orderTopic, invoiceTopic},
			Storage:    jetstream.FileStorage,
			Duplicates: 100 * time.Millisecond, // the minimum, so that the report can count duplicates
		})
		return err
	})
}

// readStream returns the broker's messages in order.
func readStream(ctx context.Context, url string) (arrivals []arrival, err error) {
	err = withJetStream(url, func(js jetstream.JetStream) error {
		consumer, err := js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{
			AckPolicy:         jetstream.AckNonePolicy,
			InactiveThreshold: time.Hour,
		})
		if err != nil {
			return err
		}

		messages, err := consumer.Messages()
		if err != nil {
			return err
		}
		defer messages.Stop()

		for range consumer.CachedInfo().NumPending {
			msg, err := messages.Next(jetstream.NextMaxWait(startPatience))
			if err != nil {
				return err
			}

			arrivals = append(arrivals, arrival{
				id:    msg.Headers().Get(jetstream.MsgIDHeader),
				topic: msg.Subject(),
				key:   msg.Headers().Get(nats.HeaderKey),
				body:  string(msg.Data()),
			})
		}
		return nil
	})
	return arrivals, err
}
