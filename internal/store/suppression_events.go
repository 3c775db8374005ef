package store

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

type suppressionEvent struct {
	*Suppression
	id    uuid.UUID
	topic string
}

type suppressionEventBody struct {
	EventID       uuid.UUID `json:"eventId"`
	Type          string    `json:"type"`
	SuppressionID uuid.UUID `json:"suppressionId"`
	Address       string    `json:"address,omitempty"`
	JobID         uuid.UUID `json:"jobId,omitzero"`
	Provider      string    `json:"provider,omitempty"`
	Code          string    `json:"code,omitempty"`
	Refused       bool      `json:"refused,omitempty"`
	Timestamp     string    `json:"timestamp"`
}

// body omits the EventDetails, which the relay appends.
func (e *suppressionEvent) body() pgtype.Text {
	body := suppressionEventBody{
		EventID:       e.id,
		Type:          e.topic,
		SuppressionID: e.ID,
		Address:       cmp.Or(e.Spelling, e.Address),
		JobID:         e.JobID,
		Provider:      e.Provider,
		Code:          e.Code,
		Refused:       e.Refused && !e.MayBeOptOut, // a replay cannot tell such a refusal from the others
		Timestamp:     eventTimestamp(e.CreatedAt),
	}

	encoded, _ := json.Marshal(body) // these types always encode
	return text(string(encoded))
}

// suppressionEventKey is the recipient_key by which erasure finds an address's events. No job's key has a line break.
func suppressionEventKey(hash *int64) pgtype.Text {
	return text("\n" + strconv.FormatInt(*hash, 16))
}

var suppressionEventColumns = columns[suppressionEvent]{
	{"id", "uuid", perItem(func(e *suppressionEvent) pgtype.UUID { return pgUUID(e.id) })},
	{"topic", "text", perItem(func(e *suppressionEvent) pgtype.Text { return text(e.topic) })},
	{"key", "text", perItem(func(e *suppressionEvent) pgtype.Text { return text(e.ID.String()) })},
	{"body", "text", perItem((*suppressionEvent).body)},
	{"tenant", "text", perItem(func(e *suppressionEvent) pgtype.Text { return text(e.Tenant) })},
	{"channel", "text", perItem(func(e *suppressionEvent) pgtype.Text { return text(e.Channel) })},
	{"category", "text", perItem(func(e *suppressionEvent) pgtype.Text { return optionalText(e.Category) })},
	{"reason", "text", perItem(func(e *suppressionEvent) pgtype.Text { return text(string(e.Reason)) })},
	{"recipient_key", "text", perItem(func(e *suppressionEvent) pgtype.Text { return suppressionEventKey(&e.Hash) })},
}

var suppressionEventsSQL = register(`
insert into @outbox_events (id, topic, key, body, tenant, channel, category, reason, recipient_key)
select id, topic, key, convert_to(body, 'UTF8'), tenant, channel, category, reason, recipient_key
  from (select {unnested}) e`, suppressionEventColumns.placeholders(1)...)

// AnnounceOptOuts writes the events of entries without storing them. They stand for users' preferences. secret is zero unless
// the caller has read it in q.
func (s *Store) AnnounceOptOuts(ctx context.Context, q Querier, secret Secret, topic string, entries []Suppression) error {
	if len(entries) == 0 {
		return nil
	}
	if err := s.Detect(ctx, q); err != nil { // q may be the caller's transaction
		return err
	}

	if secret == (Secret{}) {
		var err error
		secret, err = s.Secret(ctx, q)
		if err != nil {
			return err
		}
	}

	return s.writeSuppressionEvents(ctx, q, topic, prepareSuppressions(&secret, entries))
}

// writeSuppressionEvents writes the events that entries ask for. Tenants' endpoints also get the events of their automatic
// entries, but not of an entry for all tenants or a guessed one, which may be about another tenant's recipient.
func (s *Store) writeSuppressionEvents(ctx context.Context, q Querier, topic string, entries []Suppression) error {
	var events []suppressionEvent
	var forTenants []DetailedEvent
	for i := range entries {
		event := suppressionEvent{Suppression: &entries[i], topic: topic}

		hidesAddress := event.Erased || event.HashOnly
		wantsEvent := event.Event || event.Automatic
		if hidesAddress || !wantsEvent {
			continue
		}

		event.id = uuid.Must(uuid.NewV7())
		if event.Event {
			events = append(events, event)
		}

		if !event.AllTenants && !event.Guessed {
			forTenants = append(forTenants, DetailedEvent{
				EventDetails: EventDetails{
					Tenant:   event.Tenant,
					Channel:  event.Channel,
					Category: event.Category,
					Reason:   string(event.Reason),
				},
				ID:           event.id,
				JobID:        event.JobID,
				Topic:        topic,
				Key:          event.ID.String(),
				Body:         []byte(event.body().String),
				RecipientKey: suppressionEventKey(&event.Hash).String,
			})
		}
	}

	if err := s.fanOutEvents(ctx, q, forTenants); err != nil {
		return err
	}
	if len(events) == 0 {
		return nil
	}

	return execLater(ctx, q, s.sql(suppressionEventsSQL), suppressionEventColumns.args(events)...)
}
