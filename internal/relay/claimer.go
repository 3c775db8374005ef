package relay

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/store"
)

// claimer claims due events. Each claim continues from the previous one to skip dead index entries, which PostgreSQL
// cannot remove while an old snapshot is open. An occasional full scan finds events that committed late; see
// timing.FullLook.
type claimer struct {
	relay         *Relay
	cursor        store.Cursor // where the last claim ended
	cameBackShort bool         // the last claim returned fewer events than requested
	fullScan      timing.FullLook
	failures      int
	retryAt       time.Time      // time of the next claim after a failure
	roomAlarm     timing.Alarm   // when there may be room again
	dueAlarm      timing.Alarm   // when events that this relay released or failed become due
	dueTimes      chan time.Time // times to add to dueAlarm

	topics topicQueue
	lanes  lanes

	besideRequests    bool // see watchForRequests
	requestsCheckedAt time.Time
	claimTook         time.Duration // of the last claim for any topic

	signalCursor store.Cursor
	signalScan   timing.FullLook

	announced atomic.Bool   // a wake-up has arrived since the last claim began
	headStart time.Duration // how much earlier than its pace this claim may scan
	foundAll  bool          // the last claim left no due event
	quiet     bool          // it found at most one event
	scanLags  bool          // the events that it may have missed will not be found soon
	lagging   atomic.Bool   // scanLags, or claims fail
}

func newClaimer(r *Relay) *claimer {
	return &claimer{
		relay:         r,
		cameBackShort: true,
		dueTimes:      make(chan time.Time, 64),
		topics:        newTopicQueue(),
	}
}

// claimRoom limits one claim.
type claimRoom struct {
	events int
	bytes  int
	probe  bool // claim the newest event, to test an endpoint whose circuit is open
	spare  bool // only the spare slots are left

	requested bool // by a wake-up or a poll, and not only by a backlog
}

type claimResult struct {
	events  []*Event
	moreDue bool
	full    bool // the remaining events must wait for a send to end
}

func (c *claimer) loop(ctx context.Context) {
	poll := time.NewTimer(0)
	defer poll.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-c.relay.inFlight.kick:
		case <-poll.C:
			c.relay.inFlight.requestClaim()
			poll.Reset(timing.Jitter(c.relay.cfg.PollInterval, c.relay.cfg.Random()))
		case t := <-c.dueTimes:
			c.dueAlarm.Set(t)
			continue
		case <-c.roomAlarm.Ring():
			c.roomAlarm.Rang(time.Now())
		case <-c.dueAlarm.Ring():
			c.dueAlarm.Rang(time.Now())
			c.relay.inFlight.requestClaim()
		}

		for ctx.Err() == nil {
			more := c.step(ctx)
			c.tellPeers()
			if !more {
				break
			}
		}

		if c.failures == 0 {
			now := time.Now()
			c.relay.counts.polledAt.Store(&now)
		}
	}
}

// claimAfter schedules a claim after wait, when a rescheduled event becomes due. Excess requests are dropped, because
// polling also finds the events.
func (c *claimer) claimAfter(wait time.Duration) {
	select {
	case c.dueTimes <- time.Now().Add(wait + time.Millisecond):
	default:
	}
}

// step makes one claim if there is room and events may be due, starts the sends, and reports whether to continue.
func (c *claimer) step(ctx context.Context) bool {
	now := time.Now()
	if now.Before(c.retryAt) {
		return false
	}

	allowed, probe, recheckAt := c.relay.endpoints.room(now)
	if allowed <= 0 {
		c.roomAlarm.Set(recheckAt)
		return false
	}

	room, recheckAt := c.relay.inFlight.room(now, allowed)
	room.probe = probe
	if room.events == 0 {
		c.roomAlarm.Set(recheckAt)
		return false
	}

	c.beginClaim()
	result, err := c.claim(ctx, room)
	if err != nil {
		c.noteFailure(err)
		return false
	}

	if c.failures > 0 {
		c.failures = 0
		c.relay.log.Info("relay.poll_recovered")
	}

	c.quiet = !result.moreDue && len(result.events) <= 1
	if result.moreDue || probe {
		c.foundAll = false
	}

	for _, e := range result.events {
		e.backlog = result.moreDue
	}
	ready, slow := c.prepareRuns(ctx, result.events, room.bytes-(maxBodyBytes-maxRunBytes))

	c.relay.inFlight.add(result.events, result.moreDue)
	for _, e := range ready {
		c.relay.startSend(e)
	}
	if len(slow.heads) > 0 {
		go c.relay.startSlowRuns(ctx, slow)
	}
	return result.moreDue && !result.full
}

