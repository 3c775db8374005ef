package diagnose

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

var now = time.Date(2026, 12, 20, 3, 14, 0, 0, time.UTC)

func explainJob(job store.Job, situation store.Situation) []notifyqtype.Cause {
	situation.Job = job
	return (&jobState{Situation: situation}).explain()
}

// Every unfinished job has a cause, and CauseNext never appears with another cause.
func TestEveryUnfinishedJobHasACause(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	maybe := func(at time.Time) time.Time {
		if random.IntN(3) > 0 {
			return time.Time{}
		}
		return at
	}
	around := func() time.Time { return now.Add(time.Duration(random.IntN(3)-1) * time.Minute) }
	seen := map[notifyqtype.CauseCode]bool{}
	for range 20_000 {
		job := store.Job{Job: notifyqtype.Job{
			ID: uuid.New(), Status: []notifyqtype.Status{notifyqtype.StatusPending, notifyqtype.StatusProcessing}[random.IntN(2)], Channel: "SMS", NextAttemptAt: around(),
			ScheduledAt: now.Add(-time.Hour), ExpiresAt: maybe(around()), AttemptCount: random.IntN(2), MaxAttempts: 3, LockedBy: "w", LeasedUntil: around(),
			LastError: []string{"", "503"}[random.IntN(2)],
		}}
		at := store.Situation{
			Now: now, LockedAt: now, PausedAt: maybe(now), PausedBy: notifyqtype.Operation{Actor: "ann"},
			SlotAt: maybe(now.Add(time.Minute)), Ahead: random.IntN(2),
		}
		if random.IntN(2) == 0 {
			at.Holds = []store.HoldRow{{Scope: store.Scope{Kind: store.ScopeProvider}, Channel: "SMS", Open: true, ProbeAt: around()}}
		}
		for range random.IntN(3) {
			w := store.KnownWorker{Alive: random.IntN(3) > 0}
			w.Name, w.Channels = "w", []string{"SMS"}
			if random.IntN(2) == 0 {
				w.OpenCircuits = []store.OpenCircuit{{Channel: "SMS", Until: now, Job: job.ID}}
			}
			at.Workers = append(at.Workers, w)
		}
		causes := explainJob(job, at)
		require.NotEmpty(t, causes)
		for _, c := range causes {
			seen[c.Code] = true
			require.NotEmpty(t, c.Text)
			require.False(t, c.Code == notifyqtype.CauseNext && len(causes) > 1, "%v", causes)
		}
		held := !at.PausedAt.IsZero() || at.Holds != nil || at.Ahead > 0 || job.NextAttemptAt.After(now)
		require.False(t, job.Status == notifyqtype.StatusPending && held && causes[0].Code == notifyqtype.CauseNext)
	}
	for _, code := range []notifyqtype.CauseCode{
		notifyqtype.CauseDelivering, notifyqtype.CauseWorkerGone, notifyqtype.CauseExpired, notifyqtype.CauseChannelPaused, notifyqtype.CauseNoWorker, notifyqtype.CauseProviderLeftAlone, notifyqtype.CauseRateLimited, notifyqtype.CauseRetry,
		notifyqtype.CauseNotDue, notifyqtype.CauseBehind, notifyqtype.CauseNext,
	} {
		require.True(t, seen[code], "%s never came up", code)
	}
}

// Workers do not claim expired jobs, so no cause may promise an attempt after the expiry.
func TestCauseReportsExpiryBeforeNextAttempt(t *testing.T) {
	t.Parallel()
	job := store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, Channel: "SMS", NextAttemptAt: now.Add(time.Hour), ExpiresAt: now.Add(time.Minute), AttemptCount: 1, MaxAttempts: 3}}
	at := store.Situation{Now: now, Workers: []store.KnownWorker{{WorkerRow: store.WorkerRow{Channels: []string{"SMS"}}, Alive: true}}}
	for _, turn := range []time.Time{{}, job.NextAttemptAt} {
		at.SlotAt = turn
		causes := explainJob(job, at)
		require.Len(t, causes, 1)
		require.Equal(t, job.ExpiresAt, causes[0].Until)
		require.Contains(t, causes[0].Text, "expires before that, at 2026-12-20 03:15:00 UTC.")
	}
	job.ExpiresAt = now.Add(2 * time.Hour)
	require.Equal(t, job.NextAttemptAt, explainJob(job, at)[0].Until)
}

