package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// The latest release's relay publishes the plain events of today's writers, first alone and then beside today's relay.
func TestSystemRollingUpgradeWithApplicationEvents(t *testing.T) {
	begin(t)
	r := newRolling(t, "WEBHOOK_TOPICS=*")
	old := r.released("notifyq-worker")
	r.awaitReady(old)
	r.migrate()

	written := r.writeEvents()
	r.published()

	current := r.worker()
	r.awaitReady(current)
	before := old.logged("event.published", "")
	until(t, "both relays have published", func() bool {
		written = append(written, r.writeEvents()...)
		r.published()
		return old.logged("event.published", "") > max(before, eventsPerWrite) && current.logged("event.published", "") > 0
	})

	var received []string
	for _, e := range r.receiver.of("") {
		received = append(received, e.body)
	}
	require.ElementsMatch(t, written, received)
}

// The latest release's relay leaves a request to today's receiver, and its worker sends the job once.
func TestSystemRollingUpgradeWithForwardedRequests(t *testing.T) {
	begin(t)
	ctx := t.Context()
	r := newRolling(t, "WEBHOOK_TOPICS=*")
	old := r.released("notifyq-worker")
	r.awaitReady(old)
	r.migrate()

	client, err := notifyq.NewClient(r.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: r.db.Schema}))
	require.NoError(t, err)

	request, err := forward.Event("north", notifyq.Notification{
		IdempotencyKey: "order",
		Channel:        notifyq.ChannelEmail,
		Recipient:      "ann@example.test",
		Payload:        []byte(`{"text":"hello"}`),
	})
	require.NoError(t, err)
	require.NoError(t, pgx.BeginFunc(ctx, r.db.Pool, func(tx pgx.Tx) error {
		_, err := client.PublishTx(ctx, tx, request)
		return err
	}))

	written := r.writeEvents()
	r.awaitNoRows("outbox_events", "published_at is null and topic = 'order.paid'")
	require.Len(t, r.receiver.of(""), len(written), "the webhook must not get the request")
	require.Zero(t, old.logged("relay.poll_failed", ""))

	receiver, err := forward.NewReceiver(client, forward.Config{MaxAge: time.Hour})
	require.NoError(t, err)
	relay, err := receiver.NewRelay(r.db.Pool, "north", notifyq.RelayConfig{Schema: r.db.Schema})
	require.NoError(t, err)

	relayCtx, stop := context.WithCancel(ctx)
	var running errgroup.Group
	running.Go(func() error { return relay.Run(relayCtx) })
	defer func() {
		stop()
		require.NoError(t, running.Wait())
	}()

	r.published()
	job, err := client.GetByKey(ctx, "order")
	require.NoError(t, err)

	r.as(owner).ends(job.ID.String(), "SENT")
	require.Len(t, r.gateway.seen(job.Recipient), 1)
	r.db.CheckInvariants(t)
}

// eventsPerWrite exceeds a webhook's concurrency, so that one claim cannot take them all.
const eventsPerWrite = 30

// writeEvents publishes through PublishManyTx and the SQL function, and returns the bodies.
func (r *rolling) writeEvents() (bodies []string) {
	r.t.Helper()
	ctx := r.t.Context()
	client, err := notifyq.NewClient(r.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: r.db.Schema}))
	require.NoError(r.t, err)

	events := make([]notifyq.Event, eventsPerWrite)
	for i := range events {
		id := uuid.New()
		body := fmt.Sprintf(`{"eventId":%q}`, id)
		events[i] = notifyq.Event{ID: id, Topic: "order.paid", Key: "7", Body: []byte(body)}
		bodies = append(bodies, body)
	}

	require.NoError(r.t, pgx.BeginFunc(ctx, r.db.Pool, func(tx pgx.Tx) error {
		if _, err := client.PublishManyTx(ctx, tx, events[1:]); err != nil {
			return err
		}

		e := events[0]
		_, err := tx.Exec(ctx, "select "+r.db.Schema+".publish($1, $2, key => $3, id => $4)", e.Topic, bodies[0], e.Key, e.ID)
		return err
	}))
	return bodies
}

