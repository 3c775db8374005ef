package store

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

// DetailedEvent is an event of notifyq's that stores its body and details, because they cannot be derived from an outcome.
type DetailedEvent struct {
	EventDetails
	JobID                    uuid.UUID
	ID                       uuid.UUID
	Topic, Key, RecipientKey string
	Body                     []byte // a JSON object without the details
	Outbox                   bool   // the service has opted in to the topic
}

var detailedEventColumns = columns[DetailedEvent]{
	{"id", "uuid", of(func(e *DetailedEvent) pgtype.UUID { return pgUUID(e.ID) })},
	{"topic", "text", of(func(e *DetailedEvent) pgtype.Text { return text(e.Topic) })},
	{"key", "text", of(func(e *DetailedEvent) pgtype.Text { return text(e.Key) })},
	{"body", "text", of(func(e *DetailedEvent) pgtype.Text { return text(string(e.Body)) })},
	{"tenant", "text", of(func(e *DetailedEvent) pgtype.Text { return text(e.Tenant) })},
	{"channel", "text", of(func(e *DetailedEvent) pgtype.Text { return text(e.Channel) })},
	{"idempotency_key", "text", of(func(e *DetailedEvent) pgtype.Text { return optional(e.IdempotencyKey) })},
	{"group_name", "text", of(func(e *DetailedEvent) pgtype.Text { return optional(e.Group) })},
	{"category", "text", of(func(e *DetailedEvent) pgtype.Text { return optional(e.Category) })},
	{"recipient_key", "text", of(func(e *DetailedEvent) pgtype.Text { return optional(e.RecipientKey) })},
}

var publishDetailedSQL = register(`
insert into @outbox_events ({columns})
select id, topic, key, convert_to(body, 'UTF8'), tenant, channel, idempotency_key, group_name, category, recipient_key
  from (select {unnested}) e`, detailedEventColumns.parts(1)...)

// PublishJobEvents writes events for tenants' endpoints and, if they are meant for it, to the outbox.
func (s *Store) PublishJobEvents(ctx context.Context, tx Querier, events []DetailedEvent) error {
	if err := s.fanOutEvents(ctx, tx, events); err != nil {
		return err
	}
	if events = slices.DeleteFunc(events, func(e DetailedEvent) bool { return !e.Outbox }); len(events) == 0 {
		return nil
	}
	_, err := tx.Exec(ctx, s.sql(publishDetailedSQL), detailedEventColumns.args(events)...)
	return err
}
