package rabbitmq

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
)

// outbox is a schema with a running relay of the default concurrency.
type outbox struct {
	t      *testing.T
	db     *dbtest.DB
	client *notifyq.Client
	relay  *notifyq.Relay
}

func newOutbox(t *testing.T, url string, timeout time.Duration) *outbox {
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)

	p, _ := connect(t, url)
	relay, err := notifyq.NewRelay(db.Pool, notifyq.RelayConfig{
		Publisher:       p,
		Topics:          "*",
		Client:          client,
		Logger:          slog.New(slog.DiscardHandler),
		Timeout:         timeout,
		ShutdownTimeout: time.Millisecond,
	})
	require.NoError(t, err)

	var running sync.WaitGroup
	running.Go(func() { _ = relay.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return &outbox{t: t, db: db, client: client, relay: relay}
}

func (o *outbox) write(events ...notifyq.Event) {
	require.NoError(o.t, pgx.BeginFunc(o.t.Context(), o.db.Pool, func(tx pgx.Tx) error {
		_, err := o.client.PublishManyTx(o.t.Context(), tx, events)
		return err
	}))
	o.client.Wake()
}

func (o *outbox) count(condition string) (n int) {
	sql := `select count(*) from ` + o.db.Schema + `.outbox_events where ` + condition
	require.NoError(o.t, o.db.Pool.QueryRow(o.t.Context(), sql).Scan(&n))
	return n
}

func (o *outbox) awaitPublished(n int64) {
	eventually(o.t, func() bool { return o.relay.Stats().Published == n })
}

// silentEvents returns n events, with one topic after the other. ackUnlessSilent never confirms them.
func silentEvents(n, topics int) []notifyq.Event {
	events := make([]notifyq.Event, n)
	for i := range events {
		events[i] = newEvent(fmt.Sprint("silent.", i*topics/n))
	}
	return events
}

func ackUnlessSilent(m *fakeMessage) {
	if !strings.HasPrefix(m.topic, "silent.") {
		m.ack()
	}
}

func TestSystemSilentTopicsLeaveChannelsForOthers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for channels, topics := range map[int]int{20: 1, 50: 15, 100: 3} {
		t.Run(fmt.Sprint(channels), func(t *testing.T) {
			broker := newFake(t, channels)
			broker.answerAll(t, ackUnlessSilent)
			o := newOutbox(t, fmt.Sprint(broker.url, "&channel_max=", channels), time.Hour)

			o.write(silentEvents(300, topics)...)
			eventually(t, func() bool { return o.relay.Stats().Sending == 300 })

			o.write(newEvents(300)...)
			o.awaitPublished(300)
			require.Zero(t, o.relay.Stats().Failed)
			require.Zero(t, o.relay.Stats().Released)
		})
	}
}

func TestSystemSilentBacklogFailsAlone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	broker := newFake(t, 20)
	broker.answerAll(t, ackUnlessSilent)
	o := newOutbox(t, broker.url+"&channel_max=20", 8*time.Second)

	o.write(silentEvents(1000, 1)...)
	o.write(silentEvents(1000, 1)...)
	eventually(t, func() bool { return o.relay.Stats().Failed > relayConcurrency })

	o.write(newEvents(500)...)
	o.awaitPublished(500)
	require.Zero(t, o.count(`topic = 'order.paid' and failure_count > 0`))
}

// The channels need more than the timeout for the events that the relay starts at once.
func TestSystemWaitingForAChannelIsNoFailure(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	broker := newFake(t, 20)
	broker.answerAll(t, func(m *fakeMessage) { time.AfterFunc(400*time.Millisecond, m.ack) })
	o := newOutbox(t, broker.url+"&channel_max=20", 8*time.Second)

	events := newEvents(relayConcurrency)
	for i := 100; i < len(events); i++ {
		events[i].Topic = fmt.Sprint("order.", i/4)
	}

	o.write(events...)
	o.awaitPublished(relayConcurrency)
	require.Zero(t, o.relay.Stats().Failed)
}

func TestSystemIdleChannelsCloseUnderLightTraffic(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	broker := newFake(t, maxChannels)
	p, log := connect(t, broker.url)

	var backlog []*fakeMessage
	for _, e := range newEvents(50) {
		start(t, p, e)
		backlog = append(backlog, broker.next(t))
	}
	for _, message := range backlog {
		message.ack()
	}
	require.EqualValues(t, 50, broker.channels.Load())

	broker.ackAll(t)
	require.Eventually(t, func() bool {
		return publish(t, p, newEvent("order.paid")) == nil && broker.channels.Load() == 1
	}, 30*time.Second, 100*time.Millisecond)

	require.NoError(t, errors.Join(publishAll(t, p, newEvents(50))...))
	require.NotContains(t, log.String(), "not_connected")
}

func TestSystemCappedQueueUnblocksOrderedKeys(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	exchange := rabbittest.NewExchange(t)
	setBound(t, exchange, "#", false)
	setBound(t, exchange, "order.paid", true)
	o := newOutbox(t, exchange.URL(), patience)

	for i, first := range []string{"order.created", "order.created", "order.created", "order.imported"} {
		for _, topic := range []string{first, "order.paid"} {
			o.write(notifyq.Event{Topic: topic, Key: fmt.Sprint(i), Body: []byte("{}"), Ordered: true})
		}
	}
	eventually(t, func() bool { return o.relay.Stats().Failed >= 4 && o.count(`failure_count > 0`) == 4 })
	require.Equal(t, 4, o.count(`last_error like '%by name%x-max-length%'`))
	require.Empty(t, exchange.Messages(t))

	exchange.Server.Do(t, func(ch *amqp.Channel) error {
		queue, err := ch.QueueDeclare(exchange.Name+"-unwanted", true, false, false, false, amqp.Table{"x-max-length": 1})
		if err != nil {
			return err
		}
		return ch.QueueBind(queue.Name, "order.created", exchange.Name, false, nil)
	})
	o.awaitPublished(6)
	require.Len(t, exchange.Messages(t), 3)

	failed := o.relay.Stats().Failed
	eventually(t, func() bool { return o.relay.Stats().Failed > failed })
	require.Equal(t, 2, o.count(`key = '3' and published_at is null and parked_at is null`))
}
