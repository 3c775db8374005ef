package notifyqtest_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestJobsShowsWhatATransactionHasScheduled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)

	tx, err := db.Pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(ctx)

	var scheduled []notifyq.Job
	for i, recipient := range []string{"Ann Lee <Ann@example.test>", "ann@example.test", "joann@example.test"} {
		result, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
			Tenant:         fmt.Sprint("tenant-", i),
			User:           fmt.Sprint("user-", i),
			IdempotencyKey: "welcome",
			Channel:        notifyq.ChannelEmail,
			Recipient:      recipient,
			Payload:        []byte(`{}`),
		})
		require.NoError(t, err)
		scheduled = append(scheduled, result.Job)
	}

	jobs, err := notifyqtest.Jobs(ctx, tx, db.Schema, "ann@example.test")
	require.NoError(t, err)
	require.Equal(t, scheduled[:2], jobs)

	jobs, err = notifyqtest.Jobs(ctx, db.Pool, db.Schema, "ann@example.test")
	require.NoError(t, err)
	require.Empty(t, jobs)

	require.NoError(t, tx.Commit(ctx))
	jobs, err = notifyqtest.Jobs(ctx, db.Pool, db.Schema, "ann@example.test")
	require.NoError(t, err)
	require.Equal(t, scheduled[:2], jobs)

	jobs, err = notifyqtest.Jobs(ctx, db.Pool, db.Schema, "user-2")
	require.NoError(t, err)
	require.Equal(t, scheduled[2:], jobs)

	_, err = notifyqtest.Jobs(ctx, db.Pool, db.Schema, "")
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	_, err = notifyqtest.Jobs(ctx, db.Pool, "misspelled", "ann@example.test")
	require.ErrorContains(t, err, "does not exist")
}

func TestJobsFindsARecipientKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema:       db.Schema,
		RecipientKey: func(notifyq.Channel, string) string { return "ann@example.test" },
	}))
	require.NoError(t, err)

	_, err = client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "a",
		Channel:        notifyq.ChannelEmail,
		Recipient:      "ann+shop@example.test",
		Payload:        []byte(`{}`),
	})
	require.NoError(t, err)

	jobs, err := notifyqtest.Jobs(t.Context(), db.Pool, db.Schema, "ann@example.test")
	require.NoError(t, err)
	require.Len(t, jobs, 1)
}
