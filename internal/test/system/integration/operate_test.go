package integration

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestCancelEndsAPendingJobOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("k")
	n.Delay = time.Hour
	id := b.scheduled(n).ID

	job, err := b.client.Cancel(t.Context(), id, notifyq.Operation{Actor: "ann", Reason: "wrong text"})
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusCancelled, job.Status)
	require.Equal(t, "wrong text", job.Reason)
	require.False(t, job.CancelledAt.IsZero())
	require.Zero(t, job.NextAttemptAt)
	require.Equal(t, b.job(id), job)

	again, err := b.client.Cancel(t.Context(), id, notifyq.Operation{Actor: "bob", Reason: "another"})
	require.NoError(t, err, "it is safe to repeat")
	require.Equal(t, job, again)
	require.Equal(t, []string{"cancel ann wrong text " + id.String()}, b.operations())
	require.Zero(t, b.count("@outbox_events"), "cancelling writes no event")
}

// operations returns the rows of the audit table, oldest first.
func (b *bundle) operations() []string {
	b.t.Helper()
	return one[[]string](b, `select coalesce(array_agg(concat_ws(' ', what, nullif(tenant, ''), channel, nullif(actor, ''),
		nullif(reason, ''), job_id, case when affected <> 1 then affected end) order by id), '{}') from @operations`)
}

func TestCancelRejectsNonPendingJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 4))
	b.hold(ids[0])
	b.end(notifyq.StatusSent, "", ids[1])
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids[2])
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids[3])
	for _, id := range ids {
		before := b.job(id)
		job, err := b.client.Cancel(t.Context(), id, notifyq.Operation{})
		require.ErrorIs(t, err, notifyq.ErrNotCancellable)
		require.Equal(t, before, job, "the job as it is comes with the refusal")
		require.Equal(t, before, b.job(id))
	}
	require.Empty(t, b.operations())
}

// A worker releases the job between the failed cancel statement and the one that reads the job.
func TestCancelNeverRefusesAPendingJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduled(email("k")).ID
	b.hold(id)
	client := b.newClient(b.hookedPool("'cancel'", func() { b.letGo(id) }), notifyq.ClientConfig{})

	job, err := client.Cancel(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusCancelled, job.Status)
}

func TestCancelTxFollowsItsTransaction(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 3))
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	job, err := b.client.CancelTx(t.Context(), tx, ids[0], notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusCancelled, job.Status)
	require.Equal(t, notifyq.StatusPending, b.job(ids[0]).Status)

	// A worker skips the row that the transaction has locked, and claims it after the rollback.
	delivered := make(chan uuid.UUID, len(ids))
	w := b.run(provider(func(d notifyq.Delivery) error {
		delivered <- d.Key
		return nil
	}))
	require.ElementsMatch(t, ids[1:], []uuid.UUID{<-delivered, <-delivered})
	require.NoError(t, tx.Rollback(t.Context()))
	require.Equal(t, ids[0], <-delivered)
	require.NoError(t, w.stop())
	require.Empty(t, b.operations())

	later := b.scheduled(email("later")).ID
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.CancelTx(t.Context(), tx, later, notifyq.Operation{})
		require.NoError(t, err)
		_, err = b.client.CancelTx(t.Context(), tx, ids[0], notifyq.Operation{})
		require.ErrorIs(t, err, notifyq.ErrNotCancellable, "which leaves the transaction usable")
	})
	require.Equal(t, notifyq.StatusCancelled, b.job(later).Status)
}

