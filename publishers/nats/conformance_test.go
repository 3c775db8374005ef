package nats

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/contract"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// harness is a publisher whose stream can reject events, and whose proxy can be silent or unavailable.
type harness struct {
	*broker
	proxy     *proxy
	publisher *Publisher

	mu       sync.Mutex
	received []notifyq.Event
}

func (h *harness) Publisher() notifyq.Publisher { return h.publisher }

func (h *harness) Behave(b notifyqtest.Behaviour) {
	stream := jetstream.StreamConfig{Name: testStream, Subjects: []string{"test.>"}, MaxMsgSize: -1}
	if b == notifyqtest.Rejects {
		stream.MaxMsgSize = 1
	}
	h.createStream(stream)
	h.proxy.be(b == notifyqtest.Silent, b == notifyqtest.Away)
}

func (h *harness) Received() []notifyq.Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, msg := range h.stored(uint64(len(h.received))) {
		id, err := uuid.Parse(msg.Header.Get(jetstream.MsgIDHeader))
		require.NoError(h.t, err)
		h.received = append(h.received, notifyq.Event{
			ID:      id,
			Topic:   msg.Header.Get(HeaderTopic),
			Key:     msg.Header.Get(HeaderKey),
			Body:    msg.Data,
			Headers: joinValues(msg.Header),
		})
	}
	return slices.Clone(h.received)
}

func joinValues(header map[string][]string) map[string]string {
	joined := make(map[string]string, len(header))
	for name, values := range header {
		joined[name] = strings.Join(values, ",")
	}
	return joined
}

func openHarness(t *testing.T) notifyqtest.PublisherHarness {
	b, p := between(t)
	return &harness{broker: b, proxy: p, publisher: connect(t, p.url())}
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestPublisher(t, openHarness)
}

func TestSystemRelayContract(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	contract.Run(t, openHarness)
}