func TestCauseReportsFailureAfterRedrive(t *testing.T) {
	t.Parallel()
	job := store.Job{FinishedAt: now, Job: notifyqtype.Job{Status: notifyqtype.StatusDeadLettered, AttemptCount: 2, RedriveCount: 1, LastRedrivenAt: now.Add(-time.Minute)}}
	again := explainJob(job, store.Situation{Now: now})[0]
	require.Equal(t, "The job failed again after a redrive at 2026-12-20 03:13:00 UTC. The job was dead-lettered at 2026-12-20 03:14:00 UTC after 2 attempts.", again.Text)
	job.RedriveCount = 0
	first := explainJob(job, store.Situation{Now: now})[0]
	require.Equal(t, "The job was dead-lettered at 2026-12-20 03:14:00 UTC after 2 attempts.", first.Text)
	require.NotEqual(t, first.Do, again.Do)

	job = store.Job{FinishedAt: now, Job: notifyqtype.Job{Status: notifyqtype.StatusFailed, RedriveCount: 2, LastRedrivenAt: now.Add(-time.Minute)}}
	require.Contains(t, explainJob(job, store.Situation{Now: now})[0].Text, "after a redrive at 2026-12-20 03:13:00 UTC. The provider permanently rejected")
	job.Reason, job.ExpiresAt = notifyqtype.ReasonExpired, now
	require.NotContains(t, explainJob(job, store.Situation{Now: now})[0].Text, "redrive", "nothing was tried")
}

func TestCauseOfDeferredEventPromisesNoTime(t *testing.T) {
	t.Parallel()
	event := &store.JobEvent{DeferredFor: "shop", Failures: 1, NextAttemptAt: now.Add(time.Hour)}
	c := explainJob(store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusSent}}, store.Situation{Now: now, Event: event})[1]
	require.Equal(t, notifyqtype.CauseEventWaiting, c.Code)
	require.Equal(t, "shop", c.By)
	require.Zero(t, c.Until)
}

func TestCausesAreOrderedByImportance(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*jobState)
		want   []notifyqtype.CauseCode
	}{
		"a paused channel keeps the position": {func(s *jobState) { s.PausedAt = now }, []notifyqtype.CauseCode{notifyqtype.CauseChannelPaused, notifyqtype.CauseBehind}},
		"a paused group has no position":      {func(s *jobState) { s.PausedAt, s.groupPausedAt = now, now }, []notifyqtype.CauseCode{notifyqtype.CauseGroupPaused, notifyqtype.CauseChannelPaused}},
		"a deferred group has no due time": {
			func(s *jobState) {
				s.groupPausedAt = now
				s.Job.WaitsFor = store.WaitsForGroup
				s.Job.NextAttemptAt = later
			},
			[]notifyqtype.CauseCode{notifyqtype.CauseGroupPaused},
		},
		"a cancellation replaces a pause": {func(s *jobState) { s.PausedAt, s.cancelRequested = now, true }, []notifyqtype.CauseCode{notifyqtype.CauseCancelling}},
		"a cancellation replaces the tenant's limits": {
			func(s *jobState) {
				s.limits.PausedAt = now
				s.delay.Quota = &tenant.Period{End: later}
				s.cancelRequested = true
			},
			[]notifyqtype.CauseCode{notifyqtype.CauseCancelling},
		},
		"an expired job waits for no quota": {
			func(s *jobState) { s.Job.ExpiresAt, s.delay.Quota = now, &tenant.Period{End: later} }, []notifyqtype.CauseCode{notifyqtype.CauseExpired},
		},
		"expiry precedes the tenant's pause": {
			func(s *jobState) {
				s.Job.ExpiresAt = now
				s.limits.PausedAt = now
				s.PausedAt = now
			},
			[]notifyqtype.CauseCode{notifyqtype.CauseExpired, notifyqtype.CauseTenantPaused, notifyqtype.CauseChannelPaused},
		},
		"a paused tenant's rate is irrelevant": {func(s *jobState) { s.limits.PausedAt, s.delay.RateUntil = now, later }, []notifyqtype.CauseCode{notifyqtype.CauseTenantPaused}},
		"the quota resets before the job is due": {
			func(s *jobState) { s.Job.NextAttemptAt, s.delay.Quota = later, &tenant.Period{End: later} },
			[]notifyqtype.CauseCode{notifyqtype.CauseNotDue},
		},
	} {
		s := dueJob()
		s.Ahead = 1
		c.change(s)
		var got []notifyqtype.CauseCode
		for _, cause := range s.explain() {
			got = append(got, cause.Code)
		}
		require.Equal(t, c.want, got, name)
	}
}
