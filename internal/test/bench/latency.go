package main

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/riverqueue/river"

	"github.com/notifyq/notifyq"
)

// stopwatch measures the time from scheduling to the handler call, by job number.
type stopwatch struct {
	mu      sync.Mutex
	asked   map[int]time.Time
	took    []time.Duration
	warming int // number of initial jobs to ignore
}

func newStopwatch() *stopwatch { return &stopwatch{asked: make(map[int]time.Time)} }

func (s *stopwatch) start(i int) {
	now := time.Now()
	s.mu.Lock()
	s.asked[i] = now
	s.mu.Unlock()
}

func (s *stopwatch) stop(i int) {
	now := time.Now()
	s.mu.Lock()

	if asked, ok := s.asked[i]; ok && i >= s.warming {
		s.took = append(s.took, now.Sub(asked))
	}

	delete(s.asked, i)
	s.mu.Unlock()
}

// wait returns when every timed job has been delivered.
func (s *stopwatch) wait(ctx context.Context) error {
	for ctx.Err() == nil {
		s.mu.Lock()
		left := len(s.asked)
		s.mu.Unlock()

		if left == 0 {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return ctx.Err()
}

func (s *stopwatch) reset() {
	s.mu.Lock()
	s.took = nil
	s.mu.Unlock()
}

func (s *stopwatch) figures() figures {
	s.mu.Lock()
	defer s.mu.Unlock()

	slices.Sort(s.took)
	return figures{
		"p50 ms": percentile(s.took, 0.5),
		"p99 ms": percentile(s.took, 0.99),
		"max ms": percentile(s.took, 1),
		"jobs":   float64(len(s.took)),
	}
}

// timed is a provider that stops each job's timer. The payload is the job's number.
type timed struct{ *stopwatch }

func (p timed) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	var i int
	err := json.Unmarshal(d.Payload, &i)
	p.stop(i)
	return notifyq.Receipt{}, err
}

func numbered(t task, i int) notifyq.Notification {
	n := notification(t, i)
	n.Payload = []byte(strconv.Itoa(i))
	return n
}

// openTimed opens a queue and starts a worker with a timed provider. done stops the worker and closes the queue.
func openTimed(ctx context.Context, t task) (q *queue, watch *stopwatch, done func() error, err error) {
	q, err = openQueue(ctx, t)
	if err != nil {
		return nil, nil, nil, err
	}

	watch = newStopwatch()
	w, err := q.worker(t, timed{watch})
	if err != nil {
		return nil, nil, nil, err
	}

	stop := running(ctx, w)
	return q, watch, func() error {
		defer q.pool.Close()
		return stop()
	}, nil
}

// latencyNotifyq measures the time from Schedule to the provider call. The worker shares the scheduling
// client and polls every second.
func latencyNotifyq(ctx context.Context, t task) (figures, error) {
	q, watch, done, err := openTimed(ctx, t)
	if err != nil {
		return nil, err
	}

	watch.warming = t.warming()
	err = paced(ctx, t, func(i int) error {
		watch.start(i)
		_, err := q.client.Schedule(ctx, numbered(t, i))
		return err
	})
	if err != nil {
		return nil, err
	}

	return watch.figures(), done()
}

func latencyRiver(ctx context.Context, t task) (figures, error) {
	watch := newStopwatch()
	watch.warming = t.warming()
	w := &messenger{on: func(job *river.Job[message]) {
		i, _ := strconv.Atoi(job.Args.Recipient)
		watch.stop(i)
	}}

	pool, client, err := openRiver(ctx, t, w)
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	if err := client.Start(ctx); err != nil {
		return nil, err
	}

	err = paced(ctx, t, func(i int) error {
		m := newMessage(t, i)
		m.Recipient = strconv.Itoa(i)
		watch.start(i)
		_, err := client.Insert(ctx, m, nil)
		return err
	})
	if err != nil {
		return nil, err
	}

	return watch.figures(), client.Stop(ctx)
}

// warming returns the number of warm-up jobs, which are not measured. They open connections and prepare
// statements, and would dominate the p99.
func (t task) warming() int { return int(t.PerSecond) }

// paced calls one t.PerSecond times per second, without waiting for earlier calls: for one second of warm-up, then t.Jobs times.
// It then allows a second for the last jobs to be delivered.
func paced(ctx context.Context, t task, one func(i int) error) error {
	letSettle(time.Second)
	var wg sync.WaitGroup
	jobs := t.warming() + t.Jobs
	errs := make(chan error, jobs)
	startProfile()
	defer stopProfile()

	began := time.Now()
	for i := range jobs {
		time.Sleep(time.Until(began.Add(time.Duration(float64(i) / t.PerSecond * float64(time.Second)))))
		if ctx.Err() != nil {
			break
		}
		wg.Go(func() { errs <- one(i) })
	}

	wg.Wait()
	time.Sleep(time.Second)
	close(errs)

	for err := range errs {
		if err != nil {
			return err
		}
	}

	return ctx.Err()
}
