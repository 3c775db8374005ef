package relay

import (
	"context"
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
	r         *Relay
	cursor    store.Cursor // where the last claim ended
	short     bool         // the last claim returned fewer events than requested
	fullScan  timing.FullLook
	failures  int
	retryAt   time.Time      // time of the next claim after a failure
	roomAlarm timing.Alarm   // when there may be room again
	dueAlarm  timing.Alarm   // when events that this relay released or failed become due
	dueTimes  chan time.Time // times to add to dueAlarm
}

func (c *claimer) loop(ctx context.Context) {
	poll := time.NewTimer(0)
	defer poll.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-c.r.inFlight.kick:
		case <-poll.C:
			c.r.inFlight.requestClaim()
			poll.Reset(timing.Jitter(c.r.cfg.PollInterval, c.r.cfg.Random()))
		case t := <-c.dueTimes:
			c.dueAlarm.Set(t)
			continue
		case <-c.roomAlarm.Ring():
			c.roomAlarm.Rang(time.Now())
		case <-c.dueAlarm.Ring():
			c.dueAlarm.Rang(time.Now())
			c.r.inFlight.requestClaim()
		}

		for ctx.Err() == nil {
			if more := c.step(ctx); !more {
				break
			}
		}

		if c.failures == 0 {
			now := time.Now()
			c.r.counts.polledAt.Store(&now)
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

	allowed, probe, again := c.r.endpoints.room(now)
	if allowed <= 0 {
		c.roomAlarm.Set(again)
		return false
	}

	limit, bytes, again := c.r.inFlight.room(now, allowed)
	if limit == 0 {
		c.roomAlarm.Set(again)
		return false
	}

	fullScan := !probe && c.fullScan.Due(now, c.short)
	events, err := c.claim(ctx, limit, bytes, fullScan, probe)
	if err != nil {
		c.failed(err)
		return false
	}

	if c.failures > 0 {
		c.failures = 0
		c.r.log.Info("relay.poll_recovered")
	}

	size := 0
	for _, e := range events {
		size += e.size
	}

	more := len(events) == limit || size >= bytes
	if !probe { // a probe is claimed out of order
		c.moveCursor(events, fullScan, more)
		if !fullScan && !more {
			c.dueAlarm.Set(c.fullScan.Next()) // for events that were committed behind the cursor
		}
	}

	c.r.inFlight.add(events, more)
	for _, e := range events {
		e.backlog = more
		go c.r.send(e)
	}
	return more
}

func (c *claimer) failed(err error) {
	c.failures++
	wait := timing.Backoff(c.failures, c.r.cfg.Random())
	c.retryAt = time.Now().Add(wait)
	c.roomAlarm.Set(c.retryAt)
	c.r.inFlight.requestClaim() // the due events are still unclaimed
	c.r.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (c *claimer) claim(ctx context.Context, limit, bytes int, fullScan, probe bool) ([]*Event, error) {
	ctx, cancel := c.r.call(ctx)
	defer cancel()

	by := store.Claimant{Worker: c.r.cfg.ID, Token: uuid.New(), Lease: c.r.cfg.Lease}
	from := c.cursor
	if fullScan {
		from = store.Cursor{}
	}

	sent := time.Now()
	var rows []store.ClaimedEvent
	var err error
	switch {
	case c.r.cfg.Tenants:
		rows, err = c.r.cfg.Store.ClaimDeliveries(ctx, c.r.cfg.Pool, by, from, limit, bytes)
	case probe:
		rows, err = c.r.cfg.Store.ClaimNewestEvent(ctx, c.r.cfg.Pool, by)
	default:
		rows, err = c.r.cfg.Store.ClaimEvents(ctx, c.r.cfg.Pool, by, from, limit, bytes)
	}
	c.fullScan.Record(sent, fullScan, err)
	if err != nil {
		c.r.orphans.Failed(orphan.Claim{Token: by.Token, Sent: sent}, err)
		return nil, err
	}

	c.r.counts.claimed.Add(int64(len(rows)))
	events := newEvents(rows, by, sent)
	if c.r.cfg.Tenants {
		c.r.endpoints.track(events, sent)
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
			size:         len(rows[i].Body),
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
	c.short = !more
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
