package relay

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// maxTopics bounds the due and the failing topics in memory.
	maxTopics = 20_000

	// failureMemory exceeds the longest default backoff, so that a topic is still known to fail when its events return.
	failureMemory = 10 * time.Minute

	// searchPause is the pause after a search, as a multiple of its duration.
	searchPause = 9

	// While the next search is more than maxSearchWait away, claims revisit up to maxRecent topics that had events within
	// recentFor. During a backlog, they do so once in revisitEvery.
	maxSearchWait = 100 * time.Millisecond
	maxRecent     = 100
	recentFor     = time.Minute
	revisitEvery  = time.Second
)

// topicQueue holds the topics that have due events, and serves them in turn. Only the claimer uses it.
type topicQueue struct {
	turns   []topics.Topic
	cursors map[topics.Topic]store.Cursor

	nextPage   string
	nextSearch time.Time
	searchTook time.Duration

	recent      map[topics.Topic]recentTopic
	revisitedAt time.Time
}

type recentTopic struct {
	last      store.Cursor // of the last claimed event
	claimedAt time.Time
}

func newTopicQueue() topicQueue {
	return topicQueue{
		cursors: make(map[topics.Topic]store.Cursor),
		recent:  make(map[topics.Topic]recentTopic),
	}
}

// recordSearch schedules the next search. One slow search may only have waited for a lock or a connection, so the faster of the
// last two counts.
//
// If searches time out, the known topics get half of the time. A longer pause would prolong an outage of the database.
func (q *topicQueue) recordSearch(started, now time.Time, err error) {
	took := now.Sub(started)
	pause := min(took, q.searchTook)
	if err == nil {
		pause *= searchPause
	}

	q.nextSearch = now.Add(pause)
	q.searchTook = took

	maps.DeleteFunc(q.recent, func(_ topics.Topic, topic recentTopic) bool { return now.Sub(topic.claimedAt) > recentFor })
}

// remember notes where the topics of claimed events continue.
func (q *topicQueue) remember(events []*Event, now time.Time) {
	for _, e := range events {
		topic := e.Source()
		recent, known := q.recent[topic]
		if !known && len(q.recent) >= maxRecent {
			continue
		}

		if e.Due.After(recent.last) {
			q.recent[topic] = recentTopic{last: e.Due, claimedAt: now}
		}
	}
}

// revisit queues the recent topics if searches are slow. An old snapshot slows them down, but not a claim from a cursor.
func (q *topicQueue) revisit(now time.Time) {
	if q.nextSearch.Sub(now) <= maxSearchWait {
		return
	}
	if len(q.turns) > 0 && now.Sub(q.revisitedAt) < revisitEvery {
		return
	}

	var due []store.DueTopic
	for topic, recent := range q.recent {
		due = append(due, store.DueTopic{Topic: topic, From: recent.last})
	}

	q.add(due)
	q.revisitedAt = now
}

// add queues topics, or moves their cursors back.
func (q *topicQueue) add(due []store.DueTopic) {
	for _, d := range due {
		cursor, queued := q.cursors[d.Topic]
		switch {
		case queued && cursor.After(d.From):
			q.cursors[d.Topic] = d.From
		case !queued && len(q.cursors) < maxTopics:
			q.cursors[d.Topic] = d.From
			q.turns = append(q.turns, d.Topic)
		}
	}
}

// divide shares limit events equally among the topics whose turn it is. allow may lower a topic's share.
func (q *topicQueue) divide(limit int, allow func(topic topics.Topic, share int) int) []store.DueTopic {
	var shares []store.DueTopic
	for i, topic := range q.turns {
		if limit == 0 {
			break
		}

		share := allow(topic, max(limit/(len(q.turns)-i), 1))
		if share > 0 {
			shares = append(shares, store.DueTopic{Topic: topic, From: q.cursors[topic], Limit: share})
			limit -= share
		}
	}
	return shares
}

// advance ends the turn of the topics in a claim. A topic stays queued if it filled its share, or if the claim ran out of bytes.
func (q *topicQueue) advance(shares []store.DueTopic, events []*Event, outOfBytes, probe bool) {
	claimed := make(map[topics.Topic]int, len(shares))
	for _, share := range shares {
		claimed[share.Topic] = 0
	}

	for _, e := range events {
		topic := e.Source()
		claimed[topic]++
		if !probe && e.Due.After(q.cursors[topic]) {
			q.cursors[topic] = e.Due
		}
	}

	q.turns = slices.DeleteFunc(q.turns, func(topic topics.Topic) bool {
		_, served := claimed[topic]
		return served
	})
	for _, share := range shares {
		if claimed[share.Topic] == share.Limit || outOfBytes {
			q.turns = append(q.turns, share.Topic)
		} else {
			delete(q.cursors, share.Topic)
		}
	}
}

// claimsByTopic reports whether the next claim must choose its topics. Otherwise, one scan of all due events is cheaper.
func (c *claimer) claimsByTopic(now time.Time) bool {
	if c.relay.cfg.Tenants {
		return false
	}
	return c.relay.failing.exist(now) || !c.relay.cfg.Topics.IsZero() || c.relay.inFlight.awaitsProbe()
}

