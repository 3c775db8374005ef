package restore

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// replayedCalls has the jobs that have reached a provider, or may have.
type replayedCalls struct {
	at map[uuid.UUID]time.Time

	// unknown has the dead letters among them. The value is false if no event has the reason, so only at-most-once jobs are ended.
	unknown map[uuid.UUID]bool

	items   map[uuid.UUID][]uuid.UUID // the requests that each job decided
	omitted map[uuid.UUID]store.Omissions
}

func newReplayedCalls() replayedCalls {
	return replayedCalls{
		at:      map[uuid.UUID]time.Time{},
		unknown: map[uuid.UUID]bool{},
		items:   map[uuid.UUID][]uuid.UUID{},
	}
}

// omissionsIn returns the items that each digest was sent without. They are cancelled, while its other items are sent.
func omissionsIn(requests map[uuid.UUID]*journal.Event) map[uuid.UUID]store.Omissions {
	sent := map[uuid.UUID]bool{}
	for _, event := range requests {
		sent[event.DecidedBy] = sent[event.DecidedBy] || event.Outcome == store.RequestSent
	}

	all := map[uuid.UUID]store.Omissions{}
	for _, event := range requests {
		if event.Outcome != store.RequestCancelled || !sent[event.DecidedBy] {
			continue
		}

		if all[event.DecidedBy] == nil {
			all[event.DecidedBy] = store.Omissions{}
		}

		reason := store.OmittedByHook // an event may have no reason
		if event.Reason == store.OmittedRead || event.Reason == store.OmittedRetracted {
			reason = event.Reason
		}

		all[event.DecidedBy][event.JobID] = store.Omission{Reason: reason, Always: true}
	}

	return all
}

// applyJobOutcomes ends the jobs that were cancelled, sent or dead-lettered after the backup.
func (r *replay) applyJobOutcomes(ctx context.Context) error {
	calls, err := r.applyCancellations(ctx)
	if err != nil {
		return err
	}
	if len(calls.at) == 0 {
		return nil
	}

	var waiting []store.WaitingItem
	err = r.inTx(ctx, func(q store.Querier) (err error) {
		waiting, err = r.client.Store.WaitingItems(ctx, q)
		return err
	})
	if err != nil {
		return err
	}

	return r.endCalls(ctx, calls, waiting)
}

// applyCancellations comes first, so that no cancelled item is taken for part of a digest. It returns the calls that remain to end.
func (r *replay) applyCancellations(ctx context.Context) (replayedCalls, error) {
	requests := r.latestRequests()
	calls := r.findCalls()
	calls.omitted = omissionsIn(requests)

	reasons := map[uuid.UUID]string{}
	for _, event := range requests {
		_, called := calls.at[event.DecidedBy]
		_, unknown := calls.unknown[event.DecidedBy]

		switch {
		case isCancellation(event) && (!called || unknown):
			reason := cmp.Or(event.Reason, notifyqtype.ReasonCancelRequested)
			reasons[event.JobID] = reason
			reasons[event.DecidedBy] = reason
		case called:
			calls.items[event.DecidedBy] = append(calls.items[event.DecidedBy], event.JobID)
		}
	}

	return calls, r.cancelJobs(ctx, reasons)
}

// latestRequests returns each job's request event with the highest sequence number.
func (r *replay) latestRequests() map[uuid.UUID]*journal.Event {
	requests := map[uuid.UUID]*journal.Event{}
	for _, event := range r.eventsOfType(notifyqtype.TopicRequestFinished) {
		if last := requests[event.JobID]; last == nil || event.Sequence >= last.Sequence {
			requests[event.JobID] = event
		}
	}
	return requests
}

