package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/operate/redrives"
	"github.com/notifyq/notifyq/internal/store"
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
	if err := c.checkOutboxAccess(); err != nil {
		return ParkedPage{}, err
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return ParkedPage{}, err
	}

	if err := action.CheckText("Endpoint", p.Endpoint, maxEndpointBytes); err != nil {
		return ParkedPage{}, err
	}

	if err := action.CheckText("Topic", p.Topic, MaxTopicBytes); err != nil {
		return ParkedPage{}, err
	}
	if p.Topic != "" && p.Endpoint != "" {
		return ParkedPage{}, action.Invalid("Endpoint", notWithTopic)
	}

	after, err := parkedCursor.Decode(p.Cursor)
	if err != nil {
		return ParkedPage{}, err
	}

	rows, err := c.parkedRows(ctx, p, after)
	if err != nil {
		return ParkedPage{}, action.DatabaseError("list", err)
	}

	page := ParkedPage{Events: action.FromRows(rows, parkedFromRow)}
	if err := c.identifyRequests(ctx, page.Events); err != nil {
		return ParkedPage{}, action.DatabaseError("list", err)
	}

	if len(rows) == p.Limit {
		page.Next = parkedCursor.Encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func (c *Client) parkedRows(ctx context.Context, p ParkedParams, after uuid.UUID) ([]store.ParkedEvent, error) {
	if p.Topic == "" {
		return c.base().Store.Parked(ctx, c.base().Pool, p.Endpoint, after, p.Limit)
	}

	untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, p.Topic)
	if err != nil {
		return nil, err
	}
	return c.base().Store.Failing(ctx, c.base().Pool, p.Topic, untaken, after, p.Limit)
}

// identifyRequests sets the tenant and the idempotency key of the events that are forwarded requests.
func (c *Client) identifyRequests(ctx context.Context, events []ParkedEvent) error {
	var ids []uuid.UUID
	for i := range events {
		if strings.HasPrefix(events[i].Topic, topics.ForwardPrefix) {
			ids = append(ids, events[i].ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	requests, err := c.base().Store.ForwardedRequests(ctx, c.base().Pool, ids)
	if err != nil {
		return err
	}

	for i := range events {
		request := requests[events[i].ID]
		events[i].Tenant = request.Tenant
		events[i].IdempotencyKey = c.visibleRequestKey(request)
	}
	return nil
}

func (c *Client) visibleRequestKey(request store.ForwardedRequest) string {
	if action.CheckName("", request.IdempotencyKey, MaxIdempotencyKeyBytes) != nil {
		return ""
	}
	if c.base().Options.MaskKeys {
		return mask.Key(request.IdempotencyKey, request.Recipient)
	}
	return request.IdempotencyKey
}

const (
	maxEndpointBytes = 255
	notWithTopic     = "must not be combined with a topic"
)

var parkedCursor = action.CursorFormat[uuid.UUID]{
	Marshal: func(id uuid.UUID) []byte { return id[:] },
	Unmarshal: func(b []byte) (uuid.UUID, bool) {
		id, err := uuid.FromBytes(b)
		return id, err == nil
	},
}

func parkedFromRow(r *store.ParkedEvent) ParkedEvent {
	e := ParkedEvent{
		ID:        r.ID,
		Topic:     r.Topic,
		Key:       r.Key,
		JobID:     r.JobID,
		Endpoint:  r.Endpoint,
		Reason:    ParkedReason(r.Reason),
		Failures:  int(r.Failures),
		LastError: r.LastError,
		CreatedAt: action.UTC(r.CreatedAt),
		ParkedAt:  action.UTC(r.ParkedAt),
	}

	if r.JobID != uuid.Nil {
		e.Topic = topicOf(r.Status)
		e.Key = r.JobID.String()
	}
	return e
}

// BlockedKey is a key whose first ordered event has failed, is parked or has [ParkedNoRelay]. See [notifyqtype.BlockedKey].
type BlockedKey = notifyqtype.BlockedKey

// BlockedParams holds the pagination options for [Client.ListBlocked]. See [notifyqtype.BlockedParams].
type BlockedParams = notifyqtype.BlockedParams

// BlockedPage is one page of blocked keys, ordered by EventID. See [notifyqtype.BlockedPage].
type BlockedPage = notifyqtype.BlockedPage

// ListBlocked returns one page of blocked keys. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ListBlocked(ctx context.Context, p BlockedParams) (BlockedPage, error) {
	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := cmp.Or(c.checkOutboxAccess(), action.CheckPageSize(p.Limit)); err != nil {
		return BlockedPage{}, err
	}

	after, err := parkedCursor.Decode(p.Cursor)
	if err != nil {
		return BlockedPage{}, err
	}

	untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return BlockedPage{}, action.DatabaseError("list", err)
	}

	rows, err := c.base().Store.Blocking(ctx, c.base().Pool, untaken, after, p.Limit)
	if err != nil {
		return BlockedPage{}, action.DatabaseError("list", err)
	}

	page := BlockedPage{Keys: action.FromRows(rows, blockedFromRow)}
	if len(rows) == p.Limit {
		page.Next = parkedCursor.Encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func blockedFromRow(r *store.BlockingEvent) BlockedKey {
	return BlockedKey{
		Tenant:    r.Tenant,
		Key:       r.Key,
		Waiting:   r.Waiting,
		EventID:   r.ID,
		Topic:     r.Topic,
		Reason:    ParkedReason(r.Reason),
		Failures:  r.Failures,
		LastError: r.LastError,
		CreatedAt: action.UTC(r.CreatedAt),
	}
}

// RedriveEvent makes an event due immediately, with the same ID and a reset attempt count. The event must be parked, or be
// ordered and have failed. Otherwise it returns [ErrNotParked]. It can also return [ErrNotFound] or [ErrEventInFlight].
func (c *Client) RedriveEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	_, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name:          "redrive",
		Op:            op,
		ValidationErr: c.checkOutboxAccess(),
		Run: func(q store.Querier) (action.None, error) {
			change, err := c.base().Store.RedriveEvent(ctx, q, id, store.By(op))
			if err != nil {
				return action.None{}, err
			}
			return action.None{}, eventChangeError(change, ErrNotParked)
		},
		OnCommit: func(action.None) { c.base().Log.Info("event.redriven", "eventId", id, "actor", op.Actor) },
		Wakes:    c.base().RelayWakers,
	})

	return err
}

