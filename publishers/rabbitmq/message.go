package rabbitmq

import (
	"bytes"
	"errors"
	"hash/maphash"
	"strings"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
)

// Message headers. The event ID is sent in the message_id property.
const (
	HeaderTopic = "Notifyq-Topic"
	HeaderKey   = "Notifyq-Key" // absent if the event has no key
)

// Upper bounds for the encoding of a message's properties, which must fit into one frame.
const (
	frameOverheadBytes  = 128 // includes the names of our own headers
	headerOverheadBytes = 6
)

var (
	errTopicLength  = errors.New("rabbitmq: the topic must be at most 255 bytes")
	errHeaderLength = errors.New("rabbitmq: header names and the content type must be at most 255 bytes")
	errFrameLength  = errors.New("rabbitmq: the headers do not fit into one frame; raise the broker's frame_max")
)

// message is a copy of an event, because a blocked write can outlive Wait.
type message struct {
	id         identity
	exchange   string
	content    amqp.Publishing
	frameBytes int
}

// identity recognizes a retry. The ID is not enough, because callers can choose it and several schemas can share a publisher.
type identity struct {
	event    uuid.UUID
	topic    string
	key      string
	bodyHash uint64
}

func (p *Publisher) buildMessage(e notifyq.Event) (*message, error) {
	if len(e.Topic) > maxNameBytes {
		return nil, errTopicLength
	}

	msg := &message{
		id: identity{
			event:    e.ID,
			topic:    e.Topic,
			key:      e.Key,
			bodyHash: maphash.Bytes(p.seed, e.Body),
		},
		exchange: p.target.exchange,
		content: amqp.Publishing{
			MessageId:    e.ID.String(),
			Timestamp:    e.CreatedAt,
			DeliveryMode: amqp.Persistent,
			Headers:      make(amqp.Table, len(e.Headers)+2),
			Body:         bytes.Clone(e.Body),
		},
		frameBytes: frameOverheadBytes + len(e.Topic) + len(e.Key),
	}

	for name, value := range e.Headers {
		if strings.EqualFold(name, "Content-Type") {
			msg.content.ContentType = value
			msg.frameBytes += len(value)
		}
		if len(name) > maxNameBytes || len(msg.content.ContentType) > maxNameBytes {
			return nil, errHeaderLength
		}

		msg.content.Headers[name] = value
		msg.frameBytes += headerOverheadBytes + len(name) + len(value)
	}

	msg.content.Headers[HeaderTopic] = e.Topic
	if e.Key != "" {
		msg.content.Headers[HeaderKey] = e.Key
	}
	return msg, nil
}
