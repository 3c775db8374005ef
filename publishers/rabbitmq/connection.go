package rabbitmq

import (
	"context"
	"errors"
	"log/slog"
	"sync"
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
	lowDisk atomic.Bool // only for the log

	pool    *pool
	closing sync.WaitGroup // the idle channels that are being closed
}

func newConnection(client *amqp.Connection, s *socket) *connection {
	return &connection{
		client: client,
		socket: s,
		closed: client.NotifyClose(make(chan *amqp.Error, 1)),
		alarms: client.NotifyBlocked(make(chan amqp.Blocking, 4)),
		pool:   newPool(int(client.Config.ChannelMax)),
	}
}

// watch follows resource alarms and closes idle channels until the connection or ctx ends, and returns the cause.
func (c *connection) watch(ctx context.Context, log *slog.Logger) error {
	idleCheck := time.NewTicker(idleCheckInterval)
	defer idleCheck.Stop()

	for {
		select {
		case now := <-idleCheck.C:
			c.pool.closeIdle(now.Add(-idleTimeout), &c.closing)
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

// logLowDisk logs when LavinMQ begins and ceases to refuse messages. It announces no alarm.
func (c *connection) logLowDisk(outcome error, log *slog.Logger) {
	switch {
	case outcome == nil && c.lowDisk.CompareAndSwap(true, false):
		log.Info("rabbitmq.unblocked")
	case errors.Is(outcome, errLowDisk) && c.lowDisk.CompareAndSwap(false, true):
		log.Warn("rabbitmq.blocked", "error", errLowDisk)
	}
}

// close ends the connection and every call that waits on it, even if the broker does not respond.
func (c *connection) close() {
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	defer timer.Stop()

	_ = c.client.Close()
	_ = c.socket.Close()
	c.closing.Wait()
}

// acquire returns a channel for one message. Opening a new channel ignores ctx.
func (c *connection) acquire(ctx context.Context, topic string, deadline time.Time) (*channel, *slot, error) {
	s, err := c.pool.reserve(ctx, topic, deadline)
	if err != nil {
		if c.blocked.Load() {
			err = notifyq.Unavailable(errBlocked)
		}
		return nil, nil, err
	}

	if ch := c.pool.takeIdle(); ch != nil {
		return ch, s, nil
	}

	ch, err := openChannel(c.client)
	if err != nil {
		c.pool.release(s, false)
		return nil, nil, notifyq.Unavailable(errDisconnected)
	}
	return ch, s, nil
}

func (c *connection) release(ch *channel, s *slot, outcome error) {
	if ch.reclaimed != nil {
		defer close(ch.reclaimed)
	} else {
		c.pool.putIdle(ch)
	}

	answered := outcome == nil || notifyq.IsRejected(outcome) || errors.Is(outcome, errLowDisk)
	c.pool.release(s, answered)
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
