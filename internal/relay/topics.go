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

	// maxSearchWait is the longest that new events wait for a search. Beyond it, claims look for arrivals.
	maxSearchWait = 100 * time.Millisecond
)

// topicQueue holds the topics that have due events, and serves them in turn. Only the claimer uses it.
type topicQueue struct {
	turns   []topics.Topic
	cursors map[topics.Topic]store.Cursor

	search   searchPace
	nextPage string

	arrivals     searchPace
	arrivalsFrom store.Cursor // zero before the first search
}

func newTopicQueue() topicQueue {
	return topicQueue{cursors: make(map[topics.Topic]store.Cursor)}
}

// searchPace limits a query to about a tenth of the time.
type searchPace struct {
	next time.Time
	took time.Duration
}

// record schedules the next query. One slow query may only have waited for a lock or a connection, so the faster of the last two
// counts.
//
// If queries time out, the known topics get half of the time. A longer pause would prolong an outage of the database.
func (p *searchPace) record(started, now time.Time, err error) {
	took := now.Sub(started)
	pause := min(took, p.took)
	if err == nil {
		pause *= searchPause
	}

	p.next = now.Add(pause)
	p.took = took
}

// searchLags reports whether a new event might wait long for the search, because that is slow or has several pages.
func (q *topicQueue) searchLags(now time.Time) bool {
	if q.arrivalsFrom.At.IsZero() {
		return false
	}
	return q.nextPage != "" || q.search.next.Sub(now) > maxSearchWait
}

