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

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/base/topics"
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

	p.Limit = cmp.Or(p.Limit, defaultPageSize)
	if err := checkPageSize(p.Limit); err != nil {
		return ParkedPage{}, err
	}

	if err := checkText("Endpoint", p.Endpoint, maxEndpointBytes); err != nil {
		return ParkedPage{}, err
	}

	if err := checkText("Topic", p.Topic, MaxTopicBytes); err != nil {
		return ParkedPage{}, err
	}
	if p.Topic != "" && p.Endpoint != "" {
		return ParkedPage{}, invalid("Endpoint", notWithTopic)
	}

	after, err := parkedCursor.decode(p.Cursor)
	if err != nil {
		return ParkedPage{}, err
	}

	rows, err := c.parkedRows(ctx, p, after)
	if err != nil {
		return ParkedPage{}, databaseError("list", err)
	}

	page := ParkedPage{Events: fromRows(rows, parkedFromRow)}
	if err := c.identifyRequests(ctx, page.Events); err != nil {
		return ParkedPage{}, databaseError("list", err)
	}

	if len(rows) == p.Limit {
		page.Next = parkedCursor.encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func (c *Client) parkedRows(ctx context.Context, p ParkedParams, after uuid.UUID) ([]store.ParkedEvent, error) {
	if p.Topic == "" {
		return c.store.Parked(ctx, c.pool, p.Endpoint, after, p.Limit)
	}

	untaken, err := c.diagnosticReader().UntakenTopics(ctx, p.Topic)
	if err != nil {
		return nil, err
	}
	return c.store.Failing(ctx, c.pool, p.Topic, untaken, after, p.Limit)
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

	requests, err := c.store.ForwardedRequests(ctx, c.pool, ids)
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
	if checkName("", request.IdempotencyKey, MaxIdempotencyKeyBytes) != nil {
		return ""
	}
	if c.options.MaskKeys {
		return mask.Key(request.IdempotencyKey, request.Recipient)
	}
	return request.IdempotencyKey
}

const (
	maxEndpointBytes = 255
	notWithTopic     = "must not be combined with a topic"
)

var parkedCursor = cursorFormat[uuid.UUID]{
	marshal: func(id uuid.UUID) []byte { return id[:] },
	unmarshal: func(b []byte) (uuid.UUID, bool) {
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
		CreatedAt: utc(r.CreatedAt),
		ParkedAt:  utc(r.ParkedAt),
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
	p.Limit = cmp.Or(p.Limit, defaultPageSize)
	if err := cmp.Or(c.checkOutboxAccess(), checkPageSize(p.Limit)); err != nil {
		return BlockedPage{}, err
	}

	after, err := parkedCursor.decode(p.Cursor)
	if err != nil {
		return BlockedPage{}, err
	}

	untaken, err := c.diagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return BlockedPage{}, databaseError("list", err)
	}

	rows, err := c.store.Blocking(ctx, c.pool, untaken, after, p.Limit)
	if err != nil {
		return BlockedPage{}, databaseError("list", err)
	}

	page := BlockedPage{Keys: fromRows(rows, blockedFromRow)}
	if len(rows) == p.Limit {
		page.Next = parkedCursor.encode(rows[len(rows)-1].ID)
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
		CreatedAt: utc(r.CreatedAt),
	}
}

// RedriveEvent makes an event due immediately, with the same ID and a reset attempt count. The event must be parked, or be
// ordered and have failed. Otherwise it returns [ErrNotParked]. It can also return [ErrNotFound] or [ErrEventInFlight].
func (c *Client) RedriveEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	_, err := perform(ctx, c, ownTx, action[none]{
		name:          "redrive",
		op:            op,
		validationErr: c.checkOutboxAccess(),
		run: func(q store.Querier) (none, error) {
			change, err := c.store.RedriveEvent(ctx, q, id, store.By(op))
			if err != nil {
				return none{}, err
			}
			return none{}, eventChangeError(change, ErrNotParked)
		},
		onCommit: func(none) { c.log.Info("event.redriven", "eventId", id, "actor", op.Actor) },
		wakes:    c.relayWakers,
	})

	return err
}

