package integration

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A time that was in the future at the call but has passed when the job is stored makes the job due. The job is not
// lost.
func TestJobIsDueIfSendAtPassesDuringSchedule(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("late")
	scheduled := make(chan notifyq.Scheduled, 1)
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`lock table @notifications in exclusive mode`))
		require.NoError(t, err)
		n.SendAt = one[time.Time](b, `select clock_timestamp() + $1::interval`, beyondStall)
		go func() {
			s, err := b.client.Schedule(context.WithoutCancel(t.Context()), n)
			if err != nil {
				t.Error(err)
			}
			scheduled <- s
		}()
		require.Eventually(t, func() bool {
			return one[bool](b, `select clock_timestamp() > $1 and exists (
				select from `+dbtest.Locks+` where not granted and relation = $2::regclass)`, n.SendAt, b.sql("@notifications"))
		}, time.Minute, 10*time.Millisecond)
	})
	job := (<-scheduled).Job
	require.Equal(t, notifyq.StatusPending, job.Status)
	require.WithinDuration(t, n.SendAt, job.ScheduledAt, time.Microsecond)
	require.Equal(t, 1, b.count(`@notification_queue where next_attempt_at <= clock_timestamp()`))
}