// Each job is cancelled and never delivered, or delivered and its cancel was refused.
func TestCancelAgainstClaimHasOneWinner(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const jobs, workers, clients = 150, 3, 6
	var mu sync.Mutex
	delivered := map[uuid.UUID]int{}
	deliver := provider(func(d notifyq.Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		delivered[d.Key]++
		return nil
	})
	var running []*runningWorker
	for range workers {
		cfg := b.config(deliver)
		cfg.PollInterval = 10 * time.Millisecond
		cfg.BatchSize = 4
		cfg.Concurrency = 4
		running = append(running, b.start(cfg))
	}
	ids := make(chan uuid.UUID, jobs)
	var cancelled, refused sync.Map
	var cancels sync.WaitGroup
	for range clients {
		cancels.Go(func() {
			for id := range ids {
				job, err := b.client.Cancel(t.Context(), id, notifyq.Operation{})
				switch {
				case err == nil && job.Status == notifyq.StatusCancelled:
					cancelled.Store(id, true)
				default:
					refused.Store(id, err)
				}
			}
		})
	}
	for i := range jobs {
		scheduled, err := b.client.Schedule(t.Context(), email(fmt.Sprint(i)))
		require.NoError(t, err)
		ids <- scheduled.ID
	}
	close(ids)
	cancels.Wait()
	refused.Range(func(id, _ any) bool {
		b.await(id.(uuid.UUID), notifyq.StatusSent)
		return true
	})
	for _, w := range running {
		require.NoError(t, w.stop())
	}

	lost, won := 0, 0
	cancelled.Range(func(id, _ any) bool {
		won++
		require.Zero(t, delivered[id.(uuid.UUID)])
		require.Equal(t, notifyq.StatusCancelled, b.job(id.(uuid.UUID)).Status)
		return true
	})
	refused.Range(func(id, err any) bool {
		lost++
		require.ErrorIs(t, err.(error), notifyq.ErrNotCancellable)
		require.Equal(t, 1, delivered[id.(uuid.UUID)])
		return true
	})
	require.Equal(t, jobs, lost+won)
	t.Logf("cancelled %d, delivered %d", won, lost)
}

func TestRedriveStartsAJobOver(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 2))
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids[0])
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids[1])
	b.exec(`update @notification_outcomes set max_attempts = 5, reconciliation_granted = true where id = $1`, ids[1])
	for i, id := range ids {
		job, err := b.client.Redrive(t.Context(), id, notifyq.Operation{Actor: "ann", Reason: "fixed"})
		require.NoError(t, err)
		require.Equal(t, b.job(id), job)
		require.Equal(t, notifyq.StatusPending, job.Status)
		require.Equal(t, id, job.ID, "the delivery key stays")
		require.Equal(t, 1, job.RedriveCount)
		require.Zero(t, job.AttemptCount)
		require.Equal(t, 4, job.MaxAttempts, "a fresh budget")
		require.False(t, job.ReconciliationGranted, "and a fresh grant")
		require.Equal(t, "personal", job.LastError, "kept until the next attempt")
		require.Empty(t, job.Reason)
		require.Equal(t, job.LastRedrivenAt, job.NextAttemptAt, "due now")
		require.Zero(t, job.DeadLetteredAt)
		require.Equal(t, fmt.Sprintf("redrive ann fixed %s", id), b.operations()[i])

		_, err = b.client.Redrive(t.Context(), id, notifyq.Operation{})
		require.ErrorIs(t, err, notifyq.ErrNotRedrivable, "it waits already")
	}
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids[0])
	job, err := b.client.Redrive(t.Context(), ids[0], notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, 2, job.RedriveCount)
}

func TestRedriveRejectsIneligibleJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	expiring := email("expired while it was dead")
	expiring.ExpiresAt = time.Now().Add(time.Hour)
	ids := b.scheduleAll(append(emails("k", 7), expiring))
	b.hold(ids[1])
	b.end(notifyq.StatusSent, "", ids[2])
	b.end(notifyq.StatusCancelled, "", ids[3])
	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, ids[4])
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids[5:]...)
	b.exec(`update @notification_outcomes set redrive_count = 1000, last_redriven_at = now() where id = $1`, ids[5])
	b.exec(`update @notifications set expires_at = now(), scheduled_at = now() - interval '1 minute' where id = $1`, ids[7])
	n := email("erased")
	n.Recipient = "erased@example.test"
	erased := b.scheduled(n).ID
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, erased)
	_, err := b.client.EraseRecipient(t.Context(), n.Recipient)
	require.NoError(t, err)

	for _, id := range []uuid.UUID{ids[0], ids[1], ids[2], ids[3], ids[4], ids[5], ids[7], erased} {
		before := b.job(id)
		job, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
		require.ErrorIs(t, err, notifyq.ErrNotRedrivable)
		require.Equal(t, before, job)
		require.Equal(t, before, b.job(id))
	}
	for _, status := range []notifyq.Status{notifyq.StatusFailed, notifyq.StatusDeadLettered} {
		done, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: status, Limit: 1000})
		require.NoError(t, err)
		require.Zero(t, done.Remaining)
		if status == notifyq.StatusDeadLettered {
			require.Equal(t, 1, done.Retried, "only the one that nothing speaks against")
			require.Equal(t, notifyq.StatusPending, b.job(ids[6]).Status)
		}
	}
}

