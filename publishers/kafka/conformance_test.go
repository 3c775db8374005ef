package kafka

import (
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
	"github.com/notifyq/notifyq/notifyqtest"
)

// harness is a publisher that maps all events to one topic of a cluster with faults.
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
		publisher: connect(t, cluster.URL()+"?topic=events"),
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

		events = append(events, notifyq.Event{
			ID:    id,
			Topic: kafkatest.Header(record, HeaderTopic),
			Key:   string(record.Key),
			Body:  record.Value,
		})
	}
	return events
}

// The suite looks for leaked goroutines, so this test is not parallel.
func TestConformance(t *testing.T) {
	notifyqtest.TestPublisher(t, func(t *testing.T) notifyqtest.PublisherHarness { return newHarness(t) })
}
