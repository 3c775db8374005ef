package integration

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// redriver is a worker that serves none of the tests' channels, so redriven jobs stay in the queue.
func (b *bundle) redriver() *runningWorker {
	b.t.Helper()
	cfg := b.config(nil)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"PIGEON": {Provider: accepting()}}
	return b.start(cfg)
}

func (b *bundle) startRedrive(p notifyq.StartRedriveParams) notifyq.Redrive {
	b.t.Helper()
	r, err := b.client.StartRedrive(b.t.Context(), p)
	require.NoError(b.t, err)
	require.Equal(b.t, notifyq.RedriveRunning, r.State)
	return r
}

// awaitRedrive waits until a redrive meets a condition.
func (b *bundle) awaitRedrive(id uuid.UUID, is func(r notifyq.Redrive) bool) (r notifyq.Redrive) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		var err error
		r, err = b.client.GetRedrive(b.t.Context(), id)
		require.NoError(b.t, err)
		return is(r)
	}, patience, poll, "%+v", &r)
	return r
}

func isDone(r notifyq.Redrive) bool { return r.State == notifyq.RedriveDone }

func TestBackgroundRedriveTakesAllJobsThatHadEnded(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 1300, nil)
	b.redriver()
	counted, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{DryRun: true})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redrive{State: notifyq.RedriveCounted, Status: notifyq.StatusDeadLettered, Total: 1300}, counted)
	require.Empty(t, b.redriven())

	r := b.startRedrive(notifyq.StartRedriveParams{Operation: operator})
	require.Equal(t, 1300, r.Total)
	r = b.awaitRedrive(r.ID, isDone)
	require.Equal(t, 1300, r.Done)
	require.Equal(t, operator, r.StartedBy)
	require.False(t, r.EndedAt.IsZero())
	require.ElementsMatch(t, ids, b.redriven())
	require.Equal(t, 1300, b.count("@notification_queue where redrive_count = 1 and next_attempt_at = last_redriven_at"))
	require.EqualValues(t, 1300, one[int64](b, `select sum(affected) from @operations where what = 'redrive_many' and actor = 'ann'`))
	all, err := b.client.Redrives(t.Context())
	require.NoError(t, err)
	require.Equal(t, []notifyq.Redrive{r}, all)

	entries, _, err := b.client.AuditLog(t.Context(), notifyq.AuditParams{})
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, r.ID, entries[0].RedriveID)
	require.Equal(t, "status: DEAD_LETTERED; perSecond: unlimited; redriven: 1300", entries[0].Details)
	require.Equal(t, []string{"redrive_many " + operator.Actor + " " + operator.Reason}, b.auditTrail(b.client, ids[1299]))
}

func TestBackgroundRedriveIsNarrowedByEachFilter(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 12, func(i int, n *notifyq.Notification) {
		n.Recipient = fmt.Sprintf("%d@example.test", i%2)
		n.Tenant = []string{"", "acme", "beta"}[i%3]
		if i >= 9 {
			n.Channel = "FAX"
		}
	})
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, b.scheduleAll(emails("failed", 1))...)
	outage := one[time.Time](b, `select date_trunc('second', clock_timestamp()) - interval '1 minute'`)
	b.exec(`update @notification_outcomes o set finished_at = $1::timestamptz + array_position($2::uuid[], id) * interval '1 second',
		last_error = '550 5.1.1 <' || id || '@x> ' || case when id = any($3::uuid[]) then 'unknown' else 'full' end where id = any($2)`, outage, ids, ids[:4])
	b.redriver()
	at := func(chosen ...int) (want []uuid.UUID) {
		for _, i := range chosen {
			want = append(want, ids[i])
		}
		return want
	}
	for _, c := range []struct {
		p    notifyq.StartRedriveParams
		want []uuid.UUID
	}{
		{notifyq.StartRedriveParams{Recipient: "nobody"}, at()},
		{notifyq.StartRedriveParams{Error: "another"}, at()},
		{notifyq.StartRedriveParams{Channel: "FAX", Tenant: "acme"}, at(10)},
		{notifyq.StartRedriveParams{Channel: "FAX"}, at(9, 11)},
		{notifyq.StartRedriveParams{Error: "550 5.1.1 <bob@y> unknown", Recipient: "1@example.test"}, at(1, 3)},
		{notifyq.StartRedriveParams{Error: "550 5.1.1 <*> unknown"}, at(0, 2)},
		{notifyq.StartRedriveParams{Since: outage.Add(6 * time.Second), Until: outage.Add(8 * time.Second)}, at(5, 6)},
		{notifyq.StartRedriveParams{Until: outage.Add(6 * time.Second)}, at(4)},
		{notifyq.StartRedriveParams{Tenant: "beta"}, at(8)},
	} {
		before := b.redriven()
		r := b.startRedrive(c.p)
		require.Equal(t, len(c.want), r.Total, "%+v", c.p)
		require.Equal(t, len(c.want), b.awaitRedrive(r.ID, isDone).Done, "%+v", c.p)
		got := slices.DeleteFunc(b.redriven(), func(id uuid.UUID) bool { return slices.Contains(before, id) })
		require.ElementsMatch(t, c.want, got, "%+v", c.p)
	}
	r := b.startRedrive(notifyq.StartRedriveParams{Status: notifyq.StatusFailed})
	require.Equal(t, 1, b.awaitRedrive(r.ID, isDone).Done)
	require.Zero(t, b.count("@redrives where recipient_keys is not null"))
}

