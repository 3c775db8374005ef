package aws

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/awstest"
)

func TestMessageHasTheEventsFields(t *testing.T) {
	t.Parallel()
	forEachService(t, func(t *testing.T, service string) {
		const awkward = " a+b&c=%41 <\"\\> \u007f\u0085\u2028\ud7ff\ue000\ufffd\U0010ffff\t\r\n"
		server := awstest.Start(t, "orders")
		p, _ := connect(t, server.URL(service, "events", "topic=order.*:orders"))

		e := newEvent()
		e.Key = "Grüße & 😀"
		e.Tenant = "dune"
		e.Body = []byte(awkward)
		e.CreatedAt = time.Date(2027, 1, 2, 4, 4, 5, 6000, time.FixedZone("", 3600))
		e.Headers = map[string]string{"ce.source": `a: "b"+c`, "AWSTrace": "1", "Empty": ""}
		require.NoError(t, publish(t, p, e))

		require.Equal(t, []awstest.Message{{
			Service: service,
			Target:  "orders",
			Body:    awkward,
			Attributes: map[string]string{
				"Notifyq-Id":         e.ID.String(),
				"Notifyq-Topic":      "order.paid",
				"Notifyq-Key":        e.Key,
				"Notifyq-Tenant":     "dune",
				"Notifyq-Created-At": "2027-01-02T03:04:05.000006Z",
				"ce.source":          `a: "b"+c`,
				"AWSTrace":           "1",
			},
		}}, server.Messages())
	})
}

func headers(count int) map[string]string {
	all := map[string]string{}
	for i := range count {
		all[fmt.Sprint("h", i)] = "canary"
	}
	return all
}

func TestEventThatAWSCannotCarryIsParkedUnsent(t *testing.T) {
	t.Parallel()
	named := func(name string) notifyq.Event { return notifyq.Event{Headers: map[string]string{name: "canary"}} }
	cases := map[string][]notifyq.Event{
		"add body=base64": {
			{Body: []byte("canary\x96\xff")},
			{Body: []byte("\x00")},
			{Body: []byte("\x1f")},
			{Body: []byte("\ufffe")},
			{Body: []byte("\uffff")},
			{Body: []byte("\xed\xa0\x80")},
		},
		"must not be empty":   {{Body: []byte{}}},
		"too large":           {{Body: bytes.Repeat([]byte("x"), notifyq.MaxEventBodyBytes)}},
		"topic, key, tenant":  {{Topic: "\uffff"}, {Key: "canary\ufffe"}, {Tenant: "\xff"}, {Headers: map[string]string{"a": "\x00"}}},
		"must not begin with": {named("AWS.SNS.SMS.SenderID"), named("aMaZoN.x"), named("notifyq-id")},
		"no dot at either":    {named(".a"), named("a."), named("a..b"), named("a b"), named(""), named(strings.Repeat("a", 257))},
		"need 11 attributes":  {{Topic: "t", Key: "k", Tenant: "dune", Headers: headers(7), CreatedAt: time.Now()}},
	}

	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, _ := connect(t, server.URL(service, "events"))
		for reason, events := range cases {
			for _, e := range events {
				e.ID = uuid.New()
				if e.Body == nil {
					e.Body = []byte("canary")
				}
				requireOutcome(t, publish(t, p, e), "parked", reason)
			}
		}

		requireOutcome(t, publish(t, p, notifyq.Event{Body: []byte("{}")}), "parked", "no ID")
		require.Zero(t, server.Connections())
	})
}

func TestOnlyTheTimeMakesRoom(t *testing.T) {
	t.Parallel()
	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events")
		p, _ := connect(t, server.URL(service, "events"))
		for _, count := range []int{5, 6} {
			e := newEvent()
			e.Tenant = "dune"
			e.CreatedAt = time.Now()
			e.Headers = headers(count)
			e.Headers["Empty"] = ""
			require.NoError(t, publish(t, p, e))
		}

		stored := server.Messages()
		assert.Len(t, stored[0].Attributes, 10)
		assert.Len(t, stored[1].Attributes, 10)
		assert.Contains(t, stored[0].Attributes, "Notifyq-Created-At")
		assert.NotContains(t, stored[1].Attributes, "Notifyq-Created-At")
	})
}

