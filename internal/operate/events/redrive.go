package events

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/operate/redrives"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// RedriveEvent implements notifyq.Client.RedriveEvent.
func RedriveEvent(ctx context.Context, c *action.Client, id uuid.UUID, op notifyqtype.Operation) error {
	_, err := action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name:          "redrive",
		Op:            op,
		ValidationErr: checkOutboxAccess(c),
		Run: func(q store.Querier) (action.None, error) {
			change, err := c.Store.RedriveEvent(ctx, q, id, op)
			if err != nil {
				return action.None{}, err
			}
			return action.None{}, eventChangeError(change, notifyqtype.ErrNotParked)
		},
		OnCommit: func(action.None) { c.Log.Info("event.redriven", "eventId", id, "actor", op.Actor) },
		Wakes:    c.RelayWakers,
	})

	return err
}

// DiscardEvent implements notifyq.Client.DiscardEvent.
func DiscardEvent(ctx context.Context, c *action.Client, id uuid.UUID, op notifyqtype.Operation) error {
	if err := cmp.Or(checkOutboxAccess(c), action.CheckOperation(op)); err != nil {
		return err
	}

	untaken, err := c.DiagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return action.DatabaseError("discard", err)
	}

	_, err = action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name: "discard",
		Op:   op,
		Run: func(q store.Querier) (action.None, error) {
			change, err := c.Store.DiscardEvent(ctx, q, id, untaken, op)
			if err != nil {
				return action.None{}, err
			}
			return action.None{}, eventChangeError(change, notifyqtype.ErrNotDiscardable)
		},
		OnCommit: func(action.None) { c.Log.Info("event.discarded", "eventId", id, "actor", op.Actor) },
		Wakes:    c.RelayWakers,
	})

	return err
}

// eventChangeError returns wrongState if the action does not apply to the event.
func eventChangeError(change store.EventChange, wrongState error) error {
	switch {
	case change.Done:
		return nil
	case change.InFlight:
		return notifyqtype.ErrEventInFlight
	case change.Found:
		return wrongState
	default:
		return notifyqtype.ErrNotFound
	}
}

// RedriveEvents implements notifyq.Client.RedriveEvents.
func RedriveEvents(ctx context.Context, c *action.Client, p notifyqtype.RedriveEventsParams) (notifyqtype.Redriven, error) {
	if p.Topic != "" {
		return redriveTopic(ctx, c, p)
	}

	filter, every, err := parkedFilter(c, &p)
	if err != nil {
		return notifyqtype.Redriven{}, err
	}

	details := audittext.Details("").With("cause", string(p.Reason)).WithTime("since", p.Since).WithRate(p.PerSecond)
	done, _, err := redriveEvents(ctx, c, filter, p.Limit, every, store.NewBulkAction(p.Operation, details))
	return done, err
}

func parkedFilter(c *action.Client, p *notifyqtype.RedriveEventsParams) (filter store.ParkedFilter, every time.Duration, err error) {
	reasons := []notifyqtype.ParkedReason{notifyqtype.ParkedExhausted, notifyqtype.ParkedRefused, notifyqtype.ParkedDisabled}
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
		checkOutboxAccess(c),
		action.CheckText("Endpoint", p.Endpoint, MaxEndpointBytes),
		action.CheckTime("Since", p.Since),
		action.CheckOperation(p.Operation),
	)
	if err != nil {
		return filter, 0, err
	}

	return store.ParkedFilter{Endpoint: p.Endpoint, Reason: string(p.Reason), Since: p.Since}, every, nil
}

func redriveEvents(
	ctx context.Context, c *action.Client, filter store.ParkedFilter, limit int, every time.Duration, bulk store.BulkAction,
) (done notifyqtype.Redriven, last uuid.UUID, err error) {
	err = c.InPieces(ctx, limit, func(q store.Querier, limit int) (err error) {
		done.Retried, last, err = c.Store.RedriveEvents(ctx, q, filter, limit, every, bulk)
		return err
	})
	if err != nil {
		return notifyqtype.Redriven{}, uuid.Nil, action.DatabaseError("redrive", err)
	}

	done.Remaining = c.Store.EventsLeft(ctx, c.Pool, filter)
	c.Log.Info("events.redriven", "endpoint", filter.Endpoint, "retried", done.Retried, "remaining", done.Remaining, "actor", bulk.Actor)

	if done.Retried > 0 {
		c.RelayWakers.Wake(ctx)
	}
	return done, last, nil
}

func redriveTopic(ctx context.Context, c *action.Client, p notifyqtype.RedriveEventsParams) (notifyqtype.Redriven, error) {
	if err := cmp.Or(checkOutboxAccess(c), checkTopicRedrive(&p), action.CheckOperation(p.Operation)); err != nil {
		return notifyqtype.Redriven{}, err
	}

	every, err := redrives.Interval(p.PerSecond)
	if err != nil {
		return notifyqtype.Redriven{}, err
	}

	var total store.TopicChange
	bulk := store.NewBulkAction(p.Operation, audittext.Details("").WithRate(p.PerSecond))
	redrive := func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
		return c.Store.RedriveFailed(ctx, q, p.Topic, ids, total.Done, every, bulk)
	}

	err = c.Store.ForEachFailed(ctx, c.Pool, p.Topic, func(ids []uuid.UUID) error { return changeEvents(ctx, c, ids, &total, redrive) })
	if total.Done > 0 { // also after an error
		c.Log.Info("events.redriven", "endpoint", "", "retried", total.Done, "remaining", total.InFlight, "actor", p.Operation.Actor)
		c.RelayWakers.Wake(ctx)
	}

	done := notifyqtype.Redriven{Retried: total.Done, Remaining: total.InFlight}
	if err != nil {
		return done, action.DatabaseError("redrive", err)
	}
	return done, topicChangeError(total, fmt.Errorf("no event of the topic has failed: %w", notifyqtype.ErrNotParked))
}

func checkTopicRedrive(p *notifyqtype.RedriveEventsParams) error {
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
	return action.CheckName("Topic", p.Topic, notifyqtype.MaxTopicBytes)
}

// changeEvents applies change to all of ids, and adds what it has committed to total.
func changeEvents(
	ctx context.Context, c *action.Client, ids []uuid.UUID, total *store.TopicChange,
	change func(store.Querier, []uuid.UUID) (store.TopicChange, error),
) error {
	size := len(ids)
	for len(ids) > 0 {
		var piece store.TopicChange
		err := c.InPieces(ctx, min(size, len(ids)), func(q store.Querier, limit int) (err error) {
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