func TestConcurrentRedrivesOfOneJobHaveOneWinner(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduled(email("k")).ID
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, id)
	var won atomic.Int64
	together(10, func(int) {
		switch _, err := b.client.Redrive(t.Context(), id, notifyq.Operation{}); {
		case err == nil:
			won.Add(1)
		default:
			require.ErrorIs(t, err, notifyq.ErrNotRedrivable)
		}
	})
	require.EqualValues(t, 1, won.Load())
	require.Equal(t, 1, b.job(id).RedriveCount)
}

// dead creates n dead-lettered jobs, oldest first.
func (b *bundle) dead(prefix string, n int, change func(i int, n *notifyq.Notification)) []uuid.UUID {
	b.t.Helper()
	ns := emails(prefix, n)
	for i := range ns {
		if change != nil {
			change(i, &ns[i])
		}
	}
	ids := b.scheduleAll(ns)
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
	return ids
}

// redriven returns the IDs of the redriven jobs, ordered by due time.
func (b *bundle) redriven() []uuid.UUID {
	b.t.Helper()
	return one[[]uuid.UUID](b, `select coalesce(array_agg(id order by next_attempt_at, id), '{}') from @notification_queue where redrive_count > 0`)
}

func TestRedriveManyTakesTheOldestHundredByDefault(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 130, nil)
	failed := b.scheduleAll(emails("failed", 3))
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, failed...)

	done, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Operation: notifyq.Operation{Actor: "ann", Reason: "back up"}})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: 100, Remaining: 30}, done)
	require.Equal(t, ids[:100], b.redriven())
	require.Equal(t, 100, b.count("@notification_queue where next_attempt_at = last_redriven_at and attempt_count = 0 and last_error = 'personal'"))

	done, err = b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: 30}, done)
	done, err = b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{}, done)
	done, err = b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: notifyq.StatusFailed, Limit: 2})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: 2, Remaining: 1}, done)
	require.Equal(t, []string{"redrive_many ann back up 100", "redrive_many 30", "redrive_many 2"}, b.operations())
}

func TestRedriveManyIsNarrowedByEachFilter(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 12, func(i int, n *notifyq.Notification) {
		n.Recipient = fmt.Sprintf("%d@example.test", i%2)
		n.Tenant = []string{"", "acme", "beta"}[i%3]
	})
	outage := one[time.Time](b, `select clock_timestamp()`)
	b.exec(`update @notification_outcomes set finished_at = $1::timestamptz - case when id = any($2) then interval '1 second' else '0' end`,
		outage, ids[:6])
	at := func(chosen ...int) (want []uuid.UUID) {
		for _, i := range chosen {
			want = append(want, ids[i])
		}
		return want
	}
	for _, c := range []struct {
		p    notifyq.RedriveParams
		want []uuid.UUID
	}{
		{notifyq.RedriveParams{Recipient: "nobody"}, at()},
		{notifyq.RedriveParams{Tenant: "nobody"}, at()},
		{notifyq.RedriveParams{Since: outage.Add(time.Hour)}, at()},
		{notifyq.RedriveParams{Recipient: "1@example.test", Tenant: "acme", Since: outage.Add(-time.Second)}, at(1, 7)},
		{notifyq.RedriveParams{Recipient: "0@example.test", Since: outage.Add(-time.Millisecond)}, at(6, 8, 10)},
		{notifyq.RedriveParams{Tenant: "beta"}, at(2, 5, 11)},
	} {
		before := b.redriven()
		done, err := b.client.RedriveMany(t.Context(), c.p)
		require.NoError(t, err)
		require.Equal(t, notifyq.Redriven{Retried: len(c.want)}, done, "%+v", c.p)
		got := slices.DeleteFunc(b.redriven(), func(id uuid.UUID) bool { return slices.Contains(before, id) })
		require.ElementsMatch(t, c.want, got)
	}
}

