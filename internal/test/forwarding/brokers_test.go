package forwarding

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/notifyq/notifyq/examples/shards/consumer"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

// broker has the topics of the database north.
type broker interface {
	run(ctx context.Context, cfg consumer.Config) error
	publish(topic string, bodies ...string)
	deadLetters() (reasonOf map[string]string)
	maxBody() int // on the topic normal
	restart()
}

type natsBroker struct {
	t      *testing.T
	folder string
	server atomic.Pointer[server.Server]
	js     jetstream.JetStream
}

func startNATS(t *testing.T) broker {
	b := &natsBroker{t: t, folder: t.TempDir()}
	b.start()
	t.Cleanup(b.stop)

	conn, err := nats.Connect("", nats.InProcessServer(b), nats.MaxReconnects(-1), nats.ReconnectWait(poll))
	require.NoError(t, err)
	t.Cleanup(conn.Close)

	b.js, err = jetstream.New(conn)
	require.NoError(t, err)
	for range 2 {
		require.NoError(t, consumer.SetUpNATS(t.Context(), b.js, "north", 1))
	}
	return b
}

func (b *natsBroker) InProcessConn() (net.Conn, error) { return b.server.Load().InProcessConn() }

func (b *natsBroker) start() {
	s, err := server.NewServer(&server.Options{DontListen: true, JetStream: true, StoreDir: b.folder, NoLog: true, NoSigs: true})
	require.NoError(b.t, err)

	s.Start()
	require.True(b.t, s.ReadyForConnections(patience))
	b.server.Store(s)
}

func (b *natsBroker) stop() {
	b.server.Load().Shutdown()
	b.server.Load().WaitForShutdown()
}

func (b *natsBroker) restart() {
	connected := b.js.Conn().StatusChanged(nats.CONNECTED)
	b.stop()
	b.start()
	<-connected
}

func (b *natsBroker) run(ctx context.Context, cfg consumer.Config) error {
	return consumer.RunNATS(ctx, b.js, cfg)
}

// relayHeaders are those that a relay never omits.
func relayHeaders(topic string) nats.Header {
	return nats.Header{jetstream.MsgIDHeader: {uuid.NewString()}, "Notifyq-Topic": {topic}}
}

func (b *natsBroker) maxBody() int {
	empty := nats.Msg{Header: relayHeaders(normal)}
	return int(b.js.Conn().MaxPayload()) - empty.Size()
}

func (b *natsBroker) publish(topic string, bodies ...string) {
	for _, body := range bodies {
		_, err := b.js.PublishMsg(b.t.Context(), &nats.Msg{Subject: topic, Header: relayHeaders(topic), Data: []byte(body)})
		require.NoError(b.t, err)
	}
}

func (b *natsBroker) deadLetters() map[string]string {
	_, name := consumer.Streams("north")
	stream, err := b.js.Stream(b.t.Context(), name)
	require.NoError(b.t, err)

	reasonOf := map[string]string{}
	for i := range stream.CachedInfo().State.Msgs {
		msg, err := stream.GetMsg(b.t.Context(), i+1)
		require.NoError(b.t, err)
		reasonOf[string(msg.Data)] = msg.Header.Get(consumer.HeaderReason)
	}
	return reasonOf
}

type kafkaBroker struct {
	t       *testing.T
	cluster *kafkatest.Cluster
	options []kgo.Opt
}

func startKafka(t *testing.T) broker {
	// This topic exists already, and its limit leaves no room for a long reason.
	cluster := kafkatest.Start(t,
		kfake.SeedTopics(1, consumer.DeadLetterTopic("north")), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "100200"}))

	options := []kgo.Opt{
		kgo.SeedBrokers(cluster.Addrs()...),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(100 * time.Millisecond),
	}
	require.NoError(t, consumer.SetUpKafka(t.Context(), options, "north", 1, 1))
	return &kafkaBroker{t: t, cluster: cluster, options: options}
}

func (b *kafkaBroker) run(ctx context.Context, cfg consumer.Config) error {
	return consumer.RunKafka(ctx, b.options, cfg)
}

func (b *kafkaBroker) maxBody() int { return 100_000 }

func (b *kafkaBroker) restart() { b.cluster.Restart() }

func (b *kafkaBroker) publish(topic string, bodies ...string) {
	client, err := kgo.NewClient(b.options...)
	require.NoError(b.t, err)
	defer client.Close()

	var records []*kgo.Record
	for _, body := range bodies {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(body)})
	}
	require.NoError(b.t, client.ProduceSync(b.t.Context(), records...).FirstErr())
}

func (b *kafkaBroker) deadLetters() map[string]string {
	reasonOf := map[string]string{}
	for _, record := range b.cluster.Records(consumer.DeadLetterTopic("north")) {
		reasonOf[string(record.Value)] = kafkatest.Header(record, consumer.HeaderReason)
	}
	return reasonOf
}