func TestStartRedriveRefusesWrongParameters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for field, params := range map[string][]notifyq.StartRedriveParams{
		"Status":    {{Status: notifyq.StatusSent}, {Status: "dead"}},
		"PerSecond": {{PerSecond: -1}, {PerSecond: 1e7}, {PerSecond: 1e-9}},
		"Since":     {{Since: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)}},
		"Until":     {{Until: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)}, {Since: time.Unix(9, 0), Until: time.Unix(9, 0)}},
		"Recipient": {{Recipient: "\x00"}},
		"Channel":   {{Channel: "E MAIL"}},
		"Tenant":    {{Tenant: "\x00"}},
		"Error":     {{Error: " "}, {Error: "\xff"}},
		"Actor":     {{Operation: notifyq.Operation{Actor: "\n"}}},
	} {
		for _, p := range params {
			_, err := b.client.StartRedrive(t.Context(), p)
			requireInvalid(t, err, field)
		}
	}
	require.Zero(t, b.count("@redrives"))
}

// Each job is redriven once, however the workers interleave.
func TestWorkersShareRedrives(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 1200, nil)
	for range 3 {
		b.redriver()
	}
	two := []notifyq.Redrive{b.startRedrive(notifyq.StartRedriveParams{}), b.startRedrive(notifyq.StartRedriveParams{})}
	done := 0
	for _, r := range two {
		done += b.awaitRedrive(r.ID, isDone).Done
	}
	require.Equal(t, len(ids), done)
	require.ElementsMatch(t, ids, b.redriven())
	require.Equal(t, len(ids), b.count("@notification_queue where redrive_count = 1"))
}

// A worker loses its connection permanently during a step. Another resumes where the last completed step ended.
func TestAnotherWorkerResumesARedrive(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 700, nil)
	// The second step blocks on the test's lock when it requeues its first job.
	gate, err := b.Storage().Begin(t.Context())
	require.NoError(t, err)
	_, err = gate.Exec(t.Context(), `select pg_advisory_xact_lock(hashtext($1))`, b.Schema)
	require.NoError(t, err)
	b.exec(`create function @wait() returns trigger language plpgsql as
		$$begin perform pg_advisory_xact_lock_shared(hashtext(tg_table_schema)); return new; end$$`)
	b.exec(fmt.Sprintf(`create trigger wait before insert on @notification_queue for each row when (new.id = '%s') execute function @wait()`, ids[600]))
	w := b.redriver()
	r := b.startRedrive(notifyq.StartRedriveParams{})
	b.awaitLock()
	require.Equal(t, 500, b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.Done > 0 }).Done)
	w.cancel() // otherwise it retries the step after a second
	_, err = gate.Exec(t.Context(), `select pg_terminate_backend(pid) from pg_stat_activity where wait_event_type = 'Lock' and strpos(query, $1) > 0`, b.Schema)
	require.NoError(t, err)
	require.NoError(t, gate.Rollback(context.WithoutCancel(t.Context())))
	require.NoError(t, w.stop())
	require.Less(t, b.awaitRedrive(r.ID, func(notifyq.Redrive) bool { return true }).Done, 700)

	b.redriver()
	require.Equal(t, 700, b.awaitRedrive(r.ID, isDone).Done)
	require.ElementsMatch(t, ids, b.redriven())
	require.EqualValues(t, 700, one[int64](b, `select sum(affected) from @operations where what = 'redrive_many'`))
}

