package contract

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

const (
	patience = 2 * time.Minute
	poll     = 10 * time.Millisecond

	// shortTimeout ends an attempt that may never be answered, because the broker was silent.
	shortTimeout = 2 * time.Second
)

type traceKey struct{}

// outbox is one check's schema and broker.
type outbox struct {
	t       *testing.T
	db      *dbtest.DB
	client  *notifyq.Client
	broker  notifyqtest.PublisherHarness
	spy     *spy
	written map[uuid.UUID]notifyq.Event
}

func newOutbox(t *testing.T, broker notifyqtest.PublisherHarness) *outbox {
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, notifyq.ClientConfig{
		Schema: db.Schema,
		Logger: slog.New(slog.DiscardHandler),
		TraceContext: func(ctx context.Context) string {
			trace, _ := ctx.Value(traceKey{}).(string)
			return trace
		},
	})
	require.NoError(t, err)

	return &outbox{
		t:       t,
		db:      db,
		client:  client,
		broker:  broker,
		spy:     newSpy(broker.Publisher()),
		written: map[uuid.UUID]notifyq.Event{},
	}
}

func newEvent(key string, n int) notifyq.Event {
	return notifyq.Event{
		ID:    uuid.New(),
		Topic: Topic,
		Key:   key,
		Body:  fmt.Appendf(nil, "\x00\xff%d\r\n", n),
	}
}

// publish writes events in one transaction.
func (o *outbox) publish(ctx context.Context, events ...notifyq.Event) {
	o.t.Helper()
	err := pgx.BeginFunc(ctx, o.db.Pool, func(tx pgx.Tx) error {
		_, err := o.client.PublishManyTx(ctx, tx, events)
		return err
	})
	require.NoError(o.t, err)

	for _, e := range events {
		o.written[e.ID] = e
	}
}

// connect publishes a first event, so that the next attempt does not fail for lack of a connection.
func (o *outbox) connect() {
	o.t.Helper()
	e := newEvent("first", 0)
	o.publish(o.t.Context(), e)
	r := o.startRelay(withShortBackoff)
	o.awaitStored(e)
	require.NoError(o.t, r.stop())
}

// sendWithoutAnswer silences the broker, and returns a relay that waits for the acknowledgement of e.
func (o *outbox) sendWithoutAnswer(e notifyq.Event, change ...func(*notifyq.RelayConfig)) *relay {
	o.t.Helper()
	o.connect()
	o.broker.Behave(notifyqtest.Silent)
	o.publish(o.t.Context(), e)

	r := o.startRelay(change...)
	require.Eventually(o.t, func() bool { return o.spy.hasStarted(e.ID) }, patience, poll)
	return r
}

// awaitStored waits until events are published. It checks that the broker has them, and has nothing but unchanged copies of what
// was written.
func (o *outbox) awaitStored(events ...notifyq.Event) map[uuid.UUID]notifyq.Event {
	o.t.Helper()
	for _, e := range events {
		o.await(e, `published_at is not null`)
	}

	stored := map[uuid.UUID]notifyq.Event{}
	for _, got := range o.broker.Received() {
		want, known := o.written[got.ID]
		require.True(o.t, known, "the broker has a message with an unknown ID")
		require.Equal(o.t, want.Topic, got.Topic)
		require.Equal(o.t, want.Key, got.Key)
		require.Equal(o.t, want.Body, got.Body)
		stored[got.ID] = got
	}

	for _, e := range events {
		require.Contains(o.t, stored, e.ID, "an event is marked as published, but the broker does not have it")
	}
	return stored
}

// is reports whether the event's row meets an SQL condition.
func (o *outbox) is(e notifyq.Event, condition string) bool {
	o.t.Helper()
	var met bool
	sql := o.expand(`select exists (select from @outbox_events where id = $1 and ` + condition + `)`)
	require.NoError(o.t, o.db.Pool.QueryRow(o.t.Context(), sql, e.ID).Scan(&met))
	return met
}

func (o *outbox) await(e notifyq.Event, condition string) {
	o.t.Helper()
	deadline := time.Now().Add(patience)
	for !o.is(e, condition) {
		if time.Now().After(deadline) {
			var row string
			sql := o.expand(`select jsonb_strip_nulls(to_jsonb(e))::text from @outbox_events e where id = $1`)
			require.NoError(o.t, o.db.Pool.QueryRow(o.t.Context(), sql, e.ID).Scan(&row))
			o.t.Fatalf("want %s, got %s", condition, row)
		}
		time.Sleep(poll)
	}
}

func (o *outbox) makeDue(e notifyq.Event) {
	o.t.Helper()
	o.exec(`update @outbox_events set next_attempt_at = now() where id = $1`, e.ID)
}

func (o *outbox) exec(sql string, args ...any) {
	o.t.Helper()
	_, err := o.db.Pool.Exec(o.t.Context(), o.expand(sql), args...)
	require.NoError(o.t, err)
}

func (o *outbox) expand(sql string) string {
	return strings.ReplaceAll(sql, "@", pgx.Identifier{o.db.Schema}.Sanitize()+".")
}

// relay is a running relay.
type relay struct {
	*notifyq.Relay
	t        *testing.T
	cancel   context.CancelFunc
	stop     func() error
	draining atomic.Bool
}

// startRelay runs a relay until the test ends. By default, no timeout or backoff ends during a test.
func (o *outbox) startRelay(change ...func(*notifyq.RelayConfig)) *relay {
	o.t.Helper()
	r := &relay{t: o.t}
	cfg := notifyq.RelayConfig{
		Publisher:       o.spy.asPublisher(),
		Topics:          "*",
		Schema:          o.db.Schema,
		Logger:          slog.New(slog.NewTextHandler(r, nil)),
		PollOnly:        true,
		PollInterval:    2 * poll,
		SampleInterval:  100 * time.Millisecond,
		Timeout:         time.Hour,
		ShutdownTimeout: patience,
		Retry:           notifyq.RetryPolicy{BaseDelay: 24 * time.Hour, MaxDelay: 24 * time.Hour},
	}
	for _, f := range change {
		f(&cfg)
	}

	var err error
	r.Relay, err = notifyq.NewRelay(o.db.Pool, cfg)
	require.NoError(o.t, err)

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()

	r.cancel = cancel
	r.stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	o.t.Cleanup(func() {
		o.spy.timeOutAttempts()
		_ = r.stop()
	})
	return r
}

func withShortBackoff(cfg *notifyq.RelayConfig) {
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: poll, MaxDelay: 10 * poll}
}

func withShortTimeout(cfg *notifyq.RelayConfig) {
	withShortBackoff(cfg)
	cfg.Timeout = shortTimeout
}

// Write receives the relay's log.
func (r *relay) Write(entry []byte) (int, error) {
	if bytes.Contains(entry, []byte("msg=relay.draining ")) {
		r.draining.Store(true)
	}
	return len(entry), nil
}

func (r *relay) beginShutdown() {
	r.t.Helper()
	r.cancel()
	require.Eventually(r.t, r.draining.Load, patience, poll)
}

// awaitClaim waits for two polls, so that the relay has made a whole claim since the call.
func (r *relay) awaitClaim() {
	r.t.Helper()
	for range 2 {
		since := time.Now()
		require.Eventually(r.t, func() bool { return r.Stats().PolledAt.After(since) }, patience, poll)
	}
}
