//go:build linux

package main

import (
	"slices"

	"github.com/notifyq/notifyq"
)

// arrival is a message in the broker's stream.
type arrival struct{ id, topic, key, body string }

// writtenEvent is an event with its place in the ledger.
type writtenEvent struct {
	*notifyq.Event
	tx       *transaction
	position int
}

// checkArrivals compares the stream with the writers' ledger. It reads nothing from the outbox.
func checkArrivals(ledger []*transaction, arrivals []arrival, r *report) {
	written := map[string]writtenEvent{}
	for _, t := range ledger {
		for i := range t.events {
			written[t.events[i].ID.String()] = writtenEvent{Event: &t.events[i], tx: t, position: i}
		}
	}

	arrived := map[string]bool{}
	byKey := map[string][]writtenEvent{} // the first copies of ordered events
	for _, a := range arrivals {
		e, known := written[a.id]
		switch {
		case !known || a.topic != e.Topic || a.key != e.Key || a.body != string(e.Body):
			r.violate("changed", "nobody wrote the message %+v", a)
		case !e.tx.committed:
			r.violate("rolled back", "event %s arrived", a.id)
		case arrived[a.id]:
			r.count("events", "duplicates", 1)
		case e.Ordered:
			r.count("events", "ordered", 1)
			byKey[e.Key] = append(byKey[e.Key], e)
		default:
			r.count("events", "plain", 1)
		}
		arrived[a.id] = true
	}

	checkLosses(ledger, arrived, r)
	r.count("keys", "with ordered events", len(byKey))
	for _, events := range byKey {
		checkOrder(events, r)
	}
}

func checkLosses(ledger []*transaction, arrived map[string]bool, r *report) {
	for _, t := range ledger {
		if !t.committed {
			r.count("transactions", "rolled back", 1)
			continue
		}

		r.count("transactions", "committed", 1)
		for _, e := range t.events {
			if !arrived[e.ID.String()] {
				r.violate("lost", "event %s did not arrive", e.ID)
			}
		}
	}

	if r.Figures["transactions"]["committed"] == 0 {
		r.violate("workload", "no transaction committed")
	}
}

// checkOrder reads one key's events from the last arrival to the first. Each is compared with those that it preceded.
func checkOrder(events []writtenEvent, r *report) {
	var firstCommitted writtenEvent
	nextOfTransaction := map[*transaction]writtenEvent{}

	for _, e := range slices.Backward(events) {
		if next, ok := nextOfTransaction[e.tx]; ok && next.position < e.position {
			r.violate("order", "%s: event %s overtook %s of the same transaction", e.Key, e.ID, next.ID)
		}
		if firstCommitted.tx != nil && firstCommitted.tx.committedAt < e.tx.beganAt {
			r.violate("order", "%s: event %s overtook %s, which was committed before it was written", e.Key, e.ID, firstCommitted.ID)
		}

		nextOfTransaction[e.tx] = e
		if e.tx.committedAt != 0 && (firstCommitted.tx == nil || e.tx.committedAt < firstCommitted.tx.committedAt) {
			firstCommitted = e
		}
	}
}
