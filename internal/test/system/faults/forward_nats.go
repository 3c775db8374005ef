//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/forward"
)

const (
	natsNodes     = 3
	brokerTimeout = 10 * time.Second
)

func (s *forwardSystem) startNATS(ctx context.Context) error {
	ports, err := s.reservePorts(2 * natsNodes)
	if err != nil {
		return err
	}

	clientPorts := ports[:natsNodes]
	clusterPorts := ports[natsNodes:]
	for i := range natsNodes {
		name := fmt.Sprint("nats-", i+1)
		err := s.startChild(ctx, name,
			childVariable+"=broker",
			"NODE="+name,
			"STORE="+filepath.Join(s.folder, name),
			"ROUTES="+natsURLs(clusterPorts),
			fmt.Sprint("PORT=", clientPorts[i]),
			fmt.Sprint("CLUSTER_PORT=", clusterPorts[i]),
		)
		if err != nil {
			return err
		}
	}

	s.brokerURL = natsURLs(clientPorts)
	s.readBroker = s.readNATS
	for _, d := range s.destinations {
		err := withJetStream(s.brokerURL, func(js jetstream.JetStream) error { return setUpNATS(ctx, js, d.name) })
		if err != nil {
			return err
		}
	}
	return s.startBrokerClients(ctx, "relay", "nats-consumer")
}

func natsURLs(ports []int) string {
	var urls []string
	for _, port := range ports {
		urls = append(urls, fmt.Sprint("nats://127.0.0.1:", port))
	}
	return strings.Join(urls, ",")
}

// setUpNATS retries until the cluster has formed.
func setUpNATS(ctx context.Context, js jetstream.JetStream, database string) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()

	for {
		attemptCtx, cancel := context.WithTimeout(ctx, brokerTimeout)
		err := consumer.SetUpNATS(attemptCtx, js, database, natsNodes)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		pause(ctx, pollInterval)
	}
}

// joinCluster makes a broker a node of the cluster, if the run has one.
func joinCluster(options *natsserver.Options) error {
	if os.Getenv("NODE") == "" {
		return nil
	}

	port, err := strconv.Atoi(os.Getenv("CLUSTER_PORT"))
	if err != nil {
		return err
	}

	options.ServerName = os.Getenv("NODE")
	options.Cluster = natsserver.ClusterOpts{Name: "faults", Host: options.Host, Port: port}
	options.Routes = natsserver.RoutesFromStr(os.Getenv("ROUTES"))
	return nil
}

func runNATSConsumer(ctx context.Context, log *slog.Logger) error {
	// The default handler writes to stderr, which counts as a crash.
	logErrors := natsgo.ErrorHandler(func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
		log.Warn("connection failed", "error", err)
	})
	conn, err := natsgo.Connect(os.Getenv("BROKER_URL"), logErrors, natsgo.MaxReconnects(-1), natsgo.RetryOnFailedConnect(true))
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	return withReceiver(ctx, log, func(r *forward.Receiver) error { return consumer.RunNATS(ctx, js, consumerConfig(r, log)) })
}

func (s *forwardSystem) readNATS(ctx context.Context, database string) error {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()

	requestStream, deadStream := consumer.Streams(database)
	return withJetStream(s.brokerURL, func(js jetstream.JetStream) error {
		requests, err := js.Stream(ctx, requestStream)
		if err != nil {
			return err
		}
		s.ledger.inBroker += int64(requests.CachedInfo().State.Msgs)

		dead, err := js.Stream(ctx, deadStream)
		if err != nil {
			return err
		}

		for i := range dead.CachedInfo().State.LastSeq {
			msg, err := dead.GetMsg(ctx, i+1)
			if err != nil {
				return err
			}
			s.ledger.refusals[string(msg.Data)] = msg.Header.Get(consumer.HeaderReason)
		}
		return nil
	})
}
