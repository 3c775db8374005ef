package relay

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// simulation runs one endpoint and its events in virtual time.
type simulation struct {
	ep       *endpoint
	now      time.Time
	steps    []step // by time
	deferred []*Event
	send     func(e *Event) (takes time.Duration, class Class)

	published int
	failures  map[uuid.UUID]int
	releases  int
	began     time.Time
}

type step struct {
	at time.Time
	do func()
}

func newSimulation(most int) *simulation {
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	random := func() float64 { return 0.5 }
	sim := &simulation{
		ep: &endpoint{capacity: &capacity{slots: most, random: random}, sendTime: usualSendTime}, now: began, began: began,
		failures: make(map[uuid.UUID]int),
	}
	sim.resume()
	return sim
}

// event returns a new event that starts now.
func (sim *simulation) event() *Event {
	e := &Event{startedAt: sim.now}
	e.ID = uuid.New()
	e.CreatedAt = sim.now
	e.Due.At = sim.now
	return e
}

// probeOrder is the order of the index of deferred events.
func probeOrder(a, b *Event) int {
	return cmp.Or(cmp.Compare(a.Failures, b.Failures), b.CreatedAt.Compare(a.CreatedAt))
}

// resume models resumeLoop.
func (sim *simulation) resume() {
	sim.in(resumeInterval, sim.resume)
	if len(sim.deferred) == 0 {
		sim.ep.markCaughtUp()
		return
	}
	n, probe := sim.ep.planResume(sim.deferred[0].untried(), sim.now)
	for range min(n, len(sim.deferred)) {
		i := 0
		if !probe {
			i = sim.oldestDeferred()
		}
		e := sim.deferred[i]
		sim.deferred = slices.Delete(sim.deferred, i, i+1)
		sim.in(0, func() { sim.due(e) })
	}
}

// oldestDeferred compares the last events of each failure count.
func (sim *simulation) oldestDeferred() int {
	oldest := len(sim.deferred) - 1
	for i := oldest; i >= 0; i-- {
		if sim.deferred[i].CreatedAt.Before(sim.deferred[oldest].CreatedAt) {
			oldest = i
		}
		i, _ = slices.BinarySearchFunc(sim.deferred, sim.deferred[i].Failures, func(e *Event, n int32) int { return cmp.Compare(e.Failures, n) })
	}
	return oldest
}

func (sim *simulation) in(wait time.Duration, do func()) {
	at := sim.now.Add(wait)
	i, _ := slices.BinarySearchFunc(sim.steps, at, func(s step, at time.Time) int {
		if s.at.After(at) {
			return 1
		}
		return -1
	})
	sim.steps = slices.Insert(sim.steps, i, step{at, do})
}

func (sim *simulation) runFor(d time.Duration) {
	end := sim.now.Add(d)
	for len(sim.steps) > 0 && !sim.steps[0].at.After(end) {
		next := sim.steps[0]
		sim.steps = sim.steps[1:]
		sim.now = next.at
		next.do()
	}
	sim.now = end
}

// due processes a claimed event.
func (sim *simulation) due(e *Event) {
	e.Due.At = sim.now
	verdict, wait := sim.ep.takeSlot(e, sim.now)
	if verdict != slotGranted {
		sim.releases++
		if verdict == slotLater {
			sim.in(wait, func() { sim.due(e) })
			return
		}
		i, _ := slices.BinarySearchFunc(sim.deferred, e, probeOrder)
		sim.deferred = slices.Insert(sim.deferred, i, e)
		return
	}
	e.startedAt = sim.now
	takes, class := sim.send(e)
	sim.in(takes, func() {
		sim.ep.returnSlot(e.startedAt, sim.now)
		sim.ep.recordResult(e, Result{Class: class}, sim.now)
		if class == Accepted {
			sim.published++
			return
		}
		e.Failures++
		sim.failures[e.ID]++
		schedule := []time.Duration{5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour}
		sim.in(schedule[min(sim.failures[e.ID], len(schedule))-1], func() { sim.due(e) })
	})
}

