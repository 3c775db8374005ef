package relay

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// signalBatch bounds the signals that one statement handles.
	signalBatch = 2000

	// A run has at most maxRun events, and the runs of one claim have about maxRunEvents.
	maxRun       = 100
	maxRunEvents = 5000

	// Successors may use only the first maxRunBytes of the memory, so that runs never keep other events from being claimed.
	maxRunBytes = maxBodyBytes / 4

	// maxRunTime is how long after its claim a run may start events. It bounds what a crash repeats, and frees the slot for
	// other keys.
	maxRunTime = time.Second

	// Every sweepEvery, a relay checks the heads of sweepBatch keys.
	sweepEvery = 5 * time.Second
	sweepBatch = 2000
)

// promoteHeads handles signals. As in a claim, a cursor skips dead index entries, and a full scan finds late commits.
func (c *claimer) promoteHeads(ctx context.Context) error {
	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	started := time.Now()
	fullScan := c.signalScan.Due(started.Add(c.headStart), true)
	from := c.signalCursor
	if fullScan {
		from = store.Cursor{}
	}

	promotion, err := c.relay.cfg.Store.PromoteHeads(ctx, c.relay.cfg.Pool, from, signalBatch)
	c.signalScan.Record(started, fullScan, err)
	if err != nil {
		return err
	}

	if promotion.Signals > 0 {
		c.signalCursor = promotion.Next
	}
	if promotion.Signals == signalBatch {
		c.foundAll = false
		c.relay.Wake()
	} else if !fullScan {
		c.scanLater(c.signalScan.Next())
	}

	promoted := len(promotion.Due)
	taken := slices.DeleteFunc(promotion.Due, func(d store.DueTopic) bool { return !c.relay.cfg.Topics.Takes(d.Topic) })
	if c.claimsByTopic(started) {
		c.topics.add(taken)
	}
	if len(taken) < promoted {
		c.relay.cfg.WakeOthers(ctx)
	}
	return nil
}

// addSuccessors turns the claimed heads into runs, within maxBytes.
func (c *claimer) addSuccessors(ctx context.Context, events []*Event, maxBytes int) {
	var heads []*Event
	var rows []store.ClaimedEvent
	for _, e := range events {
		if e.ordered() && e.untried() { // a head that has failed will probably fail again
			heads = append(heads, e)
			rows = append(rows, e.ClaimedEvent)
		}
	}
	if len(heads) == 0 || maxBytes <= 0 {
		return
	}

	ctx, cancel := c.relay.callContext(ctx)
	defer cancel()

	length := min(maxRunEvents/len(heads)+1, maxRun)
	successors, err := c.relay.cfg.Store.Successors(ctx, c.relay.cfg.Pool, rows, length, maxBytes/len(heads))
	if err != nil {
		c.relay.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", 0) // the heads are sent alone
		return
	}

	for i, head := range heads {
		head.successors = successors[i]
		for _, e := range head.successors {
			head.size += sizeOf(&e)
		}
	}
}

// continueRun sends the successor of an acknowledged event in its place, and reports whether it did.
func (r *Relay) continueRun(e *Event) bool {
	if len(e.successors) == 0 || time.Since(e.arrivedAt) > maxRunTime {
		return false
	}

	// Only a claim can limit a failing topic's slots.
	topic := e.successors[0].Source()
	failure, failing := r.failing.lookUp(topic)
	mayHang := failing && !failure.answers
	if mayHang || !r.cfg.Topics.Takes(topic) {
		return false
	}

	next := &Event{
		ClaimedEvent: e.successors[0],
		token:        e.token,
		size:         e.size,
		arrivedAt:    e.arrivedAt,
		lease:        e.lease,
		backlog:      e.backlog,
		predecessors: append(e.predecessors, e.ID),
		successors:   e.successors[1:],
	}
	if !r.inFlight.replace(e, next) {
		return false
	}

	r.counts.claimed.Add(1)
	r.startSend(next)
	return true
}

// sweepLoop finds heads that have no signal, because their predecessor was deleted or was published by an earlier release.
func (r *Relay) sweepLoop(ctx context.Context) {
	var after uuid.UUID
	for {
		timing.Sleep(ctx, timing.Jitter(sweepEvery, r.cfg.Random()))
		if ctx.Err() != nil {
			return
		}
		if !r.cfg.Store.OrderInUse() {
			continue
		}

		signals := 0
		err := r.taskCall(ctx, func(ctx context.Context) (err error) {
			signals, after, err = r.cfg.Store.SignalHeads(ctx, r.cfg.Pool, after, sweepBatch)
			return err
		})
		if err != nil && ctx.Err() == nil {
			r.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", sweepEvery.Milliseconds())
		}
		if signals > 0 {
			r.Wake()
		}
	}
}
