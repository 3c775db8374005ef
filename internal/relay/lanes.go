package relay

import (
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// The relay of tenants' deliveries claims by endpoint. Suppose that acme has 100,000 due deliveries and globex has one:
//
//  1. A wake-up or a poll searches for the endpoints with due deliveries. Each gets a lane.
//  2. A claim takes from each lane only what its endpoint has room for: ten deliveries for acme, and one for globex.
//  3. The lane of globex came back short, so it is dropped. That of acme is claimed again whenever it has room.
//
// The rest of acme's backlog is neither read nor written meanwhile. This assumes that a lane is only a hint: one that is missing
// or dropped too early is found by the next search, and takeSlot still decides whether a claimed delivery is sent.

// A lane is an endpoint that may have due deliveries.
type lane struct {
	store.DueEndpoint // as of the last search or claim

	cursor      store.Cursor
	openedAt    time.Time // by the database's clock; later deliveries may overtake the backlog
	mayOvertake int       // each delivery of the backlog lets one overtake
}

// lanes belongs to the claimer's goroutine.
type lanes struct {
	byID   map[string]*lane
	queue  []*lane   // the next to be served is first
	latest time.Time // the latest due time that a search has seen
	tested []string  // the endpoints that have due tests

	grantAt time.Time // when a claim may next use the reserve
}

const (
	// firstClaim is how many deliveries are claimed for an endpoint whose settings the relay has yet to read.
	firstClaim = 10
	// parkBatch is how many deliveries of a disabled or deleted endpoint are claimed at a time.
	parkBatch = 200
	// maxOvertaking bounds how many new deliveries overtake a backlog in a row.
	maxOvertaking = 5
)

// claimByEndpoint serves the lanes that have room, in turn.
func (c *claimer) claimByEndpoint(ctx context.Context, room claimRoom) (claimResult, error) {
	if room.requested {
		if err := c.searchEndpoints(ctx); err != nil {
			return claimResult{}, err
		}
	} else {
		c.foundAll = false
	}

	tests, err := c.claimTests(ctx, room)
	if err != nil {
		return claimResult{}, err
	}
	if len(tests) > 0 {
		return claimResult{events: tests, moreDue: true}, nil // the lanes are next
	}

	plan := c.planLanes(room, time.Now())
	if len(plan.parts) == 0 {
		return claimResult{moreDue: len(c.lanes.queue) > 0, full: true}, nil
	}

	cfg := &c.relay.cfg
	small := smallBody(cfg.Concurrency)
	var leftOut bool
	events, err := c.claimWith(ctx, func(ctx context.Context, claimant store.Claimant) (claimed []store.ClaimedEvent, err error) {
		claimed, leftOut, err = cfg.Store.ClaimDeliveries(ctx, cfg.Pool, claimant, plan.parts, small)
		return claimed, err
	})
	if err != nil {
		return claimResult{}, err
	}

	for _, e := range events {
		e.grant = plan.grants[e.Delivery.EndpointID]
	}
	if !leftOut { // otherwise, a lane that came back short may have further deliveries
		c.lanes.advance(plan.parts, events)
	}
	return claimResult{events: events, moreDue: len(c.lanes.queue) > 0}, nil
}

// searchEndpoints adds lanes. Between full searches, it looks only at the deliveries that fell due since the last one.
func (c *claimer) searchEndpoints(ctx context.Context) error {
	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	started := time.Now()
	full := c.fullScan.Due(started.Add(c.headStart), true)
	since := c.lanes.latest
	if full {
		since = time.Time{}
	}

	found, err := c.relay.cfg.Store.DueEndpoints(ctx, c.relay.cfg.Pool, since)
	c.fullScan.Record(started, full, err)
	if err != nil {
		return err
	}

	c.lanes.add(found, since)
	if !full {
		c.scanLater(c.fullScan.Next())
	}
	return nil
}

// add notes what a search has found. It has seen nothing that fell due before since.
func (ls *lanes) add(found []store.DueEndpoint, since time.Time) {
	if ls.byID == nil {
		ls.byID = make(map[string]*lane)
	}

	slices.SortFunc(found, func(a, b store.DueEndpoint) int { return a.Due.Compare(b.Due) })

	start := store.Cursor{At: since}
	for _, endpoint := range found {
		l := ls.byID[endpoint.ID]
		if l == nil {
			l = &lane{cursor: start, openedAt: endpoint.FoundAt}
			ls.byID[endpoint.ID] = l
			ls.queue = append(ls.queue, l)
		}

		if !since.IsZero() { // the search has not seen the lane's older deliveries
			endpoint.Size = max(endpoint.Size, l.Size)
		}

		l.DueEndpoint = endpoint
		if l.cursor.After(start) { // a delivery may have committed behind the cursor
			l.cursor = start
		}
		ls.latest = later(ls.latest, endpoint.Due)
		if endpoint.Tested {
			ls.tested = append(ls.tested, endpoint.ID)
		}
	}
}

// planLanes divides the room among the lanes whose endpoints have room; see reserve.go.
func (c *claimer) planLanes(room claimRoom, now time.Time) claimPlan {
	concurrency := c.relay.cfg.Concurrency
	small := smallBody(concurrency)

	free := min(room.events, room.bytes/small+1)
	shared := budget{slots: free - reservedSlots(concurrency), bytes: min(room.bytes-reservedBytes, maxClaimBytes)}
	mayGrant := !now.Before(c.lanes.grantAt)

	var candidates []candidate
	for _, l := range c.lanes.queue {
		if !mayGrant && len(candidates) >= shared.slots {
			break
		}

		next, again := l.plan(c.relay.endpoints.named(l.ID), now)
		c.roomAlarm.Set(again)
		if l.Size > small {
			next.large = l.Size
		}
		if next.part.Limit > 0 {
			candidates = append(candidates, next)
		}
	}

	var plan claimPlan
	left := plan.share(candidates, shared)
	if !mayGrant {
		c.roomAlarm.Set(c.lanes.grantAt)
		return plan
	}

	if len(left) > 0 {
		reserve := c.relay.inFlight.reserve(now)
		c.roomAlarm.Set(reserve.growsAt)
		plan.grant(left, reserve, free-plan.slots())
		c.lanes.grantAt = now.Add(time.Duration(len(c.lanes.queue)) * grantPausePerLane)
	}
	return plan
}

// plan returns what to claim for the lane's endpoint, which is nil if the relay has not used it. If there is no room, again is when
// to check next, if known.
func (l *lane) plan(ep *endpoint, now time.Time) (c candidate, again time.Time) {
	c.lane = l
	c.part = store.DeliveryLane{
		Endpoint:  l.ID,
		From:      l.cursor,
		NewerThan: l.openedAt,
	}

	part := &c.part
	switch {
	case l.Parks:
		part.Limit = parkBatch
	case ep == nil || ep.isOutdated(&l.DueEndpoint):
		part.Limit = firstClaim
	default:
		part.Held = int(ep.held.Load())
		part.Limit, part.Probe, again = ep.claimRoom(part.Held, now)
		part.Newest = l.mayOvertake
		c.responsive, c.silent = ep.standing(now)
	}

	if part.Probe != store.NoProbe {
		part.Newest = 1
	}
	return c, again
}

// advance moves the planned lanes to the end of the queue, or drops those that have no further delivery.
func (ls *lanes) advance(plan []store.DeliveryLane, events []*Event) {
	claimed := make(map[string]int, len(plan))
	for _, e := range events {
		claimed[e.Delivery.EndpointID]++
		ls.byID[e.Delivery.EndpointID].noteClaimed(e)
	}

	// A byte limit may have cut a lane short. A lane without any bytes was not known to have a large body, and the next full search
	// finds it again.
	size := totalSize(events)
	var served []*lane
	for _, part := range plan {
		n := claimed[part.Endpoint]
		if n == part.Limit || (part.Bytes > 0 && size >= part.Bytes) {
			served = append(served, ls.byID[part.Endpoint])
		}
		delete(ls.byID, part.Endpoint)
	}

	ls.queue = slices.DeleteFunc(ls.queue, func(l *lane) bool { return ls.byID[l.ID] == nil })
	for _, l := range served {
		ls.byID[l.ID] = l
		ls.queue = append(ls.queue, l)
	}
}

func (l *lane) noteClaimed(e *Event) {
	l.Parks = true
	if to := e.Delivery.Endpoint; to != nil {
		l.Target = to.Target
		l.EnabledAt = to.EnabledAt
		l.Parks = !to.DisabledAt.IsZero()
	}

	if e.Delivery.OutOfOrder {
		l.mayOvertake = max(l.mayOvertake-1, 0)
		return
	}

	l.mayOvertake = min(l.mayOvertake+1, maxOvertaking)
	if e.Due.After(l.cursor) {
		l.cursor = e.Due
	}
}

// isOutdated reports whether the endpoint has a new URL or was enabled, so that its slots and circuit no longer apply.
func (e *endpoint) isOutdated(found *store.DueEndpoint) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.info.Target != found.Target || found.EnabledAt.After(e.stored.EnabledAt)
}