// DiscardEvent deletes an event that has failed, is parked or has [ParkedNoRelay]. If the event is ordered, the next one of its
// key is published. An earlier attempt with an unknown outcome may still have reached the broker.
//
// It returns [ErrNotFound], [ErrNotDiscardable] or [ErrEventInFlight] if it changed nothing.
func (c *Client) DiscardEvent(ctx context.Context, id uuid.UUID, op Operation) error {
	if err := cmp.Or(c.checkOutboxAccess(), checkOperation(op)); err != nil {
		return err
	}

	untaken, err := c.diagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return databaseError("discard", err)
	}

	_, err = perform(ctx, c, ownTx, action[none]{
		name: "discard",
		op:   op,
		run: func(q store.Querier) (none, error) {
			change, err := c.store.DiscardEvent(ctx, q, id, untaken, store.By(op))
			if err != nil {
				return none{}, err
			}
			return none{}, eventChangeError(change, ErrNotDiscardable)
		},
		onCommit: func(none) { c.log.Info("event.discarded", "eventId", id, "actor", op.Actor) },
		wakes:    c.relayWakers,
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
		return filter, 0, invalid("Reason", "must be exhausted, refused or disabled")
	}

	p.Limit = cmp.Or(p.Limit, defaultRedrive)
	if p.Limit < 1 || p.Limit > maxRedrive {
		return filter, 0, invalid("Limit", "must be between 1 and 1,000")
	}

	every, err = redriveInterval(p.PerSecond)
	if err != nil {
		return filter, 0, err
	}

	err = cmp.Or(
		c.checkOutboxAccess(),
		checkText("Endpoint", p.Endpoint, maxEndpointBytes),
		checkTime("Since", p.Since),
		checkOperation(p.Operation),
	)
	if err != nil {
		return filter, 0, err
	}

	return store.ParkedFilter{Endpoint: p.Endpoint, Reason: string(p.Reason), Since: p.Since}, every, nil
}

func (c *Client) redriveEvents(
	ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (done Redriven, last uuid.UUID, err error) {
	err = c.inPieces(ctx, limit, func(q store.Querier, limit int) (err error) {
		done.Retried, last, err = c.store.RedriveEvents(ctx, q, filter, limit, every, bulk)
		return err
	})
	if err != nil {
		return Redriven{}, uuid.Nil, databaseError("redrive", err)
	}

	done.Remaining = c.store.EventsLeft(ctx, c.pool, filter)
	c.log.Info("events.redriven", "endpoint", filter.Endpoint, "retried", done.Retried, "remaining", done.Remaining, "actor", bulk.Actor)

	if done.Retried > 0 {
		c.relayWakers.wake(ctx)
	}
	return done, last, nil
}

func (c *Client) redriveTopic(ctx context.Context, p RedriveEventsParams) (Redriven, error) {
	if err := cmp.Or(c.checkOutboxAccess(), checkTopicRedrive(&p), checkOperation(p.Operation)); err != nil {
		return Redriven{}, err
	}

	every, err := redriveInterval(p.PerSecond)
	if err != nil {
		return Redriven{}, err
	}

	var total store.TopicChange
	bulk := store.NewBulkAction(store.By(p.Operation), audittext.Details("").WithRate(p.PerSecond))
	redrive := func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
		return c.store.RedriveFailed(ctx, q, p.Topic, ids, total.Done, every, bulk)
	}

	err = c.store.ForEachFailed(ctx, c.pool, p.Topic, func(ids []uuid.UUID) error { return c.changeEvents(ctx, ids, &total, redrive) })
	if total.Done > 0 { // also after an error
		c.log.Info("events.redriven", "endpoint", "", "retried", total.Done, "remaining", total.InFlight, "actor", p.Operation.Actor)
		c.relayWakers.wake(ctx)
	}

	done := Redriven{Retried: total.Done, Remaining: total.InFlight}
	if err != nil {
		return done, databaseError("redrive", err)
	}
	return done, topicChangeError(total, fmt.Errorf("no event of the topic has failed: %w", ErrNotParked))
}

func checkTopicRedrive(p *RedriveEventsParams) error {
	switch {
	case p.Endpoint != "":
		return invalid("Endpoint", notWithTopic)
	case p.Reason != "":
		return invalid("Reason", notWithTopic)
	case !p.Since.IsZero():
		return invalid("Since", notWithTopic)
	case p.Limit != 0:
		return invalid("Limit", notWithTopic)
	}
	return checkName("Topic", p.Topic, MaxTopicBytes)
}