func TestSizeLimitIsExact(t *testing.T) {
	t.Parallel()
	const attributes = len("Notifyq-IdString") + 36 + len("Notifyq-TopicStringorder.paid") + len("Notifyq-KeyStringorder-1")
	for _, c := range []struct {
		service, params string
		serverLimit     int
		largest         int
	}{
		{"sqs", "body=text", 0, 1<<20 - attributes},
		{"sns", "body=text", 0, 256<<10 - attributes},
		{"sns", "max_message_bytes=300000", 300_000, 300_000 - attributes},
		{"sqs", "max_message_bytes=1024&body=base64", 1024, (1024 - attributes) / 4 * 3},
		{"sqs", "body=text", 2048, 2048 - attributes}, // only AWS knows these limits
		{"sns", "body=text", 2048, 2048 - attributes},
	} {
		server := awstest.Start(t)
		server.Create("events", c.serverLimit)
		p, _ := connect(t, server.URL(c.service, "events", c.params))

		e := newEvent()
		if c.serverLimit != 2048 {
			e.CreatedAt = time.Now()
		}
		e.Body = bytes.Repeat([]byte("<"), c.largest)
		require.NoError(t, publish(t, p, e), c)

		e.Body = append(e.Body, 'x')
		requireOutcome(t, publish(t, p, e), "parked", "too large")
		require.Len(t, server.Messages(), 1)
	}
}

func TestFIFOGroupsByTenantAndKeyAndDeduplicatesByID(t *testing.T) {
	t.Parallel()
	forEachService(t, func(t *testing.T, service string) {
		server := awstest.Start(t, "events.fifo")
		p, _ := connect(t, server.URL(service, "events.fifo"))

		groups := map[string]bool{}
		send := func(tenant, key string) (group string) {
			e := newEvent()
			e.Tenant = tenant
			e.Key = key
			for e.Attempt = 1; e.Attempt <= 2; e.Attempt++ {
				require.NoError(t, publish(t, p, e))
			}

			stored := server.Messages()
			require.Equal(t, e.ID.String(), stored[len(stored)-1].DeduplicationID)
			return stored[len(stored)-1].GroupID
		}

		pairs := [][2]string{{"ab", "c"}, {"a", "bc"}, {"", "abc"}, {"a:", "b"}, {"a", ":b"}, {"", strings.Repeat("ü ", 85)}, {"a", ""}, {"a", ""}}
		for _, pair := range pairs {
			groups[send(pair[0], pair[1])] = true
		}
		require.Len(t, groups, len(pairs))
		require.Len(t, server.Messages(), len(pairs))

		// Relays of two releases must agree on a key's group.
		require.Equal(t, "744931702c0ccc8206b265f934aba523cea2d969112daa8f14bed36454c6b749", send("ab", "c"))
	})
}

func TestOrderedEventsOnAStandardQueueGetOneWarningForEachTopic(t *testing.T) {
	t.Parallel()
	server := awstest.Start(t, "events", "orders.fifo")
	p, log := connect(t, server.URL("sqs", "events", "topic=order.*:orders.fifo"))
	for _, topic := range []string{"order.paid", "cart.filled", "cart.filled", "cart.emptied", "plain"} {
		e := newEvent()
		e.Topic = topic
		e.Ordered = topic != "plain"
		require.NoError(t, publish(t, p, e))
	}

	assert.Equal(t, 2, strings.Count(log.String(), "keeps no order"))
	assert.Regexp(t, `(?s)cart.filled.*cart.emptied`, log.String())
}
