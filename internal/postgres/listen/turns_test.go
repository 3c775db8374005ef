package listen

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

const manySlots = 1_000_000

// requireTurns requires that each of the workers takes one job in each round, with one claim and without a delay.
func (f *fleet) requireTurns(workers []*worker) {
	f.t.Helper()

	const rounds = 2
	f.send(rounds*len(workers), time.Second)
	for i, w := range workers {
		require.Equal(f.t, rounds, f.jobsOf(w), "worker %d", i)
	}

	got := f.figures()
	require.Equal(f.t, rounds*len(workers), got.claims)
	require.Equal(f.t, notifyTime, got.longestWait)
}

// requireShares requires that each of the workers has taken its share of the jobs, give or take a half.
func (f *fleet) requireShares(workers []*worker) {
	f.t.Helper()

	jobs := 0
	for _, w := range workers {
		jobs += f.jobsOf(w)
	}
	for i, w := range workers {
		require.InEpsilon(f.t, float64(jobs)/float64(len(workers)), f.jobsOf(w), 0.5, "worker %d", i)
	}
}

// sendAtRandom is like send, with gaps that have the given mean. It sends the same traffic each time.
func (f *fleet) sendAtRandom(jobs int, gap time.Duration) {
	random := rand.New(rand.NewPCG(1, 2))
	for range jobs {
		f.send(1, time.Duration(random.ExpFloat64()*float64(gap)))
	}
}

func (w *worker) kill() {
	w.freeze()
	w.killed.Store(true)
}

// The protocol knows no outcomes, so any of these workers may be the one that fails its jobs, or only pretends to send them.
func TestEveryPeerTakesItsShare(t *testing.T) {
	t.Parallel()
	gaps := []time.Duration{5 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond, time.Second, 15 * time.Second, time.Hour}
	for _, workers := range []int{2, 4, 30} {
		for _, gap := range gaps {
			t.Run(fmt.Sprint(workers, " workers, ", gap), func(t *testing.T) {
				inFleet(t, workers, manySlots, func(_ *testing.T, f *fleet) {
					jobsInATurn := 1 + int(reportAfter/gap)
					f.send(2*workers*jobsInATurn, gap)
					f.requireShares(f.workers)
					f.figures()
				})
			})
		}
	}
}

func TestTurnsCostAtMostATenthMoreClaimsThanJobs(t *testing.T) {
	t.Parallel()
	const jobs = 500

	for _, gap := range []time.Duration{5 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond, time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			inFleet(t, 4, manySlots, func(t *testing.T, f *fleet) {
				f.sendAtRandom(jobs, gap)
				time.Sleep(time.Second)

				got := f.figures()
				require.LessOrEqual(t, got.claims, jobs*11/10)
				require.LessOrEqual(t, got.longestWait, triggerInterval)
			})
		})
	}
}

func TestPeersThatStartLaterTakeTurns(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{20 * time.Millisecond, 100 * time.Millisecond, time.Second, 15 * time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			inFleet(t, 1, manySlots, func(t *testing.T, f *fleet) {
				for jobs := range 8 {
					f.add("EMAIL", manySlots).Wake() // as its listener does
					f.send(1+jobs, gap)
				}
				f.send(len(f.workers), time.Second)
				require.Zero(t, f.delay())

				f.figures()
				f.requireTurns(f.workers)
			})
		})
	}
}

func TestPeerWhoseFirstNotificationIsAReportTakesTurns(t *testing.T) {
	inFleet(t, 2, manySlots, func(_ *testing.T, f *fleet) {
		f.send(1, reportAfter/2)
		f.add("EMAIL", manySlots).Wake()
		f.figures()

		f.send(len(f.workers), time.Second)
		f.figures()
		f.requireTurns(f.workers)
	})
}

func TestDeadPeersDelayOneJob(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*worker){"killed": (*worker).kill, "stuck": (*worker).freeze} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 8, manySlots, func(t *testing.T, f *fleet) {
				for _, w := range f.workers[:3] {
					stop(w)
				}

				f.send(40, time.Second)
				require.Equal(t, maxDeferral, f.delay())

				f.figures()
				f.requireTurns(f.workers[3:])
			})
		})
	}
}

