//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (s *system) post(t *testing.T, key string) (status int, answer []byte, err error) {
	t.Helper()
	body := fmt.Sprintf(`{"idempotencyKey":%q,"recipient":"once@example.test","channel":"EMAIL","payload":{}}`, key)
	return s.callers.ask(t.Context(), http.MethodPost, "/notifications", body)
}

func (s *system) jobs(t *testing.T) (n int) {
	t.Helper()
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `select count(*) from notifyq.notifications`).Scan(&n))
	return n
}

// If the API crashes before the commit, there is no job and no 201, and a retry with the same key creates exactly one job.
func TestSystemAPIThatDiesBeforeItsCommitLeavesNoJob(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience})
	undo := s.api.link.Stall() // the statement is sent but never arrives
	answered := make(chan error, 1)
	go func() {
		_, _, err := s.post(t, "once")
		answered <- err
	}()
	until(t, "the statement is on its way", func() bool { return s.api.link.Stats().Stalled > 0 })
	require.NoError(t, s.api.life.Load().cmd.Process.Kill())
	require.Error(t, <-answered, "no 201")
	s.api.link.Cut()
	undo()
	require.Zero(t, s.jobs(t))
	require.NoError(t, s.api.start(t.Context()))
	status, _, err := s.post(t, "once")
	require.NoError(t, err)
	require.Equal(t, http.StatusCreated, status)
	require.Equal(t, 1, s.jobs(t))
	requireKept(t, s)
}

// The job is stored, but the commit's response is lost. The caller gets no permanent error, and a retry returns the same job.
func TestSystemLostCommitResponseCreatesNoSecondJob(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience})
	s.api.link.DropCommits(1, "once")
	until(t, "the answer of a commit is lost", func() bool {
		status, answer, err := s.post(t, "once")
		require.NoError(t, err)
		require.Contains(t, []int{http.StatusCreated, http.StatusOK, http.StatusServiceUnavailable}, status, "%s", answer)
		return s.api.link.Stats().DroppedCommits == 1
	})
	require.Equal(t, 1, s.jobs(t), "it happened")
	status, answer, err := s.post(t, "once")
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, status, "%s", answer)
	require.Equal(t, 1, s.jobs(t))
	requireKept(t, s)
	require.Len(t, s.gateway.calls[idIn(answer)], 1)
}

// The first request after idle connections were cut succeeds. A connection that was used within the last second is assumed to be
// alive; a request that finds it dead gets a retryable error.
func TestSystemFirstRequestAfterTheConnectionsWereCutIsServed(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience})
	for range 3 {
		status, answer, err := s.post(t, "once")
		require.NoError(t, err)
		require.Less(t, status, 300, "%s", answer)
		until(t, "the API has connections", func() bool { return s.api.link.Stats().Conns > 0 })
		s.api.link.Cut() // probes and metrics soon open new ones
		pause(t.Context(), 1100*time.Millisecond)
	}
}

// A worker that is frozen for longer than its leases loses its jobs to another. When it resumes, it does not overwrite the
// other's results, and it processes jobs again.
func TestSystemFrozenWorkerLosesItsJobsAndWorksAgain(t *testing.T) {
	begin(t)
	s := assembled(t, config{Workers: 2, Settle: patience})
	onlyWorkers(t, s)
	victim, heir := s.workers[0], s.workers[1]
	heir.environ = append(heir.environ, fmt.Sprintf("JOB_VISIBILITY_TIMEOUT_SECONDS=%d", int(longLease.Seconds())))
	require.NoError(t, heir.restart(t.Context(), 0))

	undoHeir := s.suspend(t, heir)
	undoHang := s.gateway.hangAll()
	ids := s.schedule(t, "frozen", 20)
	until(t, "the victim delivers", func() bool { return s.called(ids, 1) })
	undoVictim := s.suspend(t, victim)
	undoHang()
	undoHeir()
	until(t, "the other one delivers", func() bool { return s.called(ids, 2) })
	undoVictim()
	requireKept(t, s)

	defer s.suspend(t, heir)()
	until(t, "the victim works again", func() bool { return s.called(s.schedule(t, "after", 1), 1) })
	until(t, "it has tried to record its results", func() bool {
		return victim.holds(t, "running")+victim.holds(t, "unrecorded") == 0
	})
	var attempts int
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `
		select count(*) from notifyq.notification_outcomes where status = 2 and attempt_count = 2 and id = any($1)`, ids).Scan(&attempts))
	require.Equal(t, len(ids), attempts, "the result of the other one stands")
}

