//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// schedule schedules n jobs that are due now, and returns their IDs.
func (s *system) schedule(t *testing.T, prefix string, n int) []uuid.UUID {
	t.Helper()
	ids := make([]uuid.UUID, n)
	for i := range ids {
		body := fmt.Sprintf(`{"idempotencyKey":"%s-%d","recipient":"%[1]s-%[2]d@example.test","channel":"EMAIL","payload":{},"maxAttempts":100}`, prefix, i)
		until(t, "the API schedules", func() bool {
			status, answer, err := s.callers.ask(t.Context(), http.MethodPost, "/notifications", body)
			ids[i] = idIn(answer)
			return err == nil && status < 300 && ids[i] != uuid.Nil
		})
	}
	return ids
}

// called reports whether the provider received at least the given number of calls for each job.
func (s *system) called(ids []uuid.UUID, times int) bool {
	s.gateway.mu.Lock()
	defer s.gateway.mu.Unlock()
	for _, id := range ids {
		if len(s.gateway.calls[id]) < times {
			return false
		}
	}
	return true
}

// longLease does not expire during a test. It also gives a worker's database calls their longest timeout.
const longLease = time.Hour

// expireLeases makes all current leases end after a delay, and returns that time.
func (s *system) expireLeases(t *testing.T, delay time.Duration) time.Time {
	t.Helper()

	var end time.Time
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `
		update notifyq.notification_queue set leased_until = now() + $1::interval where status = 1
		returning leased_until`, delay).Scan(&end))
	return end
}

// onlyWorkers stops the library worker.
func onlyWorkers(t *testing.T, s *system) {
	t.Helper()
	s.rogue.quit()
	require.Empty(t, s.rogue.problems)
}

// hangAll blocks every call until its caller gives up or undo is called.
func (g *gateway) hangAll() (undo func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hang = make(chan struct{})
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		close(g.hang)
		g.hang = nil
	}
}

// suspend freezes a process until the returned function is called. It waits for running statements to finish, because a claim
// that is still blocked would take jobs for the frozen process.
func (s *system) suspend(t *testing.T, p *process) (resume func()) {
	t.Helper()
	l := p.life.Load()
	require.NoError(t, l.cmd.Process.Signal(syscall.SIGSTOP))
	until(t, "it has stopped", func() bool { return isStopped(l.cmd.Process.Pid) })
	until(t, "nobody asks the database for anything", func() bool {
		var active int
		err := s.server.admin.QueryRow(t.Context(), `select count(*) from pg_stat_activity where usename = $1 and state = 'active'`, role).Scan(&active)
		return err == nil && active == 0
	})
	return func() { require.NoError(t, l.cmd.Process.Signal(syscall.SIGCONT)) }
}

// isStopped reports whether all threads have stopped. On a busy machine, some keep running until the signaled
// thread is scheduled.
func isStopped(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	return len(threads) > 0 && !slices.ContainsFunc(threads, func(path string) bool {
		text, err := os.ReadFile(path)
		return err == nil && !bytes.Contains(text, []byte(") T "))
	})
}

// requireKept fails the test if an event check or an invariant is violated. It skips the checks of requests, because the callers
// do not track jobs that a test schedules directly.
func requireKept(t *testing.T, s *system) {
	t.Helper()
	r := &report{}
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	require.NoError(t, s.accountForEvents(t.Context(), r))
	require.NoError(t, s.accountForInvariants(t.Context(), r))
	require.Empty(t, r.Violations)
}

// A dead worker's jobs are recovered once, not before their lease expires, and ahead of a job that is due soon after.
func TestSystemKilledWorkersJobsRunWhenTheLeaseExpires(t *testing.T) {
	begin(t)
	s := assembled(t, config{Workers: 2, Settle: patience, Lease: longLease})
	onlyWorkers(t, s)
	victim, heir := s.workers[0], s.workers[1]
	goOn := s.suspend(t, heir) // so that the victim claims all jobs
	undo := s.gateway.hangAll()
	ids := s.schedule(t, "killed", 20)
	until(t, "the victim delivers", func() bool { return s.called(ids, 1) })
	require.NoError(t, victim.life.Load().cmd.Process.Kill())
	leased := s.expireLeases(t, lease/2)
	var later uuid.UUID
	require.NoError(t, s.server.admin.QueryRow(t.Context(),
		`select id from notifyq.schedule('later', 'later@example.test', 'EMAIL', '{}', delay => $1)`, 2*lease).Scan(&later))
	undo()
	goOn()
	until(t, "they run again", func() bool { return s.called(ids, 2) })

	// Recovery records when it reclaimed each job.
	var recovered int
	var last time.Time
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `
		select count(*), max(ended_at) from notifyq.notification_attempts where class = 'lease_expired' and id = any($1)`, ids).
		Scan(&recovered, &last))
	require.Equal(t, len(ids), recovered)
	require.False(t, last.Before(leased), "recovered at %v, leased until %v", last, leased)
	until(t, "the later job runs", func() bool { return s.called([]uuid.UUID{later}, 1) })
	laterCall, _ := s.gateway.lastOf(later)
	for _, id := range ids {
		again, _ := s.gateway.lastOf(id)
		require.Less(t, again.at, laterCall.at, "recovered jobs run before the later job")
	}
	require.NoError(t, victim.start(t.Context()))
	requireKept(t, s)
}

// holds returns the number of jobs in a state, according to the worker's metrics.
func (p *process) holds(t *testing.T, state string) int {
	t.Helper()
	text, err := metricsOf(t.Context(), p)
	require.NoError(t, err)
	n, err := figure(text, `notifyq_worker_jobs{state="`+state+`"}`)
	require.NoError(t, err)
	return n
}

