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
	request := store.HeadSearch{After: c.signalCursor, Signals: signalBatch, Except: c.relay.slowKeys.list(started)}
	if fullScan {
		request.After = store.Cursor{}
	}

	promotion, err := c.relay.cfg.Store.PromoteHeads(ctx, c.relay.cfg.Pool, request)
	c.signalScan.Record(started, fullScan, err)
	if err != nil {
		return err
	}

	c.relay.slowKeys.record(request, promotion, started)
	if promotion.Signals > 0 {
		c.signalCursor = promotion.Next
	}
	if promotion.Signals == signalBatch {
		c.foundAll = false
		c.relay.Wake()
	} else if !fullScan {
		c.scanLater(c.signalScan.Next())
	}

	due := append(c.relay.ownTopics(ctx, promotion.Due), c.relay.slowKeys.takeDue()...)
	if c.claimsByTopic(started) {
		c.topics.add(due)
	}

	// A slow key's head fell due when its search began, and later events may have been claimed since.
	for _, d := range due {
		if c.cursor.After(d.From) {
			c.cursor = d.From
		}
	}
	return nil
}

// ownTopics returns the topics that this relay takes, and wakes the other relays if there are more.
func (r *Relay) ownTopics(ctx context.Context, due []store.DueTopic) []store.DueTopic {
	own := slices.DeleteFunc(due, func(d store.DueTopic) bool { return !r.cfg.Topics.Takes(d.Topic) })
	if len(own) < len(due) {
		r.cfg.WakeOthers(ctx)
	}
	return own
}

// prepareRuns turns the claimed heads into runs, within maxBytes. It returns the events that can be sent now, and the runs of slow
// keys, which are not read yet.
func (c *claimer) prepareRuns(ctx context.Context, events []*Event, maxBytes int) (ready []*Event, slow runs) {
	if maxBytes <= 0 || !slices.ContainsFunc(events, (*Event).startsRun) {
		return events, runs{}
	}

	quick := runs{maxBytes: maxBytes}
	for _, e := range events {
		switch {
		case !e.startsRun():
			ready = append(ready, e)
		case c.relay.slowKeys.has(e.OrderKey):
			slow.heads = append(slow.heads, e)
		default:
			ready = append(ready, e)
			quick.heads = append(quick.heads, e)
		}
	}

	// The size of an event in flight cannot change, so slow runs reserve their memory. The head's size is the estimate.
	for _, head := range slow.heads {
		reserved := min(2*maxRun*max(head.size, 1<<10), maxBytes/2/len(slow.heads))
		head.size += reserved
		slow.maxBytes += reserved
		quick.maxBytes -= reserved
	}

	c.relay.readSuccessors(ctx, quick)
	for _, head := range quick.heads {
		for _, e := range head.successors {
			head.size += sizeOf(&e)
		}
	}
	return ready, slow
}

// A head that has failed will probably fail again, so it is sent alone.
func (e *Event) startsRun() bool { return e.ordered() && e.untried() }

// runs are claimed heads whose successors are read together.
type runs struct {
	heads    []*Event
	maxBytes int
}

func (r *Relay) readSuccessors(ctx context.Context, of runs) {
	if len(of.heads) == 0 {
		return
	}

	ctx, cancel := r.callContext(ctx)
	defer cancel()

	rows := make([]store.ClaimedEvent, len(of.heads))
	for i, head := range of.heads {
		rows[i] = head.ClaimedEvent
	}

	length := min(maxRunEvents/len(rows)+1, maxRun)
	successors, err := r.cfg.Store.Successors(ctx, r.cfg.Pool, rows, length, of.maxBytes/len(rows))
	if err != nil {
		r.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", 0) // the heads are sent alone
		return
	}

	for i, head := range of.heads {
		head.successors = successors[i]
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

// sweepLoop finds heads that have no signal, because their predecessor was deleted, or was published without leaving one.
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
