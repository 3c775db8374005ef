package rabbitmq

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/contract"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
	"github.com/notifyq/notifyq/notifyqtest"
)

// relayConcurrency is the default of RelayConfig.Concurrency.
const relayConcurrency = 500

// copies counts the stored messages of each event.
func copies(t *testing.T, exchange *rabbittest.Exchange) map[uuid.UUID]int {
	counts := make(map[uuid.UUID]int)
	for _, message := range exchange.Messages(t) {
		counts[uuid.MustParse(message.MessageId)]++
	}
	return counts
}

func requireStoredOnce(t *testing.T, exchange *rabbittest.Exchange, events ...notifyq.Event) {
	t.Helper()
	want := make(map[uuid.UUID]int)
	for _, e := range events {
		want[e.ID] = 1
	}
	require.Equal(t, want, copies(t, exchange))
}

func setBound(t *testing.T, exchange *rabbittest.Exchange, topic string, bound bool) {
	exchange.Server.Do(t, func(ch *amqp.Channel) error {
		if bound {
			return ch.QueueBind(exchange.Name, topic, exchange.Name, false, nil)
		}
		return ch.QueueUnbind(exchange.Name, topic, exchange.Name, nil)
	})
}

// replaceQueue gives the exchange's queue other arguments.
func replaceQueue(t *testing.T, exchange *rabbittest.Exchange, arguments amqp.Table) {
	exchange.Server.Do(t, func(ch *amqp.Channel) error {
		if _, err := ch.QueueDelete(exchange.Name, false, false, false); err != nil {
			return err
		}
		_, err := ch.QueueDeclare(exchange.Name, true, false, false, false, arguments)
		return err
	})
	setBound(t, exchange, "#", true)
}

// harness rejects events by making them unroutable.
type harness struct {
	t         *testing.T
	exchange  *rabbittest.Exchange
	binding   string
	network   *proxy
	publisher *Publisher
}

func newHarness(t *testing.T) *harness {
	h := &harness{t: t, exchange: rabbittest.NewExchange(t), binding: "#"}
	h.network = newProxy(t, h.exchange.Server.Addr)
	h.publisher, _ = connect(t, urlOf(h.network.addr, h.exchange.Name))
	return h
}

func (h *harness) Publisher() notifyq.Publisher { return h.publisher }

func (h *harness) Behave(b notifyqtest.Behaviour) {
	setBound(h.t, h.exchange, h.binding, b != notifyqtest.Rejects)
	h.network.set(b == notifyqtest.Silent, b == notifyqtest.Away)
}

func (h *harness) Received() []notifyq.Event {
	var events []notifyq.Event
	for _, message := range h.exchange.Messages(h.t) {
		headers := make(map[string]string)
		for name, value := range message.Headers {
			headers[name] = value.(string)
		}

		events = append(events, notifyq.Event{
			ID:      uuid.MustParse(message.MessageId),
			Topic:   message.RoutingKey,
			Key:     headers[HeaderKey],
			Headers: headers,
			Body:    message.Body,
		})
	}
	return events
}

func TestSystemConformance(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	rabbittest.Shared(t)
	notifyqtest.TestPublisher(t, func(t *testing.T) notifyqtest.PublisherHarness { return newHarness(t) })
}

func TestSystemContract(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	rabbittest.Shared(t)
	contract.Run(t, func(t *testing.T) notifyqtest.PublisherHarness {
		h := newHarness(t)
		h.binding = contract.Topic
		setBound(t, h.exchange, "#", false)
		h.Behave(notifyqtest.Accepts)
		return h
	})
}

func TestSystemMessageHasTheEventsFields(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	exchange := rabbittest.NewExchange(t)
	p, _ := connect(t, exchange.URL())

	e := newEvent("order.paid")
	e.CreatedAt = time.Unix(1_800_000_000, 0)
	e.Headers = map[string]string{"content-type": "application/json", "traceparent": trace, "Empty": ""}
	e.Headers["content-encoding"] = "gzip"
	e.Headers["X-Correlation-ID"] = "request-7"
	e.Tenant = " müller "
	require.NoError(t, publish(t, p, e))
	require.NoError(t, publish(t, p, notifyq.Event{ID: uuid.New(), Topic: "bare", Body: []byte{0}}))

	messages := exchange.Messages(t)
	require.Len(t, messages, 2)
	require.Equal(t, amqp.Table{HeaderTopic: "bare"}, messages[1].Headers)
	require.Empty(t, messages[1].ContentType)

	message := messages[0]
	require.Equal(t, e.ID.String(), message.MessageId)
	require.Equal(t, e.Topic, message.RoutingKey)
	require.Equal(t, e.Body, message.Body)
	require.Equal(t, "application/json", message.ContentType)
	require.Equal(t, "gzip", message.ContentEncoding)
	require.Equal(t, "request-7", message.CorrelationId)
	require.Equal(t, amqp.Persistent, message.DeliveryMode)
	require.True(t, e.CreatedAt.Equal(message.Timestamp))
	require.Equal(t, amqp.Table{
		HeaderTopic:          "order.paid",
		HeaderKey:            "order-1",
		"content-type":       "application/json",
		"traceparent":        trace,
		"Empty":              "",
		"content-encoding":   "gzip",
		"X-Correlation-ID":   "request-7",
		"Notifyq-Tenant":     " müller ",
		"Notifyq-Created-At": "2027-01-15T08:00:00Z",
	}, message.Headers)
}

