package smtp

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/reports"
)

func TestSystemPostfixBounceSuppressesTheAddress(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const token = "0123456789abcdef"
	s := newPostfix(t, "300s")
	db := dbtest.New(t)
	ctx := t.Context()
	s.cfg.From = "u@example.test"
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	handler, err := reports.New(reports.Config{Client: client, SMTPTokens: []string{token}})
	require.NoError(t, err)
	worker := notifyq.WorkerConfig{
		Schema: db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: newProvider(t, s.cfg)}},
	}
	send := func(key string, want notifyq.Status) uuid.UUID {
		scheduled, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: key, Channel: notifyq.ChannelEmail, Recipient: "left@example.test",
			Payload: []byte(`{"subject":"s","text":"t","cc":["full@example.test","copy@example.test"]}`),
		})
		require.NoError(t, err)
		require.NoError(t, notifyqtest.RunDue(ctx, db.Pool, worker))
		job, err := client.Get(ctx, scheduled.ID)
		require.NoError(t, err)
		require.Equal(t, want, job.Status)
		return job.ID
	}
	post := func(mail, want string) {
		r, w := httptest.NewRequest(http.MethodPost, "/reports/smtp", strings.NewReader(mail)), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token)
		handler.ServeHTTP(w, r)
		require.JSONEq(t, want, w.Body.String())
	}

	id := send("first", notifyq.StatusSent)
	s.awaitLog(t, ": removed", 2) // the message and its bounce
	files, err := filepath.Glob(filepath.Join(s.dir, "mail", "u", "new", "*"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	content, err := os.ReadFile(files[0])
	require.NoError(t, err)
	bounce := string(content)
	require.Contains(t, bounce, "Original-Envelope-Id: "+id.String())

	post(strings.ReplaceAll(bounce, id.String(), uuid.Must(uuid.NewV7()).String()), `{"stored":0,"duplicates":0,"skipped":2}`)
	post(strings.ReplaceAll(bounce, "@example.test", "@other.test"), `{"stored":0,"duplicates":0,"skipped":2}`)
	post(bounce, `{"stored":2,"duplicates":0,"skipped":0}`)
	post(bounce, `{"stored":0,"duplicates":2,"skipped":0}`)

	list, _, err := client.Suppressions().List(ctx, notifyq.SuppressionFilter{}, 0, "")
	require.NoError(t, err)
	require.Len(t, list, 1, "the full mailbox must not be suppressed")
	require.Equal(t, "left@example.test", list[0].Address)
	require.Equal(t, "5.1.1", list[0].Code)
	require.Equal(t, id, list[0].JobID)
	send("second", notifyq.StatusCancelled)
}

func TestSystemPostfixRefusalIsUndoneByARedrive(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newPostfix(t, "300s")
	db := dbtest.New(t)
	ctx := t.Context()

	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	worker := notifyq.WorkerConfig{
		Schema:    db.Schema,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: newProvider(t, s.cfg)}},
	}

	for _, reason := range []string{notifyq.ReasonRefused, notifyq.ReasonSuppressed} {
		scheduled, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: reason,
			Channel:        notifyq.ChannelEmail,
			Recipient:      "ann@example.test",
			Payload:        []byte(`{"subject":"s","text":"t"}`),
		})
		require.NoError(t, err)
		require.NoError(t, notifyqtest.RunDue(ctx, db.Pool, worker))

		job, err := client.Get(ctx, scheduled.ID)
		require.NoError(t, err)
		require.Equal(t, notifyq.StatusFailed, job.Status)
		require.Equal(t, reason, job.Reason)
	}

	s.awaitLog(t, "550 5.1.1", 1)
	s.addMailbox(t, "ann")
	done, err := client.RedriveMany(ctx, notifyq.RedriveParams{Status: notifyq.StatusFailed})
	require.NoError(t, err)
	require.Equal(t, 2, done.Retried)

	require.NoError(t, notifyqtest.RunDue(ctx, db.Pool, worker))
	s.requireMail(t, "ann", 2)
	require.Equal(t, 1, strings.Count(s.log(), "550 5.1.1"))
}