// standing reports whether a send to the endpoint is likely to end quickly, even with an error, or to hang. Neither is known at first.
func (e *endpoint) standing(now time.Time) (responsive, silent bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	responsive = e.endedQuickly && e.stalledFor(now) <= slowSend
	return responsive, !responsive && len(e.circuit.failedEvents) > 0
}

const (
	// An endpoint whose sends take less than quickSend gets deliveries in advance, or it would be idle during each claim.
	quickSend   = 250 * time.Millisecond
	roundsAhead = 2

	// maxTurnWait is how long such a delivery waits in memory for a send to end.
	maxTurnWait = time.Second
)

// claimRoom returns how many deliveries to claim in addition to those that the relay holds.
func (e *endpoint) claimRoom(held int, now time.Time) (n int, probe store.ProbeKind, again time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	n, probe, again = e.unthrottledRoom(held, now)
	if n <= 0 {
		return n, probe, again
	}

	n, again = e.throttle.room(n, held-e.active, now)
	return n, probe, again
}

func (e *endpoint) unthrottledRoom(held int, now time.Time) (n int, probe store.ProbeKind, again time.Time) {
	if e.active == 0 {
		e.circuit.expire(now)
	}

	limit := e.circuit.concurrencyLimit(e.maxConcurrency(), now)
	if !e.capacity.allows(min(held, limit-1), e.unresponsive(now), e.sendTime > slowSend) {
		return 0, store.NoProbe, time.Time{}
	}

	if e.circuit.open {
		switch {
		case held >= limit || held > e.active: // the last probe has yet to start
			return 0, store.NoProbe, time.Time{}
		case e.circuit.allows(false, now):
			return 1, store.ProbeAny, time.Time{}
		case e.circuit.allows(true, now):
			return 1, store.ProbeUntried, time.Time{}
		}
		return 0, store.NoProbe, e.circuit.probeAt
	}

	isQuick := e.circuit.healthy && max(e.sendTime, e.stalledFor(now)) < quickSend
	if !isQuick || limit < e.maxConcurrency() {
		return limit - held, store.NoProbe, time.Time{}
	}

	// Wait until a whole round can be claimed at once.
	if held > roundsAhead*limit {
		return 0, store.NoProbe, time.Time{}
	}
	return (roundsAhead+1)*limit - held, store.NoProbe, time.Time{}
}

// awaitTurn waits until fewer deliveries than its concurrency are being sent to the event's endpoint. It reports false after
// maxTurnWait or at shutdown.
//
//nolint:contextcheck // a send has no caller's context, and r.intakeCtx ends at shutdown
func (r *Relay) awaitTurn(e *Event) bool {
	if e.heldBy == nil || !e.Delivery.Endpoint.DisabledAt.IsZero() { // it is only parked
		return true
	}

	if !e.heldBy.turns.TryAcquire(1) {
		ctx, cancel := context.WithTimeout(r.intakeCtx, maxTurnWait)
		defer cancel()

		if e.heldBy.turns.Acquire(ctx, 1) != nil {
			return false
		}
	}

	e.hasTurn.Store(true)
	return true
}

// endTurn follows every outcome.
func (e *Event) endTurn() {
	if e.heldBy == nil {
		return
	}

	e.heldBy.held.Add(-1)
	if e.hasTurn.Load() {
		e.heldBy.turns.Release(1)
	}
}