// DiscardEvent deletes an event that has failed, is parked or has [ParkedNoRelay]. If the event is ordered, the next one of its
// key is published. An earlier attempt with an unknown outcome may still have reached the broker.
//
// It returns [ErrNotFound], [ErrNotDiscardable] or [ErrEventInFlight] if it changed nothing.
func (c *Client) DiscardEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	if err := cmp.Or(c.checkOutboxAccess(), action.CheckOperation(op)); err != nil {
		return err
	}

	untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return action.DatabaseError("discard", err)
	}

	_, err = action.Perform(ctx, c.base(), action.OwnTx, action.Action[action.None]{
		Name: "discard",
		Op:   op,
		Run: func(q store.Querier) (action.None, error) {
			change, err := c.base().Store.DiscardEvent(ctx, q, id, untaken, store.By(op))
			if err != nil {
				return action.None{}, err
			}
			return action.None{}, eventChangeError(change, ErrNotDiscardable)
		},
		OnCommit: func(action.None) { c.base().Log.Info("event.discarded", "eventId", id, "actor", op.Actor) },
		Wakes:    c.base().RelayWakers,
	})

	return err
}

// eventChangeError returns wrongState if the action does not apply to the event.
func eventChangeError(change store.EventChange, wrongState error) error {
	switch {
	case change.Done:
		return nil
	case change.InFlight:
		return ErrEventInFlight
	case change.Found:
		return wrongState
	default:
		return ErrNotFound
	}
}

// RedriveEventsParams selects events for [Client.RedriveEvents]. See [notifyqtype.RedriveEventsParams].
type RedriveEventsParams = notifyqtype.RedriveEventsParams

// RedriveEvents redrives parked events in ID order. Concurrent calls redrive different events.
func (c *Client) RedriveEvents(ctx context.Context, p RedriveEventsParams) (Redriven, error) {
	if p.Topic != "" {
		return c.redriveTopic(ctx, p)
	}

	filter, every, err := c.parkedFilter(&p)
	if err != nil {
		return Redriven{}, err
	}

	details := audittext.Details("").With("cause", string(p.Reason)).WithTime("since", p.Since).WithRate(p.PerSecond)
	done, _, err := c.redriveEvents(ctx, filter, p.Limit, every, store.NewBulkAction(store.By(p.Operation), details))
	return done, err
}