func TestRedriveManyRefusesWrongParameters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.dead("k", 1, nil)
	for field, params := range map[string][]notifyq.RedriveParams{
		"Status": {{Status: notifyq.StatusSent}, {Status: notifyq.StatusCancelled}, {Status: notifyq.StatusPending}, {Status: "dead"}},
		"Limit":  {{Limit: -1}, {Limit: 1001}, {Limit: math.MaxInt}},
		"PerSecond": {
			{PerSecond: -1},
			{PerSecond: math.NaN()},
			{PerSecond: math.Inf(1)},
			{PerSecond: 1_000_001},
			{PerSecond: 1e-9},
			{PerSecond: math.SmallestNonzeroFloat64},
		},
		"Since":     {{Since: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)}},
		"Recipient": {{Recipient: "\x00"}, {Recipient: " "}},
		"Tenant":    {{Tenant: "\x00"}},
	} {
		for _, p := range params {
			_, err := b.client.RedriveMany(t.Context(), p)
			requireInvalid(t, err, field)
		}
	}
	require.Empty(t, b.redriven())
}

func TestConcurrentBulkRedrivesShareTheJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 50, nil)
	var retried atomic.Int64
	together(5, func(int) {
		for {
			done, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Limit: 15})
			if err != nil {
				t.Errorf("redrive: %v", err)
			}
			retried.Add(int64(done.Retried))
			if err != nil || done.Remaining == 0 {
				return
			}
		}
	})
	require.EqualValues(t, 50, retried.Load())
	require.ElementsMatch(t, ids, b.redriven())
	require.Equal(t, 50, b.count("@notification_queue where redrive_count = 1"))
	require.EqualValues(t, 50, one[int64](b, `select sum(affected) from @operations`))
}

func TestRateLimitedRedriveSpacesDueTimes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.dead("k", 25, nil)
	b.dead("other", 1, func(_ int, n *notifyq.Notification) { n.Tenant = "acme" })
	p := notifyq.RedriveParams{PerSecond: 0.5, Limit: 10, Recipient: "u@example.test"}
	for round, want := range []notifyq.Redriven{{Retried: 10, Remaining: 16}, {Retried: 10, Remaining: 6}} {
		done, err := b.client.RedriveMany(t.Context(), p)
		require.NoError(t, err)
		require.Equal(t, want, done)
		require.Equal(t, ids[:10*(round+1)], b.redriven(), "the oldest first")
	}
	due := one[[]time.Time](b, `select array_agg(next_attempt_at order by id) from @notification_queue`)
	for i := range due {
		require.Equal(t, time.Duration(i)*2*time.Second, due[i].Sub(due[0]), "the second call goes on where the first ends")
	}
	first := one[time.Time](b, `select min(last_redriven_at) from @notification_queue`)
	require.True(t, first.Equal(due[0]), "the first is due now")

	// Other tenants' redrives and unthrottled calls are not delayed.
	done, err := b.client.ForTenant("acme").RedriveMany(t.Context(), notifyq.RedriveParams{PerSecond: 1})
	require.NoError(t, err)
	require.Equal(t, 1, done.Retried)
	done, err = b.client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Equal(t, 5, done.Retried)
	require.Equal(t, 7, b.count("@notification_queue where next_attempt_at = last_redriven_at"))
}

func TestPauseAffectsOnlyItsChannel(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	op := notifyq.Operation{Actor: "ann", Reason: "bounces"}
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, op))
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, op), "twice is once")
	paused := b.scheduled(email("paused")).ID
	sms := email("sms")
	sms.Channel = notifyq.ChannelSMS

	delivered := make(chan uuid.UUID, 10)
	deliver := provider(func(d notifyq.Delivery) error {
		delivered <- d.Key
		return nil
	})
	cfg := b.config(nil)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{
		notifyq.ChannelEmail: {Provider: deliver}, notifyq.ChannelSMS: {Provider: deliver},
	}
	w := b.start(cfg)
	for i := range 3 {
		sms.IdempotencyKey = fmt.Sprint(i)
		require.Equal(t, b.scheduled(sms).ID, <-delivered)
	}
	require.Equal(t, notifyq.StatusPending, b.job(paused).Status)

	require.NoError(t, b.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, op))
	require.Equal(t, paused, <-delivered)
	require.NoError(t, b.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, op), "what is not paused stays so")
	require.NoError(t, b.client.ResumeChannel(t.Context(), "NEVER-SEEN", notifyq.Operation{}))
	require.NoError(t, w.stop())
	require.Equal(t, []string{
		"pause EMAIL ann bounces", "resume EMAIL ann bounces",
	}, b.operations())
	for _, channel := range []notifyq.Channel{"", "E MAIL", "%"} {
		requireInvalid(t, b.client.PauseChannel(t.Context(), channel, op), "Channel")
		requireInvalid(t, b.client.ResumeChannel(t.Context(), channel, op), "Channel")
	}
}

