package notifyq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Size limits for application events. See [notifyqtype.MaxTopicBytes].
const (
	MaxTopicBytes     = notifyqtype.MaxTopicBytes
	MaxEventKeyBytes  = notifyqtype.MaxEventKeyBytes
	MaxEventBodyBytes = notifyqtype.MaxEventBodyBytes
	MaxEventBatch     = notifyqtype.MaxEventBatch
)

// PublishTx writes an application event to the transactional outbox and returns its ID. The event is published at least
// once if tx commits, and never if tx rolls back. The commit wakes the relays, as it wakes workers after
// [Client.ScheduleTx]. An [*InvalidError] leaves tx usable.
//
// Topic must be 1 to 255 bytes and Key at most 255 bytes, both without control characters. An Ordered event needs a Key.
// Body must be 1 byte to 1 MiB and is sent unchanged. If ID is uuid.Nil, one is generated. A duplicate ID causes a
// database error.
//
// Headers can have 32 entries and 8 KiB, not counting a valid traceparent. A name has 1 to 128 letters, digits, '_', '.'
// and '-', and must be unique regardless of case. A value is printable ASCII without surrounding spaces, and a
// Content-Type has 1 to 255 bytes. Names that control a transport or that a publisher sets are refused, such as
// Authorization, BCC, Nats-* and Notifyq-*.
//
// Tenant is passed to the [Publisher] for routing, and defaults to the tenant of a tenant-scoped client. The other
// fields are ignored, except in the result of forward.Event.
//
// Ordered events are numbered by the database's clock. If that clock steps back, an event still follows those that tx
// can see, unless tx is SERIALIZABLE.
func (c *Client) PublishTx(ctx context.Context, tx pgx.Tx, e Event) (uuid.UUID, error) {
	return c.publishOne(ctx, action.PgxTx(tx), &e)
}

// PublishSQLTx is like [Client.PublishTx] but takes a database/sql transaction.
func (c *Client) PublishSQLTx(ctx context.Context, tx SQLTx, e Event) (id uuid.UUID, err error) {
	return c.publishOne(ctx, action.SQLTx(tx), &e)
}

// PublishManyTx is like [Client.PublishTx] but writes up to 1,000 events with one statement, and returns their IDs in the
// same order. The bodies can total [MaxBatchPayloadBytes].
//
// If an event is invalid, none is written. The [*InvalidError] then has a field such as "Events[3].Topic".
func (c *Client) PublishManyTx(ctx context.Context, tx pgx.Tx, events []Event) ([]uuid.UUID, error) {
	return c.publishMany(ctx, action.PgxTx(tx), events)
}

// PublishManySQLTx is like [Client.PublishManyTx] but takes a database/sql transaction.
func (c *Client) PublishManySQLTx(ctx context.Context, tx SQLTx, events []Event) ([]uuid.UUID, error) {
	return c.publishMany(ctx, action.SQLTx(tx), events)
}

func (c *Client) publishOne(ctx context.Context, tx action.Tx, e *Event) (uuid.UUID, error) {
	event, err := c.newEvent(e, c.traceContext(ctx))
	if err != nil {
		return uuid.Nil, cmp.Or(c.base().ScopeErr, err)
	}

	ids, err := c.publish(ctx, tx, []store.NewEvent{event})
	if err != nil {
		return uuid.Nil, err
	}
	return ids[0], nil
}

func (c *Client) publishMany(ctx context.Context, tx action.Tx, events []Event) ([]uuid.UUID, error) {
	if err := cmp.Or(c.base().ScopeErr, checkEventBatch(events)); err != nil {
		return nil, err
	}

	trace := c.traceContext(ctx)
	batch := make([]store.NewEvent, len(events))
	for i := range events {
		event, err := c.newEvent(&events[i], trace)
		if err != nil {
			return nil, withEventIndex(i, err)
		}
		batch[i] = event
	}

	return c.publish(ctx, tx, batch)
}