// A key that one version's relay has blocked stays blocked for the other's, until it is redriven or discarded. Both relays then
// share keys, and keep their order.
func TestSystemRollingUpgradeWithOrderedEvents(t *testing.T) {
	begin(t)
	r := &rollingOrder{rolling: newRolling(t, "WEBHOOK_MAX_ATTEMPTS=1", "WEBHOOK_TOPICS=*"), written: map[string][]string{}}
	oldAPI := r.released("notifyq-api")
	r.awaitReady(oldAPI)
	before := r.probe(oldAPI)
	before.key = owner

	old := r.released("notifyq-worker")
	r.block("old-redriven", "old-discarded")
	r.migrate()
	old.terminate()
	require.Zero(t, old.code())

	current := r.worker()
	r.unblock(before, "old-redriven", "old-discarded")
	r.block("new-redriven", "new-discarded")
	current.terminate()
	require.Zero(t, current.code())

	old = r.released("notifyq-worker")
	r.unblock(r.as(owner), "new-redriven", "new-discarded")

	current = r.worker()
	r.awaitReady(current)
	publishedAlone := len(r.receiver.of("")) // an upper bound, because the log can lag
	until(t, "both relays have published", func() bool {
		for i := range eventsPerWrite {
			key := fmt.Sprint("shared-", i%5)
			r.writeInGo(key)
			r.writeInSQL(key)
		}
		r.published()
		return old.logged("event.published", "") > publishedAlone && current.logged("event.published", "") > 0
	})

	for key, want := range r.written {
		require.Equal(t, want, r.received(key), key)
	}

	redriven := []string{r.written["old-redriven"][0], r.written["new-redriven"][0]}
	for _, e := range r.receiver.of("") {
		want := 1
		if slices.Contains(redriven, e.EventID) {
			want = 2
		}
		require.Equal(t, want, e.times, e.header.Get(keyHeader))
	}

	status := before.get("/status").want(http.StatusOK).body
	for _, problem := range []string{"publishers_compete", "settings_differ"} {
		require.NotContains(t, status, problem, "the release must accept what today's relay registers")
	}
	r.db.CheckInvariants(t)
}

// keyHeader tells the receiver an event's key, and so also shows that headers arrive.
const keyHeader = "Order-Number"

// rollingOrder writes ordered events during a rolling upgrade.
type rollingOrder struct {
	*rolling
	written map[string][]string // the events' IDs, by key
}

func (r *rollingOrder) nextEvent(key string) notifyq.Event {
	id := uuid.New()
	r.written[key] = append(r.written[key], id.String())
	return notifyq.Event{
		ID:      id,
		Topic:   "order.changed",
		Key:     key,
		Body:    fmt.Appendf(nil, `{"eventId":%q}`, id),
		Headers: map[string]string{keyHeader: key},
		Ordered: true,
	}
}

// writeInSQL also works before the migration, with the release's own function.
func (r *rollingOrder) writeInSQL(key string) {
	r.t.Helper()
	e := r.nextEvent(key)
	_, err := r.db.Pool.Exec(r.t.Context(), "select "+r.db.Schema+".publish($1, $2, key => $3, headers => $4, id => $5, ordered => true)",
		e.Topic, string(e.Body), e.Key, e.Headers, e.ID)
	require.NoError(r.t, err)
}

func (r *rollingOrder) writeInGo(key string) {
	r.t.Helper()
	client, err := notifyq.NewClient(r.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: r.db.Schema}))
	require.NoError(r.t, err)

	require.NoError(r.t, pgx.BeginFunc(r.t.Context(), r.db.Pool, func(tx pgx.Tx) error {
		_, err := client.PublishTx(r.t.Context(), tx, r.nextEvent(key))
		return err
	}))
}

// received returns the IDs of a key's events, in the order of their first arrival.
func (r *rollingOrder) received(key string) (ids []string) {
	for _, e := range r.receiver.of("") {
		if e.header.Get(keyHeader) == key {
			ids = append(ids, e.EventID)
		}
	}
	return ids
}

// block writes two events for each key, and lets the running relay park the first.
func (r *rollingOrder) block(keys ...string) {
	r.t.Helper()
	r.receiver.fail(http.StatusInternalServerError)
	defer r.receiver.fail(0)

	for _, key := range keys {
		r.writeInSQL(key)
		r.writeInSQL(key)
		r.awaitNoRows("outbox_events", "parked_at is null and id = '"+r.written[key][0]+"'")
	}
}

// unblock checks that the running relay leaves two keys blocked, and then continues them through an API.
func (r *rollingOrder) unblock(api *caller, toRedrive, toDiscard string) {
	r.t.Helper()
	for _, key := range []string{toRedrive, toDiscard, "free"} {
		r.writeInGo(key)
	}
	r.awaitNoRows("outbox_signals", "true")
	r.awaitNoRows("outbox_events", "published_at is null and key = 'free'")

	type blockedKey struct {
		Key     string
		EventID string
		Waiting int
	}
	var listed struct{ Items []blockedKey }
	api.get("/events/blocked").want(http.StatusOK).into(&listed)
	require.Len(r.t, listed.Items, 2)
	for _, key := range []string{toRedrive, toDiscard} {
		require.Contains(r.t, listed.Items, blockedKey{Key: key, EventID: r.written[key][0], Waiting: 2})
		require.Len(r.t, r.received(key), 1, key)
	}

	api.post("/events/"+r.written[toRedrive][0]+"/retry", `{"reason":"fixed"}`).want(http.StatusOK)
	api.post("/events/"+r.written[toDiscard][0]+"/discard", `{"reason":"obsolete"}`).want(http.StatusOK)
	r.published()
}