// addPage queues the topics that a search has found. While searches keep up, no earlier arrival needs to be read.
func (q *topicQueue) addPage(page store.TopicPage, now time.Time) {
	firstPage := q.nextPage == ""
	q.nextPage = page.Next
	q.add(page.Due)

	if firstPage && !q.searchLags(now) {
		q.arrivalsFrom = store.Cursor{At: page.Now}
	}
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

// A shareLimit may lower the number of events that a topic gets in one claim.
type shareLimit func(topic topics.Topic, events int) int

// divide shares limit events equally among the topics whose turn it is.
func (q *topicQueue) divide(limit int, allow shareLimit) []store.DueTopic {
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
	return c.relay.failing.exist(now) || !c.relay.cfg.Topics.TakesAll() || c.besideRequests || c.relay.inFlight.awaitsProbe()
}

// watchForRequests finds out whether a claim was slow because it passed over forwarded requests. Claims by topic skip them.
func (c *claimer) watchForRequests(ctx context.Context) error {
	const (
		slowClaim  = 10 * time.Millisecond
		checkEvery = 10 * time.Second
	)

	if c.claimTook < slowClaim || time.Since(c.requestsCheckedAt) < checkEvery {
		return nil
	}

	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	c.requestsCheckedAt = time.Now()
	found, err := c.relay.cfg.Store.HasForwarded(ctx, c.relay.cfg.Pool)
	if err != nil {
		return err
	}

	c.besideRequests = found
	return nil
}

// claimByTopic claims from each topic that has due events and room.
func (c *claimer) claimByTopic(ctx context.Context, room claimRoom) (claimResult, error) {
	if err := c.findTopics(ctx); err != nil {
		return claimResult{}, err
	}

	allow := c.relay.failing.limiter(c.relay.inFlight)
	if room.spare {
		allow = c.relay.inFlight.shareSpareSlots(allow, room.events, time.Now())
	}

	shares := c.topics.divide(room.events, allow)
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
	return claimResult{events: events, moreDue: len(c.topics.turns) > 0}, nil
}

// spareSlots keeps a backlog from taking all slots, because a topic that hangs is known to fail only after its first timeout. A small
// relay cannot afford that.
func spareSlots(cfg *Config) int {
	if cfg.Tenants || cfg.Concurrency < 256 {
		return 0
	}
	return cfg.Concurrency / 16
}

// shareSpareSlots gives no slot to a topic that has a slow send. Any other gets half of what is left, because it may hang too.
func (f *inFlight) shareSpareSlots(allow shareLimit, free int, now time.Time) shareLimit {
	slow := make(map[topics.Topic]bool)
	for _, e := range f.pick(func(e *Event) bool { return e.isSlow(now) }) {
		slow[e.Source()] = true
	}

	sending := make(map[topics.Topic]int)
	for _, e := range f.withoutOutcome() {
		sending[e.Source()]++
	}

	return func(topic topics.Topic, events int) int {
		room := (free+sending[topic]+1)/2 - sending[topic]
		if slow[topic] || room <= 0 {
			return 0
		}

		events = allow(topic, min(events, room))
		free -= events
		return events
	}
}

// findTopics queues the topics that have due events.
func (c *claimer) findTopics(ctx context.Context) error {
	if c.topics.searchLags(time.Now()) {
		c.scanLags = true
		if err := c.findArrivals(ctx); err != nil {
			return err
		}
	}
	return c.searchTopics(ctx)
}

// searchTopics reads the next page of all pending topics.
func (c *claimer) searchTopics(ctx context.Context) error {
	if c.topics.nextPage != "" {
		c.foundAll = false // the earlier pages may have new events
	}

	var page store.TopicPage
	ran, err := c.runPaced(ctx, &c.topics.search, func(ctx context.Context) (more bool, err error) {
		page, err = c.relay.cfg.Store.DueTopics(ctx, c.relay.cfg.Pool, c.relay.cfg.Topics, c.topics.nextPage)
		return page.Next != "", err
	})
	if err != nil {
		return err
	}
	if !ran {
		return nil
	}

	c.topics.addPage(page, time.Now())
	return nil
}

// findArrivals queues the topics of the events that have fallen due since the last look.
func (c *claimer) findArrivals(ctx context.Context) error {
	var arrivals store.Arrivals
	ran, err := c.runPaced(ctx, &c.topics.arrivals, func(ctx context.Context) (more bool, err error) {
		arrivals, err = c.relay.cfg.Store.Arrivals(ctx, c.relay.cfg.Pool, c.relay.cfg.Topics, c.topics.arrivalsFrom)
		return arrivals.More, err
	})
	if err != nil {
		return err
	}
	if !ran {
		return nil
	}

	c.topics.add(arrivals.Due)
	c.topics.arrivalsFrom = arrivals.Next
	return nil
}

// runPaced runs a query if its pace allows. If it must wait, or has more to read, the claimer wakes when it may run again.
func (c *claimer) runPaced(
	ctx context.Context, pace *searchPace, query func(context.Context) (more bool, err error),
) (ran bool, err error) {
	started := time.Now()
	if started.Add(c.headStart).Before(pace.next) {
		c.scanLater(pace.next)
		return false, nil
	}

	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	more, err := query(ctx)
	pace.record(started, time.Now(), err)
	if err == nil && more {
		c.scanLater(pace.next)
	}
	return true, err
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

// healthyShare is the fraction of the remaining slots that any other topic may take while one is failing. What broke that topic,
// such as a change of permissions, may break more of them.
const healthyShare = 7.0 / 8

// limiter applies these shares to one claim.
func (f *failingTopics) limiter(inFlight *inFlight) shareLimit {
	if !f.exist(time.Now()) {
		return func(_ topics.Topic, events int) int { return events }
	}

	var usedSlots, usedBytes int // by failing topics
	free := inFlight.size
	sending := make(map[topics.Topic]int)
	for _, e := range inFlight.withoutOutcome() {
		free--
		sending[e.Source()]++
		if _, failing := f.lookUp(e.Source()); failing {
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
			slots := max(int(healthyShare*float64(free+sending[topic])), 1)
			events = max(min(events, slots-sending[topic]), 0)
			free -= events
			return events
		}

		share := silentShare
		if failure.answers {
			share = answeringShare
		}

		events = min(events, room(share, failure.largest))
		if events == 0 && sending[topic] == 0 {
			events = min(1, room(firstEventShare, failure.largest))
		}

		free -= events
		usedSlots += events
		usedBytes += events * failure.largest
		return events
	}
}
