//go:build !race

package engine

import (
	"cmp"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// The simulator runs real engines (claimer, slots, breaker, rates and retry policy) from one goroutine on synctest's clock,
// so a seed always gives the same run. It replaces the database, the provider and the goroutines. It has no recipient
// limits, leases or crashes, and nothing for the race detector to find.

const (
	simTimeout   = 10 * time.Second
	simRoundTrip = 3 * time.Millisecond
	simSample    = 100 * time.Millisecond
)

// simConfig describes a fleet.
type simConfig struct {
	workers, concurrency int
	channels             []string
	rate                 float64 // of the first channel, for the fleet
	sharedRate           bool
	lowShare             float64
	route                *Route // of the first channel
	batching             Batching
	batchSize            int // 0: adaptive
}

// simProvider returns the result and duration of a call.
type simProvider func(worker int, j *simJob) (Result, time.Duration)

type simCall struct {
	job      *simJob
	at, took time.Duration
}

type simFleet struct {
	simConfig
	simQueue
	t        *testing.T
	random   *rand.Rand
	start    time.Time
	events   simEvents
	provider simProvider
	fleet    []*simWorker
	all      []*simJob
	watched  []*simJob // due and not yet called
	calls    []simCall

	lookupTime func(tenant string) time.Duration // nil: a round trip
}

type simWorker struct {
	*Engine
	roundAt  time.Time
	outcomes []outcome
	running  []*Job
	freedAt  map[string]time.Time // by channel
}

type simEvent struct {
	at time.Duration
	do func()
}

// simEvents is sorted latest first.
type simEvents []simEvent

func (s *simFleet) now() time.Duration { return time.Since(s.start) }

func (s *simFleet) after(d time.Duration, do func()) {
	at := s.now() + d
	i, _ := slices.BinarySearchFunc(s.events, at, func(e simEvent, at time.Duration) int { return cmp.Compare(at, e.at) })
	s.events = slices.Insert(s.events, i, simEvent{at, do})
}

// run stops at the given time, or earlier when every job has ended.
func (s *simFleet) run(until time.Duration) {
	for s.live > 0 && s.now() < until {
		e := s.events[len(s.events)-1]
		s.events = s.events[:len(s.events)-1]
		time.Sleep(e.at - s.now())
		e.do()
	}
}

// newSimFleet must be called inside a synctest bubble.
func newSimFleet(t *testing.T, seed uint64, cfg simConfig, provider simProvider) *simFleet {
	s := &simFleet{simConfig: cfg, t: t, random: rand.New(rand.NewPCG(seed, 1)), start: time.Now(), provider: provider}
	s.simQueue = simQueue{channels: make(map[string]*simChannel), jobs: make(map[uuid.UUID]*simJob)}
	var channels []ChannelConfig
	for _, name := range cfg.channels {
		s.simQueue.channels[name] = &simChannel{providers: make(map[string]*simShared)}
		channels = append(channels, ChannelConfig{Channel: name, Timeout: simTimeout, Concurrency: cfg.concurrency})
	}
	channels[0].RatePerSecond, channels[0].RateShared = cfg.rate, cfg.sharedRate
	if !cfg.sharedRate {
		channels[0].RatePerSecond /= float64(cfg.workers)
	}
	channels[0].Route, channels[0].Batching = cfg.route, cfg.batching
	batch := batchBounds{min: cfg.batchSize}
	if cfg.batchSize == 0 {
		batch = batchBounds{min: max(100, cfg.concurrency) + cfg.batching.Max*(cfg.concurrency+2), max: 10_000}
	}
	for i := range cfg.workers {
		w := &simWorker{freedAt: make(map[string]time.Time), Engine: New(Config{
			Logger: s.logger(), ID: strconv.Itoa(i), Channels: channels, Concurrency: cfg.concurrency,
			BatchSize: batch.min, MaxBatchSize: batch.max,
			LowShare: cfg.lowShare, HighSlot: true, PollInterval: time.Second, Lease: 5 * time.Minute,
			Decide: defaultRetryRules.Decide, CircuitChanged: func() {}, Random: s.random.Float64, Cooldown: breaker.DefaultCooldown,
		})}
		w.databaseCtx, w.claimer.queue = context.Background(), &s.simQueue
		w.launch, w.record = func(j *Job) { s.call(i, j) }, func(o outcome) { s.record(w, o) }
		w.startLookup = func(ctx context.Context, ch *channelState, entry *lookup) { s.lookUp(ctx, w, ch, entry) }
		s.fleet = append(s.fleet, w)
		s.poll(w)
	}
	return s
}

var simTrace = flag.Bool("sim.trace", false, "print the simulator's calls and the workers' logs")

func (s *simFleet) logger() *slog.Logger {
	if *simTrace {
		return slog.New(slog.NewTextHandler(s.t.Output(), nil))
	}
	return slog.New(slog.DiscardHandler)
}

func (s *simFleet) poll(w *simWorker) {
	w.jobs.requestClaim()
	s.dispatch(w)
	s.after(timing.Jitter(time.Second, s.random.Float64()), func() { s.poll(w) })
}

// dispatch schedules the claimer's next round and the starter's, if they have work.
func (s *simFleet) dispatch(w *simWorker) {
	if jobs := w.starter.dequeue(unlimited); len(jobs) > 0 {
		s.after(simRoundTrip, func() {
			w.starter.prepare(context.Background(), jobs)
			s.dispatch(w)
		})
	}
	select {
	case <-w.jobs.kick:
		s.round(w, time.Now().Add(timing.Jitter(simRoundTrip, s.random.Float64())))
	default:
	}
}

func (s *simFleet) round(w *simWorker, at time.Time) {
	if at.IsZero() || (!w.roundAt.IsZero() && !at.Before(w.roundAt)) {
		return
	}
	w.roundAt = at
	s.after(time.Until(at), func() {
		if w.roundAt.Equal(at) {
			w.roundAt = time.Time{}
			next := w.claimer.runRound(context.Background())
			w.claimer.checking.Wait()
			s.dispatch(w)
			s.round(w, next)
		}
	})
}

// lookUp calls Route.LookUp.
func (s *simFleet) lookUp(ctx context.Context, w *simWorker, ch *channelState, entry *lookup) {
	began := time.Now()
	took := simRoundTrip
	if s.lookupTime != nil {
		took = s.lookupTime(entry.tenant)
	}

	if took > quickLookup {
		s.after(quickLookup, func() {
			ch.lookups.quick--
			w.jobs.wakeClaimer()
			s.dispatch(w)
		})
	}

	s.after(min(took, lookupTimeout), func() {
		account, err := ch.Route.LookUp(ctx, entry.tenant)
		if took > lookupTimeout {
			err = context.DeadlineExceeded
		}
		if took <= quickLookup {
			ch.lookups.quick--
		}

		ch.lookups.finish(entry, account, err, began, time.Now())
		w.startRunners()
		w.jobs.wakeClaimer()
		s.dispatch(w)
	})
}

func (s *simFleet) record(w *simWorker, o outcome) {
	if w.outcomes = append(w.outcomes, o); len(w.outcomes) > 1 {
		return
	}
	s.after(simRoundTrip, func() {
		_, _ = w.recorder.write(context.Background(), w.outcomes)
		w.jobs.removeRecorded(w.outcomes)
		w.outcomes = w.outcomes[:0]
		s.dispatch(w)
	})
}

func (s *simFleet) call(worker int, j *Job) {
	w, row := s.fleet[worker], s.jobs[j.ID]
	if w.running = append(w.running, j); len(w.running) > s.concurrency {
		s.t.Fatalf("%d calls run at Concurrency %d", len(w.running), s.concurrency)
	}
	jobs := []*Job{j}
	if j.batch != nil {
		jobs = j.batch.calling
	}
	for _, j := range jobs {
		row := s.jobs[j.ID]
		row.firstCall = cmp.Or(row.firstCall, time.Now())
		row.calls++
		row.provider = j.Provider()
	}
	result, took := s.provider(worker, row)
	s.calls = append(s.calls, simCall{row, s.now(), took})
	if result.Unanswered {
		row.copies++
	}
	if *simTrace {
		w.log.Info("call", "to", fmt.Sprint(j.Channel, "/", j.Tenant, "/", j.Recipient), "priority", j.Priority, "probe", j.probe,
			"waited", time.Since(row.due), "result", result.Class, "took", took, "running", len(w.running))
	}
	s.after(took, func() {
		w.running, w.freedAt[j.Channel] = slices.DeleteFunc(w.running, func(o *Job) bool { return o == j }), time.Now()
		if j.batch != nil {
			w.concludeBatch(jobs, slices.Repeat([]Result{result}, len(jobs)))
		} else if next := w.conclude(j, result); next != nil {
			s.call(worker, next)
		}
		s.dispatch(w)
	})
}

// newJob returns a job for schedule.
func (s *simFleet) newJob(channel, tenant, recipient string, priority int16) *simJob {
	j := &simJob{Claimed: store.Claimed{Channel: channel, Tenant: tenant, Recipient: recipient, Priority: priority, MaxAttempts: 1000}}
	s.all = append(s.all, j)
	binary.BigEndian.PutUint64(j.ID[8:], uint64(len(s.all)))
	s.jobs[j.ID] = j
	s.live++
	return j
}

// schedule inserts jobs at a time and notifies the workers.
func (s *simFleet) schedule(at time.Duration, jobs ...*simJob) {
	s.after(at-s.now(), func() {
		for _, j := range jobs {
			j.due, j.NextAttemptAt = time.Now(), time.Now()
			if j.code {
				j.expires = j.due.Add(5 * time.Minute)
			}
			s.put(j)
		}
		if len(jobs) == 1 {
			jobs[0].destination = breaker.TraitsOf(jobs[0].Tenant, jobs[0].Recipient).Destination
			if s.watched = append(s.watched, jobs[0]); len(s.watched) == 1 {
				s.after(simSample, s.sample)
			}
		}
		for _, w := range s.fleet {
			w.jobs.requestClaim()
			s.dispatch(w)
		}
	})
}

// sample measures how long single jobs wait for running calls, which the targets exclude.
func (s *simFleet) sample() {
	s.watched = slices.DeleteFunc(s.watched, func(j *simJob) bool { return j.calls > 0 })
	for _, j := range s.watched {
		if !slices.ContainsFunc(s.fleet, func(w *simWorker) bool { return s.hadSlot(w, j) }) {
			j.blocked += simSample
		}
	}
	if len(s.watched) > 0 {
		s.after(simSample, s.sample)
	}
}

// hadSlot applies the documented slot rules independently of the engine.
func (s *simFleet) hadSlot(w *simWorker, j *simJob) bool {
	free := s.concurrency - len(w.running)
	for _, channel := range s.simConfig.channels {
		idle := !slices.ContainsFunc(w.running, func(o *Job) bool { return o.Channel == channel })
		if idle && channel != j.Channel && s.concurrency >= len(s.simConfig.channels) {
			free--
		}
	}
	rival := slices.ContainsFunc(w.running, func(o *Job) bool {
		return o.Priority == high && o.Tenant == j.Tenant && o.traits.Destination == j.destination
	})
	if s.concurrency >= 5 && (j.Priority < high || rival) {
		free--
	}
	return free > 0 || (free == 0 && time.Since(w.freedAt[j.Channel]) <= simSample)
}

// waited returns how long a job waited for its first call, apart from waiting for running calls.
func (j *simJob) waited() time.Duration {
	return max(cmp.Or(j.firstCall, time.Now()).Sub(j.due)-j.blocked, 0)
}

// count returns the number of matching calls that started in a period.
func (s *simFleet) count(from, to time.Duration, match func(*simJob) bool) (n int) {
	for _, c := range s.calls {
		if c.at >= from && c.at < to && match(c.job) {
			n++
		}
	}
	return n
}

// slotTime returns the total time for which matching calls ran in a period.
func (s *simFleet) slotTime(from, to time.Duration, match func(*simJob) bool) (total time.Duration) {
	for _, c := range s.calls {
		if match(c.job) {
			total += max(min(c.at+c.took, to)-max(c.at, from), 0)
		}
	}
	return total
}