func (c *Client) parkedFilter(p *RedriveEventsParams) (filter store.ParkedFilter, every time.Duration, err error) {
	reasons := []ParkedReason{ParkedExhausted, ParkedRefused, ParkedDisabled}
	if p.Reason != "" && !slices.Contains(reasons, p.Reason) {
		return filter, 0, action.Invalid("Reason", "must be exhausted, refused or disabled")
	}

	p.Limit = cmp.Or(p.Limit, redrives.DefaultLimit)
	if p.Limit < 1 || p.Limit > redrives.MaxLimit {
		return filter, 0, action.Invalid("Limit", "must be between 1 and 1,000")
	}

	every, err = redrives.Interval(p.PerSecond)
	if err != nil {
		return filter, 0, err
	}

	err = cmp.Or(
		c.checkOutboxAccess(),
		action.CheckText("Endpoint", p.Endpoint, maxEndpointBytes),
		action.CheckTime("Since", p.Since),
		action.CheckOperation(p.Operation),
	)
	if err != nil {
		return filter, 0, err
	}

	return store.ParkedFilter{Endpoint: p.Endpoint, Reason: string(p.Reason), Since: p.Since}, every, nil
}

func (c *Client) redriveEvents(
	ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (done Redriven, last uuid.UUID, err error) {
	err = c.base().InPieces(ctx, limit, func(q store.Querier, limit int) (err error) {
		done.Retried, last, err = c.base().Store.RedriveEvents(ctx, q, filter, limit, every, bulk)
		return err
	})
	if err != nil {
		return Redriven{}, uuid.Nil, action.DatabaseError("redrive", err)
	}

	done.Remaining = c.base().Store.EventsLeft(ctx, c.base().Pool, filter)
	c.base().Log.Info("events.redriven", "endpoint", filter.Endpoint, "retried", done.Retried, "remaining", done.Remaining, "actor", bulk.Actor)

	if done.Retried > 0 {
		c.base().RelayWakers.Wake(ctx)
	}
	return done, last, nil
}

func (c *Client) redriveTopic(ctx context.Context, p RedriveEventsParams) (Redriven, error) {
	if err := cmp.Or(c.checkOutboxAccess(), checkTopicRedrive(&p), action.CheckOperation(p.Operation)); err != nil {
		return Redriven{}, err
	}

	every, err := redrives.Interval(p.PerSecond)
	if err != nil {
		return Redriven{}, err
	}

	var total store.TopicChange
	bulk := store.NewBulkAction(store.By(p.Operation), audittext.Details("").WithRate(p.PerSecond))
	redrive := func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
		return c.base().Store.RedriveFailed(ctx, q, p.Topic, ids, total.Done, every, bulk)
	}

	err = c.base().Store.ForEachFailed(ctx, c.base().Pool, p.Topic, func(ids []uuid.UUID) error { return c.changeEvents(ctx, ids, &total, redrive) })
	if total.Done > 0 { // also after an error
		c.base().Log.Info("events.redriven", "endpoint", "", "retried", total.Done, "remaining", total.InFlight, "actor", p.Operation.Actor)
		c.base().RelayWakers.Wake(ctx)
	}

	done := Redriven{Retried: total.Done, Remaining: total.InFlight}
	if err != nil {
		return done, action.DatabaseError("redrive", err)
	}
	return done, topicChangeError(total, fmt.Errorf("no event of the topic has failed: %w", ErrNotParked))
}

func checkTopicRedrive(p *RedriveEventsParams) error {
	switch {
	case p.Endpoint != "":
		return action.Invalid("Endpoint", notWithTopic)
	case p.Reason != "":
		return action.Invalid("Reason", notWithTopic)
	case !p.Since.IsZero():
		return action.Invalid("Since", notWithTopic)
	case p.Limit != 0:
		return action.Invalid("Limit", notWithTopic)
	}
	return action.CheckName("Topic", p.Topic, MaxTopicBytes)
}

