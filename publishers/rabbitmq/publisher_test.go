package rabbitmq

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestBrokersAnswerDecidesTheOutcome(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name      string
		answer    func(*fakeMessage)
		want      error
		permanent bool
	}{
		{"confirmed", (*fakeMessage).ack, nil, false},
		{"refused by a queue", (*fakeMessage).nack, errNacked, false},
		{"unroutable", (*fakeMessage).unroutable, errUnroutable, false},
		{"no exchange", func(m *fakeMessage) { m.closeChannel(amqp.NotFound) }, errNoExchange, false},
		{"forbidden", func(m *fakeMessage) { m.closeChannel(amqp.AccessRefused) }, errForbidden, false},
		{"oversized for RabbitMQ", failPrecondition("message size 9 is larger than configured max size 8"), errRefused, true},
		{"oversized for LavinMQ", failPrecondition("message size 9 larger than max size 8"), errRefused, true},
		{"another precondition", failPrecondition("try later"), errPrecondition, false},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			broker := newFake(t, maxChannels)
			p, _ := connect(t, broker.url)
			neighbour := start(t, p, newEvent("order.created"))
			unconfirmed := broker.next(t)

			pending := start(t, p, newEvent("order.paid"))
			c.answer(broker.next(t))
			err := wait(t, pending)
			require.ErrorIs(t, err, c.want)
			require.Equal(t, c.want != nil, notifyq.IsRejected(err))
			require.Equal(t, c.permanent, notifyq.IsPermanent(err))

			broker.ackAll(t)
			require.NoError(t, publish(t, p, newEvent("order.paid")))
			unconfirmed.ack()
			require.NoError(t, wait(t, neighbour))
		})
	}
}

func TestClosedConnectionBlamesNoEvent(t *testing.T) {
	t.Parallel()
	for _, code := range []uint16{amqp.ConnectionForced, amqp.AccessRefused, amqp.PreconditionFailed} {
		broker := newFake(t, maxChannels)
		p, _ := connect(t, broker.url)

		pending := start(t, p, newEvent("order.paid"))
		broker.next(t).closeConnection(code)
		requireUnknown(t, wait(t, pending))

		broker.ackAll(t)
		retryAll(t, p, newEvents(1))
	}
}

func TestRetryWaitsForTheEarlierAttempt(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, _ := connect(t, broker.url)
	e := newEvent("order.paid")

	first := start(t, p, e)
	message := broker.next(t)
	require.Contains(t, string(message.properties), e.ID.String())
	timeOut(t, first)
	timeOut(t, start(t, p, e))

	// Another event with the same ID is not a retry.
	other := e
	other.Body = []byte("other")
	pending := start(t, p, other)
	broker.next(t).nack()
	require.ErrorIs(t, wait(t, pending), errNacked)

	message.ack()
	require.NoError(t, publish(t, p, e))
	require.Empty(t, broker.received)

	// A confirmation is used once, so an event that is resent on purpose arrives again.
	pending = start(t, p, e)
	broker.next(t).ack()
	require.NoError(t, wait(t, pending))
}

func TestEventThatWasNeverWrittenIsUnavailable(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, _ := connect(t, broker.url+"&channel_max=1")
	written := start(t, p, newEvent("order.created"))
	message := broker.next(t)

	queued := start(t, p, newEvent("order.paid"))
	message.conn.Close()
	requireUnknown(t, wait(t, written))
	require.True(t, notifyq.IsUnavailable(wait(t, queued)))
}

func TestChannelThatClosedWhileIdleIsReplaced(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, log := connect(t, broker.url)
	pending := start(t, p, newEvent("order.created"))
	message := broker.next(t)
	message.ack()
	require.NoError(t, wait(t, pending))

	// The alarm shows that the client has read the frame before it.
	message.closeChannel(amqp.InternalError)
	message.conn.send(0, connectionBlocked, byte(0))
	awaitLog(t, log, "rabbitmq.blocked")
	message.conn.send(0, connectionUnblocked)
	awaitLog(t, log, "rabbitmq.unblocked")

	broker.ackAll(t)
	require.NoError(t, publish(t, p, newEvent("order.paid")))
}

func TestUnconfirmedEventsDoNotKeepEveryChannel(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, _ := connect(t, broker.url+"&channel_max=1")
	stuck := start(t, p, newEvent("stuck"))
	broker.next(t)
	timeOut(t, stuck)

	broker.ackAll(t)
	require.NoError(t, errors.Join(publishAll(t, p, newEvents(5))...))
}

func TestUnannouncedChannelLimitIsLearned(t *testing.T) {
	t.Parallel()
	broker := newFake(t, 4)
	p, log := connect(t, broker.url)
	for _, e := range newEvents(5) {
		pending := start(t, p, e)
		defer func() { _ = wait(t, pending) }()
	}
	awaitLog(t, log, "set channel_max")
	eventually(t, func() bool { return strings.Count(log.String(), "rabbitmq.connected") == 2 })

	broker.ackAll(t)
	require.NoError(t, errors.Join(publishAll(t, p, newEvents(50))...))
}

