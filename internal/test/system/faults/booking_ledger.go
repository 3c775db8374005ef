//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// bookingLedger checks the guarantees of groups, digests, fallbacks and sensitive jobs. The general ledger has already
// checked each job's calls and events.
type bookingLedger struct {
	*system
	*report
	jobs     map[uuid.UUID]entry
	attempts attempts
}

func (l bookingLedger) check(ctx context.Context) error {
	live := make([]int, len(l.stops))
	for i := range len(l.stops) * scenarioSize {
		e, stored := l.jobs[l.callers.wishes[i].id]
		if !stored {
			continue // reported as lost or rejected
		}

		if e.Status == statusPending {
			live[i/scenarioSize]++
		}

		l.checkState(i, e)
		l.checkStop(i, e)

		r := l.callers.at(i)
		if r.Fallback != nil {
			l.checkFallback(i, e, r.Fallback)
		}
		if r.Sensitive {
			l.count("sensitive", "requests", 1)
		}
	}

	for n, jobs := range live {
		switch first := n * scenarioSize; {
		case scenarioOf(first) != movedReminder:
		case jobs == 1:
			l.count("groups", "with one live job after replacements", 1)
		default:
			l.violate("replace", "%s has %d live jobs", groupOf(first), jobs)
		}
	}

	return errors.Join(l.checkDigests(ctx), l.checkTables(ctx), l.checkLogs())
}

// checkState requires a cause for each job of request i that is still pending or was cancelled.
func (l bookingLedger) checkState(i int, e entry) {
	kind := scenarioOf(i)
	if e.Status == statusPending && (kind != movedReminder || !inSecondWave(i)) {
		l.violate("stranded", "job %s of %s is still pending", e.ID, key(i))
	}
	if kind == cancelledCampaign && inSecondWave(i) && e.Reason != notifyq.ReasonGroupCancelled {
		l.violate("group", "job %s of cancelled %s has status %d (%s)", e.ID, groupOf(i), e.Status, e.Reason)
	}

	if e.Status != statusCancelled {
		return
	}

	var expected bool
	switch e.Reason {
	case notifyq.ReasonReplaced:
		expected = kind == movedReminder
	case notifyq.ReasonGroupCancelled:
		expected = kind == cancelledCampaign
	case notifyq.ReasonDigested:
		expected = l.callers.at(i).Digest != nil
	case notifyq.ReasonFallbackStarted:
		expected = e.Fallback != uuid.Nil
	case notifyq.ReasonFallbackUnused:
		expected = e.Derived
	default:
		expected = kind == commentDigest && i%scenarioSize == 0
	}

	if !expected {
		l.violate("lost", "job %s of %s was cancelled as %q without a cause", e.ID, key(i), e.Reason)
	}
	if e.Reason != "" {
		l.count("cancellations", e.Reason, 1)
	}
}

// checkStop looks for calls after a pause, cancellation or replacement. Only a first-wave job can have been in flight,
// and only for one call.
func (l bookingLedger) checkStop(i int, e entry) {
	stop, inFlight := l.stops[i/scenarioSize], !inSecondWave(i)
	if e.Redrives > 0 && stop.to.IsZero() {
		return // cancellations do not affect a job that had already failed
	}

	for _, c := range l.gateway.calls[e.ID] {
		if !stop.covers(c.time()) || (!inSecondWave(i) && l.wasHeldUp(c)) {
			continue
		}

		if after := c.time().Sub(stop.from); !inFlight || after > stopsWithin+arrivalSlack {
			l.violate("group", "job %s of %s reached the provider %v after %s was stopped", e.ID, key(i), after, groupOf(i))
		}
		inFlight = false
	}
}

func (l bookingLedger) checkFallback(i int, primary entry, want *fallbackRequest) {
	fallback, stored := l.jobs[primary.Fallback]
	if !stored {
		l.violate("fallback", "%s has no fallback", key(i))
		return
	}

	l.checkState(i, fallback)
	l.checkStop(i, fallback)

	if (primary.Status == statusPending) != (fallback.Status == statusPending) {
		l.violate("fallback", "%s has status %d, but its fallback has status %d", key(i), primary.Status, fallback.Status)
	}

	failed := primary.Status == statusFailed || primary.Status == statusDead
	parked := primary.Park && (primary.Reason == notifyq.ReasonAmbiguous || primary.Redrives > 0)
	needed := primary.Reason == notifyq.ReasonFallbackStarted || (failed && !parked)
	if needed && fallback.Reason == notifyq.ReasonFallbackUnused {
		l.violate("fallback", "%s ended as %s, but its fallback was not used", key(i), primary.Reason)
	}

	calls := l.gateway.calls[fallback.ID]
	if len(calls) == 0 {
		return
	}

	l.count("fallbacks", "called after "+primary.Reason, 1)
	deadline := primary.Scheduled.Add(time.Duration(want.AfterSeconds) * time.Second)
	switch {
	case !failed && !needed:
		l.violate("fallback", "%s has status %d (%s), but its fallback was called", key(i), primary.Status, primary.Reason)
	case calls[0].time().Before(*primary.Finished), !failed && primary.Redrives == 0 && (want.AfterSeconds == 0 || calls[0].time().Before(deadline)):
		l.violate("fallback", "the fallback of %s was called too early", key(i))
	case l.gateway.subjects[fallback.ID].content != contentOf(want.Recipient, string(want.Channel), want.Payload):
		l.violate("content", "the fallback of %s differs from the request", key(i))
	}

	if slices.ContainsFunc(calls, func(c call) bool { return c.ending.accepts() }) {
		l.checkBoth(primary)
	}
}