// changeEvents applies change to all of ids, and adds what it has committed to total.
func (c *Client) changeEvents(
	ctx context.Context, ids []uuid.UUID, total *store.TopicChange, change func(store.Querier, []uuid.UUID) (store.TopicChange, error),
) error {
	size := len(ids)
	for len(ids) > 0 {
		var piece store.TopicChange
		err := c.inPieces(ctx, min(size, len(ids)), func(q store.Querier, limit int) (err error) {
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
	if err := cmp.Or(c.checkOutboxAccess(), checkName("Topic", p.Topic, MaxTopicBytes), checkOperation(p.Operation)); err != nil {
		return DiscardedEvents{}, err
	}
	if p.DryRun && p.Confirmation != "" {
		return DiscardedEvents{}, invalid("Confirmation", "must not be combined with a dry run")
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
		c.log.Info("events.discarded", "discarded", total.Done, "inFlight", total.InFlight, "actor", p.Operation.Actor)
		c.relayWakers.wake(ctx)
	}

	result := DiscardedEvents{
		Counted:      discard.Events,
		Confirmation: p.Confirmation,
		Discarded:    total.Done,
		InFlight:     total.InFlight,
		ParkedOnly:   discard.ParkedOnly,
	}
	if err != nil {
		return result, databaseError("discard", err)
	}

	result.Waiting, err = c.countWaiting(ctx, discard)
	if err != nil {
		return result, databaseError("discard", err)
	}
	return result, topicChangeError(total, ErrNotDiscardable)
}

func (c *Client) prepareDiscard(ctx context.Context, topic string) (DiscardedEvents, error) {
	untaken, err := c.diagnosticReader().UntakenTopics(ctx, topic)
	if err != nil {
		return DiscardedEvents{}, databaseError("discard", err)
	}

	discard, err := c.store.PrepareDiscard(ctx, c.pool, topic, untaken)
	if err != nil {
		return DiscardedEvents{}, databaseError("discard", err)
	}
	if discard.Events == 0 {
		return DiscardedEvents{}, nil
	}

	waiting, err := c.countWaiting(ctx, discard)
	if err != nil {
		return DiscardedEvents{}, databaseError("discard", err)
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

	untaken, err := c.diagnosticReader().UntakenTopics(ctx, discard.Topic)
	if err != nil {
		return 0, err
	}
	return c.store.CountWaiting(ctx, c.pool, discard.Topic, untaken)
}

func (c *Client) findDiscard(ctx context.Context, p DiscardEventsParams) (store.Discard, error) {
	const rule = "must come from a dry run for this topic in the last hour"

	id, err := uuid.Parse(p.Confirmation)
	if err != nil {
		return store.Discard{}, invalid("Confirmation", rule)
	}

	discard, err := c.store.FindDiscard(ctx, c.pool, id, p.Topic)
	if err != nil {
		return store.Discard{}, databaseError("discard", err)
	}
	if discard.Batches == 0 {
		return store.Discard{}, invalid("Confirmation", rule)
	}
	return discard, nil
}

func (c *Client) discardCounted(ctx context.Context, discard *store.Discard, op Operation) (store.TopicChange, error) {
	var total store.TopicChange
	bulk := store.NewBulkAction(store.By(op), "")
	for batch := range discard.Batches {
		ids, err := c.store.DiscardBatch(ctx, c.pool, discard.ID, batch)
		if err != nil {
			return total, err
		}

		// A relay for the topic can start at any time.
		untaken, err := c.diagnosticReader().UntakenTopics(ctx, discard.Topic)
		if err != nil {
			return total, err
		}

		if err := c.store.NarrowDiscard(ctx, c.pool, discard); err != nil {
			return total, err
		}

		err = c.changeEvents(ctx, ids, &total, func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
			return c.store.DiscardCounted(ctx, q, *discard, ids, untaken, bulk)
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

	rows, err := c.store.ListEndpoints(ctx, c.pool, maxPageSize)
	if err != nil {
		return nil, databaseError("list", err)
	}

	list := make([]EndpointStatus, len(rows))
	for i, r := range rows {
		list[i] = EndpointStatus{
			Name:         r.Name,
			Failures:     r.Failures,
			FailingSince: utc(r.FailingSince),
			DisabledAt:   utc(r.DisabledAt),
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
	if err := cmp.Or(c.checkOutboxAccess(), checkName("Name", p.Name, maxEndpointBytes)); err != nil {
		return 0, err
	}

	every, err := redriveInterval(p.PerSecond)
	if err != nil {
		return 0, err
	}
	if p.Limit < 0 || p.Limit > maxEnable {
		return 0, invalid("Limit", "must be between 0 and 1,000,000")
	}

	bulk := store.NewBulkAction(store.By(p.Operation), audittext.Details("").WithRate(p.PerSecond))
	since, err := perform(ctx, c, ownTx, action[time.Time]{
		name: "enable",
		op:   p.Operation,
		run: func(q store.Querier) (time.Time, error) {
			since, found, err := c.store.EnableEndpoint(ctx, q, p.Name, bulk)
			if err != nil {
				return time.Time{}, err
			}
			if !found {
				return time.Time{}, ErrNotFound
			}
			return since, nil
		},
		onCommit: func(time.Time) { c.log.Info("endpoint.enabled", "endpoint", p.Name, "actor", p.Operation.Actor) },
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

	err = c.store.ClearMissedSince(ctx, c.pool, p.Name, since)
	return total, databaseError("enable", err)
}

// maxEnable bounds EnableParams.Limit.
const maxEnable = 1_000_000

// redriveMissed redrives up to limit matching events in batches.
func (c *Client) redriveMissed(
	ctx context.Context, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (int, error) {
	total := 0
	for total < limit {
		done, last, err := c.redriveEvents(ctx, filter, min(limit-total, maxRedrive), every, bulk)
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
