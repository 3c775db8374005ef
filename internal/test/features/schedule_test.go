package features

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestNotificationIsSentOnlyIfItsTransactionCommits(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	tx, err := f.pool.Begin(t.Context())
	require.NoError(t, err)
	abandoned, err := f.client.ScheduleTx(t.Context(), tx, email(bob, "rolled back"))
	require.NoError(t, errors.Join(err, tx.Rollback(t.Context())))

	tx, err = f.pool.Begin(t.Context())
	require.NoError(t, err)
	confirmed, err := f.client.ScheduleTx(t.Context(), tx, email(ann, "committed"))
	require.NoError(t, errors.Join(err, tx.Commit(t.Context())))

	f.startWorker(f.workerConfig())
	f.await(confirmed.ID, notifyq.StatusSent)
	require.Equal(t, []string{"committed"}, f.texts())
	require.Equal(t, confirmed.ID, f.provider.To(ann)[0].Key)

	_, err = f.client.Get(t.Context(), abandoned.ID)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
}

func TestApplicationsWithoutPgxCanScheduleAndPublish(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	db := stdlib.OpenDBFromPool(f.pool)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)

	fromGo, err := f.client.ScheduleSQLTx(t.Context(), tx, email(ann, "from database/sql"))
	require.NoError(t, err)
	_, err = f.client.PublishSQLTx(t.Context(), tx, notifyq.Event{Topic: "order.paid", Body: []byte("from database/sql")})
	require.NoError(t, err)

	const request = `{"idempotencyKey": "order-1", "channel": "EMAIL", "recipient": "bob@example.com", "payload": {"text": "from SQL"}}`
	var fromSQL uuid.UUID
	require.NoError(t, tx.QueryRowContext(t.Context(), "select id from "+f.schema+".schedule_json($1)", request).Scan(&fromSQL))
	_, err = tx.ExecContext(t.Context(), "select "+f.schema+".publish('order.paid', 'from SQL')")
	require.NoError(t, err)
	require.NoError(t, tx.Commit())

	cfg := f.workerConfig()
	cfg.Publisher = f.publisher
	cfg.Relay.Topics = "*"
	f.startWorker(cfg)
	f.await(fromGo.ID, notifyq.StatusSent)
	f.await(fromSQL, notifyq.StatusSent)

	want := []string{"from database/sql", "from SQL"}
	require.ElementsMatch(t, want, f.texts())
	require.ElementsMatch(t, want, bodies(f.awaitEvents("order.paid", 2)))
}

func TestIdempotencyKeySendsARequestOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.startWorker(f.workerConfig())
	receipt := email(ann, "receipt")
	original := f.send(receipt)

	changed := receipt
	changed.Recipient = bob
	_, err := f.client.Schedule(t.Context(), changed)
	require.ErrorIs(t, err, notifyq.ErrKeyReused)

	results, err := f.client.ScheduleMany(t.Context(), []notifyq.Notification{receipt, email("", "invalid"), email(bob, "new")})
	require.NoError(t, err)
	require.True(t, results[0].Replayed)
	require.Equal(t, original.ID, results[0].ID)
	require.ErrorIs(t, results[1].Err, notifyq.ErrInvalid)

	f.await(results[2].ID, notifyq.StatusSent)
	require.Equal(t, []string{"receipt", "new"}, f.texts())
}

func TestDelayedJobCanBeCancelledOrSentEarly(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	reminder := f.schedule(tomorrow(email(ann, "reminder")))
	mistake := f.schedule(tomorrow(email(bob, "mistake")))
	f.startWorker(f.workerConfig())
	f.send(email(cleo, "due now"))
	f.awaitCause(reminder, notifyqtype.CauseNotDue)

	_, err := f.client.Cancel(t.Context(), mistake, byOperator)
	require.NoError(t, err)
	_, err = f.client.SendNow(t.Context(), mistake, byOperator)
	require.ErrorIs(t, err, notifyq.ErrNotPending)

	_, err = f.client.SendNow(t.Context(), reminder, byOperator)
	require.NoError(t, err)
	f.await(reminder, notifyq.StatusSent)
	require.Equal(t, []string{"due now", "reminder"}, f.texts())

	_, err = f.client.Cancel(t.Context(), reminder, byOperator)
	require.ErrorIs(t, err, notifyq.ErrNotCancellable)
}

func TestLargeAndStoredContentArrivesInFull(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	contentID, err := f.client.StoreContent(t.Context(), "terms and conditions")
	require.NoError(t, err)
	terms := email(ann, "")
	terms.Payload = json.RawMessage(`{"text":{"$contentRef":"` + contentID + `"}}`)
	catalog := strings.Repeat("x", 2*notifyq.MaxPayloadBytes)

	f.startWorker(f.workerConfig())
	f.send(terms)
	f.send(email(bob, catalog))
	require.Equal(t, []string{"terms and conditions", catalog}, f.texts())
}
