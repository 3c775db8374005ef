package rabbittest

import (
	"crypto/rand"
	"slices"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Exchange is a durable topic exchange. A durable queue of the same name is bound to it with "#".
type Exchange struct {
	Server *Server
	Name   string

	mu       sync.Mutex
	messages []amqp.Delivery
}

// NewExchange creates an exchange and its queue on the shared server.
func NewExchange(t testing.TB) *Exchange {
	t.Helper()
	e := &Exchange{Server: Shared(t), Name: "events-" + rand.Text()}

	e.Server.Do(t, func(ch *amqp.Channel) error {
		if err := ch.ExchangeDeclare(e.Name, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
			return err
		}
		if _, err := ch.QueueDeclare(e.Name, true, false, false, false, nil); err != nil {
			return err
		}
		return ch.QueueBind(e.Name, "#", e.Name, false, nil)
	})
	return e
}

// URL returns a publisher's URL, with User and Password and without TLS.
func (e *Exchange) URL() string { return e.Server.url() + "?exchange=" + e.Name }

// Messages returns every message that has reached the queue, in order. Messages that were read shortly before Server.Kill can
// appear again after it, with Redelivered set.
func (e *Exchange) Messages(t testing.TB) []amqp.Delivery {
	t.Helper()
	e.mu.Lock()
	defer e.mu.Unlock()

	e.Server.Do(t, func(ch *amqp.Channel) error {
		for {
			message, found, err := ch.Get(e.Name, true)
			if err != nil || !found {
				return err
			}
			e.messages = append(e.messages, message)
		}
	})
	return slices.Clone(e.messages)
}
