package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

func TestPublishTxStoresTheEventWithTheTransaction(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	given := uuid.New()
	body := []byte("any bytes: \x00\xff\r\n")
	var made uuid.UUID
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		id, err := b.client.PublishTx(t.Context(), tx, notifyq.Event{
			ID: given, Topic: "order.paid", Key: "customer-7", Body: body, CreatedAt: time.Unix(0, 0), Attempt: 9,
		})
		require.NoError(t, err)
		require.Equal(t, given, id)
		made, err = b.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "order.shipped", Body: []byte("x")})
		require.NoError(t, err)
		require.Equal(t, uuid.Version(7), made.Version())
		require.Zero(t, b.count("@outbox_events"), "not visible before the commit")
	})
	require.Equal(t, body, one[[]byte](b, `select body from @outbox_events where id = $1 and topic = 'order.paid' and key = 'customer-7'
		and created_at > now() - interval '1 hour' and next_attempt_at = created_at and failure_count = 0`, given))
	require.Equal(t, "order.shipped//x", one[string](b,
		`select topic || '/' || key || '/' || convert_from(body, 'UTF8') from @outbox_events where id = $1`, made))

	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = b.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "undone", Body: []byte("x")})
	require.NoError(t, err)
	require.NoError(t, tx.Rollback(t.Context()))
	require.Equal(t, 2, b.count("@outbox_events"))
}

func TestPublishTxRefusesAnIDThatWasUsed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	e := notifyq.Event{ID: uuid.New(), Topic: "canary-topic", Key: "canary-key", Body: []byte("canary-body")}
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.PublishTx(t.Context(), tx, e)
		require.NoError(t, err)
		savepoint, err := tx.Begin(t.Context())
		require.NoError(t, err)
		_, err = b.client.PublishTx(t.Context(), savepoint, e)
		var pg *pgconn.PgError
		require.ErrorAs(t, err, &pg)
		require.Equal(t, "23505", pg.Code)
		require.NotContains(t, err.Error(), "canary")
		require.NotContains(t, err.Error(), e.ID.String())
		require.NoError(t, savepoint.Rollback(t.Context()))
	})
	require.Equal(t, 1, b.count("@outbox_events"))
}

func TestPublishTxChecksTheEvent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	valid := notifyq.Event{
		Topic: string(bytes.Repeat([]byte("t"), notifyq.MaxTopicBytes)), Key: string(bytes.Repeat([]byte("k"), notifyq.MaxEventKeyBytes)),
		Body: make([]byte, notifyq.MaxEventBodyBytes),
	}
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for field, changes := range map[string][]func(e *notifyq.Event){
			"Topic": {
				func(e *notifyq.Event) { e.Topic = "" }, func(e *notifyq.Event) { e.Topic = " " }, func(e *notifyq.Event) { e.Topic += "t" },
				func(e *notifyq.Event) { e.Topic = "a\r\nb" }, func(e *notifyq.Event) { e.Topic = "\xff" },
			},
			"Key": {
				func(e *notifyq.Event) { e.Key += "k" }, func(e *notifyq.Event) { e.Key = "\x00" }, func(e *notifyq.Event) { e.Key = "\u2028" },
			},
			"Body": {
				func(e *notifyq.Event) { e.Body = nil }, func(e *notifyq.Event) { e.Body = []byte{} },
				func(e *notifyq.Event) { e.Body = make([]byte, notifyq.MaxEventBodyBytes+1) },
			},
		} {
			for _, change := range changes {
				e := valid
				change(&e)
				_, err := b.client.PublishTx(t.Context(), tx, e)
				requireInvalid(t, err, field)
			}
		}
		_, err := b.client.PublishTx(t.Context(), tx, valid)
		require.NoError(t, err, "a refusal leaves the transaction usable")
	})
	require.Equal(t, notifyq.MaxEventBodyBytes, one[int](b, `select length(body) from @outbox_events`))
}

