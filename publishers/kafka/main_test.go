package kafka

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// patience ends a wait that would otherwise hang.
const patience = 2 * time.Minute

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func receive[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case value := <-c:
		return value
	case <-time.After(patience):
		panic(t.Name() + " received no signal")
	}
}

func newPublisher(t *testing.T, cfg Config) *Publisher {
	t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}

	p, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(p.Close)
	return p
}

func connect(t *testing.T, url string) *Publisher {
	t.Helper()
	return newPublisher(t, Config{URL: url})
}

// startOrders returns a cluster whose topic orders has one partition, and a publisher that has written one event to it.
func startOrders(t *testing.T, options ...kfake.Opt) (*kafkatest.Cluster, *Publisher, notifyq.Event) {
	t.Helper()
	cluster := kafkatest.Start(t, append(options, kfake.SeedTopics(1, "orders"))...)
	p := connect(t, cluster.URL())
	first := newEvent("orders")
	require.NoError(t, publish(t, p, first))
	return cluster, p, first
}

func newEvent(topic string) notifyq.Event {
	return notifyq.Event{ID: uuid.New(), Topic: topic, Key: "1001", Body: []byte(`{"order":1001}`)}
}

func start(t *testing.T, p *Publisher, e notifyq.Event) *attempt {
	t.Helper()
	pending, err := p.Start(testContext(t), e)
	require.NoError(t, err)
	return pending.(*attempt)
}

// publish makes one attempt.
func publish(t *testing.T, p *Publisher, e notifyq.Event) error {
	ctx := testContext(t)
	pending, err := p.Start(ctx, e)
	if err != nil {
		return err
	}
	return pending.Wait(ctx)
}

// publishAll starts the events in order, and then waits for all of them.
func publishAll(t *testing.T, p *Publisher, events []notifyq.Event) []error {
	t.Helper()
	var attempts []*attempt
	for _, e := range events {
		attempts = append(attempts, start(t, p, e))
	}

	errs := make([]error, len(events))
	var waiting sync.WaitGroup
	for i, a := range attempts {
		waiting.Go(func() { errs[i] = a.Wait(testContext(t)) })
	}
	waiting.Wait()
	return errs
}

// retry makes attempts until one succeeds, as a relay does.
func retry(t *testing.T, p *Publisher, e notifyq.Event) {
	t.Helper()
	ctx := testContext(t)
	for {
		err := publish(t, p, e)
		if err == nil {
			return
		}

		require.False(t, notifyq.IsPermanent(err), err)
		require.NoError(t, ctx.Err(), err)
		time.Sleep(20 * time.Millisecond)
	}
}

// timeOut ends an attempt as a relay's timeout does.
func timeOut(t *testing.T, a *attempt) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	requireUnknown(t, a.Wait(ctx))
}

func requireUnknown(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	require.False(t, notifyq.IsNotSent(err) || notifyq.IsRejected(err) || notifyq.IsPermanent(err), "classified: %v", err)
}

// requireStored checks that the records are exactly the events, in any order.
func requireStored(t *testing.T, records []*kgo.Record, events ...notifyq.Event) {
	t.Helper()
	var want, got []string
	for _, e := range events {
		want = append(want, e.ID.String())
	}
	for _, record := range records {
		got = append(got, kafkatest.Header(record, HeaderID))
	}
	require.ElementsMatch(t, want, got)
}

// refuse answers every produce request with err, until the fault is removed.
func refuse(cluster *kafkatest.Cluster, err *kerr.Error) *kfake.FaultHandle {
	return cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: err, Count: -1})
}

// hold delays produce requests until release is called. The first one closes arrived.
func hold(t *testing.T, cluster *kafkatest.Cluster) (arrived <-chan struct{}, release func()) {
	first := make(chan struct{})
	signal := sync.OnceFunc(func() { close(first) })
	held, release := context.WithCancel(t.Context())

	broker := cluster.Cluster
	broker.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		signal()
		if held.Err() == nil {
			broker.SleepControl(func() { <-held.Done() })
		}
		return nil, nil, false
	})
	return first, release
}

// server is the cluster at NOTIFYQ_TEST_KAFKA_URL, or else kfake. Tests that inject no faults use it. The URL's user must be
// allowed to create, write, read and delete topics.
type server struct {
	t        *testing.T
	url      string
	settings *settings
}

func openServer(t *testing.T) *server {
	t.Helper()
	url := os.Getenv("NOTIFYQ_TEST_KAFKA_URL")
	if url == "" {
		url = kafkatest.Start(t, kfake.NumBrokers(3)).URL()
	}

	settings, err := Config{URL: url}.parse()
	require.NoError(t, err)
	return &server{t: t, url: url, settings: settings}
}

// with returns the URL with more parameters.
func (s *server) with(params string) string {
	if strings.Contains(s.url, "?") {
		return s.url + "&" + params
	}
	return s.url + "?" + params
}

// createTopic returns the name of a new topic, which is deleted after the test.
func (s *server) createTopic(partitions int32, configs map[string]string) string {
	s.t.Helper()
	admin, err := s.settings.newClient(s.settings.dial, s.settings.brokers...)
	require.NoError(s.t, err)
	s.t.Cleanup(admin.Close)

	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = "notifyq-test-" + uuid.NewString()
	topic.NumPartitions = partitions
	topic.ReplicationFactor = -1
	for name, value := range configs {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}

	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = append(create.Topics, topic)
	created, err := create.RequestWith(testContext(s.t), admin)
	require.NoError(s.t, err)
	require.NoError(s.t, kerr.ErrorForCode(created.Topics[0].ErrorCode))

	s.t.Cleanup(func() {
		remove := kmsg.NewPtrDeleteTopicsRequest()
		remove.TopicNames = []string{topic.Topic}
		remove.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &topic.Topic}}
		_, err := remove.RequestWith(context.Background(), admin)
		require.NoError(s.t, err)
	})

	s.awaitLeaders(topic.Topic)
	return topic.Topic
}

// awaitLeaders waits until every broker knows the topic, which takes a moment in a real cluster.
func (s *server) awaitLeaders(topic string) {
	s.t.Helper()
	ctx := testContext(s.t)
	cluster := connect(s.t, s.url).cluster
	_, err := cluster.describe(ctx, nil)
	require.NoError(s.t, err)

	for _, address := range cluster.advertised {
		for {
			metadata, err := cluster.ask(ctx, address, []string{topic})
			require.NoError(s.t, err)

			var status topicStatus
			status.read(topic, metadata.Topics[0])
			if status.err == nil && len(status.leaderless) == 0 {
				break
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

func (s *server) records(topic string) []*kgo.Record {
	s.t.Helper()
	options := []kgo.Opt{kgo.SeedBrokers(s.settings.brokers...)}
	if s.settings.tls != nil {
		options = append(options, kgo.DialTLSConfig(s.settings.tls))
	}
	if s.settings.sasl != nil {
		options = append(options, kgo.SASL(s.settings.sasl))
	}
	return kafkatest.Records(s.t, topic, options...)
}