// Ten workers in a row are killed while they hold jobs. None of their claims keeps counting against a limit.
func TestSystemJobsOfManyDeadWorkersAreAllFreed(t *testing.T) {
	begin(t)
	s := assembled(t, config{Workers: 1, Settle: patience})
	onlyWorkers(t, s)
	for range 10 {
		undo := s.gateway.hangAll()
		before := s.gateway.count()
		s.schedule(t, "slot"+time.Now().Format("150405.000000"), 5)
		until(t, "the worker delivers", func() bool { return s.gateway.count() > before })
		require.NoError(t, s.workers[0].kill(t.Context(), 0))
		undo()
	}
	requireKept(t, s)
	var sent int
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `select count(*) from notifyq.notification_outcomes where status = 2`).Scan(&sent))
	require.Equal(t, 50, sent)
}

// A later release adds columns and an index and raises the schema version while this one runs, which is supported. Running
// processes continue, and new ones start and log that the schema is ahead.
func TestSystemProcessesOutliveALaterMigration(t *testing.T) {
	begin(t)
	s := assembled(t, config{Jobs: 3000, For: 6 * time.Second, Settle: 3 * time.Minute})
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.callers.work(t.Context())
	}()
	until(t, "work is under way", func() bool { return s.gateway.count() > 100 })
	for _, table := range []string{"notifications", "notification_queue", "notification_outcomes", "outbox_events", "rate_limit_reservations"} {
		require.NoError(t, s.server.insist(t.Context(), `alter table notifyq.`+table+` add column if not exists later text default 'later'`))
	}
	require.NoError(t, s.server.insist(t.Context(), `create index concurrently if not exists later on notifyq.notification_queue (later)`))
	require.NoError(t, s.server.insist(t.Context(), `update notifyq.schema_version set version = 9999`))
	worker := s.workers[0]
	require.NoError(t, worker.restart(t.Context(), 0))
	require.NoError(t, s.api.restart(t.Context(), 0))
	until(t, "the worker says so", func() bool { return worker.journal.count("schema.ahead") > 0 })
	<-done
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.stopAll()
	r := &report{}
	require.NoError(t, s.account(t.Context(), r))
	require.Empty(t, r.Violations)
}

// On a volume that is really full, delivery results stay in memory and are written once there is space again. Requests get 503.
func TestSystemFullVolumeLosesNothing(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience})
	onlyWorkers(t, s)
	volume := newVolume(t, s)
	exec := func(sql string) {
		t.Helper()
		_, err := s.server.admin.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	exec(`create tablespace small location '` + volume.folder + `'`)
	exec(`alter table notifyq.notification_outcomes set tablespace small`)
	exec(`alter index notifyq.notification_outcomes_pkey set tablespace small`)
	exec(`alter table notifyq.notifications set tablespace small`)

	ids := s.schedule(t, "room", 50)
	require.True(t, s.settle(t.Context()))
	undo := s.gateway.hangAll()
	full := s.schedule(t, "full", 20)
	until(t, "they are delivered", func() bool { return s.called(full, 1) })
	volume.fill(t)
	s.exhaust(t)
	undo()
	requests := 0
	until(t, "requests are told to come back", func() bool {
		requests++ // a new key each time, since some may still fit
		status, answer, err := s.post(t, strconv.Itoa(requests))
		require.NoError(t, err)
		require.Contains(t, []int{http.StatusOK, http.StatusCreated, http.StatusServiceUnavailable}, status, "%s", answer)
		return status == http.StatusServiceUnavailable
	})
	volume.empty(t)
	until(t, "requests are taken again", func() bool {
		status, _, err := s.post(t, "once")
		return err == nil && status < 300
	})
	requireKept(t, s)
	var sent int
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `
		select count(*) from notifyq.notification_outcomes where status = 2 and id = any($1)`, append(ids, full...)).Scan(&sent))
	require.Equal(t, len(ids)+len(full), sent)
}

// exhaust uses up the free space in the pages that the tables have already allocated.
func (s *system) exhaust(t *testing.T) {
	t.Helper()
	for range 10_000 {
		_, err := s.server.admin.Exec(context.WithoutCancel(t.Context()), `
			insert into notifyq.notifications (id, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
			                                   priority, scheduled_at, max_attempts)
			select gen_random_uuid(), gen_random_uuid()::text, '', 'r', 'r', 'EMAIL', '{}', 2, now(), 4
			returning 1/(priority - 2)`)
		if isDiskFull(err) {
			return
		}
	}
	t.Fatal("the volume does not fill up")
}
