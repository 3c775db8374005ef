package journal

// A request of notify_json can wait in a backup although its jobs were sent later. A worker then stores those jobs again, with
// new IDs. The last 48 bits of such an ID derive from the request, so that the old job's events can end the new job:
//
//	32 bits  a hash of the request's ID and the user's
//	1 bit    set for a fallback, so that its ID follows its primary's; comparisons ignore it
//	15 bits  more of the first hash, mixed with a hash of the contact
//
// A call or a later request that repeats a stored request uses that one's ID, because a backup may have nothing else. This
// assumes that the oldest one committed first. Otherwise, the notice may be sent twice.
//
// A digest's ID ends in the inverted tail of its oldest item, if that comes from a request.
//
// A replay stores the events in the request, and the transaction that stores the notice applies them. The replay does
// not apply the request itself, because the users, pauses and policies are repaired after it.

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Tail is the last part of a job's ID, which is random in other jobs.
type Tail [6]byte

const fallbackBit = 0x80 // in the fifth byte

// The outcomes in request events.
const (
	outcomeSent      = "sent"
	outcomeUnknown   = "unknown"
	outcomeCancelled = "cancelled"
)

// ForFallback returns the tail for a job that is stored as another's fallback.
func (t Tail) ForFallback() Tail {
	t[4] |= fallbackBit
	return t
}

func tailOf(id uuid.UUID) Tail {
	tail := Tail(id[10:])
	tail[4] &^= fallbackBit
	return tail
}

func (t Tail) userPart() [4]byte { return [4]byte(t[:]) }

// InvertTail turns the ID of a request's item into one that ends like its digest's, and the reverse.
func InvertTail(id uuid.UUID) uuid.UUID {
	for i := 10; i < len(id); i++ {
		id[i] = ^id[i]
	}
	return id
}

// RequestTails returns a different tail for each of a user's contacts.
func RequestTails(request uuid.UUID, user string, contacts []string) map[string]Tail {
	const slots = 1 << 15

	base := userTail(request, user)
	tails := make(map[string]Tail, len(contacts))
	taken := make(map[uint16]bool, len(contacts))

	for _, contact := range distinct(contacts) {
		sum := sha256.Sum256([]byte(contact))
		slot := binary.BigEndian.Uint16(sum[:]) % slots
		for taken[slot] {
			slot = (slot + 1) % slots
		}
		taken[slot] = true

		tail := base
		tail[4] ^= byte(slot >> 8)
		tail[5] ^= byte(slot)
		tails[contact] = tail
	}
	return tails
}

func userTail(request uuid.UUID, user string) Tail {
	sum := sha256.Sum256(append(request[:], user...))
	sum[4] &^= fallbackBit
	return Tail(sum[:])
}

// Request is a request of notify_json in the restored database.
type Request struct {
	ID     uuid.UUID
	Users  []string
	Events []string // stored by earlier replays
}

// RequestFinder finds the events about the jobs of requests.
type RequestFinder struct {
	byUserPart   map[[4]byte][]*Event
	byOldestItem map[[4]byte][]*Event // the same events, if they are about digests
}

// NewRequestFinder takes events about jobs.
func NewRequestFinder(events []*Event) *RequestFinder {
	f := &RequestFinder{
		byUserPart:   map[[4]byte][]*Event{},
		byOldestItem: map[[4]byte][]*Event{},
	}

	for _, event := range events {
		part := tailOf(event.JobID).userPart()
		f.byUserPart[part] = append(f.byUserPart[part], event)

		if event.Type != notifyqtype.TopicRequestFinished {
			part = tailOf(InvertTail(event.JobID)).userPart()
			f.byOldestItem[part] = append(f.byOldestItem[part], event)
		}
	}
	return f
}

// RequestEvent is an event for a request to keep.
type RequestEvent struct {
	Original *Event
	Text     string // for ParseRequestEvents
}

// EventsOf returns the events about the jobs that r has stored since the backup.
func (f *RequestFinder) EventsOf(r *Request) []RequestEvent {
	var events []RequestEvent
	for _, user := range distinct(r.Users) {
		part := userTail(r.ID, user).userPart()

		for _, event := range f.byUserPart[part] {
			events = append(events, newRequestEvent(event, *event))
		}
		for _, event := range f.byOldestItem[part] {
			events = append(events, newRequestEvent(event, ofOldestItem(*event)))
		}
	}

	// A vendor's log may prove that a digest with an unknown outcome was sent.
	texts := slices.Clone(r.Events)
	for _, event := range events {
		texts = append(texts, event.Text)
	}
	for _, id := range unsettledCalls(texts) {
		for _, event := range f.byUserPart[tailOf(id).userPart()] {
			if event.Type == notifyqtype.TopicSent && event.JobID == id {
				events = append(events, newRequestEvent(event, *event))
			}
		}
	}
	return events
}

