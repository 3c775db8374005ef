package listen

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

const (
	claimTime  = 2 * time.Millisecond
	notifyTime = time.Millisecond
)

// fleet is a queue and its workers, in virtual time.
type fleet struct {
	t   *testing.T
	bus sync.Mutex // orders the notifications

	mu            sync.Mutex
	workers       []*worker
	due           []time.Time
	longestWait   time.Duration
	delayed       time.Duration // the sum of all waits beyond notifyTime
	claims        int
	notifications int
	last          *worker // took the latest job
}

type worker struct {
	*fleet
	peer   *Peer
	jobs   int
	woken  chan struct{}
	slots  int
	frozen bool
	lag    atomic.Int64 // before each claim
	killed atomic.Bool  // its reports are lost
}

func inFleet(t *testing.T, workers, slots int, test func(t *testing.T, f *fleet)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t}
		for range workers {
			f.add("EMAIL", slots)
		}

		f.send(3, time.Second)
		f.figures()
		test(t, f)
		time.Sleep(time.Minute)
	})
}

func (f *fleet) add(work string, slots int) *worker {
	w := &worker{fleet: f, woken: make(chan struct{}, 1), slots: slots}
	w.peer = NewPeer("jobs", work, w)
	w.peer.setListening(true)

	f.bus.Lock()
	defer f.bus.Unlock()
	f.workers = append(f.workers, w)

	go w.run()
	go w.peer.run(f.t.Context(), func(_ context.Context, kind string) error {
		if !w.killed.Load() {
			f.notify(kind)
		}
		return nil
	})
	return w
}

func (w *worker) Wake() {
	select {
	case w.woken <- struct{}{}:
	default:
	}
}

func (w *worker) HasRoom() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.slots > 0
}

func (w *worker) freeze() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.frozen = true
}

func (w *worker) run() {
	for {
		select {
		case <-w.t.Context().Done():
			return
		case <-w.woken:
		}

		w.peer.Claiming()
		time.Sleep(time.Duration(w.lag.Load()))
		foundAll, frozen := w.claim()
		if frozen {
			return
		}

		time.Sleep(claimTime)
		w.peer.Claimed(foundAll)
	}
}

func (w *worker) claim() (foundAll, frozen bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.frozen || w.slots == 0 {
		return false, w.frozen
	}

	w.claims++
	for len(w.due) > 0 && w.slots > 0 {
		w.longestWait = max(w.longestWait, time.Since(w.due[0]))
		w.jobs++
		w.delayed += max(time.Since(w.due[0])-notifyTime, 0)
		w.due = w.due[1:]
		w.slots--
		w.last = w
	}
	return w.slots > 0, false
}

func (f *fleet) notify(kinds ...string) {
	time.Sleep(notifyTime)

	f.mu.Lock()
	f.notifications++
	f.mu.Unlock()

	f.bus.Lock()
	defer f.bus.Unlock()
	for _, w := range f.workers {
		for _, kind := range kinds {
			w.peer.hear(kind)
		}
	}
}

func (f *fleet) commit(jobs int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for range jobs {
		f.due = append(f.due, time.Now())
	}
}

// send schedules jobs from a process without a worker.
func (f *fleet) send(jobs int, gap time.Duration) {
	for range jobs {
		f.commit(1)
		f.notify("jobs")
		time.Sleep(gap)
	}
}

// sendHere schedules jobs in the worker's own process.
func (w *worker) sendHere(jobs int) {
	w.commit(jobs)
	w.peer.Wake()
	w.notify(w.peer.Marker(), "jobs")
}

func (f *fleet) lastWorker() *worker {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last
}

func (f *fleet) jobsOf(w *worker) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return w.jobs
}

func (f *fleet) delay() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.delayed
}

type figures struct {
	claims        int
	notifications int
	longestWait   time.Duration
}

