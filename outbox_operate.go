package notifyq

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/operate/events"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ParkedReason explains why an event is parked. See [notifyqtype.ParkedReason].
type ParkedReason = notifyqtype.ParkedReason

// Reasons for parking an event. See [notifyqtype.ParkedReason].
const (
	ParkedExhausted = notifyqtype.ParkedExhausted
	ParkedRefused   = notifyqtype.ParkedRefused
	ParkedDisabled  = notifyqtype.ParkedDisabled
)

// ParkedNoRelay is the reason of an ordered event or a forwarded request that has been due for 30 s, in which relays ran and none
// took its topic. See [notifyqtype.ParkedNoRelay].
const ParkedNoRelay = notifyqtype.ParkedNoRelay

// ParkedEvent is an event that is no longer retried. See [notifyqtype.ParkedEvent].
type ParkedEvent = notifyqtype.ParkedEvent

// ParkedParams holds the filter and pagination options for [Client.ListParked]. See [notifyqtype.ParkedParams].
type ParkedParams = notifyqtype.ParkedParams

// ParkedPage is one page of parked events, ordered by ID. See [notifyqtype.ParkedPage].
type ParkedPage = notifyqtype.ParkedPage

// ListParked returns one page of parked events. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ListParked(ctx context.Context, p ParkedParams) (ParkedPage, error) {
	return events.ListParked(ctx, c.base(), p)
}

// BlockedKey is a key whose first ordered event has failed, is parked or has [ParkedNoRelay]. See [notifyqtype.BlockedKey].
type BlockedKey = notifyqtype.BlockedKey

// BlockedParams holds the pagination options for [Client.ListBlocked]. See [notifyqtype.BlockedParams].
type BlockedParams = notifyqtype.BlockedParams

// BlockedPage is one page of blocked keys, ordered by EventID. See [notifyqtype.BlockedPage].
type BlockedPage = notifyqtype.BlockedPage

// ListBlocked returns one page of blocked keys. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ListBlocked(ctx context.Context, p BlockedParams) (BlockedPage, error) {
	return events.ListBlocked(ctx, c.base(), p)
}

// RedriveEvent makes an event due immediately, with the same ID and a reset attempt count. The event must be parked, or be
// ordered and have failed. Otherwise it returns [ErrNotParked]. It can also return [ErrNotFound] or [ErrEventInFlight].
func (c *Client) RedriveEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	return events.RedriveEvent(ctx, c.base(), id, op)
}

// DiscardEvent deletes an event that has failed, is parked or has [ParkedNoRelay]. If the event is ordered, the next one of its
// key is published. An earlier attempt with an unknown outcome may still have reached the broker.
//
// It returns [ErrNotFound], [ErrNotDiscardable] or [ErrEventInFlight] if it changed nothing.
func (c *Client) DiscardEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	return events.DiscardEvent(ctx, c.base(), id, op)
}

// RedriveEventsParams selects events for [Client.RedriveEvents]. See [notifyqtype.RedriveEventsParams].
type RedriveEventsParams = notifyqtype.RedriveEventsParams

// RedriveEvents redrives parked events in ID order. Concurrent calls redrive different events.
func (c *Client) RedriveEvents(ctx context.Context, p RedriveEventsParams) (Redriven, error) {
	return events.RedriveEvents(ctx, c.base(), p)
}

// DiscardEventsParams holds the arguments of [Client.DiscardEvents]. See [notifyqtype.DiscardEventsParams].
type DiscardEventsParams = notifyqtype.DiscardEventsParams

// DiscardedEvents is the result of [Client.DiscardEvents]. See [notifyqtype.DiscardedEvents].
type DiscardedEvents = notifyqtype.DiscardedEvents

// DiscardEvents deletes a topic's failing events, which ParkedParams.Topic lists. It takes two calls: a dry run counts the events,
// and a call with its Confirmation deletes those of them that are still failing. No other event is deleted, even if it waited
// behind a counted one and now fails too.
//
// A valid request of package forward also fails while it waits, for example for a full backlog. If a topic has parked requests at
// either call, the discard therefore takes only those. A new count then includes the rest.
//
// Each batch of up to 1,000 events has its own transaction. The result is valid even with an error, and the call
// is safe to repeat. If a confirmation deletes nothing, it returns [ErrNotDiscardable] or [ErrEventInFlight].
func (c *Client) DiscardEvents(ctx context.Context, p DiscardEventsParams) (DiscardedEvents, error) {
	return events.DiscardEvents(ctx, c.base(), p)
}

// EndpointStatus describes the health of an event endpoint. See [notifyqtype.EndpointStatus].
type EndpointStatus = notifyqtype.EndpointStatus

// Endpoints returns up to 1,000 endpoints that relays have used, ordered by name.
func (c *Client) Endpoints(ctx context.Context) ([]EndpointStatus, error) {
	return events.Endpoints(ctx, c.base())
}

// EnableParams holds the arguments of [Client.EnableEndpoint]. See [notifyqtype.EnableParams].
type EnableParams = notifyqtype.EnableParams

// EnableEndpoint enables an endpoint, redrives the events it missed and returns their number.
//
// The missed events are those held while it was disabled and those parked since it started failing. For events from an
// earlier outage, use [Client.RedriveEvents]. Relays pick up the change within seconds.
//
// After an error, call it again to continue. It returns [ErrNotFound] if no relay has used an endpoint with that name.
func (c *Client) EnableEndpoint(ctx context.Context, p EnableParams) (int, error) {
	return events.EnableEndpoint(ctx, c.base(), p)
}