// claimByTopic claims from each topic that has due events and room.
func (c *claimer) claimByTopic(ctx context.Context, room claimRoom) (claimResult, error) {
	if err := c.findTopics(ctx); err != nil {
		return claimResult{}, err
	}

	shares := c.topics.divide(room.events, c.relay.failing.limiter(c.relay.inFlight))
	if len(shares) == 0 {
		return claimResult{moreDue: len(c.topics.turns) > 0, full: true}, nil
	}

	events, err := c.claimWith(ctx, func(ctx context.Context, claimant store.Claimant) ([]store.ClaimedEvent, error) {
		return c.relay.cfg.Store.ClaimByTopic(ctx, c.relay.cfg.Pool, claimant, shares, room.bytes, room.probe)
	})
	if err != nil {
		return claimResult{}, err
	}

	c.topics.advance(shares, events, totalSize(events) >= room.bytes, room.probe)
	c.topics.remember(events, time.Now())
	return claimResult{events: events, moreDue: len(c.topics.turns) > 0}, nil
}

// findTopics queues the topics that have due events. Like a full scan, it takes about a tenth of the time.
func (c *claimer) findTopics(ctx context.Context) error {
	queue := &c.topics
	started := time.Now()
	if started.Before(queue.nextSearch) {
		queue.revisit(started)
		c.dueAlarm.Set(queue.nextSearch)
		return nil
	}

	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	page, err := c.relay.cfg.Store.DueTopics(ctx, c.relay.cfg.Pool, c.relay.cfg.Topics, queue.nextPage)
	queue.recordSearch(started, time.Now(), err)
	if err != nil {
		return err
	}

	queue.add(page.Due)
	queue.nextPage = page.Next
	if page.Next != "" {
		c.dueAlarm.Set(queue.nextSearch)
	}
	return nil
}

// failingTopics holds the topics whose events have failed recently. The zero value is ready to use.
type failingTopics struct {
	mu     sync.Mutex
	topics map[topics.Topic]topicFailure
}

type topicFailure struct {
	at      time.Time
	until   time.Time // before which a success does not end the failure
	answers bool      // an event has succeeded since the last failure
	largest int       // the size of the largest failed body
}

// recordResult notes whether a topic works.
func (f *failingTopics) recordResult(e *Event, class Class, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()

	topic := e.Source()
	failure, known := f.topics[topic]
	switch {
	case class == Accepted && now.After(failure.until):
		delete(f.topics, topic)
		return
	case class == Accepted:
		failure.answers = true
		f.topics[topic] = failure
		return
	case class == Permanent, !known && len(f.topics) >= maxTopics:
		return
	}

	// If only one partition of a topic hangs, successes arrive between its timeouts.
	took := now.Sub(e.startedAt)
	failure.until = later(failure.until, now.Add(2*took))
	failure.at = now
	failure.answers = false
	failure.largest = max(failure.largest, len(e.Body))

	if f.topics == nil {
		f.topics = make(map[topics.Topic]topicFailure)
	}
	f.topics[topic] = failure
}

// exist forgets old failures, and reports whether any topic is failing.
func (f *failingTopics) exist(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	maps.DeleteFunc(f.topics, func(_ topics.Topic, failure topicFailure) bool {
		return now.Sub(later(failure.at, failure.until)) > failureMemory
	})
	return len(f.topics) > 0
}

func (f *failingTopics) lookUp(topic topics.Topic) (topicFailure, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	failure, ok := f.topics[topic]
	return failure, ok
}

// A failing topic may claim until all failing topics together use these fractions of a relay's slots and bytes. The higher
// ones keep a topic that hangs from delaying those that failed only in an outage.
const (
	silentShare     = 1.0 / 2
	answeringShare  = 3.0 / 4
	firstEventShare = 7.0 / 8 // for a topic with no event in flight
)

// limiter returns a function that lowers the number of events that a failing topic gets in one claim.
func (f *failingTopics) limiter(inFlight *inFlight) func(topic topics.Topic, events int) int {
	var usedSlots, usedBytes int
	sending := make(map[topics.Topic]bool)
	for _, e := range inFlight.withoutOutcome() {
		if _, failing := f.lookUp(e.Source()); failing {
			sending[e.Source()] = true
			usedSlots++
			usedBytes += e.size
		}
	}

	room := func(share float64, eventSize int) int {
		slots := max(int(share*float64(inFlight.size)), 1) - usedSlots
		bytes := int(share*maxBodyBytes) - usedBytes
		return max(min(slots, bytes/max(eventSize, 1)), 0)
	}

	return func(topic topics.Topic, events int) int {
		failure, failing := f.lookUp(topic)
		if !failing {
			return events
		}

		share := silentShare
		if failure.answers {
			share = answeringShare
		}

		events = min(events, room(share, failure.largest))
		if events == 0 && !sending[topic] {
			events = min(1, room(firstEventShare, failure.largest))
		}

		usedSlots += events
		usedBytes += events * failure.largest
		return events
	}
}