func TestSystemLogins(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	server := exchange.Server
	foreign := t.TempDir()
	require.NoError(t, rabbittest.WriteCertificates(foreign))

	// No other test can take this port while its one connection is open.
	held, err := net.Dial("tcp", listen(t, func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1)) }))
	require.NoError(t, err)
	t.Cleanup(func() { held.Close() })

	expand := strings.NewReplacer(
		"LOGIN", rabbittest.User+":"+rabbittest.Password,
		"PLAIN", server.Addr,
		"TLS", server.TLSAddr,
		"CLOSED", held.LocalAddr().String(),
		"EVENTS", "exchange="+exchange.Name,
		"FOREIGN_CA", "cacertfile="+filepath.Join(foreign, "ca.pem"),
		"FOREIGN_CERT", "certfile="+filepath.Join(foreign, "client.pem")+"&keyfile="+filepath.Join(foreign, "client.key"),
		"NO_USERS_CERT", strings.ReplaceAll("certfile="+server.CertFile+"&keyfile="+server.KeyFile, "client.", "server."),
		"CA", "cacertfile="+server.CAFile,
		"CERT", "certfile="+server.CertFile+"&keyfile="+server.KeyFile,
	).Replace

	cases := []struct{ name, url, remedy string }{
		{"password", "amqp://LOGIN@PLAIN?EVENTS", ""},
		{"password over TLS", "amqps://LOGIN@TLS?EVENTS&CA", ""},
		{"password and certificate", "amqps://LOGIN@TLS?EVENTS&CA&CERT", ""},
		{"server name", "amqps://LOGIN@TLS?EVENTS&CA&server_name_indication=broker.test", ""},
		{"certificate", "amqps://TLS?EVENTS&CA&CERT&auth_mechanism=external", ""},
		{"amqplain", "amqp://LOGIN@PLAIN?EVENTS&auth_mechanism=amqplain", ""},
		{"several mechanisms", "amqps://LOGIN@TLS?EVENTS&CA&CERT&auth_mechanism=external&auth_mechanism=plain", ""},
		{"standard parameters", "amqps://LOGIN@TLS?EVENTS&CA&verify=verify_peer&heartbeat=60&channel_max=65535", ""},
		{"zero values", "amqp://LOGIN@PLAIN?EVENTS&heartbeat=0&channel_max=0&frame_max=0&connection_timeout=0", ""},

		{"verify_none", "amqps://LOGIN@TLS?EVENTS&FOREIGN_CA&verify=verify_none", "set cacertfile"},
		{"wrong password", "amqp://LOGIN-2@PLAIN?EVENTS", "check the user and password"},
		{"wrong virtual host", "amqp://LOGIN@PLAIN/other?EVENTS", "check the URL's path"},
		{"wrong port", "amqp://LOGIN@CLOSED?EVENTS", "check the host and port"},
		{"TLS to the plain port", "amqps://LOGIN@PLAIN?EVENTS&CA", "use the broker's TLS port"},
		{"plain to the TLS port", "amqp://LOGIN@TLS?EVENTS", "the port matches the scheme"},
		{"wrong authority", "amqps://LOGIN@TLS?EVENTS&FOREIGN_CA", "set cacertfile"},
		{"wrong server name", "amqps://LOGIN@TLS?EVENTS&CA&server_name_indication=other.test", "server_name_indication"},
		{"untrusted certificate", "amqps://TLS?EVENTS&CA&FOREIGN_CERT&auth_mechanism=external", "a certificate that it trusts"},
		{"certificate of no user", "amqps://TLS?EVENTS&CA&NO_USERS_CERT&auth_mechanism=external", "certificate names a user"},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, log := connect(t, expand(c.url))
			e := newEvent("order.paid")
			pinged := p.Ping(t.Context())
			published := publish(t, p, e)
			if c.remedy == "" {
				require.NoError(t, errors.Join(pinged, published))
				require.Equal(t, 1, copies(t, exchange)[e.ID])
				return
			}

			require.ErrorContains(t, pinged, c.remedy)
			require.ErrorContains(t, published, c.remedy)
			require.Contains(t, log.String(), c.remedy)
			require.True(t, notifyq.IsUnavailable(published), "a wrong login must not use up an event's attempts")
			assertNoLogin(t, pinged.Error()+published.Error())
		})
	}
}

