package kafka

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

// loseAcks makes the broker store each record and disconnect before it answers, until stop is called.
func loseAcks(cluster *kafkatest.Cluster) (stop func()) {
	var stopped atomic.Bool
	cluster.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		if !stopped.Load() {
			cluster.Disconnect()
		}
		return nil, nil, false
	})
	return func() { stopped.Store(true) }
}

func countProduces(cluster *kafkatest.Cluster) *kfake.FaultHandle {
	return cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
}

func TestOutageMultipliesNothing(t *testing.T) {
	t.Parallel()

	// Each function begins an outage. It returns how to wait for the first record's fate, and how to end the outage.
	outages := map[string]func(*testing.T, *kafkatest.Cluster) (await, end func()){
		"the broker is stopped": func(_ *testing.T, c *kafkatest.Cluster) (await, end func()) {
			c.Stop()
			return func() {}, c.Restart
		},
		"the broker hangs": func(t *testing.T, c *kafkatest.Cluster) (await, end func()) {
			arrived, release := hold(t, c)
			return func() { receive(t, arrived) }, release
		},
		"acknowledgements are lost": func(t *testing.T, c *kafkatest.Cluster) (await, end func()) {
			produces := countProduces(c)
			return func() { require.NoError(t, produces.Wait(testContext(t), 1)) }, loseAcks(c)
		},
		"the leader stores records but its replicas do not": func(t *testing.T, c *kafkatest.Cluster) (await, end func()) {
			fault := refuse(c, kerr.NotEnoughReplicasAfterAppend)
			return func() { require.NoError(t, fault.Wait(testContext(t), 1)) }, fault.Remove
		},
	}

	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, p, first := startOrders(t)
			events := make([]notifyq.Event, 20)
			for i := range events {
				events[i] = newEvent("orders")
			}

			await, end := begin(t, cluster)
			for range 6 {
				var attempts []*attempt
				for _, e := range events {
					attempts = append(attempts, start(t, p, e))
				}

				await()
				for _, a := range attempts {
					timeOut(t, a)
				}
			}

			end()
			for _, e := range events {
				retry(t, p, e)
			}
			requireStored(t, cluster.Records("orders"), append(events, first)...)
		})
	}
}

func TestAcknowledgementBetweenAttemptsIsRemembered(t *testing.T) {
	t.Parallel()
	cluster, p, first := startOrders(t)
	arrived, release := hold(t, cluster)

	e := newEvent("orders")
	a := start(t, p, e)
	receive(t, arrived)
	timeOut(t, a)
	release()
	receive(t, a.delivery.done)

	require.NoError(t, publish(t, p, e))
	requireStored(t, cluster.Records("orders"), first, e)
	require.Empty(t, p.buffer.deliveries)
}

func TestWithdrawnRecordDoesNotFailItsNeighbour(t *testing.T) {
	t.Parallel()
	cluster, p, first := startOrders(t)
	fault := refuse(cluster, kerr.NotEnoughReplicas)

	withdrawn := start(t, p, newEvent("orders"))
	e := newEvent("orders")
	neighbour := start(t, p, e)
	timeOut(t, withdrawn)
	receive(t, withdrawn.delivery.done)

	fault.Remove()
	require.NoError(t, neighbour.Wait(testContext(t)))
	requireStored(t, cluster.Records("orders"), first, e)
}

// If the next record reused the sequence number of a stored one, the broker would acknowledge it without storing it.
func TestRecordAfterAFailedOneIsNotTakenForItsDuplicate(t *testing.T) {
	t.Parallel()
	cluster, p, first := startOrders(t)

	var requests int
	cluster.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		requests++
		switch requests {
		case 1:
			cluster.Disconnect()
		case 2:
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed})
		}
		return nil, nil, false
	})

	failed := newEvent("orders")
	require.ErrorContains(t, publish(t, p, failed), "is forbidden")

	next := newEvent("orders")
	require.NoError(t, publish(t, p, next))
	requireStored(t, cluster.Records("orders"), first, failed, next)
}

func TestRecordWithoutAnAttemptIsDropped(t *testing.T) {
	t.Parallel()
	cluster, p, first := startOrders(t)
	p.buffer.staleAfter = 0

	// The client cannot know whether these requests were stored.
	cut := make(chan struct{}, 1)
	broker := cluster.Cluster
	broker.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		broker.KeepControl()
		select {
		case cut <- struct{}{}:
		default:
		}
		return nil, io.EOF, true
	})

	stale := start(t, p, newEvent("orders"))
	receive(t, cut)
	e := newEvent("orders")
	neighbour := start(t, p, e)
	timeOut(t, stale)
	receive(t, stale.delivery.done)

	cluster.Restart()
	if neighbour.Wait(testContext(t)) != nil {
		retry(t, p, e)
	}
	requireStored(t, cluster.Records("orders"), first, e)
}

