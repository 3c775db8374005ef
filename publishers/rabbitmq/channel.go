package rabbitmq

import (
	"context"
	"errors"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
)

var (
	errUnroutable = errors.New("rabbitmq: no queue is bound to the topic; bind its consumer's queue to the exchange, " +
		"or bind each unwanted topic by name to a capped queue (x-max-length)")
	errNacked       = errors.New("rabbitmq: a queue refused the message; check whether it is full or unavailable")
	errNoExchange   = errors.New("rabbitmq: the exchange does not exist in the virtual host; create it, or correct the exchange parameter")
	errForbidden    = errors.New("rabbitmq: publishing is not permitted; give the user write permission for the exchange and the topic")
	errRefused      = errors.New("rabbitmq: the broker refused the message as too large; check its max_message_size")
	errLowDisk      = errors.New("rabbitmq: the broker is low on disk space and refuses messages; free disk space on the broker")
	errPrecondition = errors.New("rabbitmq: the broker refused the message with PRECONDITION_FAILED; check its log and its free disk space")
	errLost         = errors.New("rabbitmq: the channel or connection was closed before a confirmation")
)

// channel carries one message at a time. RabbitMQ answers an oversized or forbidden message by closing its channel, without
// identifying the message. Any others on that channel would fail too, although some of them were stored.
type channel struct {
	conn     *amqp.Connection
	client   *amqp.Channel
	returned chan amqp.Return
	closed   chan *amqp.Error

	idleSince time.Time
	reclaimed chan struct{} // see pool.reclaim
}

func openChannel(conn *amqp.Connection) (*channel, error) {
	client, err := conn.Channel()
	if err != nil {
		return nil, err
	}
	if err := client.Confirm(false); err != nil {
		return nil, err
	}

	return &channel{
		conn:     conn,
		client:   client,
		returned: client.NotifyReturn(make(chan amqp.Return, 1)),
		closed:   client.NotifyClose(make(chan *amqp.Error, 1)),
	}, nil
}

// publish sends a message and returns its outcome. After ctx has ended, it keeps waiting until the channel is reclaimed.
func (c *channel) publish(ctx context.Context, msg *message, reclaim <-chan chan struct{}) error {
	const mandatory = true // otherwise, the broker confirms and drops a message that no queue takes
	confirmation, err := c.client.PublishWithDeferredConfirm(msg.exchange, msg.id.topic, mandatory, false, msg.content)
	if err != nil {
		return errLost
	}
	msg.content = amqp.Publishing{} // the wait can be long

	select {
	case <-confirmation.Done():
	case <-ctx.Done():
	}

	select {
	case <-confirmation.Done():
	case c.reclaimed = <-reclaim:
		_ = c.client.Close()
	}

	return c.outcome(confirmation.Acked())
}

// outcome classifies a confirmation. The client reports a return or a closure before it completes the confirmation.
func (c *channel) outcome(acked bool) error {
	select {
	case _, ok := <-c.returned:
		if ok {
			return notifyq.Rejected(errUnroutable)
		}
	default:
	}

	if acked {
		return nil
	}
	if !c.client.IsClosed() {
		return notifyq.Rejected(errNacked)
	}

	// A connection's error reaches all of its channels, and says nothing about this message.
	reply := <-c.closed
	if reply == nil || c.conn.IsClosed() {
		return errLost
	}

	switch replyCode(reply) {
	case amqp.NotFound:
		return notifyq.Rejected(errNoExchange)
	case amqp.AccessRefused:
		return notifyq.Rejected(errForbidden)
	case amqp.PreconditionFailed:
		return preconditionError(reply.Reason)
	default:
		return errLost
	}
}

// preconditionError classifies the reply code 406, whose causes differ only in their text. An unknown cause may be temporary.
func preconditionError(reason string) error {
	reason = strings.ToLower(reason)
	switch {
	case strings.Contains(reason, "message size"):
		return notifyq.Permanent(notifyq.Rejected(errRefused))
	case strings.Contains(reason, "disk space"):
		return notifyq.Unavailable(errLowDisk)
	default:
		return notifyq.Rejected(errPrecondition)
	}
}
