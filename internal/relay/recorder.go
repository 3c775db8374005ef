package relay

import (
	"context"
	"log/slog"
	"time"

	"github.com/notifyq/notifyq/internal/lease/writeback"
	"github.com/notifyq/notifyq/internal/store"
)

// recorder writes outcomes; see package writeback. An event stays in flight until its outcome is written, so claiming
// stops while the database is unavailable.
type recorder struct {
	*writeback.Writer[outcome]
	r *Relay
}

// outcome is how one claim ends.
type outcome struct {
	event    *Event
	kind     kind
	result   Result
	delay    time.Duration
	parked   string            // the reason, if the event is parked
	unsent   bool              // the failure was counted already
	disabled store.EndpointKey // of a held event: the endpoint that it waits for
	why      string            // of a release

	deferredFor string // the endpoint that a deferred event waits for
}

type kind uint8

const (
	published kind = iota
	failed         // a failure is counted; the event waits, or is parked
	released       // without counting a failure
)

func newRecorder(r *Relay) *recorder {
	rec := &recorder{r: r}
	rec.Writer = writeback.New(writeback.Config[outcome]{
		Write:      rec.write,
		Done:       rec.done,
		Strip:      stripped,
		Unstorable: rec.unstorable,
		Failed:     rec.writeFailed,
		Responded:  rec.responded,
		Random:     r.cfg.Random,
	})

	return rec
}

// stripped removes the publisher's text from an outcome that the database refuses. It reports whether there was any.
func stripped(o *outcome) bool {
	had := o.result.Error != ""
	o.result.Error = ""
	return had
}

func (rec *recorder) unstorable(o *outcome, cause error) {
	rec.r.log.Error("relay.record_refused", "eventId", o.event.ID, "error", store.Describe(cause))
	rec.r.inFlight.remove([]*Event{o.event})
}

func (rec *recorder) writeFailed(events int, err error, wait time.Duration) {
	rec.r.log.Warn("relay.record_failed", "events", events, "error", store.Describe(err), "retryInMs", wait.Milliseconds())
}

func (rec *recorder) responded(events, failures int) {
	if failures > 0 {
		rec.r.log.Info("relay.record_recovered", "events", events)
	}
}

func (rec *recorder) write(ctx context.Context, batch []outcome) (writeback.Written, error) {
	var rows store.EventBatch
	for i := range batch {
		rec.addRow(&rows, &batch[i])
	}

	ctx, cancel := rec.r.call(ctx)
	defer cancel()

	done, err := rec.r.cfg.Store.RecordEvents(ctx, rec.r.cfg.Pool, &rows)
	if err != nil {
		return writeback.Written{}, err
	}

	return writeback.NewWritten(done, len(batch)), nil
}

// addRow adds the row that records o to b.
func (rec *recorder) addRow(b *store.EventBatch, o *outcome) {
	e := o.event
	switch o.kind {
	case published:
		b.Published.Add(e.ID, e.token)

	case failed:
		row := store.EventFailed{
			ID:        e.ID,
			Token:     e.token,
			Delay:     o.delay,
			Error:     o.result.Error,
			Parked:    o.parked,
			Uncounted: o.unsent,
		}
		if ep := rec.r.inFlight.endpointOf(e); ep != nil {
			row.Endpoint = ep.info.Name
		}
		b.Failed = append(b.Failed, row)

	case released:
		if o.result.Error != "" { // the delivery log shows why it was skipped
			b.Failed = append(b.Failed, store.EventFailed{
				ID:        e.ID,
				Token:     e.token,
				Delay:     o.delay,
				Error:     o.result.Error,
				Uncounted: true,
			})
			return
		}

		b.Released = append(b.Released, store.EventReleased{
			ID:          e.ID,
			Token:       e.token,
			Delay:       o.delay,
			Disabled:    o.disabled,
			DeferredFor: o.deferredFor,
		})
	}
}

// done removes a written batch from inFlight, and counts and logs its outcomes.
func (rec *recorder) done(batch []outcome, written writeback.Written, uncertain bool) {
	events := make([]*Event, len(batch))
	for i := range batch {
		events[i] = batch[i].event
	}

	rec.r.inFlight.remove(events)
	debug := rec.r.log.Enabled(rec.r.calls, slog.LevelDebug)
	for i := range batch {
		o := &batch[i]
		if !written.Has(o.event.ID) && !uncertain {
			rec.r.counts.leaseLost.Add(1)
			rec.r.log.Warn("event.claim_lost", "eventId", o.event.ID)
			continue
		}

		rec.count(o)
		if o.deferredFor != "" {
			signal(rec.r.endpoints.deferred)
		} else if o.delay > 0 && o.parked == "" {
			rec.r.claimer.claimAfter(o.delay)
		}

		if o.kind != published || debug {
			rec.log(o)
		}
	}
}

func (rec *recorder) count(o *outcome) {
	switch o.kind {
	case published:
		rec.r.counts.published.Add(1)
	case failed:
		rec.r.counts.failed.Add(1)
		if o.parked != "" {
			rec.r.counts.parked.Add(1)
		}
	case released:
		rec.r.counts.released.Add(1)
	}
}

func (rec *recorder) log(o *outcome) {
	log := rec.r.log.With("eventId", o.event.ID, "attempt", o.event.Failures+1)
	ep := rec.r.inFlight.endpointOf(o.event)
	switch {
	case o.kind == published:
		log.Debug("event.published")
	case o.kind == released:
		log.Debug("event.released", "why", o.why)
	case o.parked != "":
		log.Warn("event.parked", "class", o.result.Class, "reason", o.parked)
	case ep != nil:
		log.Info("webhook.failed", "endpoint", ep.info.Name, "class", o.result.Class, "delayMs", o.delay.Milliseconds())
	default:
		log.Info("event.failed", "class", o.result.Class, "delayMs", o.delay.Milliseconds())
	}
}