// A kill causes a repeated call only in this window: the worker has the provider's responses, but its write
// of the outcomes never reaches the database.
func TestSystemUnrecordedDeliveryRepeatsWithTheSameKey(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience, Lease: longLease})
	onlyWorkers(t, s)
	worker := s.workers[0]
	undoHang := s.gateway.hangAll()
	ids := s.schedule(t, "between", 5)
	until(t, "the worker delivers", func() bool { return s.called(ids, 1) })
	undoDark := worker.link.Stall()
	undoHang()
	until(t, "it has the answers", func() bool { return worker.holds(t, "unrecorded") == len(ids) })
	require.NoError(t, worker.life.Load().cmd.Process.Kill())
	s.history.forget(worker.name)
	worker.link.Cut()
	undoDark()
	s.expireLeases(t, 0)
	require.NoError(t, worker.start(t.Context()))
	until(t, "they run again", func() bool { return s.called(ids, 2) })
	requireKept(t, s)
	attempts, err := s.failedAttempts(t.Context())
	require.NoError(t, err)
	for _, id := range ids {
		calls := s.gateway.calls[id]
		require.Equal(t, []ending{accepted, recognized}, []ending{calls[0].ending, calls[1].ending})
		require.Equal(t, "its process died", s.unrecorded(id, calls[0], attempts))
	}
}

// Two workers have far more jobs than they can deliver within a lease, 100 ms of added database latency, and a fifth of the CPU
// time. Both are alive, so neither may lose a lease.
func TestSystemSlowWorkersKeepTheirLeases(t *testing.T) {
	level.Slow(t)
	begin(t)
	s := assembled(t, config{Workers: 2, Settle: 2 * patience})
	onlyWorkers(t, s)
	for _, p := range s.workers {
		p.environ = append(p.environ, "WORKER_CONCURRENCY=2")
		require.NoError(t, p.restart(t.Context(), 0))
		defer p.link.Delay(50 * time.Millisecond)()
		signalAll([]int{p.life.Load().cmd.Process.Pid}, syscall.SIGSTOP)
	}

	// The workers are stopped until all jobs exist, so the last job waits for all of the calls: 12.5 seconds.
	defer s.gateway.temper.take(slow)()
	ids := s.schedule(t, "slow", 100)

	ctx, cancel := context.WithCancel(t.Context())
	var starving sync.WaitGroup
	defer starving.Wait()
	defer cancel()
	for _, p := range s.workers {
		starving.Go(func() { p.starve(ctx) })
	}

	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	var longest time.Duration
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `
		select max(o.finished_at - n.created_at) from notifyq.notification_outcomes o join notifyq.notifications n on n.id = o.id`).Scan(&longest))
	require.Greater(t, longest, 2*lease, "some had to wait for long")
	attempts, err := s.failedAttempts(t.Context())
	require.NoError(t, err)
	for _, id := range ids {
		for _, a := range attempts[id] {
			require.NotEqual(t, "lease_expired", a.Class)
		}
	}
	requireKept(t, s)
}

// A worker eventually starts, however high the database latency is.
func TestSystemWorkerStartsWithHighDatabaseLatency(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience})
	worker := s.workers[0]
	until(t, "it has started once", func() bool { return worker.journal.count("worker.started") == 1 })
	defer worker.link.Delay(300 * time.Millisecond)() // each way
	require.NoError(t, worker.restart(t.Context(), 0))
	until(t, "it has started again", func() bool { return worker.journal.count("worker.started") == 2 })
}

// starve lets a process run for only a fifth of the time.
func (p *process) starve(ctx context.Context) {
	for pid := []int{p.life.Load().cmd.Process.Pid}; ctx.Err() == nil; time.Sleep(slowRun) {
		signalAll(pid, syscall.SIGSTOP)
		time.Sleep(slowStop)
		signalAll(pid, syscall.SIGCONT)
	}
}

// After a clean shutdown and after a crash of PostgreSQL, the same processes resume delivering.
func TestSystemDeliveriesResumeAfterTheDatabaseRestarts(t *testing.T) {
	begin(t)
	s := assembled(t, config{Workers: 2, Settle: patience})
	onlyWorkers(t, s)
	until(t, "deliveries", func() bool { return s.called(s.schedule(t, "before", 1), 1) })
	lives := map[*process]*life{}
	for _, p := range s.processes() {
		lives[p] = p.life.Load()
	}
	for name, end := range map[string]func() error{"fast": s.server.db.Shutdown, "immediate": s.server.db.Crash} {
		for round := range 2 {
			require.NoError(t, end())
			pause(t.Context(), time.Duration(round)*3*time.Second) // long enough for the loops to back off
			require.NoError(t, s.server.db.Start(t.Context()))
			ids := s.schedule(t, fmt.Sprintf("%s-%d", name, round), 5)
			until(t, "deliveries after a restart", func() bool { return s.called(ids, 1) })
		}
	}
	for _, p := range s.processes() {
		require.Same(t, lives[p], p.life.Load())
		select {
		case <-lives[p].exited:
			require.Fail(t, p.name+" has ended")
		default:
		}
	}
	require.NoError(t, s.server.up(t.Context()))
	requireKept(t, s)
}

// lastOf returns the last call for a key.
func (g *gateway) lastOf(key uuid.UUID) (last call, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	calls := g.calls[key]
	if len(calls) == 0 {
		return call{}, false
	}
	return calls[len(calls)-1], true
}
