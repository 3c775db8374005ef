package store

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

// TopicSuppressionAdded is the topic of the event for a new suppression.
const TopicSuppressionAdded = "suppression.added"

type suppressionEvent struct {
	*Suppression
	id uuid.UUID
}

// body omits the EventDetails, which the relay appends.
func (e *suppressionEvent) body() pgtype.Text {
	body, _ := json.Marshal(struct {
		EventID       uuid.UUID `json:"eventId"`
		Type          string    `json:"type"`
		SuppressionID uuid.UUID `json:"suppressionId"`
		Address       string    `json:"address"`
		JobID         uuid.UUID `json:"jobId,omitzero"`
		Provider      string    `json:"provider,omitempty"`
		Code          string    `json:"code,omitempty"`
		Timestamp     string    `json:"timestamp"`
	}{
		e.id, TopicSuppressionAdded, e.ID, cmp.Or(e.Spelling, e.Address), e.JobID, e.Provider, e.Code,
		e.CreatedAt.UTC().Format("2006-01-02T15:04:05.000Z"),
	})
	return text(string(body))
}

// suppressionEventKey is the recipient_key by which erasure finds an address's events. No job's key has a line break.
func suppressionEventKey(hash *int64) pgtype.Text { return text("\n" + strconv.FormatInt(*hash, 16)) }

var suppressionEventColumns = columns[suppressionEvent]{
	{"id", "uuid", of(func(e *suppressionEvent) pgtype.UUID { return pgUUID(e.id) })},
	{"key", "text", of(func(e *suppressionEvent) pgtype.Text { return text(e.ID.String()) })},
	{"body", "text", of((*suppressionEvent).body)},
	{"tenant", "text", of(func(e *suppressionEvent) pgtype.Text { return text(e.Tenant) })},
	{"channel", "text", of(func(e *suppressionEvent) pgtype.Text { return text(e.Channel) })},
	{"category", "text", of(func(e *suppressionEvent) pgtype.Text { return optional(e.Category) })},
	{"reason", "text", of(func(e *suppressionEvent) pgtype.Text { return text(e.Reason) })},
	{"recipient_key", "text", of(func(e *suppressionEvent) pgtype.Text { return suppressionEventKey(&e.Hash) })},
}

var suppressionEventsSQL = register(`
insert into @outbox_events (id, topic, key, body, tenant, channel, category, reason, recipient_key)
select id, '`+TopicSuppressionAdded+`', key, convert_to(body, 'UTF8'), tenant, channel, category, reason, recipient_key
  from (select {unnested}) e`, suppressionEventColumns.parts(1)...)

// writeSuppressionEvents writes the events that new entries ask for. Tenants' endpoints also get the events of their
// automatic entries, but never of an entry for all tenants, which may be another tenant's recipient.
func (s *Store) writeSuppressionEvents(ctx context.Context, q Querier, added []Suppression) error {
	var events []suppressionEvent
	var forTenants []DetailedEvent
	for i := range added {
		e := suppressionEvent{Suppression: &added[i]}
		if e.Address == "" || !e.Event && !e.Automatic {
			continue
		}
		if e.id = uuid.Must(uuid.NewV7()); e.Event {
			events = append(events, e)
		}
		if !e.AllTenants {
			forTenants = append(forTenants, DetailedEvent{
				EventDetails: EventDetails{Tenant: e.Tenant, Channel: e.Channel, Category: e.Category, Reason: e.Reason},
				ID:           e.id, JobID: e.JobID, Topic: TopicSuppressionAdded, Key: e.ID.String(), Body: []byte(e.body().String),
				RecipientKey: suppressionEventKey(&e.Hash).String,
			})
		}
	}
	if err := s.fanOutEvents(ctx, q, forTenants); err != nil || len(events) == 0 {
		return err
	}
	_, err := q.Exec(ctx, s.sql(suppressionEventsSQL), suppressionEventColumns.args(events)...)
	return err
}
