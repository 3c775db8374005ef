//go:build !race

package engine

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

var (
	simSent    = Result{Class: ClassSent}
	simError   = Result{Class: ClassTransient, Error: "503"}
	simAccount = Result{Class: ClassMisconfigured, Error: "402", NotAccepted: true}
	simHang    = Result{Class: ClassTimeout, Error: "timeout", Unanswered: true}
)

var (
	simRefused  = Result{Class: ClassUnavailable, Error: "refused", NotAccepted: true}
	simLogin    = Result{Class: ClassMisconfigured, Error: "401", Scope: store.ScopeProvider, NotAccepted: true}
	simQuota    = Result{Class: ClassTransient, Error: "429", Scope: store.ScopeProvider, Throttled: true, RetryAfter: time.Minute, NotAccepted: true}
	simDeferred = Result{Class: ClassTransient, Error: "451", NotAccepted: true}
	simUnclear  = Result{Class: ClassAmbiguous, Error: "500"}
)

func anyJob(*simJob) bool { return true }

func isHealthy(j *simJob) bool { return !j.broken }

// simulate runs a test on a fleet whose calls take 100 ms, unless they time out.
func simulate(t *testing.T, workers int, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	simulateAt(t, 0, workers, respond, test)
}

// simulateAt is simulate with a configured rate.
func simulateAt(t *testing.T, rate float64, workers int, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s *simFleet
		s = newSimFleet(t, 1, simConfig{workers: workers, rate: rate, concurrency: 10, channels: []string{"EMAIL"}}, func(_ int, j *simJob) (Result, time.Duration) {
			r := respond(s, j)
			if r.Unanswered {
				return r, simTimeout
			}
			return r, 100 * time.Millisecond
		})
		test(t, s)
	})
}

// simulateWith is like simulate, and fails if two providers may have accepted one job.
func simulateWith(t *testing.T, cfg simConfig, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	t.Parallel()
	cfg.concurrency, cfg.channels = 10, []string{"EMAIL"}
	synctest.Test(t, func(t *testing.T) {
		var s *simFleet
		acceptedBy := make(map[*simJob]string)
		s = newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) {
			if earlier, ok := acceptedBy[j]; ok {
				require.Equal(t, earlier, j.provider)
			}
			r := respond(s, j)
			if !r.NotAccepted {
				acceptedBy[j] = j.provider
			}
			if r.Unanswered {
				return r, simTimeout
			}
			return r, 100 * time.Millisecond
		})
		test(t, s)
	})
}

func named(names ...string) (all []ProviderConfig) {
	for _, name := range names {
		all = append(all, ProviderConfig{Name: name, Timeout: simTimeout, Concurrency: 10})
	}
	return all
}

func failsUntil(end time.Duration, r Result) func(*simFleet, *simJob) Result {
	return func(s *simFleet, _ *simJob) Result {
		if s.now() > time.Second && s.now() < end {
			return r
		}
		return simSent
	}
}

// downUntil fails the calls of each named provider from the first second until the given time.
func downUntil(ends map[string]time.Duration, r Result) func(*simFleet, *simJob) Result {
	return func(s *simFleet, j *simJob) Result { return failsUntil(ends[j.provider], r)(s, j) }
}

// brokenJobsGet fails the given share of the calls for broken jobs.
func brokenJobsGet(r Result, share float64) func(*simFleet, *simJob) Result {
	return func(s *simFleet, j *simJob) Result {
		if j.broken && s.random.Float64() < share {
			return r
		}
		return simSent
	}
}

// mails schedules n mails that are spread over some domains.
func (s *simFleet) mails(at time.Duration, n, domains int) []*simJob {
	jobs := make([]*simJob, n)
	for i := range jobs {
		jobs[i] = s.newJob("EMAIL", "", fmt.Sprintf("u%d@d%d", len(s.all), i%domains), normal)
	}
	s.schedule(at, jobs...)
	return jobs
}

// broken schedules n failing mails to domains of their own.
func (s *simFleet) broken(n, domains int, priority int16) []*simJob {
	jobs := s.mails(0, n, domains)
	for _, j := range jobs {
		j.broken = true
		j.Priority = priority
		j.Recipient += ".bad"
	}
	return jobs
}

// trickle schedules single healthy mails.
func (s *simFleet) trickle(from, to, every time.Duration, priority int16) (jobs []*simJob) {
	for at := from; at < to; at += every {
		j := s.mails(at, 1, 1)[0]
		j.Priority, jobs = priority, append(jobs, j)
	}
	return jobs
}

func longestWait(jobs []*simJob) (longest time.Duration) {
	for _, j := range jobs {
		longest = max(longest, j.waited())
	}
	return longest
}

// late counts the jobs that were not sent within d of being due.
func late(jobs []*simJob, d time.Duration) int {
	return len(slices.DeleteFunc(slices.Clone(jobs), func(j *simJob) bool { return !j.sent.IsZero() && j.sent.Sub(j.due) <= d }))
}

func (s *simFleet) requireAllSent() {
	s.t.Helper()
	for i, j := range s.all {
		require.False(s.t, j.sent.IsZero(), "job %d after %d calls: %s", i, j.calls, j.ended)
	}
}
