package integration

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// email returns the smallest valid notification.
func email(key string) notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: key, Recipient: "u@example.test", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	}
}

// emails returns n minimal notifications.
func emails(prefix string, n int) []notifyq.Notification {
	ns := make([]notifyq.Notification, n)
	for i := range ns {
		ns[i] = email(fmt.Sprintf("%s-%05d", prefix, i))
	}
	return ns
}

// schedule stores one notification, due now, changed by edit.
func (b *bundle) schedule(edit ...func(*notifyq.Notification)) uuid.UUID {
	b.t.Helper()
	return b.scheduleMany(1, edit...)[0]
}

func (b *bundle) scheduleMany(n int, edit ...func(*notifyq.Notification)) []uuid.UUID {
	b.t.Helper()
	many := make([]notifyq.Notification, n)
	for i := range many {
		many[i] = notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("key-%d", b.keys.Add(1)), Recipient: "u@example.test",
			Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
		}
		for _, e := range edit {
			e(&many[i])
		}
	}
	scheduled, err := b.client.ScheduleMany(b.t.Context(), many)
	require.NoError(b.t, err)
	ids := make([]uuid.UUID, n)
	for i, s := range scheduled {
		require.NoError(b.t, s.Err)
		ids[i] = s.ID
	}
	return ids
}

// scheduled stores n and returns the result.
func (b *bundle) scheduled(n notifyq.Notification) notifyq.Scheduled {
	b.t.Helper()
	scheduled, err := b.client.Schedule(b.t.Context(), n)
	require.NoError(b.t, err)
	return scheduled
}

// scheduleAll stores ns, every one of which must be new, and returns their ids in order.
func (b *bundle) scheduleAll(ns []notifyq.Notification) []uuid.UUID {
	b.t.Helper()
	results, err := b.client.ScheduleMany(b.t.Context(), ns)
	require.NoError(b.t, err)
	ids := make([]uuid.UUID, len(results))
	for i, a := range results {
		require.NoError(b.t, a.Err)
		require.False(b.t, a.Replayed)
		ids[i] = a.ID
	}
	return ids
}

func withAttempts(n int) func(*notifyq.Notification) {
	return func(x *notifyq.Notification) { x.MaxAttempts = n }
}

func withPriority(p notifyq.Priority) func(*notifyq.Notification) {
	return func(x *notifyq.Notification) { x.Priority = p }
}

func onChannel(c notifyq.Channel) func(*notifyq.Notification) {
	return func(x *notifyq.Notification) { x.Channel = c }
}

func parked(x *notifyq.Notification) { x.OnAmbiguous = notifyq.AmbiguousPark }

func (b *bundle) job(id uuid.UUID) notifyq.Job {
	b.t.Helper()
	job, err := b.client.Get(b.t.Context(), id)
	require.NoError(b.t, err)
	return job
}

func (b *bundle) attempts(id uuid.UUID) []notifyq.Attempt {
	b.t.Helper()
	attempts, err := b.client.Attempts(b.t.Context(), id)
	require.NoError(b.t, err)
	return attempts
}

// failedAttempts omits the attempt that ended in SENT.
func (b *bundle) failedAttempts(id uuid.UUID) []notifyq.Attempt {
	b.t.Helper()
	return slices.DeleteFunc(b.attempts(id), func(a notifyq.Attempt) bool { return a.Class == "sent" })
}

// await waits until the job is in the given state, and returns it.
func (b *bundle) await(id uuid.UUID, status notifyq.Status) notifyq.Job {
	b.t.Helper()
	return b.awaitJob(id, func(j notifyq.Job) bool { return j.Status == status })
}

func (b *bundle) awaitJob(id uuid.UUID, ok func(notifyq.Job) bool) notifyq.Job {
	b.t.Helper()
	var job notifyq.Job
	require.Eventually(b.t, func() bool {
		j, err := b.client.Get(b.t.Context(), id)
		job = j
		return err == nil && ok(j)
	}, patience, poll, "job %s", id)
	return job
}

// awaitCount waits until n jobs are in the given state.
func (b *bundle) awaitCount(status notifyq.Status, n int) {
	b.t.Helper()
	query := b.sql(`select (select count(*) from @notification_queue where status = $1)
		+ (select count(*) from @notification_outcomes where status = $1)`)
	require.Eventually(b.t, func() bool {
		var got int
		err := b.Pool.QueryRow(b.t.Context(), query, statusNumber[status]).Scan(&got)
		return err == nil && got == n
	}, patience, poll, "%d jobs %s", n, status)
}

// statusNumber maps each state to its stored form.
var statusNumber = map[notifyq.Status]int{
	notifyq.StatusPending: 0, notifyq.StatusProcessing: 1, notifyq.StatusSent: 2,
	notifyq.StatusFailed: 3, notifyq.StatusDeadLettered: 4, notifyq.StatusCancelled: 5,
}

// hold marks waiting jobs as claimed, without a worker.
func (b *bundle) hold(ids ...uuid.UUID) {
	b.t.Helper()
	b.exec(`update @notification_queue set status = 1, attempt_count = 1, claim_token = gen_random_uuid(), locked_by = 'w',
		locked_at = now(), leased_until = now() + interval '1 hour', first_attempt_at = now() where id = any($1)`, ids)
}

// letGo undoes hold.
func (b *bundle) letGo(ids ...uuid.UUID) {
	b.t.Helper()
	b.exec(`update @notification_queue set status = 0, attempt_count = 0, claim_token = null, locked_by = null,
		locked_at = null, leased_until = null, first_attempt_at = null where id = any($1)`, ids)
}

// end moves live jobs to a final status, without a worker.
func (b *bundle) end(status notifyq.Status, reason string, ids ...uuid.UUID) {
	b.t.Helper()
	attempts := 0
	if status == notifyq.StatusSent {
		attempts = 1
	}
	b.exec(`with gone as (delete from @notification_queue where id = any($1) returning *)
		insert into @notification_outcomes (id, tenant, status, finished_at, first_attempt_at, last_redriven_at, redrive_count,
			attempt_count, max_attempts, reconciliation_granted, reason, last_error, provider_id)
		select id, tenant, $2::smallint, clock_timestamp(), now(), last_redriven_at, redrive_count, $4::smallint, max_attempts,
			reconciliation_granted, nullif($3, ''), 'personal', 'provider-id' from gone`, ids, statusNumber[status], reason, attempts)
}

// expireLeases expires the jobs' leases.
func (b *bundle) expireLeases(ids ...uuid.UUID) {
	b.t.Helper()
	n := b.exec(`update @notification_queue set leased_until = now() - interval '1 second' where id = any($1) and status = 1`, ids)
	require.EqualValues(b.t, len(ids), n, "every one of them must be claimed")
}

// crashedClaim is a claim whose worker has crashed.
type crashedClaim struct {
	store.Claimed
	token uuid.UUID
}

// crash claims up to n EMAIL jobs for a worker that then crashes. Their leases have not expired.
func (b *bundle) crash(n int) []crashedClaim {
	b.t.Helper()
	token := uuid.New()
	var probes []store.Range
	for p := int16(3); p >= 1; p-- {
		probes = append(probes, store.Range{Priority: p, Limit: n})
	}
	lease := store.Claimant{Worker: "crashed", Token: token, Lease: time.Minute}
	jobs, _, err := b.store.Claim(b.t.Context(), b.Pool, lease, store.Lane{Channel: "EMAIL", Limit: n, Ranges: probes})
	require.NoError(b.t, err)
	claims := make([]crashedClaim, len(jobs))
	for i := range jobs {
		claims[i] = crashedClaim{jobs[i], token}
	}
	return claims
}
