package store

// This file writes the events of applications. The SQL function publish writes the same rows.

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// NewEvent is an application event to insert, checked by the caller.
type NewEvent struct {
	ID      uuid.UUID // zero: generated
	Tenant  string
	Topic   string
	Key     string
	Body    []byte
	Headers map[string]string
	Ordered bool
	Channel string // set only for a forwarded request
}

// orderKeyOf identifies the ordered events of a tenant and key.
func orderKeyOf(tenant, key string) uuid.UUID {
	hash := sha256.Sum256([]byte(tenant + "\x00" + key))
	return uuid.UUID(hash[:16])
}

// numberedEvent is an event with its place in a batch.
type numberedEvent struct {
	*NewEvent
	position   int
	keyNumber  int64 // the position of its order key among those of the batch, from 1; 0 if it is not ordered
	firstOfKey bool
}

var plainEventColumns = columns[numberedEvent]{
	{"given_id", "uuid", sparse(func(e *numberedEvent) pgtype.UUID { return optionalUUID(e.ID) })},
	{"tail", "text", perItem((*numberedEvent).idTail)},
	{"topic", "text", perItem(func(e *numberedEvent) pgtype.Text { return text(e.Topic) })},
	{"key", "text", perItem(func(e *numberedEvent) pgtype.Text { return text(e.Key) })},
	{"tenant", "text", sparse(func(e *numberedEvent) pgtype.Text { return optionalText(e.Tenant) })},
	{"body", "bytea", parameter[numberedEvent]{
		array:  eventBodies,
		scalar: func(e *numberedEvent) any { return e.Body },
	}},
}

var newEventColumns = slices.Concat(plainEventColumns, columns[numberedEvent]{
	{"headers", "text", sparse((*numberedEvent).headersJSON)},
})

// A channel makes an event one of notifyq's own; see isOwnEventSQL.
var forwardedEventColumns = slices.Concat(newEventColumns, columns[numberedEvent]{
	{"channel", "text", sparse(func(e *numberedEvent) pgtype.Text { return optionalText(e.Channel) })},
})

var orderedEventColumns = slices.Concat(forwardedEventColumns, columns[numberedEvent]{
	{"position", "integer", perItem(func(e *numberedEvent) pgtype.Int4 { return int4(e.position) })},
	{"key_number", "bigint", perItem(func(e *numberedEvent) pgtype.Int8 { return optionalInt(e.keyNumber) })},
	{"first_of_key", "boolean", perItem(func(e *numberedEvent) pgtype.Bool { return boolean(e.firstOfKey) })},
})

func (e *numberedEvent) idTail() pgtype.Text {
	var random [idRandomBytes]byte
	_, _ = rand.Read(random[:]) // never fails
	return text(idTail(e.position, random[:]))
}

func (e *numberedEvent) headersJSON() pgtype.Text {
	if len(e.Headers) == 0 {
		return pgtype.Text{}
	}

	encoded, _ := json.Marshal(e.Headers) // strings always encode
	return text(string(encoded))
}

func eventBodies(events []numberedEvent) any {
	bodies := make([][]byte, len(events))
	for i := range events {
		bodies[i] = events[i].Body
	}
	return bodies
}

const publishTemplate = `
with inserted as (
    insert into @outbox_events (id, topic, key, body, tenant{more_columns})
    select coalesce(e.given_id, (p.prefix || e.tail)::uuid), e.topic, e.key, e.body, e.tenant{more_values}
      from {prefix}, (select {rows}) e
    returning id
)
select id, {transaction} from inserted`

// A single event is not sent in arrays, because the server would plan that statement on every call. A statement names the headers
// and the channel only if it must, so a role needs no privilege on those columns.
var (
	publishSQL            = registerPublish(plainEventColumns, "{scalars}", "", "")
	publishWithHeadersSQL = registerPublish(newEventColumns, "{scalars}", ", headers", ", e.headers::jsonb")
	publishManySQL        = registerPublish(newEventColumns, "{unnested}", ", headers", ", e.headers::jsonb")
	forwardSQL            = registerPublish(forwardedEventColumns, "{scalars}", ", headers, channel", ", e.headers::jsonb, e.channel")
	forwardManySQL        = registerPublish(forwardedEventColumns, "{unnested}", ", headers, channel", ", e.headers::jsonb, e.channel")

	publishOrderedSQL     = registerPublishOrdered("")
	forwardWithOrderedSQL = registerPublishOrdered(", channel")
)

func registerPublish(eventCols columns[numberedEvent], rows, moreColumns, moreValues string) statement {
	// A batch computes these once, in subqueries. For a single event, starting those costs more than it saves.
	prefix := idPrefixSQL
	transaction := transactionSQL
	if rows == "{unnested}" {
		prefix = "(select (select prefix from " + idPrefixSQL + ")) p (prefix)"
		transaction = "(select " + transactionSQL + ")"
	}

	parts := []string{
		"{prefix}", prefix,
		"{transaction}", transaction,
		"{rows}", rows,
		"{more_columns}", moreColumns,
		"{more_values}", moreValues,
	}
	return register(publishTemplate, slices.Concat(parts, eventCols.placeholders(1))...)
}