// The backlog of a seven-minute outage is published within 30 s of its end, and no event uses up its ten attempts.
func TestEndpointRecoversFromAnOutage(t *testing.T) {
	t.Parallel()
	const downtime = 7 * time.Minute
	for name, test := range map[string]struct {
		takes   time.Duration
		backlog int
	}{
		"refuses": {time.Millisecond, 0}, "hangs": {30 * time.Second, 0},
		"refuses a backlog": {time.Millisecond, 10_000}, "hangs with a backlog": {30 * time.Second, 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sim := newSimulation(500)
			sim.send = func(*Event) (time.Duration, Class) {
				if sim.now.Sub(sim.began) < downtime {
					return test.takes, Unknown
				}
				return 10 * time.Millisecond, Accepted
			}
			for range test.backlog {
				sim.in(0, func() { sim.due(sim.event()) })
			}
			for i := range int(downtime / time.Second) {
				sim.in(time.Duration(i)*time.Second, func() { sim.due(sim.event()) })
			}
			events := test.backlog + int(downtime/time.Second)
			sim.runFor(downtime)
			require.Zero(t, sim.published)
			require.Less(t, sim.releases, 4*events)
			sim.runFor(30 * time.Second)
			require.NotZero(t, sim.published)
			require.Greater(t, sim.published, events-2*500, "but for those that wait after a failure")
			sim.runFor(time.Hour)
			require.Equal(t, events, sim.published)
			for _, n := range sim.failures {
				require.Less(t, n, 10)
			}
		})
	}
}

// A minute's backlog gets about half of the endpoint's sends, however many new events arrive.
func TestNewEventsOvertakeDeferredOnesWithinABound(t *testing.T) {
	t.Parallel()
	const concurrency = 10
	for _, takes := range []time.Duration{500 * time.Millisecond, 8 * time.Second, 30 * time.Second} {
		for _, load := range []float64{0.3, 0.7, 0.9, 1, 2, 10} {
			t.Run(fmt.Sprintf("%v at load %v", takes, load), func(t *testing.T) {
				t.Parallel()
				sim, random := newSimulation(concurrency), rand.New(rand.NewPCG(1, 2))
				gap := takes / concurrency
				backlog := max(int(time.Minute/gap), 100)
				left, overtaking := backlog, 0
				sim.send = func(e *Event) (time.Duration, Class) {
					if e.CreatedAt.Equal(sim.began) {
						left--
					} else if left > 0 {
						overtaking++
					}
					return takes/2 + time.Duration(random.Float64()*float64(takes)), Accepted
				}
				for range backlog {
					sim.due(sim.event())
				}
				var arrive func()
				arrive = func() {
					if left > 0 {
						sim.due(sim.event())
						sim.in(time.Duration(random.ExpFloat64()*float64(gap)/load), arrive)
					}
				}
				sim.in(gap, arrive)
				sim.runFor(3 * time.Duration(backlog) * gap)
				require.Zero(t, left, "of %d events, which %d overtook", backlog, overtaking)
				require.Less(t, overtaking, backlog*3/2)
				require.NotZero(t, overtaking, "new events do not all wait for the backlog")
			})
		}
	}
}

// openCircuit fails just enough events to open the circuit.
func (sim *simulation) openCircuit(t *testing.T, result Result) {
	t.Helper()
	for range openAfter {
		require.False(t, sim.ep.circuit.open)
		sim.runFor(time.Second)
		sim.ep.recordResult(sim.event(), result, sim.now)
	}
	require.True(t, sim.ep.circuit.open)
}

func TestConcurrencyDoublesAfterTheCircuitCloses(t *testing.T) {
	t.Parallel()
	sim := newSimulation(500)
	sim.openCircuit(t, Result{Class: NotSent})
	require.Equal(t, 1, sim.takeSlots(sim.now), "one probe")
	for _, want := range []int{1, 2, 4, 8, 16, 32, 64, 128, 256} {
		sim.runFor(time.Second)
		for sim.ep.active > 0 {
			sim.ep.returnSlot(sim.now, sim.now)
			sim.ep.recordResult(sim.event(), Result{Class: Accepted}, sim.now)
		}
		require.Equal(t, want, sim.takeSlots(sim.now))
	}
}