// unsettledCalls returns the digests among events that may have been sent.
func unsettledCalls(texts []string) []uuid.UUID {
	ids := map[uuid.UUID]bool{}
	for _, text := range texts {
		var event Event
		_ = json.Unmarshal([]byte(text), &event) // the worker reports a damaged one

		if event.Outcome == outcomeUnknown && tailOf(event.DecidedBy).userPart() != tailOf(event.JobID).userPart() {
			ids[event.DecidedBy] = true
		}
	}
	return slices.SortedFunc(maps.Keys(ids), compareIDs)
}

// ofOldestItem turns a digest's event into the request event of its oldest item. That has no sequence number, so a real one
// outranks it. See also [RequestEvents.For].
func ofOldestItem(event Event) Event {
	if event.Type == notifyqtype.TopicSent {
		event.Outcome = outcomeSent
	}

	event.Type = notifyqtype.TopicRequestFinished
	event.DecidedBy = event.JobID
	event.JobID = InvertTail(event.JobID)
	return event
}

func newRequestEvent(original *Event, kept Event) RequestEvent {
	text, _ := json.Marshal(Event{ // its time was parsed from text
		ID:        kept.ID,
		Type:      kept.Type,
		At:        kept.At,
		JobID:     kept.JobID,
		DecidedBy: kept.DecidedBy,
		Outcome:   kept.Outcome,
		Sequence:  kept.Sequence,
		Reason:    kept.Reason,
	})
	return RequestEvent{Original: original, Text: string(text)}
}

func distinct(texts []string) []string { return slices.Compact(slices.Sorted(slices.Values(texts))) }

// RequestEvents are the events that requests have kept.
type RequestEvents []Event

// ParseRequestEvents reads the texts of [RequestEvent].
func ParseRequestEvents(texts []string) (RequestEvents, error) {
	events := make(RequestEvents, len(texts))
	for i, text := range texts {
		if err := json.Unmarshal([]byte(text), &events[i]); err != nil {
			return nil, err
		}
	}
	return events, nil
}

// Trace is what events say about one user's jobs.
type Trace struct {
	HasEvent bool      // perhaps about a contact that the user no longer has
	Found    bool      // an event is about one of the given tails
	Sent     bool      // a job was sent, to any contact
	SentAt   time.Time // of the last such job, if an event has the time
}

// Traces returns a function that looks up a user's jobs by the result of [RequestTails]. HasEvent and Sent rely on 32 bits, so
// they are wrong for one user in 4,000 after a million events. Only Found is certain enough to conclude anything about other users.
func (events RequestEvents) Traces(request uuid.UUID) func(user string, tails map[string]Tail) Trace {
	index := map[[4]byte][]*Event{}
	for i := range events {
		part := tailOf(events[i].JobID).userPart()
		index[part] = append(index[part], &events[i])
	}

	return func(user string, tails map[string]Tail) (trace Trace) {
		known := slices.Collect(maps.Values(tails))
		for _, event := range index[userTail(request, user).userPart()] {
			trace.HasEvent = true
			trace.Found = trace.Found || slices.Contains(known, tailOf(event.JobID))
			if event.Type != notifyqtype.TopicSent && event.Outcome != outcomeSent {
				continue
			}

			trace.Sent = true
			if event.At.After(trace.SentAt) {
				trace.SentAt = event.At
			}
		}
		return trace
	}
}

// For returns the events with the IDs of a request's new jobs. Jobs that share a tail get no event, because a duplicate is better
// than a loss.
func (events RequestEvents) For(jobs []uuid.UUID) []Event {
	byTail := map[Tail]uuid.UUID{}
	for _, id := range jobs {
		tail := tailOf(id)
		if _, shared := byTail[tail]; shared {
			id = uuid.Nil
		}
		byTail[tail] = id
	}

	cancelled := map[Tail]bool{}
	for _, event := range events {
		if event.Outcome == outcomeCancelled {
			cancelled[tailOf(event.JobID)] = true
		}
	}

	var history History
	for _, event := range events {
		// A digest's key also names an oldest item that it was sent without.
		unnumbered := event.Type == notifyqtype.TopicRequestFinished && event.Sequence == 0
		if unnumbered && cancelled[tailOf(event.JobID)] && event.Outcome != outcomeCancelled {
			continue
		}

		event.ID = uuid.Nil // ofOldestItem keeps the ID, and Sort would merge the two events
		event.JobID = cmp.Or(byTail[tailOf(event.JobID)], event.JobID)
		event.DecidedBy = cmp.Or(byTail[tailOf(event.DecidedBy)], event.DecidedBy)
		history.Events = append(history.Events, event)
	}

	history.Sort()
	return history.Events
}
