package features

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (f *fixture) reveal(id uuid.UUID) notifyq.Revealed {
	f.t.Helper()
	revealed, err := f.client.Reveal(f.t.Context(), id, byOperator)
	require.NoError(f.t, err)
	return revealed
}

func TestErasedPersonIsForgottenButStaysSuppressed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.startWorker(f.workerConfig())
	sent := f.send(email(ann, "private"))
	other := f.send(email(bob, "kept"))
	pending := f.schedule(tomorrow(email(ann, "private")))
	_, err := f.client.Suppressions().Add(t.Context(), notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann}, byOperator)
	require.NoError(t, err)

	erased, err := f.client.EraseRecipient(t.Context(), ann)
	require.NoError(t, err)
	require.Equal(t, 2, erased.Erased)
	require.Equal(t, notifyq.ReasonErased, f.await(pending, notifyq.StatusCancelled).Reason)

	remains := f.reveal(sent.ID)
	require.Empty(t, remains.Job.Recipient)
	require.NotContains(t, string(remains.Payload), "private")
	require.Equal(t, payload("kept"), f.reveal(other.ID).Payload)

	entries, _, err := f.client.Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Empty(t, entries[0].Address)
	f.requireSuppressed(email(ann, "after the erasure"), notifyq.SuppressionManual)
}

func TestOnlyTheProviderSeesALoginCode(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	const code = "swordfish"
	f.failFor(ann, notifyq.Permanent(errors.New("cannot send "+code+" to "+ann)))
	n := email(ann, code)
	n.Sensitive = true
	id := f.schedule(n)
	require.NotContains(t, string(f.reveal(id).Payload), code)

	var logs bytes.Buffer
	cfg := f.workerConfig()
	cfg.Logger = slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	worker := f.startWorker(cfg)
	require.NotContains(t, f.await(id, notifyq.StatusFailed).LastError, code)
	worker.stop()

	require.Equal(t, []string{code}, f.texts())
	require.Contains(t, logs.String(), id.String())
	require.NotContains(t, logs.String(), code)
	require.NotContains(t, logs.String(), ann)

	var stored string
	require.NoError(t, f.pool.QueryRow(t.Context(), "select coalesce(payload::text, '') from "+f.schema+".notifications").Scan(&stored))
	require.NotContains(t, stored, code)
}

func TestOldJobIsArchivedAndThenDeleted(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	worker := f.startWorker(f.workerConfig())
	old := f.send(email(ann, "old receipt"))
	recent := f.send(email(bob, "recent receipt"))
	worker.stop()

	const idFrom2020 = "016f5e66-e800-7000-8000-000000000000" // an ID begins with its job's creation time
	f.backdate(`update @notifications set id = $2, created_at = '2020-01-01Z', scheduled_at = '2020-01-01Z' where id = $1`,
		old.ID, idFrom2020)
	f.backdate(`update @notification_outcomes set id = $2, finished_at = '2020-01-02Z' where id = $1`, old.ID, idFrom2020)

	var archive bytes.Buffer
	cfg := f.workerConfig()
	cfg.Retention = 24 * time.Hour
	cfg.Archive = notifyq.JSONLines(&archive)
	worker = f.startWorker(cfg)
	f.eventually(func(c *assert.CollectT) {
		_, err := f.client.GetByKey(t.Context(), old.IdempotencyKey)
		require.ErrorIs(c, err, notifyq.ErrNotFound)
	})
	worker.stop()

	require.Contains(t, archive.String(), "old receipt")
	require.NotContains(t, archive.String(), "recent receipt")
	require.Equal(t, []uuid.UUID{recent.ID}, f.list(notifyq.ListParams{}))
}