func TestOutageIsUnavailableAndLoggedOnce(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders", "invoices"))
	var log bytes.Buffer
	p := newPublisher(t, Config{URL: cluster.URL(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, publish(t, p, newEvent("orders")))

	cluster.Stop()
	requireUnknown(t, publish(t, p, newEvent("orders")))
	for _, err := range []error{publish(t, p, newEvent("orders")), publish(t, p, newEvent("invoices")), p.Ping(testContext(t))} {
		require.True(t, notifyq.IsUnavailable(err), err)
	}

	cluster.Restart()
	retry(t, p, newEvent("orders"))
	require.Equal(t, 1, strings.Count(log.String(), "msg=kafka.not_connected"), log.String())
	require.Equal(t, 2, strings.Count(log.String(), "msg=kafka.connected"), log.String())
}

func TestPartitionWithoutALeaderHoldsBackOnlyItsKeys(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(2, "orders"))
	fault := cluster.Fault(kfake.Fault{
		Keys:       []kmsg.Key{kmsg.Metadata},
		Partitions: []int32{0},
		Err:        kerr.LeaderNotAvailable,
		Count:      -1,
	})
	p := connect(t, cluster.URL())

	blocked := newEvent("orders")
	blocked.Key = "21" // partition 0
	err := publish(t, p, blocked)
	require.ErrorContains(t, err, `partition 0 of topic "orders" has no leader`)
	require.True(t, notifyq.IsNotSent(err))
	require.False(t, notifyq.IsUnavailable(err))

	free := newEvent("orders")
	free.Key = "abc" // partition 1
	keyless := newEvent("orders")
	keyless.Key = ""
	require.NoError(t, publish(t, p, free))
	require.NoError(t, publish(t, p, keyless))

	fault.Remove()
	retry(t, p, blocked)
	requireStored(t, cluster.Records("orders"), blocked, free, keyless)
}

func TestRecordFollowsANewLeader(t *testing.T) {
	t.Parallel()
	cluster, p, first := startOrders(t, kfake.NumBrokers(2))
	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 1-cluster.LeaderFor("orders", 0)))

	e := newEvent("orders")
	require.NoError(t, publish(t, p, e))
	requireStored(t, cluster.Records("orders"), first, e)
}

// listenSilently returns a port that completes connections, but never reads them.
func listenSilently(t *testing.T) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener
}

func TestSilentBrokerInTheURLIsPassedOver(t *testing.T) {
	t.Parallel()
	topics := []string{"a", "b", "c", "d"}
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, topics...))
	silent := listenSilently(t)
	p := connect(t, "kafka://"+silent.Addr().String()+","+cluster.Addrs()[0])

	for _, topic := range topics {
		require.NoError(t, publish(t, p, newEvent(topic)))
	}

	// Each further connection would have been a wait. The one made here marks the end.
	last, err := net.Dial("tcp", silent.Addr().String())
	require.NoError(t, err)
	defer last.Close()

	for connections := 0; ; connections++ {
		conn, err := silent.Accept()
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })

		if conn.RemoteAddr().String() == last.LocalAddr().String() {
			require.Equal(t, 1, connections)
			return
		}
	}
}

func TestPublisherFindsTheClusterAfterItsFirstAddressIsGone(t *testing.T) {
	t.Parallel()

	// The second cluster stands for the first one's brokers at new addresses.
	before := kafkatest.Start(t, kfake.SeedTopics(1, "orders"))
	after := kafkatest.Start(t, kfake.SeedTopics(1, "invoices"))
	after.Stop()
	p := connect(t, before.URL()+","+after.Addrs()[0])
	require.NoError(t, publish(t, p, newEvent("orders")))

	before.Stop()
	after.Restart()
	e := newEvent("invoices")
	retry(t, p, e)
	requireStored(t, after.Records("invoices"), e)
}

func TestStartEndsWithItsContextIfNoBrokerAnswers(t *testing.T) {
	t.Parallel()
	p := connect(t, "kafka://"+listenSilently(t).Addr().String())
	ctx, cancel := context.WithTimeout(t.Context(), hedgeAfter)
	defer cancel()

	_, err := p.Start(ctx, newEvent("orders"))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.True(t, notifyq.IsNotSent(err))
}

func TestUnreachableAdvertisedAddressIsNamed(t *testing.T) {
	t.Parallel()
	stopped := kafkatest.Start(t)
	stopped.Stop()
	address, err := net.ResolveTCPAddr("tcp", stopped.Addrs()[0])
	require.NoError(t, err)

	cluster := kafkatest.Start(t)
	cluster.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.MetadataResponse)
		response.Brokers = []kmsg.MetadataResponseBroker{{Host: address.IP.String(), Port: int32(address.Port)}}
		return response, nil, true
	})

	err = connect(t, cluster.URL()).Ping(testContext(t))
	require.ErrorContains(t, err, "advertised.listeners")
	require.True(t, notifyq.IsUnavailable(err))
}