func TestPoisonEventsDoNotDelayANewEvent(t *testing.T) {
	t.Parallel()
	for poison, within := range map[int]time.Duration{3: time.Millisecond, 20: 2 * time.Second, 5000: 2 * time.Second} {
		sim := newSimulation(10)
		sim.send = func(e *Event) (time.Duration, Class) {
			if e.CreatedAt.Equal(sim.began) {
				return 100 * time.Millisecond, Rejected
			}
			return 0, Accepted
		}
		for range poison {
			sim.due(sim.event())
		}
		for i := range 10 {
			sim.runFor(16 * time.Second)
			sim.due(sim.event())
			sim.runFor(within)
			require.Equal(t, i+1, sim.published, "%d poison events", poison)
		}
	}
}

func TestRetryAfterOfManyEventsDelaysProbes(t *testing.T) {
	t.Parallel()
	sim := newSimulation(10)
	sim.openCircuit(t, Result{Class: Rejected, RetryAfter: time.Minute})
	for untried, wait := range map[bool]time.Duration{true: maxUntriedWait, false: time.Minute} {
		require.False(t, sim.ep.circuit.allows(untried, sim.now.Add(wait-1)))
		require.True(t, sim.ep.circuit.allows(untried, sim.now.Add(wait)))
	}
}

func TestIdleCircuitCloses(t *testing.T) {
	t.Parallel()
	sim := newSimulation(500)
	sim.openCircuit(t, Result{Class: Rejected})
	require.Greater(t, sim.takeSlots(sim.now.Add(2*idleTimeout)), 100)
}

func TestLateTimeoutsDoNotReopenTheCircuit(t *testing.T) {
	t.Parallel()
	sim := newSimulation(500)
	sim.openCircuit(t, Result{Class: Unknown})
	sim.ep.recordResult(sim.event(), Result{Class: Accepted}, sim.now)
	for range 2 * openAfter {
		sim.runFor(time.Second)
		e := sim.event()
		e.startedAt = sim.began
		sim.ep.recordResult(e, Result{Class: Unknown}, sim.now)
	}
	require.False(t, sim.ep.circuit.open)
}

// takeSlots takes all available slots.
func (sim *simulation) takeSlots(now time.Time) (n int) {
	for {
		if verdict, _ := sim.ep.takeSlot(&Event{}, now); verdict != slotGranted {
			return n
		}
		n++
	}
}

func TestSendSlotsAreSharedByFreeCapacity(t *testing.T) {
	t.Parallel()
	const most = 500
	now := time.Now()
	shared := &capacity{slots: most, random: func() float64 { return 0 }}
	meet := func() *simulation {
		shared.endpoints.Add(1)
		return &simulation{ep: &endpoint{capacity: shared, sendTime: usualSendTime}}
	}
	hangs := meet()
	require.Equal(t, most/3+1, hangs.takeSlots(now), "it is not known to respond yet")
	for range 20 {
		require.NotZero(t, meet().takeSlots(now), "a new endpoint finds room, however many hang")
	}

	shared.taken.Store(0)
	shared.endpoints.Store(0)
	quick := meet()
	quick.ep.recordResult(&Event{}, Result{Class: Accepted}, now)
	require.Equal(t, most, quick.takeSlots(now), "no other endpoint needs slots")
	quick.ep.returnSlot(now.Add(-time.Hour), now)
	verdict, _ := quick.ep.takeSlot(&Event{}, now)
	require.Equal(t, slotGranted, verdict, "a slow one gets them too")
	quick.ep.returnSlot(now.Add(-time.Hour), now)
	verdict, _ = quick.ep.takeSlot(&Event{backlog: true}, now)
	require.Equal(t, slotLater, verdict, "unless others may wait behind its events")
	meet()
	verdict, _ = quick.ep.takeSlot(&Event{}, now)
	require.Equal(t, slotLater, verdict, "or there are others")
}
