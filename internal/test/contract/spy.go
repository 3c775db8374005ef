package contract

import (
	"context"
	"errors"
	"sync"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// spy stands between the relays and the publisher. It lets a check observe attempts and end them, instead of racing a timer.
type spy struct {
	publisher notifyq.Publisher
	held      sync.RWMutex // locked while acknowledgements are held back

	mu           sync.Mutex
	cancels      []context.CancelCauseFunc
	started      map[uuid.UUID]bool
	acknowledged map[uuid.UUID]int
	failing      map[uuid.UUID]bool
}

func newSpy(publisher notifyq.Publisher) *spy {
	return &spy{
		publisher:    publisher,
		started:      map[uuid.UUID]bool{},
		acknowledged: map[uuid.UUID]int{},
		failing:      map[uuid.UUID]bool{},
	}
}

// asPublisher keeps the publisher's endpoints, because the relay treats those differently.
func (s *spy) asPublisher() notifyq.Publisher {
	send := notifyq.PublisherFunc(s.send)
	if p, ok := s.publisher.(notifyq.EndpointPublisher); ok {
		return endpointSpy{PublisherFunc: send, publisher: p}
	}
	return send
}

type endpointSpy struct {
	notifyq.PublisherFunc
	publisher notifyq.EndpointPublisher
}

func (s endpointSpy) Endpoint(e notifyq.Event) notifyq.Endpoint { return s.publisher.Endpoint(e) }

func (s *spy) send(ctx context.Context, e notifyq.Event) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s.mu.Lock()
	s.cancels = append(s.cancels, cancel)
	fails := s.failing[e.ID]
	delete(s.failing, e.ID)
	s.mu.Unlock()
	if fails {
		return notifyq.NotSent(errors.New("injected failure"))
	}

	pending, err := s.publisher.Start(ctx, e)
	if err != nil {
		return err
	}

	s.mu.Lock()
	s.started[e.ID] = true
	s.mu.Unlock()

	if err := pending.Wait(ctx); err != nil {
		return err
	}

	s.mu.Lock()
	s.acknowledged[e.ID]++
	s.mu.Unlock()

	s.held.RLock()
	defer s.held.RUnlock()
	return nil
}

func (s *spy) hasStarted(id uuid.UUID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started[id]
}

func (s *spy) acknowledgements(id uuid.UUID) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acknowledged[id]
}

// failOnce makes the event's next attempt fail before it reaches the publisher.
func (s *spy) failOnce(id uuid.UUID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failing[id] = true
}

// timeOutAttempts ends the contexts of the attempts in flight.
func (s *spy) timeOutAttempts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cancel := range s.cancels {
		cancel(context.DeadlineExceeded)
	}
}

// holdAcknowledgements keeps the relays from seeing acknowledgements until release is called.
func (s *spy) holdAcknowledgements() (release func()) {
	s.held.Lock()
	return sync.OnceFunc(s.held.Unlock)
}
