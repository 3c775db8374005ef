package kafka

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

// gate is a broker's listener. While it is locked, the broker accepts connections but receives nothing.
type gate struct {
	net.Listener
	sync.RWMutex
}

func (g *gate) Accept() (net.Conn, error) {
	conn, err := g.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return gatedConn{Conn: conn, gate: g}, nil
}

// silence locks the gate until end is called, or the test ends.
func (g *gate) silence(t *testing.T) (end func()) {
	g.Lock()
	end = sync.OnceFunc(g.Unlock)
	t.Cleanup(end)
	return end
}

type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.RLock()
	defer c.gate.RUnlock()
	return n, err
}

// startGated returns two brokers, and the gate of broker 1. Broker 0 leads the topics.
func startGated(t *testing.T, topics ...string) (*kfake.Cluster, *gate) {
	var last *gate
	listen := func(network, _ string) (net.Listener, error) {
		listener, err := net.Listen(network, "127.0.0.1:0")
		last = &gate{Listener: listener}
		return last, err
	}

	cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, topics...), kfake.ListenFn(listen))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)

	for _, topic := range topics {
		require.NoError(t, cluster.MoveTopicPartition(topic, 0, 0))
	}
	return cluster, last
}

func TestNothingWaitsForASilentBroker(t *testing.T) {
	t.Parallel()
	cluster, second := startGated(t, "orders", "a", "b", "c")
	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 1))

	p := connect(t, "kafka://"+cluster.ListenAddrs()[0])
	p.settings.requestTimeout = 10 * time.Minute // so that a wait for this broker fails the test
	before := newEvent("orders")
	require.NoError(t, publish(t, p, before))

	// The silent broker still leads a partition, which gets a new leader only after the record was sent.
	end := second.silence(t)
	during := newEvent("orders")
	waiting := start(t, p, during)
	for _, topic := range []string{"a", "b", "c"} {
		require.NoError(t, publish(t, p, newEvent(topic)))
	}

	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 0))
	require.NoError(t, waiting.Wait(testContext(t)))

	end()
	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 1))
	after := newEvent("orders")
	require.NoError(t, publish(t, p, after))

	requireStored(t, kafkatest.Records(t, "orders", kgo.SeedBrokers(cluster.ListenAddrs()...)), before, during, after)
}