func TestDatabaseErrorsAreSanitized(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool := b.newPool()
	client := b.newClient(pool, notifyq.ClientConfig{})
	pool.Close()
	for name, call := range everyCall(client, uuid.New()) {
		err := call(context.WithoutCancel(t.Context()))
		require.ErrorContains(t, err, "notifyq: ", name)
		require.ErrorContains(t, err, "database connection failed", name)
		require.NotErrorIs(t, err, notifyq.ErrSchema)
	}
	unreachable := openPool(t, "postgres://canary-user:canary-word@127.0.0.1:1/canary-db?connect_timeout=1")
	for name, call := range everyCall(b.newClient(unreachable, notifyq.ClientConfig{}), uuid.New()) {
		err := call(t.Context())
		require.ErrorContains(t, err, "notifyq: ", name)
		require.NotContains(t, err.Error(), "canary", name)
	}
}

// jobInEachState creates one job in every state, through the worker and the operator calls.
func jobInEachState(b *bundle) map[notifyq.Status]uuid.UUID {
	jobs := map[notifyq.Status]uuid.UUID{}
	jobs[notifyq.StatusSent] = b.schedule()
	w := b.run(accepting())
	b.await(jobs[notifyq.StatusSent], notifyq.StatusSent)
	require.NoError(b.t, w.stop())

	jobs[notifyq.StatusFailed] = b.schedule()
	w = b.run(failing(notifyq.Permanent(errNo)))
	b.await(jobs[notifyq.StatusFailed], notifyq.StatusFailed)
	require.NoError(b.t, w.stop())

	jobs[notifyq.StatusDeadLettered] = b.schedule(withAttempts(1))
	w = b.run(failing(errNo))
	b.await(jobs[notifyq.StatusDeadLettered], notifyq.StatusDeadLettered)
	require.NoError(b.t, w.stop())

	jobs[notifyq.StatusProcessing] = b.schedule()
	require.Len(b.t, b.crash(1), 1)

	later := func(n *notifyq.Notification) { n.Delay = time.Hour }
	jobs[notifyq.StatusCancelled] = b.schedule(later)
	_, err := b.client.Cancel(b.t.Context(), jobs[notifyq.StatusCancelled], notifyq.Operation{})
	require.NoError(b.t, err)
	jobs[notifyq.StatusPending] = b.schedule(later)
	return jobs
}

func TestOperationsFollowTheStateMachine(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	jobs := jobInEachState(b)
	redrivable := map[notifyq.Status]bool{notifyq.StatusFailed: true, notifyq.StatusDeadLettered: true}
	for from, id := range jobs {
		require.Equal(t, from, b.job(id).Status)
		if !redrivable[from] {
			before := b.job(id)
			job, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
			require.ErrorIs(t, err, notifyq.ErrNotRedrivable, from)
			require.Equal(t, before, job)
			require.Equal(t, before, b.job(id), "a refusal changes nothing")
		}
		if from != notifyq.StatusCancelled && from != notifyq.StatusPending {
			before := b.job(id)
			job, err := b.client.Cancel(t.Context(), id, notifyq.Operation{})
			require.ErrorIs(t, err, notifyq.ErrNotCancellable, from)
			require.Equal(t, before, job)
			require.Equal(t, before, b.job(id), "a refusal changes nothing")
		}
	}
	for from, id := range jobs {
		if redrivable[from] {
			job, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
			require.NoError(t, err, from)
			require.Equal(t, notifyq.StatusPending, job.Status)
		}
	}
	job, err := b.client.Cancel(t.Context(), jobs[notifyq.StatusPending], notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, notifyq.StatusCancelled, job.Status)
}
