package rabbitmq

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// A broker limits the channels of all its clients together, so an unused channel is closed after 15 to 20 s.
const (
	idleTimeout       = 15 * time.Second
	idleCheckInterval = 5 * time.Second
)

var (
	errBusy    = errors.New("rabbitmq: too many events are waiting for a channel; raise channel_max, or lower the relay's concurrency")
	errStalled = errors.New("rabbitmq: no confirmation arrived for earlier events; check whether the topic's queues are available")
)

// pool shares a connection's channels among topics, so that a queue that never confirms cannot take them all.
//
// With 20 channels, the first 10 go to any event. After that, a topic that has no channel gets one. It gets more only when the
// broker answers it, up to three quarters of what the other topics leave. A silent topic thus holds 10 channels, and a healthy
// topic beside it holds 8.
type pool struct {
	size    int
	reclaim chan chan struct{} // asks an attempt that has timed out to release its channel, and then to close the value

	mu      sync.Mutex
	used    int
	peak    int
	answers int64
	topics  map[string]*topicUsage
	waiting []*slot    // oldest first
	idle    []*channel // a stack, so that light traffic does not keep every channel open
}

type topicUsage struct {
	name    string
	slots   int // granted or waiting
	used    int
	answers int64
}

// slot is the right to have one channel open.
type slot struct {
	topic   *topicUsage
	granted chan struct{} // nil if it did not have to wait

	// The counts when it began to wait.
	poolAnswers  int64
	topicAnswers int64
	topicUsed    int
}

func newPool(size int) *pool {
	return &pool{
		size:    size,
		reclaim: make(chan chan struct{}),
		topics:  make(map[string]*topicUsage),
	}
}

// reserve waits for a slot. If the attempt has a deadline, half of its time is kept for the confirmation.
func (p *pool) reserve(ctx context.Context, topic string, deadline time.Time) (*slot, error) {
	s := p.request(topic)
	if s.granted == nil {
		return s, nil
	}

	var expired <-chan time.Time
	if !deadline.IsZero() {
		expired = time.After(time.Until(deadline) / 2)
	}

	// Channels are reclaimed one at a time, because the event of each may be sent twice.
	reclaim := p.reclaim
	reclaimed := make(chan struct{})
	for {
		select {
		case <-s.granted:
			return s, nil
		case reclaim <- reclaimed:
			reclaim = nil
		case <-reclaimed:
			reclaimed = make(chan struct{})
			if !s.isGranted() {
				reclaim = p.reclaim
			}
		case <-expired:
			return p.stopWaiting(s)
		case <-ctx.Done():
			return p.stopWaiting(s)
		}
	}
}

func (s *slot) isGranted() bool {
	select {
	case <-s.granted:
		return true
	default:
		return false
	}
}

// request grants a slot or queues it.
func (p *pool) request(topic string) *slot {
	p.mu.Lock()
	defer p.mu.Unlock()

	s := p.newSlot(topic)
	if p.hasRoom(s.topic, false) {
		p.grant(s)
		return s
	}

	s.granted = make(chan struct{})
	p.waiting = append(p.waiting, s)
	return s
}

// stopWaiting returns the slot if it has just been granted, and otherwise the reason for the wait.
func (p *pool) stopWaiting(s *slot) (*slot, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if s.isGranted() {
		return s, nil
	}

	p.waiting = slices.DeleteFunc(p.waiting, func(other *slot) bool { return other == s })
	p.forget(s)

	// If the events ahead are being answered, the relay only has to slow down. That must not count as a failure.
	progressing := s.topic.answers > s.topicAnswers
	if s.topicUsed == 0 || s.topic.used == 0 { // it waited for other topics
		progressing = p.answers > s.poolAnswers
	}
	if progressing {
		return nil, notifyq.Unavailable(errBusy)
	}
	return nil, notifyq.NotSent(errStalled)
}

// release frees a slot. answered says whether the broker replied to its message.
func (p *pool) release(s *slot, answered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.used--
	s.topic.used--
	p.forget(s)
	if answered {
		p.answers++
		s.topic.answers++
	}

	stillWaiting := p.waiting[:0]
	for _, next := range p.waiting {
		if !p.hasRoom(next.topic, answered && next.topic == s.topic) {
			stillWaiting = append(stillWaiting, next)
			continue
		}

		p.grant(next)
		close(next.granted)
	}
	p.waiting = stillWaiting
}

func (p *pool) hasRoom(topic *topicUsage, answered bool) bool {
	free := p.size - p.used
	switch {
	case topic.used == 0:
		return free > 0
	case answered:
		return free > 1 && topic.used < 3*free
	default:
		return free > p.size/2
	}
}

func (p *pool) newSlot(name string) *slot {
	topic := p.topics[name]
	if topic == nil {
		topic = &topicUsage{name: name}
		p.topics[name] = topic
	}

	topic.slots++
	return &slot{topic: topic, poolAnswers: p.answers, topicAnswers: topic.answers, topicUsed: topic.used}
}

func (p *pool) grant(s *slot) {
	s.topic.used++
	p.used++
	p.peak = max(p.peak, p.used)
}

func (p *pool) forget(s *slot) {
	s.topic.slots--
	if s.topic.slots == 0 {
		delete(p.topics, s.topic.name)
	}
}

// takeIdle returns an open channel, or nil. The caller must have a slot.
func (p *pool) takeIdle() *channel {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i, ch := range slices.Backward(p.idle) {
		p.idle = p.idle[:i]
		if !ch.client.IsClosed() {
			return ch
		}
	}
	return nil
}

func (p *pool) putIdle(ch *channel) {
	if ch.client.IsClosed() {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	ch.idleSince = time.Now()
	p.idle = append(p.idle, ch)
}

// closeIdle starts to close the channels that have been unused since cutoff. Each needs a slot until the broker has replied.
func (p *pool) closeIdle(cutoff time.Time, closing *sync.WaitGroup) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(p.idle) > 0 && p.idle[0].idleSince.Before(cutoff) && p.used < p.size {
		ch := p.idle[0]
		p.idle = slices.Delete(p.idle, 0, 1)

		s := p.newSlot("")
		p.grant(s)
		closing.Go(func() {
			_ = ch.client.Close()
			p.release(s, false)
		})
	}
}

// fewerChannels returns the next size to try after errChannelLimit. The broker does not announce the limit of a user or node.
func (p *pool) fewerChannels() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(1, p.peak/2)
}