// findCalls returns the jobs that were sent or may have been. It counts the other failures as ignored.
func (r *replay) findCalls() replayedCalls {
	calls := newReplayedCalls()
	failures := map[uuid.UUID]*journal.Event{}
	outcomes := r.eventsOfType(notifyqtype.TopicSent, notifyqtype.TopicDeadLettered, notifyqtype.TopicRequestFinished)
	for _, event := range outcomes { // each job's oldest first
		id := event.Subject()
		if event.Type == notifyqtype.TopicSent || event.Outcome == store.RequestSent {
			if calls.at[id].IsZero() {
				calls.at[id] = event.At
			}
			if event.At.IsZero() {
				r.warnings["Some records have no ISO 8601 or Unix time. Their jobs count as sent on the day they were due."] = true
			}
			continue
		}

		if isCancellation(event) {
			continue
		}
		if last := failures[id]; last == nil || event.Reason != "" || event.At.After(last.At) {
			failures[id] = event
		}
	}

	// A failure matters only if its message may have been sent, and no other event says that it was.
	for id, event := range failures {
		_, sent := calls.at[id]
		mayBeSent := event.Reason == notifyqtype.ReasonAmbiguous || (event.Reason == "" && event.Outcome != store.RequestFailed)
		if sent || !mayBeSent {
			r.Ignored++
			continue
		}

		calls.at[id] = event.At
		calls.unknown[id] = event.Reason != ""
	}

	return calls
}

// isCancellation includes a request that was cancelled after an attempt with an unknown outcome.
func isCancellation(event *journal.Event) bool {
	failures := []string{
		notifyqtype.ReasonExpired,
		notifyqtype.ReasonRefused,
		notifyqtype.ReasonNotAllowed,
		notifyqtype.ReasonStateLost,
		notifyqtype.ReasonExhausted,
		notifyqtype.ReasonLeaseExpired,
		notifyqtype.ReasonAmbiguous,
	}
	return event.Outcome == store.RequestCancelled || (event.Outcome == store.RequestUnknown && !slices.Contains(failures, event.Reason))
}

// isAutomatic reports whether a worker has cancelled a job with this reason, because of its recipient or its fallback.
func isAutomatic(reason string) bool {
	return reason == notifyqtype.ReasonSuppressed || reason == notifyqtype.ReasonUnreachable || reason == notifyqtype.ReasonFallbackStarted
}

