package relay

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/lease/writeback"
	"github.com/notifyq/notifyq/internal/store"
)

// recorder writes outcomes; see package writeback. An event stays in flight until its outcome is written, so claiming
// stops while the database is unavailable.
type recorder struct {
	writeback.Queue[outcome]
	relay *Relay
}

// outcome is how one claim ends.
type outcome struct {
	event      *Event
	kind       outcomeKind
	result     Result
	delay      time.Duration
	parkReason string            // the reason, if the event is parked
	unsent     bool              // the failure was counted already
	throttled  bool              // the failure is a refusal that uses no attempt
	disabled   store.EndpointKey // the disabled endpoint that the event waits for, if any
	why        string            // the reason for a release

	deferredFor string // the endpoint that a deferred event waits for
}

type outcomeKind uint8

const (
	published outcomeKind = iota
	failed                // a failure is counted; the event waits, or is parked
	released              // the event returns to the outbox, and no failure is counted
)

func newRecorder(r *Relay) *recorder {
	rec := &recorder{relay: r}
	rec.Queue = writeback.New(writeback.Config[outcome]{
		Write:      rec.write,
		Done:       rec.finishBatch,
		Strip:      stripErrorText,
		Unstorable: rec.dropUnstorable,
		Failed:     rec.writeFailed,
		Responded:  rec.noteResponse,
		MayWait:    rec.mayWait,
		MaxWait:    maxRecordWait,
		Random:     r.cfg.Random,
	})

	return rec
}

const maxRecordWait = 2 * time.Millisecond

// mayWait lets the outcomes of a backlog share a write. A claim's acknowledgements arrive close together, and the first would
// otherwise get a transaction to itself while the others wait for it.
func (rec *recorder) mayWait(queued []outcome) bool {
	if !queued[0].event.backlog || len(queued) >= rec.relay.cfg.Concurrency/4 {
		return false
	}
	return rec.relay.inFlight.activeCount() > 1 // the last queued event may still count as active
}

// unstorableError replaces the error of an attempt, which would otherwise look like a success.
const unstorableError = "the database refused the text of the error"

// stripErrorText removes the publisher's text from an outcome that the database refuses. It reports whether there was any.
func stripErrorText(o *outcome) bool {
	had := o.result.Error != ""
	o.result.Error = ""

	if a := o.event.attempt; a != nil && a.Error != "" && a.Error != unstorableError {
		a.Error = unstorableError
		a.Response = ""
		had = true
	}
	return had
}

func (rec *recorder) dropUnstorable(o *outcome, cause error) {
	rec.relay.log.Error("relay.record_refused", "eventId", o.event.ID, "error", store.Describe(cause))
	rec.relay.inFlight.remove([]*Event{o.event})
}

