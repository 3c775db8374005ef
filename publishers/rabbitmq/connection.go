package rabbitmq

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
)

const closeTimeout = time.Second

var (
	errDisconnected = errors.New("rabbitmq: the connection was lost")
	errBlocked      = errors.New("rabbitmq: a resource alarm blocks publishing; free memory or disk space on the broker")
	errChannelLimit = errors.New("rabbitmq: the broker refused another channel; set channel_max below its limit for the user or node")
)

// connection is a connection to the broker with a pool of channels.
type connection struct {
	client *amqp.Connection
	socket *socket

	closed  chan *amqp.Error
	alarms  chan amqp.Blocking
	blocked atomic.Bool

	inUse     chan struct{} // a semaphore for the channels
	idle      chan *channel
	reclaim   chan struct{} // asks an attempt that has timed out to give up its channel
	requested atomic.Int64  // how many channels the broker was asked to open
}

func newConnection(client *amqp.Connection, s *socket) *connection {
	return &connection{
		client:  client,
		socket:  s,
		closed:  client.NotifyClose(make(chan *amqp.Error, 1)),
		alarms:  client.NotifyBlocked(make(chan amqp.Blocking, 4)),
		inUse:   make(chan struct{}, client.Config.ChannelMax),
		idle:    make(chan *channel, client.Config.ChannelMax),
		reclaim: make(chan struct{}),
	}
}

// watch follows resource alarms until the connection or ctx ends, and returns the cause.
func (c *connection) watch(ctx context.Context, log *slog.Logger) error {
	for {
		select {
		case <-ctx.Done():
			return errClosed
		case reply := <-c.closed:
			if reply != nil && reply.Code == amqp.NotAllowed {
				return errChannelLimit
			}
			return errDisconnected
		case alarm := <-c.alarms:
			if c.blocked.Swap(alarm.Active) == alarm.Active || c.client.IsClosed() {
				continue
			}

			if alarm.Active {
				log.Warn("rabbitmq.blocked", "error", errBlocked)
			} else {
				log.Info("rabbitmq.unblocked")
			}
		}
	}
}

// fewerChannels returns the next limit to try after errChannelLimit. The broker does not announce the limit of a user or node.
func (c *connection) fewerChannels() int {
	refused := min(c.requested.Load(), int64(cap(c.inUse)))
	return max(1, int(refused/2))
}

// close ends the connection and every call that waits on it, even if the broker does not respond.
func (c *connection) close() {
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	defer timer.Stop()

	_ = c.client.Close()
	_ = c.socket.Close()
}

// acquire returns a channel for one message. Opening a new channel ignores ctx.
func (c *connection) acquire(ctx context.Context) (*channel, error) {
	if err := c.reserve(ctx); err != nil {
		return nil, err
	}

	if ch := c.takeIdle(); ch != nil {
		return ch, nil
	}

	c.requested.Add(1)
	ch, err := openChannel(c.client)
	if err != nil {
		<-c.inUse
		return nil, notifyq.Unavailable(errDisconnected)
	}
	return ch, nil
}

// takeIdle returns an open channel from the pool, or nil.
func (c *connection) takeIdle() *channel {
	for {
		select {
		case ch := <-c.idle:
			if !ch.client.IsClosed() {
				return ch
			}
		default:
			return nil
		}
	}
}

// reserve waits until a channel may be used. If all are taken, it reclaims one, or a queue that never confirms could keep them all.
func (c *connection) reserve(ctx context.Context) error {
	select {
	case c.inUse <- struct{}{}:
		return nil
	default:
	}

	reclaim := c.reclaim
	for {
		select {
		case c.inUse <- struct{}{}:
			return nil
		case reclaim <- struct{}{}:
			reclaim = nil
		case <-ctx.Done():
			return notSent(ctx)
		}
	}
}

func (c *connection) release(ch *channel) {
	if !ch.client.IsClosed() {
		c.idle <- ch
	}
	<-c.inUse
}

func (c *connection) checkExchange(name string) error {
	ch, err := c.client.Channel()
	if err != nil {
		return notifyq.Unavailable(errDisconnected)
	}

	err = ch.ExchangeDeclarePassive(name, amqp.ExchangeTopic, true, false, false, false, nil) // only the name is compared
	if err == nil {
		return nil
	}

	switch replyCode(err) {
	case amqp.NotFound:
		return errNoExchange
	case amqp.AccessRefused: // some versions require the configure permission, which publishing does not need
		return nil
	default:
		return notifyq.Unavailable(errDisconnected)
	}
}
