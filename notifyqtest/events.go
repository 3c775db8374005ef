package notifyqtest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/notifyq/notifyq"
)

// Publisher is a fake notifyq.Publisher that records events in order and by default accepts them. The zero value is
// ready to use, and it is safe for concurrent use.
type Publisher struct {
	// Answer optionally returns the result of each publish attempt. Set it before the first event is published.
	Answer func(notifyq.Event) error

	mu     sync.Mutex
	events []notifyq.Event
}

// Start implements notifyq.Publisher.
func (p *Publisher) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	e.Body = bytes.Clone(e.Body)
	e.Headers = maps.Clone(e.Headers)

	p.mu.Lock()
	defer p.mu.Unlock()

	p.events = append(p.events, e)
	return pendingResult{publisher: p, event: e}, nil
}

type pendingResult struct {
	publisher *Publisher
	event     notifyq.Event
}

func (r pendingResult) Wait(context.Context) error {
	if r.publisher.Answer == nil {
		return nil
	}
	return r.publisher.Answer(r.event)
}

// Events returns a copy of the recorded events, including failed attempts.
func (p *Publisher) Events() []notifyq.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.events)
}

// Of returns the recorded events with the given topic.
func (p *Publisher) Of(topic string) []notifyq.Event {
	return slices.DeleteFunc(p.Events(), func(e notifyq.Event) bool { return e.Topic != topic })
}
