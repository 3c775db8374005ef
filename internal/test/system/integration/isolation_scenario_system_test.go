package integration

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// fullIsolation reports whether to run every scenario on every fleet, and the largest backlog at full size.
func fullIsolation() bool { return os.Getenv("NOTIFYQ_TEST_ISOLATION") == "full" }

// fleetSetup is a departure from one worker with default settings.
type fleetSetup struct {
	name        string
	workers     int
	concurrency int
	lowShare    float64
	sharedRate  float64
	limits      []notifyq.RateLimit
}

// onFleets runs test on the default fleet and on the named ones.
func onFleets(t *testing.T, test func(*testing.T, *scenario), names ...string) {
	t.Helper()
	for i, fleet := range []fleetSetup{
		{name: "default"},
		{name: "three workers", workers: 3},
		{name: "one slot", concurrency: 1},
		{name: "low share", lowShare: 0.5},
		{name: "shared rate", workers: 2, sharedRate: 200},
		{name: "recipient limit", limits: []notifyq.RateLimit{{Max: 1000, Window: time.Minute}}},
	} {
		if i == 0 || fullIsolation() || slices.Contains(names, fleet.name) {
			t.Run(fleet.name, func(t *testing.T) {
				t.Parallel()
				s := newScenario(t)
				s.fleet = fleet
				test(t, s)
			})
		}
	}
}

// scenario runs workers with production defaults and records their provider calls.
type scenario struct {
	*bundle
	fleet   fleetSetup
	address func(n int64) string // returns a healthy recipient
	payload string
	workers []*notifyq.Worker
	runs    []*runningWorker
	stopped bool // a worker was seen to hold back the whole channel

	mu    sync.Mutex
	calls []providerCall
}

type providerCall struct {
	notifyq.Delivery
	started       time.Time
	ended, failed bool
}

func newScenario(t *testing.T) *scenario {
	t.Helper()
	s := &scenario{bundle: newBundle(t), payload: `{"subject":"Hello","text":"Hello"}`}
	s.address = func(n int64) string { return fmt.Sprintf("user%d@example.test", n) }
	var err error
	s.client, err = notifyq.NewClient(s.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.Schema, Logger: slog.New(slog.DiscardHandler)}))
	require.NoError(t, err)
	return s
}

// slots returns the concurrency of the whole fleet.
func (s *scenario) slots() int { return max(s.fleet.workers, 1) * cmp.Or(s.fleet.concurrency, 10) }

type workerEdit = func(*notifyq.WorkerConfig, *notifyq.ProviderConfig)

// serve starts the fleet. The workers have no Client, so every job reaches them through a claim.
func (s *scenario) serve(p notifyq.Provider, edits ...workerEdit) {
	s.t.Helper()
	for range max(s.fleet.workers, 1) {
		cfg := notifyq.WorkerConfig{
			Schema: s.Schema, Logger: slog.New(slog.DiscardHandler), ShutdownTimeout: patience,
			Concurrency: s.fleet.concurrency, LowPriorityShare: s.fleet.lowShare, RateLimits: s.fleet.limits,
		}
		channel := notifyq.ProviderConfig{Provider: s.recording(p), RatePerSecond: s.fleet.sharedRate, RateShared: s.fleet.sharedRate > 0}
		for _, edit := range edits {
			edit(&cfg, &channel)
		}
		cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: channel}
		worker, err := notifyq.NewWorker(s.Pool, dbtest.WithMargins(cfg))
		require.NoError(s.t, err)
		s.workers, s.runs = append(s.workers, worker), append(s.runs, s.startRun(worker.Run))
	}
}

func (s *scenario) shutDown() {
	s.t.Helper()
	for _, run := range s.runs {
		require.NoError(s.t, run.drain())
	}
	s.workers, s.runs = nil, nil
}

// recording records p's calls, and cancels them when the test ends.
func (s *scenario) recording(p notifyq.Provider) notifyq.ProviderFunc {
	return func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(s.t.Context(), cancel)()
		s.mu.Lock()
		i := len(s.calls)
		s.calls = append(s.calls, providerCall{Delivery: d, started: time.Now()})
		s.mu.Unlock()
		receipt, err := p.Deliver(ctx, d)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.calls[i].ended, s.calls[i].failed = true, err != nil
		return receipt, err
	}
}