func TestSystemOversizedEventFailsAlone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	p, _ := connect(t, exchange.URL())
	events := newEvents(300)
	events[100].Body = make([]byte, rabbittest.MaxMessageBytes)
	events[150].Body = make([]byte, notifyq.MaxEventBodyBytes)

	errs := publishAll(t, p, events)
	require.ErrorContains(t, errs[150], "max_message_size")
	require.True(t, notifyq.IsPermanent(errs[150]))
	require.NoError(t, errors.Join(append(errs[:150], errs[151:]...)...))
	requireStoredOnce(t, exchange, append(events[:150], events[151:]...)...)
}

func TestSystemRejectedEventArrivesAfterTheRemedy(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	p, _ := connect(t, exchange.URL())
	e := newEvent("order.paid")
	requireRejected := func(want error) {
		t.Helper()
		err := publish(t, p, e)
		require.ErrorIs(t, err, want)
		require.True(t, notifyq.IsRejected(err))
		require.False(t, notifyq.IsPermanent(err))
	}

	exchange.Server.Do(t, func(ch *amqp.Channel) error { return ch.ExchangeDelete(exchange.Name, false, false) })
	require.ErrorIs(t, p.Ping(t.Context()), errNoExchange)
	requireRejected(errNoExchange)

	exchange.Server.Do(t, func(ch *amqp.Channel) error {
		return ch.ExchangeDeclare(exchange.Name, amqp.ExchangeFanout, true, false, false, false, nil)
	})
	require.NoError(t, p.Ping(t.Context()))
	requireRejected(errUnroutable)

	replaceQueue(t, exchange, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	requireRejected(errNacked)

	replaceQueue(t, exchange, nil)
	require.NoError(t, publish(t, p, e))
	requireStoredOnce(t, exchange, e)
}

func TestSystemForbiddenTopicFailsAlone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	exchange.Server.Do(t, func(ch *amqp.Channel) error { return ch.QueueBind(exchange.Name, "#", "amq.topic", false, nil) })
	limited := strings.NewReplacer(rabbittest.User, rabbittest.LimitedUser).Replace
	p, _ := connect(t, limited(urlOf(exchange.Server.Addr, "amq.topic")))
	require.NoError(t, p.Ping(t.Context()))

	events := newEvents(100)
	for i := range 50 {
		events[i].Topic = "allowed.order"
	}

	errs := publishAll(t, p, events)
	require.NoError(t, errors.Join(errs[:50]...))
	for _, err := range errs[50:] {
		require.ErrorIs(t, err, errForbidden)
		require.True(t, notifyq.IsRejected(err) && !notifyq.IsPermanent(err))
	}

	elsewhere, _ := connect(t, limited(exchange.URL()))
	require.ErrorIs(t, publish(t, elsewhere, newEvent("allowed.order")), errForbidden)
	requireStoredOnce(t, exchange, events[:50]...)
}

func TestSystemTimeoutsMultiplyNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	h := newHarness(t)
	events := newEvents(1)
	retryAll(t, h.publisher, events)

	// The one open channel carries this event. The others wait for channels, and must not be written after their timeouts.
	h.network.withhold()
	events = append(events, newEvents(100)...)
	first := start(t, h.publisher, events[1])
	eventually(t, func() bool { return len(h.Received()) == 2 })
	timeOut(t, first)
	for range 3 {
		for _, e := range events[1:] {
			timeOut(t, start(t, h.publisher, e))
		}
	}

	h.network.resume()
	retryAll(t, h.publisher, events[1:])
	requireStoredOnce(t, h.exchange, events...)
}

func TestSystemDefaultConcurrency(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, kind := range []string{amqp.QueueTypeClassic, amqp.QueueTypeQuorum} {
		for _, limit := range []string{"", "&channel_max=20"} {
			exchange := rabbittest.NewExchange(t)
			replaceQueue(t, exchange, amqp.Table{amqp.QueueTypeArg: kind})
			p, log := connect(t, exchange.URL()+limit)

			events := newEvents(2 * relayConcurrency)
			require.NoError(t, errors.Join(publishAll(t, p, events[:relayConcurrency])...))
			require.NoError(t, errors.Join(publishAll(t, p, events[relayConcurrency:])...))
			require.NotContains(t, log.String(), "not_connected")
			requireStoredOnce(t, exchange, events...)
			p.Close()
		}
	}
}

