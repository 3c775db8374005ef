package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

const (
	riverReplicas = "river replicas"
	quietChannel  = notifyq.ChannelPush
	rawClaims     = "claims/job"
	extraClaims   = "extra claims/job" // beyond idle polling
	cpuPerJob     = "CPU ms/job"
)

// replicaCosts returns the measurements of workers in separate processes.
func replicaCosts(o options) []measurement {
	with := func(name string, replicas int, edits ...func(*task)) contender {
		t := task{
			Do:        "notifyq replicas",
			Replicas:  o.n(replicas, min(replicas, 2)),
			Apart:     true,
			Untuned:   true,
			PerSecond: 20,
			Idle:      o.lasting(2*time.Second, 50*time.Millisecond),
			Lasting:   o.lasting(5*time.Second, 250*time.Millisecond),
		}
		for _, edit := range edits {
			edit(&t)
		}
		return contender{name, t}
	}

	inRiver := func(t *task) { t.Do = riverReplicas }
	embedded := func(t *task) { t.Apart = false }
	halfRate := func(t *task) { t.PerSecond = 10 }
	cases := []contender{
		with("2 jobs a second", 30, func(t *task) {
			t.PerSecond = 2
			t.Idle *= 5 // polls far outnumber the jobs, so their rate must be precise
			t.Lasting *= 3
		}),
		with("200 jobs a second", 4, func(t *task) { t.PerSecond = 200 }),
		with("30 embedded", 30, embedded),
		with("slow provider", 30, func(t *task) { t.CallTime = o.lasting(2*time.Second, 100*time.Millisecond) }),
		with("quiet channel", 30, func(t *task) { t.Quiet = true }),
		with("send rate", 30, func(t *task) { t.SendRate = 14 }),
		with("accounts", 30, func(t *task) {
			t.Tenants = 10
			t.Accounts = 10
		}),
		with("burst", 30, func(t *task) {
			t.Jobs = o.n(10_000, 100)
			t.CallTime = 20 * time.Millisecond
		}),
		with("10 relays", 10, func(t *task) { t.Relays = true }),
	}
	if canFreeze {
		cases = append(cases, with("frozen", 2, func(t *task) { t.Freezes = o.n(8, 1) }))
	}

	return []measurement{
		{
			name:   "replicas",
			what:   "an embedded worker at 10 jobs/s, and worker processes at 20 jobs/s",
			figure: cpuPerJob,
			least:  true,
			contenders: []contender{
				with("1 embedded", 1, embedded, halfRate),
				with("river, 1 embedded", 1, embedded, halfRate, inRiver),
				with("1 worker", 1),
				with("river, 1 worker", 1, inRiver),
				with("8 workers", 8),
				with("30 workers", 30),
				with("river, 30 workers", 30, inRiver),
			},
			targets: []target{
				{figure: rawClaims, atMost: 1.2},
				{to: "river, 1 embedded", atMost: 1.6},
				{of: "30 workers", figure: extraClaims, atMost: 2},
			},
		},
		{
			name:       "replicas-cases",
			what:       "worker processes with other loads and settings",
			figure:     rawClaims,
			least:      true,
			contenders: cases,
		},
	}
}

// isQuiet reports whether the i-th job belongs to the quiet channel.
func (t task) isQuiet(i int) bool { return t.Quiet && i%5 == 0 }

func measureReplicas(ctx context.Context, t task) (figures, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	pool, err := migratedPool(ctx, t)
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	ctx, fail := context.WithCancelCause(ctx)
	f := &fleet{
		task:    t,
		meter:   &meter{pool: pool},
		random:  rand.New(rand.NewPCG(1, 2)),
		fail:    fail,
		replies: make(chan report, t.Replicas+1),
		commits: make(map[int]time.Time),
		calls:   make(map[int]time.Time),
	}
	defer f.running.Wait()
	defer fail(nil)

	out, err := f.measure(ctx)
	return out, errors.Join(context.Cause(ctx), err)
}

func migratedPool(ctx context.Context, t task) (*pgxpool.Pool, error) {
	if t.Do == riverReplicas {
		pool, _, err := openRiver(ctx, t, &messenger{})
		return pool, err
	}

	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	return q.pool, nil
}

// aftermath is the time allowed for the claims and outcomes that follow a call.
const aftermath = 200 * time.Millisecond

