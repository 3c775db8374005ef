package kafka

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/contract"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// harness is a publisher that maps the suites' events to one topic of a cluster with faults.
type harness struct {
	t         *testing.T
	cluster   *kafkatest.Cluster
	publisher *Publisher
	behaviour notifyqtest.Behaviour
	undo      func() // ends the behaviour

	mu      sync.Mutex
	records []*kgo.Record
}

func newHarness(t *testing.T) *harness {
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "events"))
	return &harness{
		t:         t,
		cluster:   cluster,
		publisher: connect(t, cluster.URL()+"?topic=test.*:events"),
		undo:      func() {},
	}
}

func (h *harness) Publisher() notifyq.Publisher { return h.publisher }

func (h *harness) Behave(b notifyqtest.Behaviour) {
	if b == h.behaviour {
		return
	}

	undo := h.undo
	h.behaviour = b
	if b == notifyqtest.Away {
		h.cluster.Stop() // first, so that it does not acknowledge what it holds
		undo()
		h.undo = h.cluster.Restart
		return
	}

	undo()
	switch b {
	case notifyqtest.Rejects:
		h.undo = refuse(h.cluster, kerr.TopicAuthorizationFailed).Remove
	case notifyqtest.Silent:
		_, h.undo = hold(h.t, h.cluster)
	default:
		h.undo = func() {}
	}
}

func (h *harness) Received() []notifyq.Event {
	h.mu.Lock()
	defer h.mu.Unlock()

	if int64(len(h.records)) < h.cluster.PartitionInfo("events", 0).HighWatermark {
		h.records = h.cluster.Records("events")
	}

	var events []notifyq.Event
	for _, record := range h.records {
		id, err := uuid.Parse(kafkatest.Header(record, HeaderID))
		require.NoError(h.t, err)

		headers := map[string]string{}
		for _, header := range record.Headers {
			headers[header.Key] = string(header.Value)
		}

		events = append(events, notifyq.Event{
			ID:      id,
			Topic:   kafkatest.Header(record, HeaderTopic),
			Key:     string(record.Key),
			Body:    record.Value,
			Headers: headers,
		})
	}
	return events
}

// The suite looks for leaked goroutines, so this test is not parallel.
func TestConformance(t *testing.T) {
	notifyqtest.TestPublisher(t, func(t *testing.T) notifyqtest.PublisherHarness { return newHarness(t) })
}

func TestSystemOutboxContract(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	contract.Run(t, func(t *testing.T) notifyqtest.PublisherHarness { return newHarness(t) })
}

// The relay's timeout is an hour, so an event that kept its slot would stop the others.
func TestSystemMissingAndForbiddenTopicsDoNotDelayOthers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders", "forbidden"))
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "forbidden", Err: kerr.TopicAuthorizationFailed, Count: -1})

	db := dbtest.New(t)
	log := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: log}))
	require.NoError(t, err)

	const each = 40
	var events []notifyq.Event
	for _, topic := range []string{"missing", "forbidden", "orders"} {
		events = nil
		for range each {
			events = append(events, newEvent(topic))
		}

		require.NoError(t, pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
			_, err := client.PublishManyTx(ctx, tx, events)
			return err
		}))
	}

	relay, err := notifyq.NewRelay(db.Pool, notifyq.RelayConfig{
		Publisher:   connect(t, cluster.URL()),
		Topics:      "*",
		Schema:      db.Schema,
		Logger:      log,
		Concurrency: 8,
		Timeout:     time.Hour,
	})
	require.NoError(t, err)

	stopped := make(chan error, 1)
	go func() { stopped <- relay.Run(ctx) }()
	require.Eventually(t, func() bool { return relay.Stats().Published == each }, patience, 10*time.Millisecond)

	cancel()
	require.NoError(t, receive(t, stopped))
	requireStored(t, cluster.Records("orders"), events...)
}
