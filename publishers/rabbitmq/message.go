package rabbitmq

import (
	"bytes"
	"errors"
	"hash/maphash"
	"strings"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

// Message headers. The event ID is sent in the message_id property.
const (
	HeaderTopic = "Notifyq-Topic"
	HeaderKey   = "Notifyq-Key" // absent if the event has no key
)

// Upper bounds for the encoding of a message's properties, which must fit into one frame.
const (
	frameOverheadBytes  = 128 // includes the names of HeaderTopic and HeaderKey
	headerOverheadBytes = 6
)

var (
	errTopicLength  = errors.New("rabbitmq: the topic must be at most 255 bytes")
	errHeaderLength = errors.New("rabbitmq: header names and the content type must be at most 255 bytes")
	errFrameLength  = errors.New("rabbitmq: the headers do not fit into one frame; raise the broker's frame_max")
)

// correlationHeaders are the usual names of a correlation ID, in order of preference.
var correlationHeaders = []string{"Correlation-Id", "Correlation_Id", "CorrelationId", "X-Correlation-Id"}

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
	tenant   string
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
			tenant:   e.Tenant,
			topic:    e.Topic,
			key:      e.Key,
			bodyHash: maphash.Bytes(p.seed, e.Body),
		},
		exchange: p.target.exchange,
		content: amqp.Publishing{
			MessageId:    e.ID.String(),
			Timestamp:    e.CreatedAt,
			DeliveryMode: amqp.Persistent,
			Headers:      make(amqp.Table, len(e.Headers)+4),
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

// addOptional adds the headers and properties that a message can do without, as far as they fit into the frame.
func (m *message) addOptional(e notifyq.Event, frameLimit int) {
	for name, value := range eventheader.Optional(e.Tenant, e.CreatedAt) {
		if !m.grow(headerOverheadBytes+len(name)+len(value), frameLimit) {
			break // a time without a tenant means that the event has none
		}
		m.content.Headers[name] = value
	}

	property := func(names ...string) string {
		for _, name := range names {
			value, _ := eventheader.Get(e.Headers, name)
			if value != "" && len(value) <= maxNameBytes && m.grow(1+len(value), frameLimit) {
				return value
			}
		}
		return ""
	}
	m.content.ContentEncoding = property("Content-Encoding")
	m.content.CorrelationId = property(correlationHeaders...)
}

// grow reserves n more bytes of the frame, if it has room.
func (m *message) grow(n, frameLimit int) bool {
	if m.frameBytes+n > frameLimit {
		return false
	}

	m.frameBytes += n
	return true
}
