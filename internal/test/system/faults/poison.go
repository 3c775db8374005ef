//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
)

const poisonHelp = "compare throughput with and without this many jobs that the provider always rejects with 403.\n" +
	"The defaults become -jobs 20000 -for 20s"

const (
	poisonJobs = 20_000
	poisonFor  = 20 * time.Second // jobs arrive faster than they can be delivered
	// Provider latency makes throughput depend on the workers' concurrency instead of the machine's speed.
	usualAnswer = 50 * time.Millisecond
	busyAnswer  = 300 * time.Millisecond
)

// rate is the delivery throughput of a run's healthy jobs.
type rate struct {
	PerSecond float64
	Poisoned  int           // number of poisoned jobs
	Calls     int           // provider calls for them
	Longest   time.Duration // longest time from a poisoned job's first call to its last
}

// runPoisoned performs a run with poisoned jobs between two runs without, to cancel out drift in the machine's speed.
func runPoisoned(ctx context.Context, c config, poisoned int) error {
	healthy := c.Jobs
	var rates []*rate
	broken := false
	for _, n := range []int{0, poisoned, 0} {
		c.Jobs = healthy + n
		c.Poison = 0
		c.Takes = busyAnswer
		if n > 0 {
			c.Poison = c.Jobs / n
		}

		fmt.Fprintf(c.Out, "%d of %d notifications are poisoned\n", n, c.Jobs)
		r, err := run(ctx, c)
		if err != nil {
			return fmt.Errorf("seed %d: %w", c.Seed, err)
		}

		if len(r.Violations) > 0 {
			broken = true
			fmt.Fprint(c.Out, r)
		}

		rates = append(rates, r.Rate)
	}

	with := rates[1]
	without := (rates[0].PerSecond + rates[2].PerSecond) / 2
	fmt.Fprintf(c.Out, "healthy jobs per second: %.0f with %d poisoned jobs, %.0f and %.0f without: %.1f %%\n",
		with.PerSecond, with.Poisoned, rates[0].PerSecond, rates[2].PerSecond, 100*with.PerSecond/without)
	fmt.Fprintf(c.Out, "poisoned jobs took %d calls in total and at most %.0f s each\n", with.Calls, with.Longest.Seconds())

	if broken {
		return errViolated
	}
	return nil
}

// trickle schedules healthy jobs until the poisoned ones have finished. Without other successes, a worker cannot attribute the
// rejections to the job instead of the account.
func (s *system) trickle(ctx context.Context) {
	const left = `
		select exists (select from notifyq.notification_queue q join notifyq.notifications n on n.id = q.id
		                where substr(n.idempotency_key, 6)::int < $1 and substr(n.idempotency_key, 6)::int % $2 = $2 - 1)`

	some := true
	for deadline := time.Now().Add(s.cfg.Settle); some && ctx.Err() == nil && time.Now().Before(deadline); {
		for range 10 {
			s.callers.oneMore(ctx)
			pause(ctx, 50*time.Millisecond)
		}

		if err := s.server.admin.QueryRow(ctx, left, s.cfg.Jobs, s.cfg.Poison).Scan(&some); err != nil {
			s.problem("count poisoned jobs: %v", err)
			return
		}
	}
}

// accountForPoison measures the throughput of healthy jobs. It excludes the last tenth, which may not keep all workers busy.
func (s *system) accountForPoison(r *report, jobs map[uuid.UUID]entry) {
	s.checkSent(r, jobs)
	r.Rate = &rate{}
	var accepted []time.Time
	for id, calls := range s.gateway.calls {
		if s.gateway.isPoisoned(id) {
			r.Rate.Poisoned++
			r.Rate.Calls += len(calls)
			r.Rate.Longest = max(r.Rate.Longest, calls[len(calls)-1].time().Sub(calls[0].time()))
		} else if s.gateway.wish(id) < uint64(s.cfg.Jobs) {
			accepted = append(accepted, calls[len(calls)-1].time())
		}
	}

	slices.SortFunc(accepted, time.Time.Compare)
	first := len(accepted) / 20
	last := len(accepted) * 9 / 10
	r.Rate.PerSecond = float64(last-first) / accepted[last].Sub(accepted[first]).Seconds()
}
