package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// staleAfter limits how late a record can arrive after its last attempt. It exceeds a relay's longest pause, 30 s.
	staleAfter = time.Minute

	// These limit the acknowledgements that arrived between two attempts. Forgetting one causes a duplicate.
	rememberFor   = 10 * time.Minute
	maxRemembered = 1 << 16
)

// buffer tracks the records that the clients hold, so that all attempts of an event share one. Otherwise, each attempt during an
// outage would add a copy.
type buffer struct {
	staleAfter time.Duration

	mu         sync.Mutex
	deliveries map[messageID]*delivery
}

// delivery is a record that was passed to a client.
type delivery struct {
	id       messageID
	bare     bool // the record has no optional headers
	producer *producer
	client   *kgo.Client
	withdraw context.CancelFunc // the client ignores this if the record may have been sent
	done     chan struct{}
	err      error // set before done is closed

	// buffer.mu guards these.
	attempts int
	expiry   *time.Timer // runs while no attempt waits
}

func newBuffer() *buffer {
	return &buffer{staleAfter: staleAfter, deliveries: map[messageID]*delivery{}}
}

// join returns the delivery of m, and starts one with p if there is none. The caller must call leave.
func (b *buffer) join(ctx context.Context, m *message, p *producer) (*delivery, error) {
	client, err := p.current()
	if err != nil {
		return nil, err
	}

	ctx, withdraw := context.WithCancel(context.WithoutCancel(ctx))
	fresh := &delivery{
		id:       m.messageID,
		bare:     m.optional == 0,
		producer: p,
		client:   client,
		withdraw: withdraw,
		done:     make(chan struct{}),
		attempts: 1,
	}

	d := b.findOrAdd(fresh)
	if d == fresh {
		client.TryProduce(ctx, m.record(), func(_ *kgo.Record, err error) { b.finish(d, err) })
	}
	return d, nil
}

func (b *buffer) findOrAdd(d *delivery) *delivery {
	b.mu.Lock()
	defer b.mu.Unlock()

	if earlier := b.deliveries[d.id]; earlier != nil {
		earlier.attempts++
		earlier.stopExpiry()
		return earlier
	}

	b.deliveries[d.id] = d
	return d
}

// leave ends an attempt's wait, and reports whether d has a result.
func (b *buffer) leave(d *delivery) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	d.attempts--
	if isClosed(d.done) {
		b.forget(d)
		return true
	}

	// Another relay may now publish this event and its successors, so the record should not be sent any more.
	if d.attempts == 0 {
		d.withdraw()
		d.expiry = time.AfterFunc(b.staleAfter, func() { d.producer.replace(d.client) })
	}
	return false
}

func (b *buffer) finish(d *delivery, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	d.err = err
	close(d.done)
	d.stopExpiry()

	isLateAck := err == nil && d.attempts == 0
	if !isLateAck || len(b.deliveries) > maxRemembered {
		b.forget(d)
		return
	}

	d.expiry = time.AfterFunc(rememberFor, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.forget(d)
	})
}

// forget requires b.mu.
func (b *buffer) forget(d *delivery) {
	if b.deliveries[d.id] == d {
		delete(b.deliveries, d.id)
	}
}

func (d *delivery) stopExpiry() {
	if d.expiry != nil {
		d.expiry.Stop()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
