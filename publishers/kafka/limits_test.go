package kafka

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

// limitRequests disconnects a client whose request exceeds limit, as Event Hubs does. That also fails the test and ends the limit,
// because the client would resend forever.
func limitRequests(t *testing.T, cluster *kafkatest.Cluster, limit int) {
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		size := requestSize(r)
		if size <= limit {
			return nil, nil, false
		}

		t.Errorf("a request has %d bytes, and the limit is %d", size, limit)
		return nil, errors.New("disconnect"), true
	})
}

func requestSize(r kmsg.Request) int {
	return len(kmsg.NewRequestFormatter(kmsg.FormatterClientID("notifyq")).AppendRequest(nil, r, 0))
}

// connectAs returns a publisher that has the settings of url, but connects only to cluster.
func connectAs(t *testing.T, url string, cluster *kafkatest.Cluster) *Publisher {
	p := connect(t, url)
	p.settings.brokers = cluster.Addrs()
	p.cluster.answered = cluster.Addrs()[0]
	return p
}

func eventOfSize(topic string, size int) notifyq.Event {
	e := newEvent(topic)
	e.Body = make([]byte, size)
	return e
}

// publishBacklog buffers 1,000 events of 5 KB before the broker acknowledges any.
func publishBacklog(t *testing.T, p *Publisher, cluster *kafkatest.Cluster) {
	ready := make(chan struct{})
	cluster.ControlKey(kmsg.InitProducerID.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.SleepControl(func() { <-ready })
		return nil, nil, false
	})

	var events []notifyq.Event
	var attempts []*attempt
	for i := range 1000 {
		e := eventOfSize("orders", 5000)
		e.Key = fmt.Sprint(i)
		events = append(events, e)
		attempts = append(attempts, start(t, p, e))
	}

	close(ready)
	for _, a := range attempts {
		require.NoError(t, a.Wait(testContext(t)))
	}
	requireStored(t, cluster.Records("orders"), events...)
}

func TestBacklogFitsTheLimitOfARequest(t *testing.T) {
	t.Parallel()
	for url, limit := range map[string]int{
		"kafka://shop.servicebus.windows.net:9093":       1_046_528,
		"kafka://endpoint.test?max_message_bytes=262144": 262_144 + 512,
	} {
		cluster := kafkatest.Start(t, kfake.SeedTopics(8, "orders"))
		limitRequests(t, cluster, limit)
		publishBacklog(t, connectAs(t, url, cluster), cluster)
	}
}

func TestURLChoosesTheLimitOfARequest(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]int32{
		"kafkas://a.ServiceBus.Windows.NET.:9093":                     1_046_528,
		"kafkas://a.privatelink.servicebus.windows.net":               1_046_528,
		"kafkas://a,b.servicebus.usgovcloudapi.net":                   1_046_528,
		"kafkas://a.servicebus.chinacloudapi.cn":                      1_046_528,
		"kafkas://$ConnectionString:p@a?sasl_mechanism=plain":         1_046_528,
		"kafkas://a?max_message_bytes=1046528":                        1_046_528,
		"kafkas://a.servicebus.windows.net?max_message_bytes=1048576": 1_046_528,
		"kafkas://a.servicebus.windows.net?max_message_bytes=2000000": 2_000_512,
		"kafkas://a.servicebus.windows.net?max_message_bytes=200000":  200_512,
		"kafkas://a.servicebus.windows.net.example.test":              100 << 20,
	} {
		s, err := Config{URL: url}.parse()
		require.NoError(t, err)
		require.Equal(t, want, s.limits.requestBytes, url)
	}
}

func TestOtherBrokersGetSeveralBatchesInARequest(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(8, "orders"))
	var largest atomic.Int64
	cluster.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		largest.Store(max(largest.Load(), int64(requestSize(r))))
		return nil, nil, false
	})

	publishBacklog(t, connect(t, cluster.URL()), cluster)
	require.Greater(t, largest.Load(), int64(2<<20))
}

func TestEventTooLargeForEventHubsFailsAlone(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders"))
	limitRequests(t, cluster, 1_046_528)
	p := connectAs(t, "kafka://shop.servicebus.windows.net:9093", cluster)

	events := []notifyq.Event{eventOfSize("orders", 1_046_400), eventOfSize("orders", 1_046_200), newEvent("orders")}
	errs := publishAll(t, p, events)

	require.True(t, notifyq.IsPermanent(errs[0]), errs[0])
	require.ErrorContains(t, errs[0], "too large for Event Hubs; make it smaller")
	require.NoError(t, errors.Join(errs[1:]...))
	requireStored(t, cluster.Records("orders"), events[1:]...)
}

// The sizes are the largest that fit without the tenant and the time.
func TestLargestEventIsPublishedWithoutTenantAndTime(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name       string
		params     string
		topicLimit string
		size       int
	}{
		{"the default limit", "", "2000000", 1_048_588 - 163},
		{"the URL's limit", "?max_message_bytes=100000", "2000000", 100_000 - 163},
		{"the topic's limit", "", "100000", 100_000 - 162},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			cluster := kafkatest.Start(t)
			require.NoError(t, cluster.CreateTopic("orders", 1, map[string]string{"max.message.bytes": c.topicLimit}))
			p := connect(t, cluster.URL()+c.params)
			first := newEvent("orders")
			require.NoError(t, publish(t, p, first))

			events := []notifyq.Event{eventOfSize("orders", c.size+1), eventOfSize("orders", c.size), newEvent("orders")}
			for i := range events {
				events[i].Tenant = "acme"
				events[i].CreatedAt = time.Now()
			}

			errs := publishAll(t, p, events)
			require.True(t, notifyq.IsPermanent(errs[0]), errs[0])
			require.NoError(t, errors.Join(errs[1:]...))

			records := cluster.Records("orders")[1:]
			requireStored(t, records, events[1:]...)
			for _, record := range records {
				require.Equal(t, len(record.Value) < c.size, kafkatest.Header(record, "Notifyq-Tenant") == "acme")
			}
		})
	}
}

func TestSmallLimitLeavesRoomForALongLogin(t *testing.T) {
	t.Parallel()
	token := strings.Repeat("x", 4000)
	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders"), kfake.EnableSASL(), kfake.Superuser("PLAIN", user, token))

	p := connect(t, loginURL(cluster, token, "plain")+"&max_message_bytes=1024")
	require.NoError(t, publish(t, p, newEvent("orders")))
}