// figures requires every job to be claimed without polling, and resets the counts.
func (f *fleet) figures() figures {
	f.t.Helper()
	time.Sleep(2 * time.Second)

	f.mu.Lock()
	defer f.mu.Unlock()
	require.Empty(f.t, f.due)

	got := figures{claims: f.claims, notifications: f.notifications, longestWait: f.longestWait}
	f.claims = 0
	f.notifications = 0
	f.longestWait = 0
	f.delayed = 0
	for _, w := range f.workers {
		w.jobs = 0
	}
	return got
}

func TestOnePeerAnswersEachWakeUp(t *testing.T) {
	inFleet(t, 30, 1000, func(t *testing.T, f *fleet) {
		for _, gap := range []time.Duration{20 * time.Millisecond, 500 * time.Millisecond, 15 * time.Second} {
			f.send(20, gap)
			got := f.figures()
			require.Equal(t, 20, got.claims, gap)
			require.LessOrEqual(t, got.notifications, 40, gap)
			require.Equal(t, notifyTime, got.longestWait, gap)
		}
		require.Zero(t, f.figures(), "idle peers send nothing")
	})
}

func TestLoneWorkerSendsNoReports(t *testing.T) {
	inFleet(t, 1, 1000, func(t *testing.T, f *fleet) {
		f.send(20, time.Second)
		require.Equal(t, figures{claims: 20, notifications: 20, longestWait: notifyTime}, f.figures())
	})
}

func TestWorkerWithOtherWorkIsNoPeer(t *testing.T) {
	inFleet(t, 3, 1000, func(t *testing.T, f *fleet) {
		f.add("SMS", 1000)
		f.send(10, time.Second)
		f.workers[0].sendHere(1)
		require.Equal(t, 22, f.figures().claims)
	})
}

func TestFullPeerHandsOverToOneOther(t *testing.T) {
	inFleet(t, 30, 5, func(t *testing.T, f *fleet) {
		f.send(100, 50*time.Millisecond)
		got := f.figures()
		require.LessOrEqual(t, got.claims, 121)
		require.Equal(t, notifyTime, got.longestWait)
	})
}

func TestBurstReachesEveryPeer(t *testing.T) {
	inFleet(t, 30, 10, func(t *testing.T, f *fleet) {
		f.commit(290)
		f.notify("jobs")
		require.Equal(t, 2*claimTime+3*notifyTime, f.figures().longestWait)
	})
}

func TestPeerTakesOverFromAFrozenOne(t *testing.T) {
	inFleet(t, 2, 1000, func(t *testing.T, f *fleet) {
		// The report about the second job is sent after the third job's wake-up, and must not cover it.
		f.send(2, 20*time.Millisecond)
		f.lastWorker().freeze()
		f.send(1, 0)
		require.Equal(t, reportAfter-2*20*time.Millisecond, f.figures().longestWait)

		// Its next turn passes without a report.
		f.send(2, time.Second)
		require.Equal(t, notifyTime+maxDeferral, f.figures().longestWait)

		f.send(5, time.Second)
		require.Equal(t, notifyTime, f.figures().longestWait)
	})
}

func TestPeerThatStopsDelaysNothing(t *testing.T) {
	inFleet(t, 3, 1000, func(t *testing.T, f *fleet) {
		stopped := f.lastWorker()
		stopped.freeze()
		stopped.peer.setListening(false)

		f.send(1, 0)
		require.Equal(t, notifyTime, f.figures().longestWait)
	})
}

func TestEmbeddedWorkerAnswersItsOwnProcess(t *testing.T) {
	inFleet(t, 30, 10, func(t *testing.T, f *fleet) {
		for _, w := range f.workers {
			w.sendHere(1)
			time.Sleep(20 * time.Millisecond)
		}
		require.Equal(t, figures{claims: 30, notifications: 35}, f.figures())

		f.workers[0].freeze()
		f.workers[0].sendHere(1)
		require.Less(t, f.figures().longestWait, maxDeferral+20*time.Millisecond)

		f.workers[1].sendHere(200)
		require.Less(t, f.figures().longestWait, 20*time.Millisecond)
	})
}