// seq comes from the clock, because logical replication does not copy sequences. Each microsecond has 1,024 values, which is enough
// for a batch. In case the clock has stepped back, a key continues after its last unpublished event. That lookup is skipped at
// SERIALIZABLE, where it would make writers conflict.
//
// $1 has the batch's distinct order keys. All their lookups run before the first insert, so they do not read its index entries.
const publishOrderedTemplate = `
with clock as materialized (
    select prefix, (extract(epoch from clock_timestamp()) * 1000000)::bigint << 10 as base,
           current_setting('transaction_isolation') = 'serializable' as is_serializable
      from ` + idPrefixSQL + `
), starts as materialized (
    select array(select coalesce((select e.seq + 1 from @outbox_events e
                                   where not c.is_serializable and e.order_key = k.order_key and e.seq >= c.base and e.published_at is null
                                   order by e.seq desc limit 1), c.base)
                   from unnest($1::uuid[]) with ordinality as k(order_key, number) order by k.number) as seqs
      from clock c
), events as materialized (
    select e.*, coalesce(e.given_id, ((select prefix from clock) || e.tail)::uuid) as id, ($1::uuid[])[e.key_number] as order_key,
           (select seqs from starts)[e.key_number] + e.position as seq
      from (select {unnested}) e
), inserted as (
    insert into @outbox_events (id, topic, key, body, tenant{more_columns}, headers, order_key, seq, next_attempt_at)
    select id, topic, key, body, tenant{more_columns}, headers::jsonb, order_key, seq,
           case when order_key is null then statement_timestamp() else 'infinity'::timestamptz end
      from events
    returning id
), signalled as (
    insert into @outbox_signals (created_at, event_id, order_key)
    select statement_timestamp(), id, order_key from events where first_of_key
)
select id, (select ` + transactionSQL + `) from inserted`

func registerPublishOrdered(moreColumns string) statement {
	return register(publishOrderedTemplate, append(orderedEventColumns.placeholders(2), "{more_columns}", moreColumns)...)
}

// Publish writes 1 to 1,024 events with one statement, and returns their IDs in the same order. See EndedTransactions for
// transaction.
func (s *Store) Publish(ctx context.Context, q Querier, events ...NewEvent) (ids []uuid.UUID, transaction int64, err error) {
	if err := s.Detect(ctx, q); err != nil {
		return nil, 0, err
	}

	st, args := publishStatement(events)
	run := query
	if st == publishOrderedSQL || st == forwardWithOrderedSQL {
		run = s.queryWithForcedPlan
	}

	err = run(ctx, q, s.sql(st), args, func(rows pgx.Rows) (err error) {
		ids, transaction, err = collectPublished(rows, events)
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	return ids, transaction, nil
}

// publishStatement returns the cheapest statement that can write events.
func publishStatement(events []NewEvent) (statement, []any) {
	rows, orderKeys := numberEvents(events)
	forwards := slices.ContainsFunc(events, func(e NewEvent) bool { return e.Channel != "" })

	switch {
	case forwards && len(orderKeys) > 0:
		return forwardWithOrderedSQL, orderedEventColumns.args(rows, uuids(orderKeys))
	case forwards && len(rows) > 1:
		return forwardManySQL, forwardedEventColumns.args(rows)
	case forwards:
		return forwardSQL, forwardedEventColumns.scalarArgs(&rows[0])
	case len(orderKeys) > 0:
		return publishOrderedSQL, orderedEventColumns.args(rows, uuids(orderKeys))
	case len(rows) > 1:
		return publishManySQL, newEventColumns.args(rows)
	case len(rows[0].Headers) > 0:
		return publishWithHeadersSQL, newEventColumns.scalarArgs(&rows[0])
	}
	return publishSQL, plainEventColumns.scalarArgs(&rows[0])
}

func numberEvents(events []NewEvent) (rows []numberedEvent, orderKeys []uuid.UUID) {
	rows = make([]numberedEvent, len(events))
	numbers := map[uuid.UUID]int64{}
	for i := range events {
		rows[i] = numberedEvent{NewEvent: &events[i], position: i}
		if !events[i].Ordered {
			continue
		}

		key := orderKeyOf(events[i].Tenant, events[i].Key)
		if numbers[key] == 0 {
			orderKeys = append(orderKeys, key)
			numbers[key] = int64(len(orderKeys))
			rows[i].firstOfKey = true
		}
		rows[i].keyNumber = numbers[key]
	}
	return rows, orderKeys
}

// collectPublished does not rely on the order of the rows. A generated ID contains its event's position.
func collectPublished(rows pgx.Rows, events []NewEvent) (ids []uuid.UUID, transaction int64, err error) {
	given := map[uuid.UUID]int{}
	for i := range events {
		given[events[i].ID] = i
	}

	ids = make([]uuid.UUID, len(events))
	var id pgtype.UUID
	_, err = pgx.ForEachRow(rows, []any{&id, &transaction}, func() error {
		position, isGiven := given[id.Bytes]
		if !isGiven {
			position = resultIndex(id.Bytes)
		}
		if position < len(ids) {
			ids[position] = id.Bytes
		}
		return nil
	})
	if err != nil {
		return nil, 0, err
	}

	if slices.Contains(ids, uuid.Nil) { // a trigger dropped a row or changed its ID
		return nil, 0, pgx.ErrNoRows
	}
	return ids, transaction, nil
}