func TestSystemUsersChannelLimitIsLearned(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	exchange.Server.Control(t, "set_user_limits", rabbittest.FewChannelsUser, `{"max-channels": 20}`)
	p, log := connect(t, strings.Replace(exchange.URL(), rabbittest.User, rabbittest.FewChannelsUser, 1))

	events := newEvents(relayConcurrency)
	retryAll(t, p, events)
	require.Contains(t, log.String(), "set channel_max")
	require.Len(t, copies(t, exchange), len(events))
}

// This test is not parallel, because an alarm affects the whole server.
func TestSystemResourceAlarmMultipliesNothing(t *testing.T) {
	level.Slow(t)
	exchange := rabbittest.NewExchange(t)
	p, log := connect(t, exchange.URL())
	events := newEvents(200)
	retryAll(t, p, events[:100])

	exchange.Server.Control(t, "set_vm_memory_high_watermark", "absolute", "1")
	clearAlarm := sync.OnceFunc(func() { exchange.Server.Control(t, "set_vm_memory_high_watermark", "0.6") })
	defer clearAlarm()

	// The bodies fill the socket's buffers, so that writes block.
	var attempts []notifyq.Pending
	for i := 100; i < len(events); i++ {
		events[i].Body = make([]byte, 100<<10)
		if pending, err := p.Start(t.Context(), events[i]); err == nil {
			attempts = append(attempts, pending)
		}
	}
	awaitLog(t, log, "rabbitmq.blocked")
	require.ErrorIs(t, publish(t, p, newEvent("order.paid")), errBlocked)

	// The connection must outlast the time after which a silent one is dropped.
	time.Sleep((missedHeartbeats + 1) * defaultHeartbeat)
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	var unconfirmed []notifyq.Event
	for i, e := range events[100:] {
		if i >= len(attempts) || attempts[i].Wait(ended) != nil {
			unconfirmed = append(unconfirmed, e)
		}
	}
	require.NotEmpty(t, unconfirmed)

	clearAlarm()
	retryAll(t, p, unconfirmed)
	require.NotContains(t, log.String(), "not_connected")
	requireStoredOnce(t, exchange, events...)
}

// This test is not parallel, because it kills the server.
func TestSystemKilledBrokerLosesNothing(t *testing.T) {
	level.Slow(t)
	server := rabbittest.Shared(t)
	loads := []*load{newLoad(t, amqp.QueueTypeClassic), newLoad(t, amqp.QueueTypeQuorum)}

	// RabbitMQ saves a new quorum queue's name with a delay, and cannot recover the queue if it is killed before that.
	server.Control(t, "eval", "[ok = dets:sync(Table) || Table <- dets:all()].")

	for _, l := range loads {
		l.start(t)
	}
	server.Kill(t)

	during := newEvents(20)
	for _, l := range loads {
		l.senders.Wait()
		for range 3 {
			for _, err := range publishAll(t, l.publisher, during) {
				require.True(t, notifyq.IsUnavailable(err), "%v", err)
			}
		}
	}

	server.Start(t)
	for _, l := range loads {
		retryAll(t, l.publisher, append(l.interrupted, during...))

		stored := copies(t, l.exchange)
		for _, e := range append(l.confirmed, during...) {
			require.Equal(t, 1, stored[e.ID], l.queueType)
		}
		for _, e := range l.interrupted { // these may have been stored without a confirmation
			require.Contains(t, []int{1, 2}, stored[e.ID], l.queueType)
		}
	}
}

// load has senders that each publish until an event fails.
type load struct {
	queueType string
	exchange  *rabbittest.Exchange
	publisher *Publisher
	senders   sync.WaitGroup

	mu          sync.Mutex
	confirmed   []notifyq.Event
	interrupted []notifyq.Event
}

func newLoad(t *testing.T, queueType string) *load {
	l := &load{queueType: queueType, exchange: rabbittest.NewExchange(t)}
	replaceQueue(t, l.exchange, amqp.Table{amqp.QueueTypeArg: queueType})
	l.publisher, _ = connect(t, l.exchange.URL())
	return l
}

// start returns once the load is steady.
func (l *load) start(t *testing.T) {
	for range 20 {
		l.senders.Go(func() {
			for l.sendOne(t) {
			}
		})
	}

	eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.confirmed) >= 200
	})
}

func (l *load) sendOne(t *testing.T) bool {
	e := newEvent("order.paid")
	err := publish(t, l.publisher, e)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.interrupted = append(l.interrupted, e)
		return false
	}

	l.confirmed = append(l.confirmed, e)
	return true
}
