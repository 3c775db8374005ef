package events

import (
	"cmp"
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// DiscardEvents implements notifyq.Client.DiscardEvents.
func DiscardEvents(ctx context.Context, c *action.Client, p notifyqtype.DiscardEventsParams) (notifyqtype.DiscardedEvents, error) {
	topicErr := action.CheckName("Topic", p.Topic, notifyqtype.MaxTopicBytes)
	if err := cmp.Or(checkOutboxAccess(c), topicErr, action.CheckOperation(p.Operation)); err != nil {
		return notifyqtype.DiscardedEvents{}, err
	}
	if p.DryRun && p.Confirmation != "" {
		return notifyqtype.DiscardedEvents{}, action.Invalid("Confirmation", "must not be combined with a dry run")
	}
	if p.DryRun {
		return prepareDiscard(ctx, c, p.Topic)
	}

	discard, err := findDiscard(ctx, c, p)
	if err != nil {
		return notifyqtype.DiscardedEvents{}, err
	}

	total, err := discardCounted(ctx, c, &discard, p.Operation)
	if total.Done > 0 { // also after an error
		c.Log.Info("events.discarded", "discarded", total.Done, "inFlight", total.InFlight, "actor", p.Operation.Actor)
		c.RelayWakers.Wake(ctx)
	}

	result := notifyqtype.DiscardedEvents{
		Counted:      discard.Events,
		Confirmation: p.Confirmation,
		Discarded:    total.Done,
		InFlight:     total.InFlight,
		ParkedOnly:   discard.ParkedOnly,
	}
	if err != nil {
		return result, action.DatabaseError("discard", err)
	}

	result.Waiting, err = countWaiting(ctx, c, discard)
	if err != nil {
		return result, action.DatabaseError("discard", err)
	}
	return result, topicChangeError(total, notifyqtype.ErrNotDiscardable)
}

func prepareDiscard(ctx context.Context, c *action.Client, topic string) (notifyqtype.DiscardedEvents, error) {
	untaken, err := c.DiagnosticReader().UntakenTopics(ctx, topic)
	if err != nil {
		return notifyqtype.DiscardedEvents{}, action.DatabaseError("discard", err)
	}

	discard, err := c.Store.PrepareDiscard(ctx, c.Pool, topic, untaken)
	if err != nil {
		return notifyqtype.DiscardedEvents{}, action.DatabaseError("discard", err)
	}
	if discard.Events == 0 {
		return notifyqtype.DiscardedEvents{}, nil
	}

	waiting, err := countWaiting(ctx, c, discard)
	if err != nil {
		return notifyqtype.DiscardedEvents{}, action.DatabaseError("discard", err)
	}

	return notifyqtype.DiscardedEvents{
		Counted:      discard.Events,
		Confirmation: discard.ID.String(),
		ParkedOnly:   discard.ParkedOnly,
		Waiting:      waiting,
	}, nil
}

// countWaiting returns the number of failing events that a discard spares.
func countWaiting(ctx context.Context, c *action.Client, discard store.Discard) (int, error) {
	if !discard.ParkedOnly {
		return 0, nil
	}

	untaken, err := c.DiagnosticReader().UntakenTopics(ctx, discard.Topic)
	if err != nil {
		return 0, err
	}
	return c.Store.CountWaiting(ctx, c.Pool, discard.Topic, untaken)
}

func findDiscard(ctx context.Context, c *action.Client, p notifyqtype.DiscardEventsParams) (store.Discard, error) {
	const rule = "must come from a dry run for this topic in the last hour"

	id, err := uuid.Parse(p.Confirmation)
	if err != nil {
		return store.Discard{}, action.Invalid("Confirmation", rule)
	}

	discard, err := c.Store.FindDiscard(ctx, c.Pool, id, p.Topic)
	if err != nil {
		return store.Discard{}, action.DatabaseError("discard", err)
	}
	if discard.Batches == 0 {
		return store.Discard{}, action.Invalid("Confirmation", rule)
	}
	return discard, nil
}

func discardCounted(ctx context.Context, c *action.Client, discard *store.Discard, op notifyqtype.Operation) (store.TopicChange, error) {
	var total store.TopicChange
	bulk := store.NewBulkAction(op, "")
	for batch := range discard.Batches {
		ids, err := c.Store.DiscardBatch(ctx, c.Pool, discard.ID, batch)
		if err != nil {
			return total, err
		}

		// A relay for the topic can start at any time.
		untaken, err := c.DiagnosticReader().UntakenTopics(ctx, discard.Topic)
		if err != nil {
			return total, err
		}

		if err := c.Store.NarrowDiscard(ctx, c.Pool, discard); err != nil {
			return total, err
		}

		err = changeEvents(ctx, c, ids, &total, func(q store.Querier, ids []uuid.UUID) (store.TopicChange, error) {
			return c.Store.DiscardCounted(ctx, q, *discard, ids, untaken, bulk)
		})
		if err != nil {
			return total, err
		}
	}
	return total, nil
}