func replayBatches[V any](jobs map[uuid.UUID]V) [][]uuid.UUID {
	ids := slices.SortedFunc(maps.Keys(jobs), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
	return slices.Collect(slices.Chunk(ids, replayBatch))
}

// changeJobs runs change in a transaction, and counts its results. change sets an entry for each job that exists.
func (r *replay) changeJobs(
	ctx context.Context, counts *notifyqtype.ReplayCounts, ids []uuid.UUID, change func(q store.Querier, changed map[uuid.UUID]bool) error,
) error {
	changed := map[uuid.UUID]bool{}
	err := r.inTx(ctx, func(q store.Querier) error {
		clear(changed) // the transaction may be retried
		return change(q, changed)
	})
	if err != nil {
		return err
	}

	for _, id := range ids {
		applied, found := changed[id]
		if !found {
			applied, found = r.keptJobs[id]
		}

		var missing error
		if !found {
			missing = notifyqtype.ErrNotFound
		}
		_ = r.countResult(counts, id, applied, missing) // neither stops the replay
	}
	return nil
}

func (r *replay) cancelJobs(ctx context.Context, reasons map[uuid.UUID]string) error {
	for _, ids := range replayBatches(reasons) {
		err := r.changeJobs(ctx, &r.Cancelled, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
			jobs, err := r.client.Store.LockReplayedJobs(ctx, q, ids)
			if err != nil {
				return err
			}

			byReason := map[string][]uuid.UUID{}
			for _, job := range jobs {
				// Workers decide again about an unreachable device, because its cancellation would stop the shared fallback.
				// Any of a request's new jobs may have been such a device.
				reason := reasons[job.ID]
				decidedAgain := isAutomatic(reason) && (job.Follower || r.requestTx != nil)

				changed[job.ID] = job.Queued && !decidedAgain
				if changed[job.ID] {
					byReason[reason] = append(byReason[reason], job.ID)
				}
			}

			for reason, ids := range byReason {
				if _, err := r.client.Store.Withdraw(ctx, q, ids, reason); err != nil {
					return err
				}
			}

			return r.client.Store.EndLostClaims(ctx, q, ids)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// endCalls marks the jobs of calls as sent or dead-lettered.
func (r *replay) endCalls(ctx context.Context, calls replayedCalls, waiting []store.WaitingItem) error {
	restorer := digest.NewRestorer(waiting)
	for _, ids := range replayBatches(calls.at) {
		var sent, unknown []uuid.UUID
		digests := lostDigests{}
		for _, id := range ids {
			certain, dead := calls.unknown[id]

			bucket, items := restorer.Take(id, calls.items[id])
			if items != nil && !slices.Contains(items, id) {
				digests[id] = digest.Lost{ID: id, Bucket: bucket, Items: items, OnlyAtMostOnce: dead && !certain}
			}

			if dead {
				unknown = append(unknown, id)
			} else {
				sent = append(sent, id)
			}
		}

		if err := r.markSent(ctx, calls, sent, digests); err != nil {
			return err
		}
		if len(unknown) > 0 {
			if err := r.deadLetter(ctx, calls, unknown, digests); err != nil {
				return err
			}
		}
	}

	return nil
}

// lostDigests has the digests that were built after the backup, by their IDs.
type lostDigests map[uuid.UUID]digest.Lost

// lockJobs stores the lost digests among ids again, and locks the jobs that then exist.
func (r *replay) lockJobs(ctx context.Context, q store.Querier, ids []uuid.UUID, digests lostDigests) ([]store.ReplayedJob, error) {
	var lost []digest.Lost
	for _, id := range ids {
		if found, ok := digests[id]; ok {
			lost = append(lost, found)
		}
	}

	if err := digest.Restore(ctx, r.client.Store, q, lost); err != nil {
		return nil, err
	}

	jobs, err := r.client.Store.LockReplayedJobs(ctx, q, ids)
	if err != nil {
		return nil, err
	}

	// An item's ID is not a delivery key.
	return slices.DeleteFunc(jobs, func(job store.ReplayedJob) bool { return job.Item }), nil
}

func (r *replay) markSent(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.Sent, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, ids, digests)
		if err != nil {
			return err
		}

		var unsent []uuid.UUID
		for _, job := range jobs {
			_, restored := digests[job.ID]
			changed[job.ID] = !job.Billed || restored
			if !job.Billed {
				unsent = append(unsent, job.ID)
			}
		}

		return r.client.Store.ReplaySent(ctx, q, unsent, calls.at, calls.omitted)
	})
}

func (r *replay) deadLetter(ctx context.Context, calls replayedCalls, ids []uuid.UUID, digests lostDigests) error {
	return r.changeJobs(ctx, &r.DeadLettered, ids, func(q store.Querier, changed map[uuid.UUID]bool) error {
		jobs, err := r.lockJobs(ctx, q, ids, digests)
		if err != nil {
			return err
		}

		var dead []uuid.UUID
		for _, job := range jobs {
			changed[job.ID] = false
			if !job.Billed && (job.AtMostOnce || calls.unknown[job.ID]) {
				dead = append(dead, job.ID)
			}
		}

		dead, err = r.client.Store.ReplayUnknown(ctx, q, dead, calls.at)
		if err != nil {
			return err
		}

		for _, id := range dead {
			changed[id] = true
		}
		return nil
	})
}

// keepEventsOfRequests stores events in the requests of notify_json that will create their jobs again; see package journal.
func (r *replay) keepEventsOfRequests(ctx context.Context) error {
	missing, hasRequests, err := r.findEventsOfRequests(ctx)
	if err != nil {
		return err
	}
	if !hasRequests {
		return nil
	}

	for request, events := range missing {
		texts := make([]string, len(events))
		for i, event := range events {
			texts[i] = event.Text
		}

		var stored bool
		err := r.inTx(ctx, func(q store.Querier) (err error) {
			stored, err = r.client.Store.AddReplayedEvents(ctx, q, request, texts)
			return err
		})
		if err != nil {
			return err
		}

		if !stored { // a running worker has applied it
			continue
		}
		for _, event := range events {
			r.noteKept(event.Original, true)
		}
	}

	return r.inTx(ctx, func(q store.Querier) error { return r.client.Store.MarkRestoredRequests(ctx, q) })
}

// findEventsOfRequests returns the events that each request has yet to get, and notes those that it has.
func (r *replay) findEventsOfRequests(ctx context.Context) (missing map[uuid.UUID][]journal.RequestEvent, hasRequests bool, err error) {
	var events []*journal.Event
	for _, event := range r.eventsOfType(notifyqtype.TopicSent, notifyqtype.TopicDeadLettered, notifyqtype.TopicRequestFinished) {
		events = append(events, withoutOperatorsReason(event))
	}

	finder := journal.NewRequestFinder(events)
	visit := func(request *journal.Request) {
		hasRequests = true

		slices.Sort(request.Events)
		for _, event := range finder.EventsOf(request) {
			if _, kept := slices.BinarySearch(request.Events, event.Text); kept {
				r.noteKept(event.Original, false)
			} else {
				missing[request.ID] = append(missing[request.ID], event)
			}
		}
	}

	err = r.inTx(ctx, func(q store.Querier) error {
		missing = map[uuid.UUID][]journal.RequestEvent{} // the transaction may be retried
		return r.client.Store.EachRequest(ctx, q, visit)
	})
	return missing, hasRequests, err
}

// withoutOperatorsReason removes text that may name a person, because no erasure would find it in a request.
func withoutOperatorsReason(event *journal.Event) *journal.Event {
	known := []string{
		store.OmittedRead,
		notifyqtype.ReasonRetracted,
		notifyqtype.ReasonReplaced,
		notifyqtype.ReasonGroupCancelled,
		notifyqtype.ReasonFallbackUnused,
		notifyqtype.ReasonCategoryLimit,
	}
	if !isCancellation(event) || isAutomatic(event.Reason) || slices.Contains(known, event.Reason) {
		return event
	}

	clone := *event
	clone.Reason = ""
	return &clone
}

func (r *replay) noteKept(event *journal.Event, added bool) {
	for _, id := range []uuid.UUID{event.JobID, event.Subject()} {
		r.keptJobs[id] = r.keptJobs[id] || added
	}
}

// ReplayRequest ends the new jobs of a request of notify_json as the events that the request has kept say.
func ReplayRequest(ctx context.Context, c *action.Client, tx store.Querier, events journal.RequestEvents, jobs []uuid.UUID) error {
	r := &replay{
		client:    c,
		events:    events.For(jobs),
		warnings:  map[string]bool{},
		requestTx: tx,
	}

	calls, err := r.applyCancellations(ctx)
	if err != nil {
		return err
	}

	waiting, err := c.Store.WaitingItemsAmong(ctx, tx, jobs)
	if err != nil {
		return err
	}
	return r.endCalls(ctx, calls.ofNewJobs(jobs, waiting), waiting)
}

// ofNewJobs returns the calls that end a request's new jobs. A user's later choice may have made a job an item, or the reverse.
func (c replayedCalls) ofNewJobs(jobs []uuid.UUID, waiting []store.WaitingItem) replayedCalls {
	callOf := map[uuid.UUID]uuid.UUID{}
	for id, items := range c.items {
		for _, item := range items {
			callOf[item] = id
		}
	}

	isNew := map[uuid.UUID]bool{}
	for _, job := range jobs {
		isNew[job] = true
	}

	isItem := map[uuid.UUID]bool{}
	for _, item := range waiting {
		isItem[item.Item] = true
	}

	calls := newReplayedCalls()
	calls.omitted = c.omitted

	for _, job := range jobs {
		old := job
		if id, ok := callOf[job]; ok && !isNew[id] { // a fallback has its own call
			old = id
		}

		at, called := c.at[old]
		if !called {
			continue
		}
		certain, dead := c.unknown[old]

		id := job
		if isItem[job] {
			id = old
			if old == job || dead { // another request may have restored the digest, whose redrive would lack this item
				id = digest.IDFor(job)
			}
			calls.items[id] = append(calls.items[id], job)
		}

		calls.at[id] = at
		if dead {
			calls.unknown[id] = certain
		}
	}
	return calls
}

func (r *replay) inTx(ctx context.Context, do func(q store.Querier) error) error {
	if r.requestTx != nil {
		return do(r.requestTx)
	}
	return r.client.InTx(ctx, do)
}