func TestRateLimitedRedriveEnqueuesJobsGradually(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.dead("k", 40, nil)
	b.redriver()
	began := time.Now()
	accrued := func() int { return int(time.Since(began) / (2 * time.Second)) } // what the rate adds while the test runs
	r := b.startRedrive(notifyq.StartRedriveParams{PerSecond: 0.5})
	r = b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.Done > 0 })
	require.LessOrEqual(t, r.Done, 5+accrued())
	due := one[[]time.Time](b, `select array_agg(next_attempt_at order by id) from @notification_queue`)
	for i := range due[1:] {
		require.Equal(t, 2*time.Second, due[i+1].Sub(due[i]))
	}
	// No worker delivers here, and a redrive waits for its overdue jobs unless they have changed since.
	touchJobs := func() { b.exec(`update @notification_queue set updated_at = now()`) }
	touchJobs()
	// Advance the time by five seconds.
	b.exec(`update @redrives set not_before = not_before - interval '5 seconds'`)
	b.exec(`update @notification_queue set next_attempt_at = next_attempt_at - interval '5 seconds'`)
	r = b.awaitRedrive(r.ID, func(now notifyq.Redrive) bool { return now.Done > r.Done })
	require.LessOrEqual(t, r.Done, 10+accrued())

	// No worker continues a paused or cancelled redrive.
	paused, err := b.client.PauseRedrive(t.Context(), r.ID, notifyq.Operation{Actor: "bob", Reason: "too early"})
	require.NoError(t, err)
	require.Equal(t, notifyq.RedrivePaused, paused.State)
	require.Equal(t, notifyq.Operation{Actor: "bob", Reason: "too early"}, paused.ChangedBy)
	b.exec(`update @redrives set not_before = now() - interval '1 hour'`)
	other := b.startRedrive(notifyq.StartRedriveParams{Recipient: "nobody"})
	b.awaitRedrive(other.ID, isDone) // a whole round later
	require.Equal(t, paused.Done, b.awaitRedrive(r.ID, func(notifyq.Redrive) bool { return true }).Done)

	touchJobs()
	_, err = b.client.ResumeRedrive(t.Context(), r.ID, operator)
	require.NoError(t, err)
	r = b.awaitRedrive(r.ID, func(now notifyq.Redrive) bool { return now.Done > paused.Done })
	cancelled, err := b.client.CancelRedrive(t.Context(), r.ID, operator)
	require.NoError(t, err)
	require.Equal(t, notifyq.RedriveCancelled, cancelled.State)
	require.Len(t, b.redriven(), cancelled.Done, "what was redriven stays so")
	again, err := b.client.CancelRedrive(t.Context(), r.ID, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, cancelled, again)
	for _, change := range []func(context.Context, uuid.UUID, notifyq.Operation) (notifyq.Redrive, error){b.client.PauseRedrive, b.client.ResumeRedrive} {
		r, err := change(t.Context(), r.ID, operator)
		require.ErrorIs(t, err, notifyq.ErrRedriveOver)
		require.Equal(t, cancelled, r)
		_, err = change(t.Context(), uuid.New(), operator)
		require.ErrorIs(t, err, notifyq.ErrNotFound)
	}
	_, err = b.client.CancelRedrive(t.Context(), other.ID, operator)
	require.ErrorIs(t, err, notifyq.ErrRedriveOver)
}

func TestTenantsRedriveOnlyTheirOwnJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 6, func(i int, n *notifyq.Notification) { n.Tenant = []string{"", "acme", "beta"}[i%3] })
	b.redriver()
	acme, beta := b.client.ForTenant("acme"), b.client.ForTenant("beta")
	_, err := acme.StartRedrive(t.Context(), notifyq.StartRedriveParams{Tenant: "beta"})
	requireInvalid(t, err, "Tenant")
	r, err := acme.StartRedrive(t.Context(), notifyq.StartRedriveParams{PerSecond: 0.01})
	require.NoError(t, err)
	require.Equal(t, 2, r.Total)
	_, err = beta.GetRedrive(t.Context(), r.ID)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = beta.CancelRedrive(t.Context(), r.ID, operator)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	all, err := beta.Redrives(t.Context())
	require.NoError(t, err)
	require.Empty(t, all)
	failures, err := beta.Failures(t.Context(), notifyq.FailuresParams{})
	require.NoError(t, err)
	require.Equal(t, 2, failures.LookedAt)
	b.awaitRedrive(r.ID, func(r notifyq.Redrive) bool { return r.Done == 1 })
	require.Equal(t, []uuid.UUID{ids[1]}, b.redriven())
	_, err = acme.CancelRedrive(t.Context(), r.ID, operator)
	require.NoError(t, err)
}

