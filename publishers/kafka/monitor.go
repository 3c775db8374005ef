package kafka

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
)

const (
	// statusMinAge limits the rate of metadata requests for a failing topic.
	statusMinAge = 250 * time.Millisecond
	maxStatuses  = 10_000
)

// monitor keeps records out of the buffer while they cannot be delivered. It asks the cluster about a topic before the first
// record, while a record is slow, and after a fault. A healthy topic costs no further requests.
type monitor struct {
	cluster  *cluster
	watchdog *watchdog
	log      *slog.Logger

	mu      sync.Mutex
	latest  map[string]*topicStatus
	loading map[string]*topicStatus
	logged  string // the state of the connection that was last logged
}

// topicStatus is the cluster's answer about a topic. Its other fields are set before done is closed.
type topicStatus struct {
	done       chan struct{}
	loadedAt   time.Time
	err        error // classified
	partitions int
	leaderless []int
}

func newMonitor(c *cluster, w *watchdog, log *slog.Logger) *monitor {
	return &monitor{
		cluster:  c,
		watchdog: w,
		log:      log,
		latest:   map[string]*topicStatus{},
		loading:  map[string]*topicStatus{},
	}
}

// admit returns a classified error if msg should not be sent now.
func (m *monitor) admit(ctx context.Context, msg *message) error {
	m.mu.Lock()
	last := m.latest[msg.topic]
	m.mu.Unlock()

	if last != nil && last.errorFor(msg) == nil {
		return nil
	}

	status := m.refresh(ctx, msg.topic)
	select {
	case <-status.done:
		return status.errorFor(msg)
	case <-ctx.Done():
	}

	if last != nil {
		return last.errorFor(msg)
	}
	return notifyq.NotSent(m.cluster.settings.connectionError(ctx.Err()))
}

// refresh returns a recent status, which may still be loading.
func (m *monitor) refresh(ctx context.Context, topic string) *topicStatus {
	m.mu.Lock()
	defer m.mu.Unlock()

	if status := m.loading[topic]; status != nil {
		return status
	}
	if status := m.latest[topic]; status != nil && time.Since(status.loadedAt) < statusMinAge {
		return status
	}

	status := &topicStatus{done: make(chan struct{})}
	m.loading[topic] = status
	go m.load(context.WithoutCancel(ctx), topic, status) // other attempts share the answer
	return status
}

func (m *monitor) load(ctx context.Context, topic string, status *topicStatus) {
	defer close(status.done)

	topics, err := m.cluster.describe(ctx, []string{topic})
	m.logConnection(err)
	if err != nil {
		status.err = notifyq.Unavailable(err)
	} else {
		status.read(topic, topics[topic])
		m.watchdog.probeAll(ctx)
	}
	status.loadedAt = time.Now()

	m.mu.Lock()
	defer m.mu.Unlock()

	if len(m.latest) >= maxStatuses {
		clear(m.latest)
	}
	m.latest[topic] = status
	delete(m.loading, topic)
}

// recordFailure forgets a topic's status if a record's error contradicts it.
func (m *monitor) recordFailure(topic string, err error) {
	switch {
	case wrongSetting(err) != nil, isLoginError(err):
		m.cluster.disconnect() // open connections outlast a revoked login or an expired certificate
	case !isMissingTopic(err):
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.latest, topic)
}

// logConnection logs each change once.
func (m *monitor) logConnection(err error) {
	state := "connected"
	if err != nil {
		state = err.Error()
	}

	m.mu.Lock()
	changed := m.logged != state
	m.logged = state
	m.mu.Unlock()

	if !changed || m.cluster.isClosed() {
		return
	}
	if err != nil {
		m.log.Warn("kafka.not_connected", "error", err)
		return
	}
	m.log.Info("kafka.connected")
}

func (s *topicStatus) read(name string, topic kmsg.MetadataResponseTopic) {
	if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
		s.err = topicError(name, err)
		return
	}

	s.partitions = len(topic.Partitions)
	for _, partition := range topic.Partitions {
		if partition.Leader < 0 || partition.ErrorCode == kerr.LeaderNotAvailable.Code {
			s.leaderless = append(s.leaderless, int(partition.Partition))
		}
	}

	if len(s.leaderless) == s.partitions {
		s.err = topicError(name, kerr.LeaderNotAvailable)
	}
}

func (s *topicStatus) errorFor(m *message) error {
	if s.err != nil {
		return s.err
	}
	if len(s.leaderless) == 0 || m.key == nil { // without a key, the client chooses a partition that has a leader
		return nil
	}

	partition := partitioner().ForTopic(m.topic).Partition(m.record(), s.partitions)
	if slices.Contains(s.leaderless, partition) {
		return notifyq.NotSent(fmt.Errorf("kafka: partition %d of topic %q %s", partition, m.topic, noLeader))
	}
	return nil
}
