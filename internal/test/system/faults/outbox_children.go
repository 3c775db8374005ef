//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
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

// childVariable makes this program a broker, relay or consumer of an -outbox or -forward run.
const childVariable = "NOTIFYQ_FAULTS_CHILD"

const streamName = "SHOP"

// children are the processes that a run has started from this program.
type children struct {
	folder    string // for their logs and data
	processes []*process
	history   history
}

// startChild runs this program again; see runChild.
func (c *children) startChild(ctx context.Context, name string, environ ...string) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}

	log, err := newJournal(filepath.Join(c.folder, name+".log"))
	if err != nil {
		return err
	}

	p := &process{
		name:    name,
		path:    path,
		environ: environ,
		history: &c.history,
		journal: log,
	}
	c.processes = append(c.processes, p)
	return p.start(ctx)
}

func (c *children) stopChildren(r *report) {
	for _, p := range slices.Backward(c.processes) {
		p.stop()
		for _, problem := range p.problems {
			r.violate("processes", "%s", problem)
		}
	}
}

func (c *children) closeChildren(out io.Writer, keepLogs bool) {
	for _, p := range c.processes {
		p.abandon()
	}

	if keepLogs && len(c.processes) > 0 {
		fmt.Fprintln(out, "process logs and the broker's data are saved in", c.folder)
		return
	}
	_ = os.RemoveAll(c.folder)
}

// runChild returns only if this process is not such a child.
func runChild() {
	programs := map[string]func(context.Context, *slog.Logger) error{
		"broker":         runBroker,
		"relay":          runRelay,
		"kafka-broker":   runKafkaBroker,
		"kafka-relay":    runKafkaRelay,
		"direct-relay":   runDirectRelay,
		"nats-consumer":  runNATSConsumer,
		"kafka-consumer": runKafkaConsumer,
	}
	child, ok := programs[os.Getenv(childVariable)]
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

	options := &natsserver.Options{
		Host:      "127.0.0.1",
		Port:      port,
		JetStream: true,
		StoreDir:  os.Getenv("STORE"),
		NoLog:     true,
		NoSigs:    true,
	}
	if err := joinCluster(options); err != nil {
		return err
	}

	broker, err := natsserver.NewServer(options)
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
	publisher, err := nats.New(nats.Config{
		URL:     os.Getenv("BROKER_URL"),
		Options: []natsgo.Option{natsgo.ReconnectWait(pollInterval)},
		Stream:  os.Getenv("STREAM"),
		Logger:  log,
	})
	if err != nil {
		return err
	}
	defer publisher.Close()

	return relayTo(ctx, log, publisher)
}

func relayConfig(log *slog.Logger) notifyq.RelayConfig {
	return notifyq.RelayConfig{
		Topics:       os.Getenv("TOPICS"),
		Logger:       log,
		PollInterval: pollInterval,
		Timeout:      providerTimeout,
		Lease:        lease,
		Retry:        notifyq.RetryPolicy{BaseDelay: retryBase, MaxDelay: retryMax},
	}
}

func relayTo(ctx context.Context, log *slog.Logger, publisher notifyq.Publisher) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	cfg := relayConfig(log)
	cfg.Publisher = publisher
	cfg.Topics = cmp.Or(cfg.Topics, "*")
	relay, err := notifyq.NewRelay(pool, cfg)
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