func (f *fleet) measure(ctx context.Context) (figures, error) {
	t := f.task
	if err := f.start(ctx); err != nil {
		return nil, err
	}

	// Idle polling is measured first, because workers may poll faster for a while after a job.
	letSettle(500 * time.Millisecond)
	idle, err := f.usageOf(ctx, func() error { return pause(ctx, t.Idle) })
	if err != nil {
		return nil, err
	}

	const warmUp = 20
	if _, err := f.traffic(ctx, warmUp, t.Lasting/5); err != nil {
		return nil, err
	}
	letSettle(aftermath)

	work := f.steady
	switch {
	case t.Jobs > 0:
		work = f.burst
	case t.Freezes > 0:
		work = f.freezes
	}

	var out figures
	used, err := f.usageOf(ctx, func() (err error) {
		out, err = work(ctx)
		letSettle(aftermath)
		return err
	})
	if err != nil {
		return nil, err
	}

	jobs := float64(f.nextJob() - warmUp)
	polls := float64(idle.claims) * used.took.Seconds() / idle.took.Seconds()
	out[rawClaims] = float64(used.claims) / jobs
	out[extraClaims] = (float64(used.claims) - polls) / jobs
	out["server CPU ms/job"] = milliseconds(used.server) / jobs
	out[cpuPerJob] = milliseconds(used.server+used.client) / jobs
	return out, nil
}

// traffic schedules n jobs at random times within a period, and waits for their calls. It returns the jobs' numbers.
func (f *fleet) traffic(ctx context.Context, n int, period time.Duration) ([]int, error) {
	offsets := make([]time.Duration, n)
	for i := range offsets {
		offsets[i] = time.Duration(f.random.Float64() * float64(period))
	}
	slices.Sort(offsets)

	var jobs []int
	began := time.Now()
	for _, offset := range offsets {
		if err := pause(ctx, offset-time.Since(began)); err != nil {
			return nil, err
		}
		if err := f.producer().Encode(request{Job: f.nextJob()}); err != nil {
			return nil, err
		}

		jobs = append(jobs, f.nextJob())
		f.jobs++
	}

	return jobs, f.awaitCalls(ctx, f.jobs)
}

func (f *fleet) steady(ctx context.Context) (figures, error) {
	t := f.task
	jobs, err := f.traffic(ctx, max(1, int(t.PerSecond*t.Lasting.Seconds())), t.Lasting)
	if err != nil {
		return nil, err
	}

	if t.Quiet {
		jobs = slices.DeleteFunc(jobs, func(i int) bool { return !t.isQuiet(i) })
	}
	return f.delays(jobs), nil
}

// burst measures from the start of scheduling until the last outcome is stored.
func (f *fleet) burst(ctx context.Context) (figures, error) {
	if _, err := f.traffic(ctx, 10, f.task.Lasting/10); err != nil {
		return nil, err
	}

	began := time.Now()
	if err := f.producer().Encode(request{Burst: true}); err != nil {
		return nil, err
	}
	if err := f.awaitCalls(ctx, f.task.Jobs+f.jobs); err != nil {
		return nil, err
	}
	if err := emptied(ctx, f.meter.pool, anyJobLeft, func() bool { return true }); err != nil {
		return nil, err
	}

	return figures{"finish ms": milliseconds(time.Since(began))}, nil
}

// freezes measures the delay of jobs that are scheduled while the worker that made the last call is frozen.
func (f *fleet) freezes(ctx context.Context) (figures, error) {
	var timed []int
	for range f.task.Freezes {
		if _, err := f.traffic(ctx, 6, 300*time.Millisecond); err != nil {
			return nil, err
		}
		if err := emptied(ctx, f.meter.pool, anyJobLeft, func() bool { return true }); err != nil {
			return nil, err
		}

		f.mu.Lock()
		worker := f.lastCaller
		f.mu.Unlock()

		thaw, err := freeze(worker)
		if err != nil {
			return nil, err
		}

		time.Sleep(20 * time.Millisecond) // a claim that the worker has already sent must not find the job
		jobs, err := f.traffic(ctx, 1, 50*time.Millisecond)
		if err := errors.Join(err, thaw()); err != nil {
			return nil, err
		}
		timed = append(timed, jobs...)
	}

	return f.delays(timed), nil
}

// delays returns the percentiles of the time from commit to call.
func (f *fleet) delays(jobs []int) figures {
	f.mu.Lock()
	defer f.mu.Unlock()

	var watch stopwatch
	for _, i := range jobs {
		watch.took = append(watch.took, f.calls[i].Sub(f.commits[i]))
	}
	return watch.figures()
}