func TestPublishManyTxWritesAllOrNothingInOneRoundTrip(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	events := make([]notifyq.Event, notifyq.MaxEventBatch)
	for i := range events {
		events[i] = notifyq.Event{Topic: "order.paid", Key: fmt.Sprint(i % 7), Body: fmt.Append(nil, i), Ordered: i%2 == 0}
	}

	var roundTrips atomic.Int64
	pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &hook{do: func() { roundTrips.Add(1) }} })
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()

	valid := notifyq.Event{ID: uuid.New(), Topic: "t", Body: []byte("x")}
	large := notifyq.Event{Topic: "t", Body: make([]byte, notifyq.MaxEventBodyBytes)}
	for _, c := range []struct {
		field  string
		events []notifyq.Event
	}{
		{"Events[1].Topic", []notifyq.Event{valid, {Body: []byte("x")}}},
		{"Events[1].ID", []notifyq.Event{valid, valid}},
		{"Events", slices.Repeat(events[:1], notifyq.MaxEventBatch+1)},
		{"Events", slices.Repeat([]notifyq.Event{large}, notifyq.MaxBatchPayloadBytes/notifyq.MaxEventBodyBytes+1)},
	} {
		_, err := b.client.PublishManyTx(t.Context(), tx, c.events)
		requireInvalid(t, err, c.field)
	}

	// A client's first call also detects the kind of server.
	first := b.publish(1)
	roundTrips.Store(0)
	ids, err := b.client.PublishManyTx(t.Context(), tx, events)
	require.NoError(t, err)
	require.EqualValues(t, 1, roundTrips.Load())
	require.NoError(t, tx.Commit(t.Context()))

	require.Equal(t, ids, one[[]uuid.UUID](b, `
		select array_agg(id order by convert_from(body, 'UTF8')::int) from @outbox_events where id <> $1`, first[0]))
}

func TestBatchesAreTheSameThroughEveryDriver(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	headers := map[string]string{"Content-Type": `a/b; c="{\,}'"`, "Empty": ""}
	p := acknowledging()
	b.relay(p)

	for _, way := range beginnings {
		for _, ordered := range []bool{false, true} {
			events := []notifyq.Event{
				{Topic: "NULL", Key: `o'k", {\} é`, Body: []byte("\x00'\\\xff"), Headers: headers, Ordered: ordered},
				{Topic: "t", Body: []byte("NULL"), Tenant: "acme", ID: uuid.New()},
			}

			tx := way.begin(b, b.client, "")
			ids, err := tx.publishMany(events)
			require.NoError(t, err, way.name)
			require.NoError(t, tx.commit())
			b.awaitPublished(ids...)

			for i, id := range ids {
				require.Equal(t, written(events[i]), written(p.sent(id)[0]), way.name)
			}
		}
	}
}

// written returns the fields of an event that its writer sets, except the ID.
func written(e notifyq.Event) notifyq.Event {
	return notifyq.Event{Topic: e.Topic, Key: e.Key, Body: e.Body, Headers: e.Headers, Ordered: e.Ordered, Tenant: e.Tenant}
}

func TestEventCarriesAValidTraceOfItsWriter(t *testing.T) {
	t.Parallel()
	const trace, given = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "00-11111111111111111111111111111111-1111111111111111-00"
	b := newBundle(t)
	p := acknowledging()
	b.relay(p)

	for _, c := range []struct {
		context       string
		headers, want map[string]string
	}{
		{trace, nil, map[string]string{"traceparent": trace}},
		{trace, map[string]string{"A": "b"}, map[string]string{"A": "b", "traceparent": trace}},
		{trace, map[string]string{"Traceparent": given}, map[string]string{"Traceparent": given}},
		{"request-7", nil, nil},
	} {
		writer := b.newClient(b.Pool, notifyq.ClientConfig{TraceContext: func(context.Context) string { return c.context }})
		before := maps.Clone(c.headers)
		b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
			_, err := writer.PublishTx(t.Context(), tx, notifyq.Event{Topic: "t", Body: []byte("x"), Headers: c.headers})
			require.NoError(t, err)
		})

		require.Equal(t, c.want, b.next(p).Headers)
		require.Equal(t, before, c.headers)
	}
}