func (c *Client) publish(ctx context.Context, tx action.Tx, events []store.NewEvent) ([]uuid.UUID, error) {
	return action.Perform(ctx, c.base(), tx, action.Action[[]uuid.UUID]{
		Name: "publish",
		Run: func(q store.Querier) ([]uuid.UUID, error) {
			if len(events) == 0 {
				return nil, nil
			}
			return c.base().Producer.Publish(ctx, q, events)
		},
	})
}

func (c *Client) newEvent(e *Event, trace string) (store.NewEvent, error) {
	if err := e.check(); err != nil {
		return store.NewEvent{}, err
	}
	if _, err := c.base().TenantFilter(e.Tenant); err != nil {
		return store.NewEvent{}, err
	}

	tenant := cmp.Or(e.Tenant, c.base().TenantName())
	channel, err := e.requestChannel(tenant)
	if err != nil {
		return store.NewEvent{}, err
	}

	return store.NewEvent{
		ID:      e.ID,
		Tenant:  tenant,
		Channel: string(channel),
		Topic:   e.Topic,
		Key:     e.Key,
		Body:    e.Body,
		Headers: eventheader.WithTrace(e.Headers, trace),
		Ordered: e.Ordered,
	}, nil
}

func (e *Event) check() error {
	if e.Topic == TopicSent || e.Topic == TopicFailed || e.Topic == TopicDeadLettered {
		return action.Invalid("Topic", "must not be a topic reserved by notifyq")
	}
	if err := action.CheckName("Topic", e.Topic, MaxTopicBytes); err != nil {
		return err
	}
	if err := action.CheckText("Key", e.Key, MaxEventKeyBytes); err != nil {
		return err
	}
	if e.Ordered && e.Key == "" {
		return action.Invalid("Key", "must not be empty for an ordered event")
	}
	if len(e.Body) == 0 || len(e.Body) > MaxEventBodyBytes {
		return action.Invalid("Body", "must be 1 byte to 1 MiB")
	}
	if e.ID != uuid.Nil && e.ID.Version() == 8 {
		return action.Invalid("ID", "must not be a version 8 UUID, which is reserved for notifyq events")
	}

	return action.InvalidIf("Headers", eventheader.Check(e.Headers))
}

// checkEventBatch applies the rules that involve several events.
func checkEventBatch(events []Event) error {
	if len(events) > MaxEventBatch {
		return action.Invalid("Events", fmt.Sprintf("must be at most %d", MaxEventBatch))
	}

	size := 0
	seen := map[uuid.UUID]bool{}
	for i := range events {
		id := events[i].ID
		if id != uuid.Nil && seen[id] {
			return withEventIndex(i, action.Invalid("ID", "must differ from the IDs of the other events"))
		}
		seen[id] = true
		size += len(events[i].Body)
	}

	if size > MaxBatchPayloadBytes {
		return action.Invalid("Events", fmt.Sprintf("must have at most %d bytes of bodies in total", MaxBatchPayloadBytes))
	}
	return nil
}

func withEventIndex(index int, err error) error {
	var refusal *InvalidError
	if !errors.As(err, &refusal) {
		return err
	}
	return action.Invalid(fmt.Sprintf("Events[%d].%s", index, refusal.Field), refusal.Rule)
}

// requestChannel returns the channel of a request of package forward, or "" for any other event. It refuses the changes that would
// send a request to the wrong place, or keep it from its tenant's purge.
func (e *Event) requestChannel(tenant string) (Channel, error) {
	owner, isRequest := strings.CutPrefix(e.Reason, core.RequestMark)
	switch {
	case !isRequest:
		return "", nil
	case !strings.HasPrefix(e.Topic, topics.ForwardPrefix):
		return "", action.Invalid("Topic", "must stay as forward.Event has set it; rename the topic in the broker's URL instead")
	case tenant != owner:
		return "", action.Invalid("Tenant", "must match the forwarded notification's; set Notification.Tenant, even with a tenant's client")
	case e.Ordered:
		return "", action.Invalid("Ordered", "must be false for a forwarded notification, because jobs have no order")
	}
	return e.Channel, action.CheckChannel("Channel", e.Channel)
}
