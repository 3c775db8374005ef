package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// elapse moves the times of jobs and redrives into the past.
func (b *bundle) elapse(d time.Duration) {
	b.exec(`update @notification_queue set next_attempt_at = next_attempt_at - $1::interval, updated_at = updated_at - $1,
		last_redriven_at = last_redriven_at - $1`, d)
	b.exec(`update @notification_outcomes set finished_at = finished_at - $1::interval`, d)
	b.exec(`update @redrives set started_at = started_at - $1::interval, not_before = not_before - $1,
		filtered_not_before = filtered_not_before - $1`, d)
}

func (b *bundle) stepRedrive(id uuid.UUID) int {
	step, err := b.store.StepRedrive(b.t.Context(), b.Pool, id, 500, storedRecipient)
	require.NoError(b.t, err)
	return step.Redriven
}

func TestRedriveKeepsItsRateAfterAPause(t *testing.T) {
	t.Parallel()
	for _, background := range []bool{false, true} {
		b := newBundle(t)
		b.dead("k", 100, nil)
		require.NoError(t, b.client.PauseChannel(t.Context(), "EMAIL", operator))
		if background {
			b.dead("later", 100, nil)
			b.stepRedrive(b.startRedrive(notifyq.StartRedriveParams{PerSecond: 10}).ID)
		} else {
			_, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{PerSecond: 10})
			require.NoError(t, err)
		}
		other := b.schedule()
		b.elapse(time.Hour)
		due, resumed := b.job(other).NextAttemptAt, one[time.Time](b, `select now()`)
		require.NoError(t, b.client.ResumeChannel(t.Context(), "EMAIL", operator))

		require.Equal(t, 1, b.count(`@notification_queue where redrive_count = 1 and next_attempt_at < $1`, resumed))
		require.Equal(t, 98, b.count(`(select next_attempt_at - lag(next_attempt_at) over (order by next_attempt_at) as gap
			from @notification_queue) t where gap = interval '100 ms'`))
		require.Zero(t, b.count(`@redrives r, @notification_queue q where greatest(r.not_before, r.catch_up_until) < q.next_attempt_at`))
		require.Equal(t, due, b.job(other).NextAttemptAt)
	}
}

func TestRedriveWaitsOnlyForPartitionsThatAreNotClaimed(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 150, nil)
	b.dead("other", 5, func(_ int, n *notifyq.Notification) { n.Tenant = "acme" })
	id := b.startRedrive(notifyq.StartRedriveParams{PerSecond: 10}).ID
	for _, want := range []int{100, 5, 0} {
		require.Equal(t, want, b.stepRedrive(id))
		b.elapse(time.Minute)
	}
	b.end(notifyq.StatusCancelled, "", ids[:100]...)
	require.Equal(t, 50, b.stepRedrive(id))
	b.awaitRedrive(id, isDone)
}

func TestRedriveKeepsItsRateWhenJobsAreClaimedLate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.dead("k", 30, nil)
	id := b.startRedrive(notifyq.StartRedriveParams{PerSecond: 2}).ID
	require.Equal(t, 20, b.stepRedrive(id))
	b.exec(`update @redrives set per_second = 0.01, state = 'paused'`) // no second job becomes due during the test
	b.elapse(time.Hour)
	b.start(b.config(echoPayload))
	b.start(b.config(echoPayload))
	b.awaitRedrive(id, func(notifyq.Redrive) bool {
		return b.count(`@notification_queue where waits_for is distinct from 'redrive'`) == 0
	})
	require.GreaterOrEqual(t, b.count(`@notification_queue where attempt_count = 0`), 19)
	require.Zero(t, b.count(`(select next_attempt_at - lag(next_attempt_at) over (order by next_attempt_at) as gap
		from @notification_queue) t where gap < interval '100 s'`))
	b.exec(`update @redrives set state = 'running'`)
	require.Zero(t, b.stepRedrive(id), "the remaining jobs follow the late jobs")
}

func TestFilteredRedriveKeepsItsRate(t *testing.T) {
	t.Parallel()
	for _, storedByRelease := range []bool{false, true} {
		b := newBundle(t)
		b.dead("k", 15, nil)
		id := b.startRedrive(notifyq.StartRedriveParams{CreatedSince: time.Unix(1, 0), PerSecond: 0.01}).ID
		b.exec(`update @redrives set not_before = '9000-01-01Z', filtered_not_before = 'epoch' where $1`, storedByRelease) // up to 0.4.0
		require.Equal(t, 1, b.stepRedrive(id))
		require.Zero(t, b.stepRedrive(id), "the rate applies")
		b.elapse(time.Hour)
		require.Equal(t, 1, b.stepRedrive(id))
	}
}

// storedRecipient is the store.AddressesOf of tests whose recipients are canonical.
func storedRecipient(job *store.Claimed) []string { return []string{job.Recipient} }
