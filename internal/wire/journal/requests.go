package journal

// A request of notify_json can wait in a backup although its jobs were sent later. A worker then stores those jobs again, with
// new IDs. The last 48 bits of such an ID derive from the request, so that the old job's events can end the new job:
//
//	32 bits  a hash of the request's ID and the user's
//	15 bits  more of that hash, mixed with a hash of the contact
//	1 bit    set for a fallback, whose ID follows its primary's
//
// A replay stores the events in the request, and the worker applies them together with it. The replay does not apply the request
// itself, because the users, pauses and policies are repaired after it.

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"slices"

	"github.com/google/uuid"
)

// Tail is the last part of a job's ID, which is random in other jobs.
type Tail [6]byte

func tailOf(id uuid.UUID) Tail { return Tail(id[10:]) }

func (t Tail) userPart() [4]byte { return [4]byte(t[:]) }

// RequestTail returns the tail of a request's job. contact tells the jobs of one user apart.
func RequestTail(request uuid.UUID, user, contact string) Tail {
	tail := userTail(request, user)
	sum := sha256.Sum256([]byte(contact))
	tail[4] ^= sum[0]
	tail[5] ^= sum[1] &^ 1
	return tail
}

func userTail(request uuid.UUID, user string) Tail {
	sum := sha256.Sum256(append(request[:], user...))
	sum[5] &^= 1
	return Tail(sum[:])
}

// Request is a request of notify_json in the restored database.
type Request struct {
	ID     uuid.UUID
	Tenant string
	Key    string
	Users  []string
	Events []string // stored by earlier replays
}

// RequestFinder finds the events about the jobs of requests. Call Add for all requests, and then EventsOf.
type RequestFinder struct {
	byUserPart map[[4]byte][]*Event
	found      map[userNotice][]foundEvent
}

// userNotice identifies what a user gets once, whichever of several requests is applied first.
type userNotice struct {
	tenant string
	key    string
	user   string
}

type foundEvent struct {
	event    *Event
	userTail Tail // of the request that stored the job
}

// NewRequestFinder takes events about jobs.
func NewRequestFinder(events []*Event) *RequestFinder {
	f := &RequestFinder{
		byUserPart: map[[4]byte][]*Event{},
		found:      map[userNotice][]foundEvent{},
	}

	for _, event := range events {
		part := tailOf(event.JobID).userPart()
		f.byUserPart[part] = append(f.byUserPart[part], event)
	}
	return f
}

// Add notes the events about the jobs that r has stored since the backup.
func (f *RequestFinder) Add(r *Request) {
	for _, user := range distinct(r.Users) {
		notice := userNotice{tenant: r.Tenant, key: r.Key, user: user}
		tail := userTail(r.ID, user)

		for _, event := range f.byUserPart[tail.userPart()] {
			f.found[notice] = append(f.found[notice], foundEvent{event: event, userTail: tail})
		}
	}
}

// FoundAny reports whether Add has found an event.
func (f *RequestFinder) FoundAny() bool { return len(f.found) > 0 }

// RequestEvent is an event for a request to keep.
type RequestEvent struct {
	Original *Event
	Text     string // for ReadRequestEvents
}

// EventsOf returns the events about r's notice and users, as if r had stored their jobs.
func (f *RequestFinder) EventsOf(r *Request) []RequestEvent {
	var events []RequestEvent
	for _, user := range distinct(r.Users) {
		for _, found := range f.found[userNotice{tenant: r.Tenant, key: r.Key, user: user}] {
			events = append(events, RequestEvent{Original: found.event, Text: found.textFor(userTail(r.ID, user))})
		}
	}
	return events
}

func (f foundEvent) textFor(userTail Tail) string {
	convert := func(id uuid.UUID) uuid.UUID {
		if tailOf(id).userPart() == f.userTail.userPart() { // a digest's ID stays
			subtle.XORBytes(id[10:], id[10:], f.userTail[:])
			subtle.XORBytes(id[10:], id[10:], userTail[:])
		}
		return id
	}

	text, _ := json.Marshal(Event{ // its time was valid JSON before
		ID:        f.event.ID,
		Type:      f.event.Type,
		At:        f.event.At,
		JobID:     convert(f.event.JobID),
		DecidedBy: convert(f.event.DecidedBy),
		Outcome:   f.event.Outcome,
		Sequence:  f.event.Sequence,
		Reason:    f.event.Reason,
	})
	return string(text)
}

func distinct(users []string) []string { return slices.Compact(slices.Sorted(slices.Values(users))) }

// ReadRequestEvents returns a request's events about its new jobs, with the IDs of those. It leaves out jobs that share a tail,
// because a duplicate is better than a loss.
func ReadRequestEvents(texts []string, jobs []uuid.UUID) ([]Event, error) {
	byTail := map[Tail]uuid.UUID{}
	for _, id := range jobs {
		tail := tailOf(id)
		if _, shared := byTail[tail]; shared {
			id = uuid.Nil
		}
		byTail[tail] = id
	}

	var history History
	for _, text := range texts {
		var event Event
		if err := json.Unmarshal([]byte(text), &event); err != nil {
			return nil, err
		}

		event.JobID = byTail[tailOf(event.JobID)]
		event.DecidedBy = cmp.Or(byTail[tailOf(event.DecidedBy)], event.DecidedBy)
		if event.JobID != uuid.Nil {
			history.Events = append(history.Events, event)
		}
	}

	history.Sort()
	return history.Events, nil
}