func TestResourceAlarmPausesPublishing(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, log := connect(t, broker.url)
	pending := start(t, p, newEvent("order.created"))
	message := broker.next(t)

	message.conn.send(0, connectionBlocked, byte(0))
	awaitLog(t, log, "rabbitmq.blocked")
	err := publish(t, p, newEvent("order.paid"))
	require.ErrorIs(t, err, errBlocked)
	require.True(t, notifyq.IsUnavailable(err))

	message.conn.send(0, connectionUnblocked)
	message.ack()
	require.NoError(t, wait(t, pending))

	broker.ackAll(t)
	retryAll(t, p, newEvents(1))
}

func TestLowDiskPausesPublishing(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, log := connect(t, broker.url)
	e := newEvent("order.paid")

	for range 2 {
		pending := start(t, p, e)
		failPrecondition("Server low on disk space")(broker.next(t))
		err := wait(t, pending)
		require.ErrorContains(t, err, "free disk space")
		require.True(t, notifyq.IsUnavailable(err) && !notifyq.IsPermanent(err))
	}
	require.Equal(t, 1, strings.Count(log.String(), "free disk space"))

	broker.ackAll(t)
	require.NoError(t, publish(t, p, e))
	require.Contains(t, log.String(), "rabbitmq.unblocked")
}

func TestOptionalFieldsNeverRefuseAnEvent(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, _ := connect(t, broker.url)
	properties := func(correlationID string, padding int) string {
		e := newEvent("order.paid")
		e.Tenant = "acme"
		e.CreatedAt = time.Now()
		e.Headers = map[string]string{"correlation_id": correlationID, "a": strings.Repeat("a", padding)}

		pending := start(t, p, e)
		message := broker.next(t)
		message.ack()
		require.NoError(t, wait(t, pending))
		return string(message.properties)
	}

	id := strings.Repeat("7", maxNameBytes)
	require.Contains(t, properties(id, 0), "acme")
	require.Equal(t, 2, strings.Count(properties(id, 0), id))
	require.Equal(t, 1, strings.Count(properties(id+"7", 0), id))

	const mostPadding = 7765 // fills the frame
	for padding := mostPadding - 400; padding <= mostPadding; padding += 10 {
		require.Contains(t, properties(id, padding), id)
	}
	require.NotContains(t, properties(id, mostPadding), "acme")
}

func TestEventThatAMQPCannotCarryIsNotSent(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	broker.ackAll(t)
	p, log := connect(t, broker.url)
	long := strings.Repeat("a", maxNameBytes+1)

	refuse := func(topic string, headers map[string]string, want error) {
		e := newEvent(topic)
		e.Headers = headers
		err := publish(t, p, e)
		require.ErrorIs(t, err, want)
		require.True(t, notifyq.IsPermanent(err) && notifyq.IsNotSent(err))
	}
	refuse(long, nil, errTopicLength)
	refuse("a", map[string]string{long: "a"}, errHeaderLength)
	refuse("a", map[string]string{"content-type": long}, errHeaderLength)
	refuse("a", map[string]string{"a": strings.Repeat("a", fakeFrameBytes)}, errFrameLength)

	// The largest headers that are sent must fit, because the broker disconnects otherwise.
	e := newEvent(long[1:])
	for size := fakeFrameBytes; ; size-- {
		e.Headers = map[string]string{"a": strings.Repeat("a", size), "Content-Type": long[1:]}
		if err := publish(t, p, e); !errors.Is(err, errFrameLength) {
			require.NoError(t, err)
			break
		}
	}
	require.NotContains(t, log.String(), "not_connected")
}

func TestCloseEndsAttemptsOfASilentBroker(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	network := newProxy(t, broker.addr)
	p, _ := connect(t, urlOf(network.addr, "events"))
	pending := start(t, p, newEvent("order.paid"))
	broker.next(t)
	network.withhold()

	p.Close()
	requireUnknown(t, wait(t, pending))
	require.ErrorIs(t, publish(t, p, newEvent("order.paid")), errClosed)
	require.ErrorIs(t, p.Ping(t.Context()), errClosed)
}

func TestPingTellsAnOutageFromAMistake(t *testing.T) {
	t.Parallel()
	broker := newFake(t, maxChannels)
	hangsUp := listen(t, func(net.Conn) {})
	web := listen(t, func(conn net.Conn) {
		_, _ = io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
	})

	cases := []struct {
		url    string
		want   error
		outage bool
	}{
		{broker.url, nil, false},
		{strings.Replace(broker.url, "password", "wrong", 1), errLogin, false},
		{urlOf(hangsUp, "events"), errNoAMQP, true},
		{urlOf(web, "events"), errNoAMQP, true},
		{strings.Replace(urlOf(web, "events"), "amqp", "amqps", 1), errNoTLS, false},
	}
	for _, c := range cases {
		p, _ := connect(t, c.url)
		err := p.Ping(t.Context())
		require.ErrorIs(t, err, c.want)
		require.Equal(t, c.outage, notifyq.IsUnavailable(err))
	}
}
