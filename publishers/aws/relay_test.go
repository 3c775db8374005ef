package aws

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// outbox is a schema with its client.
type outbox struct {
	t      testing.TB
	db     *dbtest.DB
	client *notifyq.Client
}

func newOutbox(t testing.TB) *outbox {
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	return &outbox{t: t, db: db, client: client}
}

func (o *outbox) write(events ...notifyq.Event) {
	for batch := range slices.Chunk(events, notifyq.MaxEventBatch) {
		require.NoError(o.t, pgx.BeginFunc(o.t.Context(), o.db.Pool, func(tx pgx.Tx) error {
			_, err := o.client.PublishManyTx(o.t.Context(), tx, batch)
			return err
		}))
	}
}

// relay runs a relay until stop is called or the test ends.
func (o *outbox) relay(cfg notifyq.RelayConfig) (relay *notifyq.Relay, stop func()) {
	cfg.Client = o.client
	cfg.Logger = slog.New(slog.DiscardHandler)
	relay, err := notifyq.NewRelay(o.db.Pool, cfg)
	require.NoError(o.t, err)

	ctx, cancel := context.WithCancel(o.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = relay.Run(ctx) })
	o.t.Cleanup(running.Wait)

	return relay, func() {
		cancel()
		running.Wait()
	}
}

func (o *outbox) count(condition string) (n int) {
	sql := `select count(*) from ` + o.db.Schema + `.outbox_events where ` + condition
	require.NoError(o.t, o.db.Pool.QueryRow(o.t.Context(), sql).Scan(&n))
	return n
}

func (o *outbox) await(count int, condition string) {
	o.t.Helper()
	deadline := time.Now().Add(patience)
	for o.count(condition) != count {
		require.True(o.t, time.Now().Before(deadline), "%d events never had %s", count, condition)
		time.Sleep(10 * time.Millisecond)
	}
}

func newEvents(count int) []notifyq.Event {
	events := make([]notifyq.Event, count)
	for i := range events {
		events[i] = newEvent()
	}
	return events
}

var shortBackoff = notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 10 * time.Millisecond}

func TestSystemForwardedRequestWaitsForAnotherRelay(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := awstest.Start(t, "events")
	p, _ := connect(t, server.URL("sqs", "events"))
	o := newOutbox(t)

	request, err := forward.Event("eu", notifyq.Notification{
		IdempotencyKey: "welcome-1",
		Channel:        "EMAIL",
		Recipient:      "ann@example.test",
		Payload:        []byte(`{"subject":"Hi","text":"Hi"}`),
	})
	require.NoError(t, err)

	namesake := newEvent()
	namesake.Topic = request.Topic
	o.write(request, namesake)

	_, stop := o.relay(notifyq.RelayConfig{Publisher: p, Topics: "*,@forward", MaxAttempts: 1, Retry: shortBackoff})
	o.await(1, `failure_count > 1 and parked_at is null and last_error like '%remove @forward%'`)
	o.await(1, `published_at is not null`)
	stop()
	require.Len(t, server.Messages(), 1)
	require.Equal(t, namesake.ID.String(), server.Messages()[0].Attributes["Notifyq-Id"])

	taken := make(chan []byte, 1)
	other := notifyq.PublisherFunc(func(_ context.Context, e notifyq.Event) error {
		taken <- slices.Clone(e.Body)
		return nil
	})
	o.relay(notifyq.RelayConfig{Publisher: other, Topics: "@forward"})
	o.await(0, `published_at is null`)
	require.Equal(t, request.Body, <-taken)
}

// FIFO must not take the redriven event for a duplicate of its refused attempt.
func TestSystemParkedEventHasItsReasonAndCanBeRedriven(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := awstest.Start(t)
	server.Create("events.fifo", 1024)
	p, _ := connect(t, server.URL("sns", "events.fifo"))
	o := newOutbox(t)

	events := newEvents(3)
	events[0].Body = slices.Repeat([]byte("x"), 2000)
	events[0].Ordered = true
	events[1].Ordered = true
	events[2].Body = []byte("\x96\xff")
	o.write(events...)

	o.relay(notifyq.RelayConfig{Publisher: p, Topics: "*"})
	o.await(1, `parked_at is not null and last_error like '%too large%MaximumMessageSize%'`)
	o.await(1, `parked_at is not null and last_error like '%body=base64%'`)
	require.Empty(t, server.Messages())

	server.Create("events.fifo", 0)
	require.NoError(t, o.client.RedriveEvent(t.Context(), events[0].ID, notifyq.Operation{Actor: "ann", Reason: "raised the limit"}))
	o.await(2, `published_at is not null`)

	stored := server.Messages()
	require.Len(t, stored, 2)
	require.Equal(t, string(events[0].Body), stored[0].Body)
}

// A paused relay tries one event a second, in the order in which they fell due.
func TestSystemThrottledQueueDoesNotStallAnother(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := awstest.Start(t, "events", "orders")
	server.Use(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte(`/orders"`)) {
			awstest.Refuse(w, r, http.StatusBadRequest, "RequestThrottled")
			return
		}

		r.Body = io.NopCloser(bytes.NewReader(body))
		next.ServeHTTP(w, r)
	})
	p, _ := connect(t, server.URL("sqs", "events", "topic=order.*:orders"))

	o := newOutbox(t)
	o.write(newEvents(300)...)
	other := newEvent()
	other.Topic = "cart.filled"
	o.write(other)

	o.relay(notifyq.RelayConfig{Publisher: p, Topics: "*", Concurrency: 10, Retry: shortBackoff})
	o.await(1, `published_at is not null`)

	server.Use(nil)
	o.await(301, `published_at is not null`)
}

// With 20 ms for each request, 2,000 events a second need 40 requests at once.
func TestSystemDefaultRelaySendsOneTopicConcurrently(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, topics := range []string{"*", "@application"} { // a relay claims by due time, and by topic
		server := awstest.Start(t, "events")
		server.Use(holdUntil(400))
		p, _ := connect(t, server.URL("sqs", "events"))

		o := newOutbox(t)
		o.write(newEvents(relayConcurrency)...)
		o.relay(notifyq.RelayConfig{Publisher: p, Topics: topics})
		o.await(relayConcurrency, `published_at is not null and failure_count = 0`)
	}
}

// BenchmarkRelay drains one topic into a standard queue that takes 20 ms for each request. The mock shares the machine.
//
//	go test -run '^$' -bench Relay -benchtime 50000x ./publishers/aws
func BenchmarkRelay(b *testing.B) {
	for name, topics := range map[string]string{"library": "*", "worker": "@application"} {
		b.Run(name, func(b *testing.B) {
			server := awstest.Start(b, "events")
			server.Use(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				time.Sleep(20 * time.Millisecond)
				next.ServeHTTP(w, r)
			})
			p, _ := connect(b, server.URL("sqs", "events"))

			o := newOutbox(b)
			o.write(newEvents(b.N)...)
			_, err := o.db.Pool.Exec(b.Context(), "analyze "+o.db.Schema+".outbox_events")
			require.NoError(b, err)

			b.ResetTimer()
			relay, _ := o.relay(notifyq.RelayConfig{Publisher: p, Topics: topics})
			for relay.Stats().Published < int64(b.N) {
				require.Zero(b, relay.Stats().Failed+relay.Stats().Released)
				time.Sleep(5 * time.Millisecond)
			}
			b.StopTimer()

			require.Len(b, server.Messages(), b.N)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
			b.ReportMetric(float64(server.Connections()), "connections")
		})
	}
}