// changeEvents applies change to all of ids, and adds what it has committed to total.
func (c *Client) changeEvents(
	ctx context.Context, ids []uuid.UUID, total *store.TopicChange, change func(store.Querier, []uuid.UUID) (store.TopicChange, error),
) error {
	size := len(ids)
	for len(ids) > 0 {
		var piece store.TopicChange
		err := c.base().InPieces(ctx, min(size, len(ids)), func(q store.Querier, limit int) (err error) {
			size = limit
			piece, err = change(q, ids[:limit])
			return err
		})
		if err != nil {
			return err
		}

		total.Done += piece.Done
		total.InFlight += piece.InFlight
		ids = ids[size:]
	}
	return nil
}

// topicChangeError returns wrongState if the action applied to no event.
func topicChangeError(change store.TopicChange, wrongState error) error {
	return eventChangeError(store.EventChange{Found: true, Done: change.Done > 0, InFlight: change.InFlight > 0}, wrongState)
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
	if err := cmp.Or(c.checkOutboxAccess(), action.CheckName("Topic", p.Topic, MaxTopicBytes), action.CheckOperation(p.Operation)); err != nil {
		return DiscardedEvents{}, err
	}
	if p.DryRun && p.Confirmation != "" {
		return DiscardedEvents{}, action.Invalid("Confirmation", "must not be combined with a dry run")
	}
	if p.DryRun {
		return c.prepareDiscard(ctx, p.Topic)
	}

	discard, err := c.findDiscard(ctx, p)
	if err != nil {
		return DiscardedEvents{}, err
	}

	total, err := c.discardCounted(ctx, &discard, p.Operation)
	if total.Done > 0 { // also after an error
		c.base().Log.Info("events.discarded", "discarded", total.Done, "inFlight", total.InFlight, "actor", p.Operation.Actor)
		c.base().RelayWakers.Wake(ctx)
	}

	result := DiscardedEvents{
		Counted:      discard.Events,
		Confirmation: p.Confirmation,
		Discarded:    total.Done,
		InFlight:     total.InFlight,
		ParkedOnly:   discard.ParkedOnly,
	}
	if err != nil {
		return result, action.DatabaseError("discard", err)
	}

	result.Waiting, err = c.countWaiting(ctx, discard)
	if err != nil {
		return result, action.DatabaseError("discard", err)
	}
	return result, topicChangeError(total, ErrNotDiscardable)
}

func (c *Client) prepareDiscard(ctx context.Context, topic string) (DiscardedEvents, error) {
	untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, topic)
	if err != nil {
		return DiscardedEvents{}, action.DatabaseError("discard", err)
	}

	discard, err := c.base().Store.PrepareDiscard(ctx, c.base().Pool, topic, untaken)
	if err != nil {
		return DiscardedEvents{}, action.DatabaseError("discard", err)
	}
	if discard.Events == 0 {
		return DiscardedEvents{}, nil
	}

	waiting, err := c.countWaiting(ctx, discard)
	if err != nil {
		return DiscardedEvents{}, action.DatabaseError("discard", err)
	}

	return DiscardedEvents{
		Counted:      discard.Events,
		Confirmation: discard.ID.String(),
		ParkedOnly:   discard.ParkedOnly,
		Waiting:      waiting,
	}, nil
}

// countWaiting returns the number of failing events that a discard spares.
func (c *Client) countWaiting(ctx context.Context, discard store.Discard) (int, error) {
	if !discard.ParkedOnly {
		return 0, nil
	}

	untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, discard.Topic)
	if err != nil {
		return 0, err
	}
	return c.base().Store.CountWaiting(ctx, c.base().Pool, discard.Topic, untaken)
}

func (c *Client) findDiscard(ctx context.Context, p DiscardEventsParams) (store.Discard, error) {
	const rule = "must come from a dry run for this topic in the last hour"

	id, err := uuid.Parse(p.Confirmation)
	if err != nil {
		return store.Discard{}, action.Invalid("Confirmation", rule)
	}

	discard, err := c.base().Store.FindDiscard(ctx, c.base().Pool, id, p.Topic)
	if err != nil {
		return store.Discard{}, action.DatabaseError("discard", err)
	}
	if discard.Batches == 0 {
		return store.Discard{}, action.Invalid("Confirmation", rule)
	}
	return discard, nil
}

