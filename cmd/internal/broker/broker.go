// Package broker opens the publisher that OUTBOX_BROKER_URL selects. Only notifyq-worker may import it, because it links the clients
// of all brokers.
package broker

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/publishers/rabbitmq"
)

// A broken topic fails thousands of events, so each topic is logged once in an interval.
const (
	logInterval     = time.Minute
	maxLoggedTopics = 20
)

type publisher interface {
	notifyq.Publisher
	Ping(ctx context.Context) error
	Close()
}

// Broker is a publisher that logs why events fail. A relay does not, because it cannot know that a publisher's errors are free of
// secrets and personal data.
type Broker struct {
	*rotating
	registration.Slot // the publisher's, by which Health tells brokers apart

	log *slog.Logger

	mu          sync.Mutex
	logged      map[string]bool // by topic
	loggedSince time.Time
}

// Open fails for an invalid URL, but not for a broker that is down. Its error states a rule, and omits the URL. SQS and SNS
// use transport, unless it is nil.
func Open(url string, transport http.RoundTripper, log *slog.Logger) (*Broker, error) {
	p, err := open(url, transport, log)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return nil, errors.New(invalid.Rule)
	}
	if err != nil {
		return nil, err
	}

	return &Broker{rotating: newRotating(p, url, transport, log), Slot: destinationOf(p), log: log}, nil
}

func destinationOf(p notifyq.Publisher) registration.Slot {
	registered := registration.Of(p)
	if len(registered) == 0 {
		return registration.Slot{}
	}
	return registration.NewSlot(func() registration.Setting { return registered[0] })
}

func open(url string, transport http.RoundTripper, log *slog.Logger) (publisher, error) {
	switch settings.BrokerOf(url) {
	case settings.BrokerNATS:
		return openNATS(url, log)
	case settings.BrokerKafka:
		return openKafka(url, log)
	case settings.BrokerRabbitMQ:
		return rabbitmq.New(rabbitmq.Config{URL: url, Logger: log})
	case settings.BrokerAWS:
		return openAWS(url, transport, log)
	default:
		return nil, errors.New("has an unknown scheme")
	}
}

// Start implements notifyq.Publisher.
func (b *Broker) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	sent, err := b.rotating.Start(ctx, e)
	if err != nil {
		b.logFailure(ctx, e.Topic, err)
		return nil, err
	}
	return pending{sent: sent, broker: b, topic: e.Topic}, nil
}

type pending struct {
	sent   notifyq.Pending
	broker *Broker
	topic  string
}

func (p pending) Wait(ctx context.Context) error {
	err := p.sent.Wait(ctx)
	if err != nil {
		p.broker.logFailure(ctx, p.topic, err)
	}
	return err
}

// logFailure omits outages, which the publishers log themselves, and attempts that a shutdown cancelled.
func (b *Broker) logFailure(ctx context.Context, topic string, err error) {
	if notifyq.IsUnavailable(err) || errors.Is(ctx.Err(), context.Canceled) {
		return
	}

	if b.shouldLog(topic, time.Now()) {
		b.log.WarnContext(ctx, "broker.publish_failed", "topic", topic, "error", err.Error())
	}
}

func (b *Broker) shouldLog(topic string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if now.Sub(b.loggedSince) >= logInterval {
		b.logged = map[string]bool{}
		b.loggedSince = now
	}
	if b.logged[topic] || len(b.logged) == maxLoggedTopics {
		return false
	}

	b.logged[topic] = true
	return true
}
