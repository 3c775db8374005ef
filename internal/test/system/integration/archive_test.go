package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// lines is an in-memory file.
type lines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lines) read(t *testing.T) (jobs []map[string]any) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.b.String()) {
		var job map[string]any
		require.NoError(t, json.Unmarshal([]byte(line), &job))
		jobs = append(jobs, job)
	}
	return jobs
}

// endedLongAgo creates a sent job, a dead letter and an erased job, in that order.
func (b *bundle) endedLongAgo() (ids []uuid.UUID) {
	b.t.Helper()
	dead := b.schedule(withAttempts(2))
	w := b.run(failing(errNo))
	b.await(dead, notifyq.StatusDeadLettered)
	require.NoError(b.t, w.stop())
	sent := b.schedule(func(n *notifyq.Notification) { n.Payload = []byte("{\"text\":\n \"1 < 2\", \"n\": 1.10}") })
	erased := b.schedule(func(n *notifyq.Notification) { n.Recipient = "erased@example.test" })
	w = b.run(accepting())
	b.await(sent, notifyq.StatusSent)
	b.await(erased, notifyq.StatusSent)
	require.NoError(b.t, w.stop())
	_, err := b.client.EraseRecipient(b.t.Context(), "erased@example.test")
	require.NoError(b.t, err)
	return []uuid.UUID{b.age(sent, 43*day, 31*day), b.age(dead, 42*day, 31*day), b.age(erased, 41*day, 31*day)}
}

func TestRetentionArchivesRemovedRowsAsJSONLines(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.endedLongAgo()
	young := b.schedule()
	var file lines
	cfg := b.config(accepting())
	cfg.Retention, cfg.Archive = retention, notifyq.JSONLines(&file)
	b.start(cfg)
	b.await(young, notifyq.StatusSent)
	require.EqualValues(t, 3, b.logs.await(t, "housekeeping.pruned").attrs["rows"])
	require.EqualValues(t, 1, one[int64](b, `select count(*) from @notifications`))
	jobs := file.read(t)
	require.Len(t, jobs, 3)
	sent := jobs[0]
	dead := jobs[1]
	erased := jobs[2]
	for i, job := range jobs {
		require.Equal(t, ids[i].String(), job["id"], "the oldest first")
	}
	require.Equal(t, "SENT", sent["status"])
	require.Equal(t, map[string]any{"text": "1 < 2", "n": 1.1}, sent["payload"])
	require.NotEmpty(t, sent["recipient"])
	require.Contains(t, file.b.String(), `"1 < 2","n":1.10`, "digits and signs as they came")
	require.Equal(t, "sent", sent["attempts"].([]any)[0].(map[string]any)["class"])
	require.Equal(t, "DEAD_LETTERED", dead["status"])
	require.Len(t, dead["attempts"], 2)
	require.NotNil(t, dead["attempts"].([]any)[1].(map[string]any)["startedAt"])
	require.Empty(t, erased["recipient"])
	require.Nil(t, erased["payload"])
	require.NotNil(t, erased["erasedAt"])
}

// What an archive writes in the deletion's transaction commits or rolls back with it.
func TestNothingIsDeletedUnlessArchived(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func() error{
		"it fails":  func() error { return errors.New("the disk is full") },
		"it panics": func() error { panic("canary") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			ids := b.endedLongAgo()
			b.exec(`create table @my_archive (id uuid primary key, job jsonb)`)
			archive := func(ctx context.Context, tx pgx.Tx, jobs []notifyq.ArchivedJob) error {
				rows := make([][]any, len(jobs))
				for i, j := range jobs {
					rows[i] = []any{j.Job.ID, j}
				}
				_, err := tx.CopyFrom(ctx, pgx.Identifier{b.Schema, "my_archive"}, []string{"id", "job"}, pgx.CopyFromRows(rows))
				return err
			}
			cfg := b.config(accepting())
			cfg.Retention = retention
			cfg.Archive = func(ctx context.Context, tx pgx.Tx, jobs []notifyq.ArchivedJob) error {
				return errors.Join(archive(ctx, tx, jobs), refuse())
			}
			w := b.start(cfg)
			logged := b.logs.await(t, "housekeeping.prune_failed").attrs["error"]
			require.Contains(t, logged, "not archived: ")
			require.NotContains(t, logged, "canary")
			require.NoError(t, w.stop())
			require.EqualValues(t, 3, one[int64](b, `select count(*) from @notifications`))
			require.Zero(t, one[int64](b, `select count(*) from @my_archive`))

			cfg.Archive = archive
			b.start(cfg)
			b.logs.await(t, "housekeeping.pruned")
			require.Zero(t, one[int64](b, `select count(*) from @notifications`))
			kept := one[[]uuid.UUID](b, `select array_agg(id order by id) from @my_archive`)
			require.True(t, slices.Equal(ids, kept))
		})
	}
}