// A peer's deadline may pass so much earlier that its report reaches the others before theirs.
func TestPeersAgreeAgainAfterOneHasTimedOutAlone(t *testing.T) {
	inFleet(t, 5, manySlots, func(t *testing.T, f *fleet) {
		var alive []*worker
		for _, w := range f.workers {
			p := w.peer
			p.mu.Lock()
			hasTurn := p.hasTurn()
			p.mu.Unlock()

			if hasTurn {
				w.kill()
				continue
			}
			alive = append(alive, w)
		}

		f.send(1, maxDeferral/2)
		early := alive[0].peer
		early.mu.Lock()
		early.wakeEverybody()
		early.mu.Unlock()
		f.figures()

		f.send(len(f.workers), time.Second)
		require.Equal(t, notifyTime, f.figures().longestWait)
		f.requireTurns(alive)
	})
}

func TestPeerTakesTurnsAgainWhenItHasRoom(t *testing.T) {
	inFleet(t, 3, manySlots, func(t *testing.T, f *fleet) {
		full := f.add("EMAIL", 2)
		f.send(20, time.Second)
		require.Equal(t, 2, f.jobsOf(full))
		require.Equal(t, notifyTime, f.figures().longestWait)
		f.requireTurns(f.workers[:3])

		f.mu.Lock()
		full.slots = manySlots
		f.mu.Unlock()
		full.Wake()
		f.figures()
		f.requireTurns(f.workers)
	})
}

func TestPeerWithoutListenGetsNoTurn(t *testing.T) {
	inFleet(t, 3, manySlots, func(_ *testing.T, f *fleet) {
		deaf := f.workers[0]
		deaf.peer.setListening(false)
		f.bus.Lock()
		f.workers = f.workers[1:]
		f.bus.Unlock()

		deaf.Wake() // a poll
		f.figures()
		f.requireTurns(f.workers)
	})
}

func TestBusyProducersDoNotDecideWhoGetsOtherJobs(t *testing.T) {
	t.Parallel()
	for _, producers := range []int{1, 3} {
		t.Run(fmt.Sprint(producers), func(t *testing.T) {
			inFleet(t, 4, manySlots, func(t *testing.T, f *fleet) {
				const rounds = 240
				for range rounds {
					for _, w := range f.workers[:producers] {
						w.sendHere(1)
						time.Sleep(20 * time.Millisecond)
					}
					f.send(1, 20*time.Millisecond)
				}

				f.mu.Lock()
				for _, w := range f.workers[:producers] {
					w.jobs -= rounds
				}
				f.mu.Unlock()
				f.requireShares(f.workers)

				got := f.figures()
				require.LessOrEqual(t, got.claims, rounds*(producers+1)*11/10)
				require.LessOrEqual(t, got.longestWait, triggerInterval)
			})
		})
	}
}

func TestRollingRestartDelaysNoJob(t *testing.T) {
	t.Parallel()
	for seed := range uint64(level.Size(40, 500)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := &fleet{t: t}
				random := rand.New(rand.NewPCG(seed, 0))
				var running []*worker
				for range 4 {
					running = append(running, f.add("EMAIL", manySlots))
				}

				jobs := 0
				traffic := func() {
					for range 30 {
						if random.IntN(4) == 0 {
							running[random.IntN(len(running))].sendHere(1)
						} else {
							f.send(1, 0)
						}
						jobs++
						time.Sleep(5 * time.Millisecond << random.IntN(8))
					}
				}

				for range 4 {
					w := f.add("EMAIL", manySlots)
					w.Wake()
					running = append(running, w)
					traffic()

					running[0].freeze()
					running[0].peer.setListening(false)
					running = running[1:]
					traffic()
				}

				got := f.figures()
				require.LessOrEqual(t, got.longestWait, triggerInterval+claimTime)
				require.LessOrEqual(t, got.claims, jobs*12/10, "a newcomer claims too, until it has heard who is on call")

				f.send(len(running), time.Second)
				f.figures()
				f.requireTurns(running)
			})
		})
	}
}