// publishInSQL calls the SQL function publish.
func (b *bundle) publishInSQL(q store.Querier, e notifyq.Event) (id uuid.UUID, err error) {
	const sql = `select @publish($1, key => $2, binary_body => $3, headers => $4, ordered => $5, tenant => $6, id => $7)`
	err = q.QueryRow(b.t.Context(), b.sql(sql), e.Topic, e.Key, e.Body, e.Headers, e.Ordered, e.Tenant, e.ID).Scan(&id)
	return id, err
}

// eventVariants changes one field at a time, to values on both sides of each rule.
func eventVariants() []notifyq.Event {
	var all []notifyq.Event
	add := func(change func(e *notifyq.Event)) {
		e := notifyq.Event{Topic: "t", Key: "k", Body: []byte("x")}
		change(&e)
		all = append(all, e)
	}

	for _, text := range []string{
		"", " ", " a ", "\u200b", "\u00a0", "a\nb", "a\u202eb", "é😀", notifyq.TopicSent, notifyq.TopicRequestFinished,
		strings.Repeat("a", 64), strings.Repeat("a", 65), strings.Repeat("a", 255), strings.Repeat("é", 128),
	} {
		add(func(e *notifyq.Event) { e.Topic = text })
		add(func(e *notifyq.Event) { e.Tenant = text })
		add(func(e *notifyq.Event) { e.Key = text })
		add(orderedBy(text))
		add(func(e *notifyq.Event) { e.Headers = map[string]string{text: "v"} })
		add(func(e *notifyq.Event) { e.Headers = map[string]string{"content-type": text} })
	}
	for _, size := range []int{0, notifyq.MaxEventBodyBytes, notifyq.MaxEventBodyBytes + 1} {
		add(func(e *notifyq.Event) { e.Body = make([]byte, size) })
	}
	for _, pattern := range eventheader.Reserved() {
		name := strings.ToUpper(strings.NewReplacer("*", "a", "-", "_").Replace(pattern))
		add(func(e *notifyq.Event) { e.Headers = map[string]string{name: "v"} })
	}

	full := map[string]string{"traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}
	for i := range 32 {
		full[fmt.Sprintf("h%02d", i)] = strings.Repeat("v", 253)
	}
	for _, extra := range []map[string]string{nil, {"h00": strings.Repeat("v", 254)}, {"h00": "", "h32": ""}, {"traceparent": "x"}} {
		add(func(e *notifyq.Event) {
			e.Headers = maps.Clone(full)
			maps.Copy(e.Headers, extra)
		})
	}

	add(func(e *notifyq.Event) { e.Headers = map[string]string{"a": "1", "A": "2"} })
	add(func(e *notifyq.Event) { e.ID = uuid.MustParse("019b0000-0000-8000-8000-000000000000") })
	return all
}

func TestPublishInSQLMatchesTheLibrary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const stored = `
		select (topic, key, md5(body), headers, tenant, order_key, isfinite(next_attempt_at), substr(id::text, 15, 1),
		        (select count(*) from @outbox_signals where event_id = id))::text from @outbox_events where id = $1`

	for i, e := range eventVariants() {
		var inGo uuid.UUID
		goErr := pgx.BeginFunc(t.Context(), b.Pool, func(tx pgx.Tx) (err error) {
			inGo, err = b.client.PublishTx(t.Context(), tx, e)
			return err
		})
		inSQL, sqlErr := b.publishInSQL(b.Pool, e)

		var refusal *notifyq.InvalidError
		if !errors.As(goErr, &refusal) {
			require.NoError(t, errors.Join(goErr, sqlErr), "variant %d", i)
			require.Equal(t, one[string](b, stored, inGo), one[string](b, stored, inSQL), "variant %d", i)
			continue
		}

		var pg *pgconn.PgError
		require.ErrorAs(t, sqlErr, &pg, "variant %d: %v", i, goErr)
		require.Equal(t, "22023", pg.Code)
		require.Equal(t, strings.ToLower(refusal.Field)+": "+refusal.Rule, pg.Message, "variant %d", i)
	}
}