func (rec *recorder) writeFailed(events int, err error, wait time.Duration) {
	rec.relay.log.Warn("relay.record_failed", "events", events, "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (rec *recorder) noteResponse(events, failures int) {
	if failures > 0 {
		rec.relay.log.Info("relay.record_recovered", "events", events)
	}
}

func (rec *recorder) write(ctx context.Context, batch []outcome) (writeback.Written, error) {
	var rows store.EventBatch
	for i := range batch {
		rec.addRow(&rows, &batch[i])
	}

	ctx, cancel := rec.relay.callContext(ctx)
	defer cancel()

	done, err := rec.relay.cfg.Store.RecordEvents(ctx, rec.relay.cfg.Pool, &rows)
	if err != nil {
		return writeback.Written{}, err
	}

	return writeback.NewWritten(done, len(batch)), nil
}

// addRow adds the row that records o to b.
func (rec *recorder) addRow(b *store.EventBatch, o *outcome) {
	event := o.event
	if event.ordered() {
		ids := append(slices.Clip(event.predecessors), event.ID)
		b.Runs = append(b.Runs, store.EventRun{IDs: ids, Token: event.token})
	}

	switch o.kind {
	case published:
		if event.Delivery != nil {
			b.Delivered = append(b.Delivered, store.Delivered{ID: event.ID, Token: event.token, Attempt: event.attempt})
			return
		}
		if event.Source().IsForwarded() {
			b.Forwarded.Add(event.ID, event.token)
			return
		}
		b.Published.Add(event.ID, event.token)

	case failed:
		row := store.EventFailed{
			ID:        event.ID,
			Token:     event.token,
			Delay:     o.delay,
			Error:     o.result.Error,
			Parked:    o.parkReason,
			Uncounted: o.unsent || o.throttled,
			Throttled: o.throttled,
			Attempt:   event.attempt,
		}
		if ep := rec.relay.inFlight.endpointOf(event); ep != nil {
			row.Endpoint = ep.info.Name
			row.Target = ep.info.Target
		}
		b.Failed = append(b.Failed, row)

	case released:
		// Store a skipped event as an uncounted failure, so that the delivery log shows the reason.
		if o.result.Error != "" {
			b.Failed = append(b.Failed, store.EventFailed{
				ID:        event.ID,
				Token:     event.token,
				Delay:     o.delay,
				Error:     o.result.Error,
				Uncounted: true,
				Attempt:   event.attempt,
			})
			return
		}

		b.Released = append(b.Released, store.EventReleased{
			ID:          event.ID,
			Token:       event.token,
			Delay:       o.delay,
			Disabled:    o.disabled,
			DeferredFor: o.deferredFor,
			Attempt:     event.attempt,
		})
	}
}

// finishBatch removes a written batch from inFlight, and counts and logs its outcomes.
func (rec *recorder) finishBatch(batch []outcome, written writeback.Written, uncertain bool) {
	events := make([]*Event, len(batch))
	for i := range batch {
		events[i] = batch[i].event
	}

	rec.relay.inFlight.remove(events)
	if slices.ContainsFunc(events, (*Event).ordered) {
		rec.relay.Wake() // to handle their signals
	}

	debug := rec.relay.log.Enabled(rec.relay.databaseCtx, slog.LevelDebug)
	for i := range batch {
		o := &batch[i]
		if !written.Has(o.event.ID) && !uncertain {
			rec.relay.counts.leaseLost.Add(1)
			rec.relay.log.Warn("event.claim_lost", "eventId", o.event.ID)
			continue
		}

		rec.countOutcome(o)
		if o.deferredFor != "" {
			signal(rec.relay.endpoints.deferred)
		} else if o.delay > 0 && o.parkReason == "" {
			rec.relay.claimer.claimAfter(o.delay)
		}

		if o.kind != published || debug {
			rec.logOutcome(o)
		}
	}
}

func (rec *recorder) countOutcome(o *outcome) {
	rec.relay.counts.published.Add(int64(len(o.event.predecessors)))

	switch o.kind {
	case published:
		rec.relay.counts.published.Add(1)
	case failed:
		rec.relay.counts.failed.Add(1)
		if o.parkReason != "" {
			rec.relay.counts.parked.Add(1)
		}
	case released:
		rec.relay.counts.released.Add(1)
	}
}

func (rec *recorder) logOutcome(o *outcome) {
	for _, id := range o.event.predecessors {
		rec.relay.log.Debug("event.published", "eventId", id, "attempt", 1)
	}

	log := rec.relay.log.With("eventId", o.event.ID, "attempt", o.event.Failures+1)
	ep := rec.relay.inFlight.endpointOf(o.event)
	switch {
	case o.kind == published:
		log.Debug("event.published")
	case o.kind == released:
		log.Debug("event.released", "why", o.why)
	case o.throttled:
		log.Debug("event.released", "why", "throttled")
	case o.parkReason != "":
		log.Warn("event.parked", "class", o.result.Class, "reason", o.parkReason)
	case ep != nil:
		log.Info("webhook.failed", "endpoint", ep.info.Name, "class", o.result.Class, "delayMs", o.delay.Milliseconds())
	default:
		log.Info("event.failed", "class", o.result.Class, "delayMs", o.delay.Milliseconds())
	}
}
