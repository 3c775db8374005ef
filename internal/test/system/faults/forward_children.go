//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/forward"
)

// reservePorts returns ports that stay free while a broker is down.
func (s *forwardSystem) reservePorts(n int) (ports []int, err error) {
	for range n {
		fd, port, err := reservePort()
		if err != nil {
			return nil, err
		}

		s.sockets = append(s.sockets, fd)
		ports = append(ports, port)
	}
	return ports, nil
}

// startBrokerClients starts a relay for each source, and two competing consumers for each destination.
func (s *forwardSystem) startBrokerClients(ctx context.Context, relayProgram, consumerProgram string) error {
	broker := "BROKER_URL=" + s.brokerURL
	for _, d := range s.sources {
		err := s.startChild(ctx, "relay-"+d.name, childVariable+"="+relayProgram, broker, "DATABASE_URL="+d.url, "TOPICS=@forward")
		if err != nil {
			return err
		}
	}

	for _, d := range s.destinations {
		environ := []string{childVariable + "=" + consumerProgram, broker, "DESTINATION=" + d.name, "DESTINATION_URL=" + d.url}
		for i := range 2 {
			if err := s.startChild(ctx, fmt.Sprintf("consumer-%s-%d", d.name, i+1), environ...); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *forwardSystem) startDirect(ctx context.Context) error {
	for _, source := range s.sources {
		for _, d := range s.destinations {
			environ := []string{
				childVariable + "=direct-relay",
				"DATABASE_URL=" + source.url,
				"DESTINATION=" + d.name,
				"DESTINATION_URL=" + d.url,
			}
			if err := s.startChild(ctx, "relay-"+source.name+"-"+d.name, environ...); err != nil {
				return err
			}
		}
	}
	return nil
}

// withReceiver calls use with a receiver for the child's destination.
func withReceiver(ctx context.Context, log *slog.Logger, use func(*forward.Receiver) error) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DESTINATION_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: log})
	if err != nil {
		return err
	}

	r, err := forward.NewReceiver(client, forward.Config{MaxAge: 24 * time.Hour})
	if err != nil {
		return err
	}

	log.Info("process.started", "address", "none")
	return use(r)
}

func consumerConfig(r *forward.Receiver, log *slog.Logger) consumer.Config {
	return consumer.Config{Database: os.Getenv("DESTINATION"), Receiver: r, Logger: log}
}

func runDirectRelay(ctx context.Context, log *slog.Logger) error {
	source, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer source.Close()

	return withReceiver(ctx, log, func(r *forward.Receiver) error {
		relay, err := r.NewRelay(source, os.Getenv("DESTINATION"), relayConfig(log))
		if err != nil {
			return err
		}
		return relay.Run(ctx)
	})
}