func TestPublishInSQLConvertsHeadersToText(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const publish = `select @publish('t', 'b', headers => $1::text::jsonb)`

	for given, want := range map[string]string{
		`{"a": null, "b": 9007199254740993, "c": -1.50, "d": true, "e": ""}`: `{"b": "9007199254740993", "c": "-1.50", "d": "true", "e": ""}`,

		`{"Content-Type": null}`: "none",
		`{}`:                     "none",
		`null`:                   "none",
	} {
		id := one[uuid.UUID](b, publish, given)
		require.Equal(t, want, one[string](b, `select coalesce(headers::text, 'none') from @outbox_events where id = $1`, id))
	}

	for _, given := range []string{`[]`, `1`, `{"a": []}`, `{"a": {}}`, `{"a": 1e9000}`, `{"Host": 1}`} {
		_, err := b.Pool.Exec(t.Context(), b.sql(publish), given)
		require.ErrorContains(t, err, "headers: must", given)
	}
}

func TestTriggerAndLibraryShareTheOrderOfAKey(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.inTx(pgx.Serializable, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`
			create temporary table orders (n int, note text) on commit drop;
			create function pg_temp.announce() returns trigger language plpgsql as $$
			begin
			    perform @publish('order.created', to_json(new)::text, key => 'a', ordered => true);
			    return null;
			end $$;
			create trigger announce after insert on orders for each row execute function pg_temp.announce();
			insert into orders select generate_series(1, 2), 'a\b'`))
		require.NoError(t, err)

		_, err = b.client.PublishTx(t.Context(), tx, notifyq.Event{Topic: "order.paid", Key: "a", Body: []byte("3"), Ordered: true})
		require.NoError(t, err)

		_, err = tx.Exec(t.Context(), `insert into orders values (4); drop function pg_temp.announce cascade`)
		require.NoError(t, err)
	})

	p := acknowledging()
	b.relay(p)
	for _, want := range []string{`{"n":1,"note":"a\\b"}`, `{"n":2,"note":"a\\b"}`, "3", `{"n":4,"note":null}`} {
		require.Equal(t, want, string(b.next(p).Body))
	}
}

func TestWritersOfOneKeyDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	e := notifyq.Event{Topic: "t", Key: "a", Body: []byte("x"), Ordered: true}
	write := func(tx pgx.Tx) {
		_, err := b.client.PublishTx(t.Context(), tx, e)
		require.NoError(t, err)
		_, err = b.publishInSQL(tx, e)
		require.NoError(t, err)
	}

	for _, isolation := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable} {
		b.inTx(isolation, func(outer pgx.Tx) {
			write(outer)
			b.inTx(isolation, write)
			write(outer)
		})
	}
	require.Equal(t, 18, b.count("@outbox_events"))
}

func TestKeyKeepsItsOrderWhenTheClockStepsBack(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(1, orderedBy("a"))
	b.exec(`update @outbox_events set seq = seq + (3600000000::bigint << 10)`)

	second, err := b.publishInSQL(b.Pool, notifyq.Event{Topic: "t", Key: "a", Body: []byte("x"), Ordered: true})
	require.NoError(t, err)
	ids = append(append(ids, second), b.publish(2, orderedBy("a"))...)

	p := acknowledging()
	b.relay(p)
	b.awaitPublished(ids...)
	require.Equal(t, ids, p.ids())
}
