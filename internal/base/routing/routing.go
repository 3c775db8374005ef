// Package routing keeps forwarded requests apart from the other events of a mixed relay, which is one that takes both.
//
// A publisher with the prefix "shop." would send a request to shop.notifyq.forward.north.normal. The application's stream would
// acknowledge it, and no consumer would read it. So a mixed relay announces each attempt with [Monitor.Begin]. The
// publisher finds it with [Of], and asks a [Finder] whether it can use the request's own topic. If not, it keeps the configured route,
// and the monitor warns.
//
// A relay that takes only requests announces nothing, because its publisher's settings are meant for them.
package routing

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/topics"
)

// Cause says why a request does not go to a stream or topic of its own. Its values are logged and stored.
type Cause string

// The causes.
const (
	None      Cause = ""
	Missing   Cause = "missing"   // the broker has no such stream or topic
	Forbidden Cause = "forbidden" // the login may not use it
	Wildcard  Cause = "wildcard"  // its stream also takes other subjects
	Renamed   Cause = "renamed"   // the application's code chose another
)

// Remedy returns what an operator should do.
func (c Cause) Remedy() string {
	const ownRelay = "If the route is intended, give the requests a relay that takes only @forward."

	switch c {
	case Missing:
		return "Create the requests' own stream or topic, as the consumer's setup does. " + ownRelay
	case Forbidden:
		return "Create the requests' own stream or topic, and allow the relay's login to write to it. " + ownRelay
	case Wildcard:
		return "Narrow the subjects of the stream that has a wildcard such as notifyq.>, and create the requests' own stream. " + ownRelay
	case Renamed:
		return "Make the application's code keep the topics of requests. " + ownRelay
	default:
		return ownRelay
	}
}

// inFlight maps the running attempts of all mixed relays to their *Request.
//
// Only the event and the error pass an application's wrapper of a publisher, and neither can carry a Request. A new field would break
// conversions of notifyq.Event to the application's own struct, and a wrapper may act on any error.
var inFlight sync.Map

// attemptID has the time because applications can choose an event's ID, and several schemas can share a publisher.
type attemptID struct {
	event uuid.UUID
	at    int64
}

// Request is one attempt to publish a mixed relay's request.
type Request struct {
	Topic string // in the outbox

	id        attemptID
	monitor   *Monitor
	misrouted atomic.Bool
	watched   atomic.Bool // its route is checked in the background
}

// Begin announces an attempt. Call End afterwards.
func (m *Monitor) Begin(event uuid.UUID, attemptedAt time.Time, topic string) *Request {
	r := &Request{Topic: topic, id: attemptID{event: event, at: attemptedAt.UnixNano()}, monitor: m}
	inFlight.Store(r.id, r)
	return r
}

// End withdraws the announcement.
func (r *Request) End() { inFlight.CompareAndDelete(r.id, r) }

// Of returns nil unless the attempt is for a mixed relay's request.
func Of(event uuid.UUID, attemptedAt time.Time) *Request {
	found, _ := inFlight.Load(attemptID{event: event, at: attemptedAt.UnixNano()})
	r, _ := found.(*Request)
	return r
}

// Misroute reports that the request takes the configured route. The warning lasts until a request takes its own.
func (r *Request) Misroute(cause Cause) { r.misroute(cause, nil) }

func (r *Request) misroute(cause Cause, recheck func(context.Context) (Cause, error)) {
	r.misrouted.Store(true)
	r.monitor.warn(r.Topic, warning{cause: cause, recheck: recheck})
}

// Acknowledged reports that the broker has the request.
func (r *Request) Acknowledged() {
	if r.misrouted.Load() || r.watched.Load() {
		return
	}

	r.monitor.routed.Store(r.Topic, true)
	r.monitor.clear(r.Topic)
}

// AwaitsPermission reports whether the request must fail instead of being misrouted if its own topic is forbidden. That is so once
// the relay has used the topic: its consumer reads there, and a new login or a changed permission must not lose requests.
func (r *Request) AwaitsPermission() bool {
	_, routed := r.monitor.routed.Load(r.Topic)
	return routed
}

// ordinaryPrefix is as much like topics.ForwardPrefix as an unrelated prefix can be.
const ordinaryPrefix = "notifyq.ordinary."

// Sibling returns a topic that differs from a request's only in not being forwarding's. A rule that treats both alike was not written
// for requests.
func Sibling(topic string) string {
	return ordinaryPrefix + strings.TrimPrefix(topic, topics.ForwardPrefix)
}

// SinglesOut reports whether an application's function has a special rule for a request's topic, instead of a prefix or a default.
func SinglesOut(topic string, route func(topic string) string) (special bool) {
	defer func() {
		if recover() != nil { // it knows only its own topics
			special = true
		}
	}()

	normalize := func(name string) string { return strings.ReplaceAll(strings.ToLower(name), "ordinary", "forward") }
	return normalize(route(topic)) != normalize(route(Sibling(topic)))
}