// callsWhere returns the matching calls in the order in which they started.
func (s *scenario) callsWhere(match func(providerCall) bool) []providerCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.calls), func(c providerCall) bool { return !match(c) })
}

func (s *scenario) countCalls(match func(providerCall) bool) int { return len(s.callsWhere(match)) }

func anyCall(providerCall) bool        { return true }
func runningCall(c providerCall) bool  { return !c.ended }
func failedCall(c providerCall) bool   { return c.failed }
func acceptedCall(c providerCall) bool { return c.ended && !c.failed }

func callOf(id uuid.UUID) func(providerCall) bool {
	return func(c providerCall) bool { return c.Key == id }
}

// until waits for done, and notes whether a worker stops the channel meanwhile.
func (s *scenario) until(what string, done func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(poll) {
		for _, w := range s.workers {
			s.stopped = s.stopped || w.Stats().Doubted[notifyq.ChannelEmail]
		}
		if done() {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out waiting until %s: %d calls accepted, %d failed, %d running",
				what, s.countCalls(acceptedCall), s.countCalls(failedCall), s.countCalls(runningCall))
		}
	}
}

func (s *scenario) awaitCalls(n int, match func(providerCall) bool) {
	s.t.Helper()
	s.until(fmt.Sprintf("%d calls match", n), func() bool { return s.countCalls(match) >= n })
}

// observe lets the workers run for at least d, so that a test can assert what did not happen.
func (s *scenario) observe(d time.Duration) {
	s.t.Helper()
	end := time.Now().Add(d)
	s.until("the observation ends", func() bool { return time.Now().After(end) })
}

func (s *scenario) claimed() (n int) {
	for _, w := range s.workers {
		n += int(w.Stats().Claimed)
	}
	return n
}

type jobEdit = func(*notifyq.Notification)

// add schedules n jobs, each for its own healthy recipient unless an edit changes that.
func (s *scenario) add(n int, edits ...jobEdit) (ids []uuid.UUID) {
	s.t.Helper()
	edits = append([]jobEdit{func(n *notifyq.Notification) {
		n.Recipient, n.Payload = s.address(s.keys.Add(1)), []byte(s.payload)
	}}, edits...)
	for len(ids) < n {
		ids = append(ids, s.scheduleMany(min(n-len(ids), notifyq.MaxBatch), edits...)...)
	}
	return ids
}

func loginCode(n *notifyq.Notification) {
	n.Priority, n.ExpiresAt = notifyq.PriorityHigh, time.Now().Add(5*time.Minute)
}

func fromTenant(tenant string) jobEdit { return func(n *notifyq.Notification) { n.Tenant = tenant } }

// faulty marks a tenant, recipient or payload for which the mock providers fail. It is valid in a device token.
const faulty = "badbadbadbad"

func faultyRecipient(n *notifyq.Notification) { n.Recipient = faulty + n.Recipient }

func faultyDomain(n *notifyq.Notification) {
	n.Recipient = strings.Replace(n.Recipient, "@example", "@"+faulty, 1)
}

// someOf applies edit to the first n of every period jobs.
func someOf(n, period int, edit jobEdit) jobEdit {
	i := 0
	return func(job *notifyq.Notification) {
		if i%period < n {
			edit(job)
		}
		i++
	}
}

// send schedules one job and waits until it is sent. It returns the number of calls that started while the job waited.
func (s *scenario) send(what string, edits ...jobEdit) (ahead int) {
	s.t.Helper()
	id := s.add(1, edits...)[0]
	due := time.Now()
	s.until(what+" starts", func() bool { return s.countCalls(callOf(id)) > 0 })
	started := s.callsWhere(callOf(id))[0].started
	ahead = s.countCalls(func(c providerCall) bool { return c.started.After(due) && c.started.Before(started) })
	s.t.Logf("%s waited %.2f s, behind %d calls", what, max(started.Sub(due), 0).Seconds(), ahead)
	require.Equal(s.t, 1, s.await(id, notifyq.StatusSent).AttemptCount)
	return ahead
}

// awaitAccepted waits for n successful calls, and logs the time since the first call.
func (s *scenario) awaitAccepted(n int) {
	s.t.Helper()
	s.awaitCalls(n, acceptedCall)
	s.t.Logf("%d accepted in %.1f s, %d failed", n, time.Since(s.callsWhere(anyCall)[0].started).Seconds(), s.countCalls(failedCall))
}

func (s *scenario) unfinished() int { return s.count(`@notification_queue`) }