func TestFailuresAreGroupedByTheirKind(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 6, nil)
	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, b.scheduleAll(emails("expired", 1))...)
	b.exec(`update @notification_outcomes set last_error = '550 5.1.1 <' || id || '@x> unknown', finished_at = now() where id = any($1)`, ids[:4])
	b.exec(`update @notification_outcomes set last_error = null where id = $1`, ids[5])
	got, err := b.client.Failures(t.Context(), notifyq.FailuresParams{})
	require.NoError(t, err)
	require.Equal(t, 7, got.LookedAt)
	first := got.Kinds[0]
	require.Equal(t, "550 5.1.1 <*> unknown", first.Error)
	require.Equal(t, 4, first.Count)
	require.Contains(t, ids[:4], first.JobID)
	require.False(t, first.LatestAt.IsZero())
	var kinds []string
	for _, k := range got.Kinds[1:] {
		require.Equal(t, 1, k.Count)
		kinds = append(kinds, fmt.Sprint(k.Status, " ", k.Channel, " ", k.Error))
	}
	require.ElementsMatch(t, []string{"FAILED EMAIL expired", "DEAD_LETTERED EMAIL personal", "DEAD_LETTERED EMAIL exhausted"}, kinds)
	got, err = b.client.Failures(t.Context(), notifyq.FailuresParams{Status: notifyq.StatusFailed})
	require.NoError(t, err)
	require.Len(t, got.Kinds, 1)
	_, err = b.client.Failures(t.Context(), notifyq.FailuresParams{Status: notifyq.StatusSent})
	requireInvalid(t, err, "Status")
}

func TestErasureEndsRedrivesOfTheRecipient(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.dead("k", 2, nil)
	r := b.startRedrive(notifyq.StartRedriveParams{Recipient: "u@example.test"})
	_, err := b.client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, notifyq.RedriveCancelled, b.awaitRedrive(r.ID, func(notifyq.Redrive) bool { return true }).State)
	require.Zero(t, b.count("@redrives r where strpos(r::text, 'example.test') > 0"))
}

// oldRedrives starts three redrives: one ended long ago, one just ended and one is running. It returns the first.
func (b *bundle) oldRedrives() (old uuid.UUID) {
	b.t.Helper()
	var ids []uuid.UUID
	for range 3 {
		id := b.startRedrive(notifyq.StartRedriveParams{Recipient: "nobody"}).ID
		aged := agedID(id, 40*day)
		b.exec(`update @redrives set id = $2, started_at = now() - interval '40 days' where id = $1`, id, aged)
		ids = append(ids, aged)
	}
	b.exec(`update @redrives set state = 'paused' where id = $1`, ids[2])
	b.exec(`update @redrives set state = 'done', recipient_keys = null, recipient_channels = null,
		ended_at = case when id = $1 then now() - interval '31 days' else now() end where id = any($2)`, ids[0], ids[:2])
	return ids[0]
}

func TestRetentionRemovesRedrivesThatEndedLongAgo(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	old := b.oldRedrives()
	cfg := b.config(accepting())
	cfg.Retention = retention
	b.start(cfg)
	require.EqualValues(t, 1, b.logs.await(t, "housekeeping.pruned").attrs["rows"])
	_, err := b.client.GetRedrive(t.Context(), old)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	require.Equal(t, 2, b.count("@redrives"))
}

// An installation's grants may predate the retention of redrives.
func TestWorkerRunsWithoutPrivilegeToDeleteRedrives(t *testing.T) {
	t.Parallel()
	b := limitedBundle(t)
	b.oldRedrives()
	b.exec(`set role none; revoke delete on @redrives from r_`+b.Schema+`; reset role`, pgx.QueryExecModeSimpleProtocol)
	cfg := b.config(accepting())
	cfg.Retention = retention
	b.start(cfg)
	require.Equal(t, "redrives", b.logs.await(t, "housekeeping.prune_failed").attrs["table"])
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, 3, b.count("@redrives"))
}