func TestPeersAnswerForAProducerThatDies(t *testing.T) {
	inFleet(t, 2, 10, func(t *testing.T, f *fleet) {
		w := f.workers[0]
		w.freeze()
		w.killed.Store(true)

		w.sendHere(1)
		require.Equal(t, notifyTime+maxDeferral, f.figures().longestWait)
	})
}

// That happens when a tenant is resumed, because workers cache its pause.
func TestBacklogThatAppearsAfterItsWakeUpReachesEveryPeer(t *testing.T) {
	inFleet(t, 5, 10, func(t *testing.T, f *fleet) {
		f.commit(40)
		f.lastWorker().Wake()
		require.Equal(t, claimTime+notifyTime, f.figures().longestWait)
	})
}

func TestSlowPeerClaimsOnceInEachTurn(t *testing.T) {
	inFleet(t, 3, 1000, func(t *testing.T, f *fleet) {
		slow := f.lastWorker()
		slow.lag.Store(int64(40 * time.Millisecond))

		f.send(50, 100*time.Millisecond)
		require.Equal(t, 10, f.jobsOf(slow), "the others take two jobs in a turn")
		require.Equal(t, 50, f.figures().claims)
	})
}

func TestPeerThatIsTooSlowSitsOutUntilItRecovers(t *testing.T) {
	inFleet(t, 3, 1000, func(t *testing.T, f *fleet) {
		slow := f.lastWorker()
		slow.lag.Store(int64(2 * maxDeferral))
		f.send(12, time.Second)
		require.Equal(t, maxDeferral, f.delay())
		f.figures()

		slow.lag.Store(0)
		slow.Wake() // a poll
		f.figures()
		f.requireTurns(f.workers)
	})
}

func TestPeersThatAreAllSlowTakeTurns(t *testing.T) {
	inFleet(t, 5, 1000, func(t *testing.T, f *fleet) {
		for _, w := range f.workers {
			w.lag.Store(int64(40 * time.Millisecond))
		}

		f.send(20, 100*time.Millisecond)
		require.Equal(t, 20, f.figures().claims)
	})
}

func TestNoWakeUpIsLost(t *testing.T) {
	t.Parallel()
	for seed := range uint64(level.Size(5, 500)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inFleet(t, 1, 1_000_000, func(t *testing.T, f *fleet) {
				random := rand.New(rand.NewPCG(seed, 0))
				for range 150 {
					i := random.IntN(len(f.workers))
					switch w := f.workers[i]; random.IntN(12) {
					case 0, 1, 7:
						f.add("EMAIL", 1+random.IntN(20))
					case 2:
						if i > 0 {
							w.freeze()
							w.killed.Store(i%2 == 0)
						}
					case 3:
						w.peer.setListening(false)
						w.peer.setListening(true)
					case 4, 5, 6:
						w.sendHere(1 + random.IntN(5))
					default:
						f.send(1, 0)
					}
					time.Sleep(time.Millisecond << random.IntN(11))
				}

				require.Less(t, f.figures().longestWait, maxDeferral+30*time.Millisecond)
			})
		})
	}
}

func FuzzPeerNotification(f *testing.F) {
	f.Add("other 1 ready other/1 -3")
	f.Add("other 1 full other/1 9223372036854775807")
	f.Add("mine other 1")
	f.Add("tother 1 ready tother/1 1 tnext")
	f.Fuzz(func(t *testing.T, text string) {
		p := NewPeer("jobs", "EMAIL", &worker{fleet: &fleet{}})
		p.setListening(true)
		for range 3 {
			p.hear(p.prefix + text)
			p.hear("jobs")
		}

		p.setListening(false)
		p.wake.Wait()
		require.Empty(t, p.deferred)
	})
}