func (c *Client) discardCounted(ctx context.Context, discard *store.Discard, op Operation) (store.TopicChange, error) {
	var total store.TopicChange
	bulk := store.NewBulkAction(store.By(op), "")
	for batch := range discard.Batches {
		ids, err := c.base().Store.DiscardBatch(ctx, c.base().Pool, discard.ID, batch)
		if err != nil {
			return total, err
		}

		// A relay for the topic can start at any time.
		untaken, err := c.base().DiagnosticReader().UntakenTopics(ctx, discard.Topic)
		if err != nil {
			return total, err
		}

		if err := c.base().Store.NarrowDiscard(ctx, c.base().Pool, discard); err != nil {
			return total, err
		}

		err = c.changeEvents(ctx, ids, &total, func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
			return c.base().Store.DiscardCounted(ctx, q, *discard, ids, untaken, bulk)
		})
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// EndpointStatus describes the health of an event endpoint. See [notifyqtype.EndpointStatus].
type EndpointStatus = notifyqtype.EndpointStatus

// Endpoints returns up to 1,000 endpoints that relays have used, ordered by name.
func (c *Client) Endpoints(ctx context.Context) ([]EndpointStatus, error) {
	if err := c.checkOutboxAccess(); err != nil {
		return nil, err
	}

	rows, err := c.base().Store.ListEndpoints(ctx, c.base().Pool, action.MaxPageSize)
	if err != nil {
		return nil, action.DatabaseError("list", err)
	}

	list := make([]EndpointStatus, len(rows))
	for i, r := range rows {
		list[i] = EndpointStatus{
			Name:         r.Name,
			Failures:     r.Failures,
			FailingSince: action.UTC(r.FailingSince),
			DisabledAt:   action.UTC(r.DisabledAt),
			Reason:       r.Reason,
		}
	}

	return list, nil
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
	if err := cmp.Or(c.checkOutboxAccess(), action.CheckName("Name", p.Name, maxEndpointBytes)); err != nil {
		return 0, err
	}

	every, err := redrives.Interval(p.PerSecond)
	if err != nil {
		return 0, err
	}
	if p.Limit < 0 || p.Limit > maxEnable {
		return 0, action.Invalid("Limit", "must be between 0 and 1,000,000")
	}

	bulk := store.NewBulkAction(store.By(p.Operation), audittext.Details("").WithRate(p.PerSecond))
	since, err := action.Perform(ctx, c.base(), action.OwnTx, action.Action[time.Time]{
		Name: "enable",
		Op:   p.Operation,
		Run: func(q store.Querier) (time.Time, error) {
			since, found, err := c.base().Store.EnableEndpoint(ctx, q, p.Name, bulk)
			if err != nil {
				return time.Time{}, err
			}
			if !found {
				return time.Time{}, ErrNotFound
			}
			return since, nil
		},
		OnCommit: func(time.Time) { c.base().Log.Info("endpoint.enabled", "endpoint", p.Name, "actor", p.Operation.Actor) },
	})
	if err != nil {
		return 0, err
	}

	missed := store.ParkedFilter{Endpoint: p.Name, OrHeld: true, Reason: string(ParkedDisabled)}
	if !since.IsZero() {
		// The first failures may have been recorded before the endpoint was marked as failing.
		missed.Reason = ""
		missed.Since = since.Add(-time.Minute)
	}

	limit := cmp.Or(p.Limit, math.MaxInt)
	total, err := c.redriveMissed(ctx, missed, limit, every, bulk)
	if err != nil {
		return total, err
	}
	if total == limit || since.IsZero() { // at the limit, the next call still needs since
		return total, nil
	}

	err = c.base().Store.ClearMissedSince(ctx, c.base().Pool, p.Name, since)
	return total, action.DatabaseError("enable", err)
}

// maxEnable bounds EnableParams.Limit.
const maxEnable = 1_000_000

// redriveMissed redrives up to limit matching events in batches.
func (c *Client) redriveMissed(
	ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (int, error) {
	total := 0
	for total < limit {
		done, last, err := c.redriveEvents(ctx, filter, min(limit-total, redrives.MaxLimit), every, bulk)
		if err != nil {
			return total, err
		}
		if done.Retried == 0 {
			break
		}

		total += done.Retried
		filter.After = last
	}

	return total, nil
}