// checkBoth requires an unknown outcome for each accepted call of a primary whose fallback was also accepted.
func (l bookingLedger) checkBoth(primary entry) {
	for _, c := range l.gateway.calls[primary.ID] {
		switch {
		case !c.ending.taken():
		case primary.Park && primary.Redrives == 0:
			l.violate("both", "%s and its fallback were accepted despite the park policy", primary.Key)
		case c.ending != unheard && l.unrecorded(primary.ID, c, l.attempts) == "":
			l.violate("both", "%s and its fallback were accepted without an unknown outcome", primary.Key)
		case c.ending.accepts():
			l.count("fallbacks", "accepted as well as the primary after an unknown outcome", 1)
		}
	}
}

// checkDigests finds each item in the payload of exactly one digest, unless the item was cancelled.
func (l bookingLedger) checkDigests(ctx context.Context) error {
	rows, err := l.server.admin.Query(ctx, `
		select id, recipient, channel, payload::text from notifyq.notifications where digest_size is not null`)
	if err != nil {
		return err
	}

	digestsOf := map[uuid.UUID][]uuid.UUID{}
	var o order
	_, err = pgx.ForEachRow(rows, []any{&o.DeliveryKey, &o.Recipient, &o.Channel, (*[]byte)(&o.Payload)}, func() error {
		for _, item := range l.checkDigest(o) {
			digestsOf[item] = append(digestsOf[item], o.DeliveryKey)
		}
		return nil
	})

	for i, w := range l.callers.wishes {
		e := l.jobs[w.id]
		found := digestsOf[w.id]
		cancelled := !w.cancelled.IsZero() || (e.Status == statusCancelled && e.Reason != notifyq.ReasonDigested)
		switch {
		case l.callers.at(i).Digest == nil:
		case len(l.gateway.calls[w.id]) > 0:
			l.violate("digest", "item %s was sent on its own", key(i))
		case cancelled && len(found) > 0:
			l.violate("digest", "item %s was cancelled but is in %v", key(i), found)
		case cancelled:
			l.count("digest items", "cancelled", 1)
		case len(found) != 1 || found[0] != e.Digest:
			l.violate("digest", "item %s (status %d, %s) points to %s and is in %v", key(i), e.Status, e.Reason, e.Digest, found)
		case commitsLate(i):
			l.count("digest items", "in one digest after a late commit", 1)
		default:
			l.count("digest items", "in one digest", 1)
		}
	}

	return err
}

// checkDigest compares a stored digest with the provider's copy and with the requests, and returns its items.
func (l bookingLedger) checkDigest(stored order) (items []uuid.UUID) {
	var payload struct {
		Digest struct {
			Key   string
			Items []notifyq.DigestItem
		}
	}

	e := l.jobs[stored.DeliveryKey]
	if json.Unmarshal(stored.Payload, &payload) != nil || len(payload.Digest.Items) == 0 {
		l.violate("digest", "digest %s has no items", e.ID)
	}
	if e.Status == statusPending || e.Status == statusCancelled || l.gateway.subjects[e.ID] != stored.subject() {
		l.violate("digest", "digest %s (status %d) did not reach the provider as stored", e.ID, e.Status)
	}

	for _, item := range payload.Digest.Items {
		i, known := wishOf(l.jobs[item.ID].Key)
		if r := l.callers.at(i); !known || r.Digest == nil || r.Digest.Key != payload.Digest.Key ||
			r.content() != contentOf(stored.Recipient, string(stored.Channel), item.Payload) {
			l.violate("digest", "item %s of digest %s differs from its request", item.ID, e.ID)
			continue
		}

		l.checkStop(i, e)
		items = append(items, item.ID)
	}

	l.count("jobs", "created as digests", 1)
	return items
}

// checkTables searches every row of every table for a sensitive payload, as text and as bytea.
func (l bookingLedger) checkTables(ctx context.Context) error {
	rows, err := l.server.admin.Query(ctx, `select format('%I.%I', schemaname, tablename) from pg_tables where schemaname = 'notifyq'`)
	if err != nil {
		return err
	}

	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, table := range tables {
		var found int
		err = errors.Join(err, l.server.admin.QueryRow(ctx, `select count(*) from `+table+` t
			where strpos(t::text, $1) > 0 or strpos(t::text, encode($2, 'hex')) > 0`, secretMark, []byte(secretMark)).Scan(&found))
		if found > 0 {
			l.violate("sensitive", "%d rows of %s contain a sensitive payload", found, table)
		}
	}

	l.count("sensitive", "tables searched", len(tables))
	return err
}

func (l bookingLedger) checkLogs() error {
	journals := []*journal{l.rogue.journal}
	for _, p := range l.processes() {
		journals = append(journals, p.journal)
	}

	for _, j := range journals {
		text, err := os.ReadFile(j.file.Name())
		if err != nil {
			return err
		}

		if bytes.Contains(text, []byte(secretMark)) {
			l.violate("sensitive", "%s contains a sensitive payload", j.file.Name())
		}
	}

	l.count("sensitive", "logs searched", len(journals))
	return nil
}
