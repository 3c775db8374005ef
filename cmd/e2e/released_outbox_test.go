package e2e_test

import (
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// The latest release's relay publishes the plain events of today's writers, first alone and then beside today's relay.
func TestSystemRollingUpgradeWithApplicationEvents(t *testing.T) {
	begin(t)
	r := newRolling(t)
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

// eventsPerWrite exceeds a webhook's concurrency, so that one claim cannot take them all.
const eventsPerWrite = 30

// writeEvents publishes through PublishManyTx and the SQL function, and returns the bodies.
func (r *rolling) writeEvents() (bodies []string) {
	r.t.Helper()
	ctx := r.t.Context()
	client, err := notifyq.NewClient(r.db.Pool, notifyq.ClientConfig{Schema: r.db.Schema})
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