func (c *claimer) noteFailure(err error) {
	c.failures++
	wait := timing.Backoff(c.failures, c.relay.cfg.Random())
	c.retryAt = time.Now().Add(wait)
	c.roomAlarm.Set(c.retryAt)
	c.relay.inFlight.requestClaim() // the due events are still unclaimed
	c.relay.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (c *claimer) claim(ctx context.Context, room claimRoom) (claimResult, error) {
	if c.relay.cfg.Tenants {
		return c.claimByEndpoint(ctx, room)
	}

	promotes := c.relay.cfg.Store.OrderInUse()
	if promotes {
		if err := c.promoteHeads(ctx); err != nil {
			return claimResult{}, err
		}
	}

	if err := c.watchForRequests(ctx); err != nil {
		return claimResult{}, err
	}

	claim := c.claimAnyTopic
	if room.spare || c.claimsByTopic(time.Now()) {
		claim = c.claimByTopic
	}
	result, err := claim(ctx, room)
	if room.spare && !result.moreDue { // a paced search may not have seen the backlog that filled the other slots
		result.moreDue = true
		result.full = true
	}

	if !promotes && c.relay.cfg.Store.OrderInUse() { // this claim has found the first ordered events
		c.foundAll = false
		c.relay.Wake()
	}
	return result, err
}

// claimAnyTopic claims events in the order in which they fell due.
func (c *claimer) claimAnyTopic(ctx context.Context, room claimRoom) (claimResult, error) {
	cfg := &c.relay.cfg
	started := time.Now()
	fullScan := !room.probe && c.fullScan.Due(started.Add(c.headStart), c.cameBackShort)
	from := c.cursor
	if fullScan {
		from = store.Cursor{}
	}

	events, err := c.claimWith(ctx, func(ctx context.Context, claimant store.Claimant) ([]store.ClaimedEvent, error) {
		if room.probe {
			return cfg.Store.ClaimNewestEvent(ctx, cfg.Pool, claimant)
		}
		return cfg.Store.ClaimEvents(ctx, cfg.Pool, claimant, from, room.events, room.bytes)
	})
	c.fullScan.Record(started, fullScan, err)
	c.claimTook = time.Since(started)
	if err != nil {
		return claimResult{}, err
	}

	more := len(events) == room.events || totalSize(events) >= room.bytes

	// A probe is claimed out of order, so it must not move the cursor.
	if !room.probe {
		c.moveCursor(events, fullScan, more)
		if !fullScan && !more {
			c.scanLater(c.fullScan.Next()) // a full scan finds events that were committed behind the cursor
		}
	}
	return claimResult{events: events, moreDue: more}, nil
}

func totalSize(events []*Event) int {
	size := 0
	for _, e := range events {
		size += e.size
	}
	return size
}

// claimWith runs a statement that claims events under a new token.
func (c *claimer) claimWith(
	ctx context.Context, statement func(context.Context, store.Claimant) ([]store.ClaimedEvent, error),
) ([]*Event, error) {
	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	claimant := store.Claimant{Worker: c.relay.cfg.ID, Token: uuid.New(), Lease: c.relay.cfg.Lease}
	sent := time.Now()
	rows, err := statement(ctx, claimant)
	if err != nil {
		c.relay.orphans.Failed(orphan.Claim{Token: claimant.Token, Sent: sent}, err)
		return nil, err
	}

	c.relay.counts.claimed.Add(int64(len(rows)))
	events := newEvents(rows, claimant, sent)
	if c.relay.cfg.Tenants {
		c.relay.endpoints.track(events, sent)
	}
	return events, nil
}

// newEvents builds events from claimed rows. sent is when the claim was sent.
func newEvents(rows []store.ClaimedEvent, by store.Claimant, sent time.Time) []*Event {
	arrived := time.Now()
	events := make([]*Event, len(rows))
	for i := range rows {
		events[i] = &Event{
			ClaimedEvent: rows[i],
			token:        by.Token,
			size:         sizeOf(&rows[i]),
			arrivedAt:    arrived,
			leaseFrom:    sent,
			lease:        by.Lease,
		}
	}
	return events
}

// moveCursor records where a claim ended. The cursor moves back only after a full scan that reached its limit, which may
// have left events before the old cursor.
func (c *claimer) moveCursor(events []*Event, fullScan, more bool) {
	c.cameBackShort = !more
	var last store.Cursor
	for _, e := range events {
		if e.Due.After(last) {
			last = e.Due
		}
	}

	if last.At.IsZero() {
		return
	}
	if (more && fullScan) || last.After(c.cursor) {
		c.cursor = last
	}
}
