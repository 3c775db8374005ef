package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

var failure = Result{Class: ClassTransient}

func never() float64 { return 0 }

// calledAt is a job whose call began then.
func calledAt(at time.Time) *Job {
	j := jobOf("A", 2)
	j.startedAt = at
	return j
}

// failedFor are doubts of a worker for which three jobs have failed, the last of them now.
func failedFor(now time.Time) *doubts {
	d := &doubts{pauses: breaker.Usual}
	for range 3 {
		d.failed(calledAt(now.Add(-time.Second)), failure, now.Add(-time.Second), 0)
	}
	d.failed(calledAt(now.Add(-time.Second)), failure, now, 0)
	return d
}

func TestOneFailureStopsNothing(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := &doubts{pauses: breaker.Usual}
	own, _ := d.failed(calledAt(now), failure, now, 0)
	require.True(t, own)
	require.False(t, d.stopped(now))
	_, errand := d.errand(now)
	require.False(t, errand, "and nobody is asked")
}

func TestProviderThatFailsForAllIsTriedInTurns(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := failedFor(now)
	require.True(t, d.stopped(now))
	ask, _ := d.errand(now)
	require.Equal(t, errand{raise: true, failingFor: time.Second}, ask)

	require.Equal(t, nothing, d.heard(store.Doubt{Raised: true, ProbeIn: 5 * time.Second}, now, 0), "others may object")
	require.Equal(t, stopped, d.heard(store.Doubt{Raised: true, For: 2 * time.Second, ProbeIn: 3 * time.Second}, now, 0))
	now = now.Add(time.Minute)
	require.True(t, d.stopped(now), "the pause of its own is over, and it is not its turn")
	require.Equal(t, nothing, d.heard(store.Doubt{Raised: true, For: time.Minute}, now, 0), "those that have not failed come first")
	require.Equal(t, nothing, d.heard(store.Doubt{Raised: true, For: time.Minute, ProbeIn: 20 * time.Second}, now, 0))
	require.Equal(t, tryIt, d.heard(store.Doubt{Raised: true, For: -time.Hour, ProbeIn: time.Hour}, now, 0), "a clock was set back")
	require.Equal(t, tryIt, d.heard(store.Doubt{Raised: true, For: time.Minute, ProbeIn: -time.Second}, now, 0))
	d.probe, d.turnAt = true, now
	require.False(t, d.stopped(now))

	now = now.Add(time.Second)
	d.began(now, never)
	require.True(t, d.stopped(now), "its turn is over, even if the call hangs")
	own, _ := d.failed(calledAt(now), failure, now, 0)
	require.False(t, own)

	d.probe, d.turnAt = true, now
	require.False(t, d.succeeded(now.Add(-time.Hour), now, 1, 10), "that call was on its way before")
	require.True(t, d.succeeded(now.Add(time.Millisecond), now.Add(time.Second), 1, 10))
	ask, _ = d.errand(now)
	require.True(t, ask.end, "the others are to know")
	require.Equal(t, 1, d.opening.AtOnce(), "deliveries come back gradually")
}

func TestWorkerThatFailsAloneStopsAlone(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := failedFor(now)
	require.Equal(t, nothing, d.heard(store.Doubt{}, now, 0), "the others are served")
	require.True(t, d.stopped(now))
	_, errand := d.errand(now)
	require.False(t, errand)
	for _, want := range []time.Duration{10, 20} {
		now = d.until
		require.False(t, d.stopped(now), "it tries")
		_, pause := d.failed(calledAt(now), failure, now, 0)
		require.Equal(t, want*time.Second, pause)
	}
	now = d.until
	d.began(now, never)
	require.True(t, d.stopped(now), "a call that hangs is no reason to make another at once")
	now = d.until
	require.False(t, d.stopped(now), "nor not to try again")
	d.failed(calledAt(now), failure, now, 0)
	ask, _ := d.errand(now)
	require.True(t, ask.raise, "after three more it may have become everybody's")
}

func TestWorkerThatIsServedObjects(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := &doubts{pauses: breaker.Usual, asked: true}
	require.Equal(t, nothing, d.heard(store.Doubt{Raised: true, For: time.Second}, now, 0))
	require.False(t, d.stopped(now), "a call on its way may succeed")
	d.succeeded(now, now, 1, 10)
	require.Equal(t, objected, d.heard(store.Doubt{Raised: true, For: time.Second}, now.Add(time.Second), 0))
	d.end = false

	now = now.Add(time.Hour)
	require.Equal(t, stopped, d.heard(store.Doubt{Raised: true, For: 3 * time.Second}, now, 0), "that was long ago")
	require.Equal(t, tryIt, d.heard(store.Doubt{Raised: true, For: 5 * time.Second}, now, 0), "and it is the first to try")
	require.Equal(t, nothing, d.heard(store.Doubt{}, now, 0))
	require.False(t, d.stopped(now))
	require.Equal(t, 1, d.opening.AtOnce(), "somebody else was served")
}

// After an outage each worker that has failed tries one job of its own.
func TestWorkerThatFailedTriesOneJobFirst(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := failedFor(now)
	d.heard(store.Doubt{Raised: true, For: time.Minute}, now, 0)
	now = now.Add(time.Hour)
	d.heard(store.Doubt{}, now, 0)
	require.False(t, d.stopped(now))
	require.True(t, d.inDoubt())
	require.True(t, d.succeeded(now.Add(time.Millisecond), now, 1, 10))
	require.False(t, d.inDoubt())
	ask, _ := d.errand(now)
	require.False(t, ask.end, "the others know")
}

func TestRefusalOfTheJobIsNoFailureOfTheProvider(t *testing.T) {
	t.Parallel()
	now := time.Now()
	d := &doubts{pauses: breaker.Usual}
	for i := range 10 {
		at := now.Add(time.Duration(i) * time.Second)
		own, _ := d.failed(calledAt(at), Result{Class: ClassPermanent}, at, 0)
		require.True(t, own)
	}
	require.False(t, d.inDoubt())
}

func TestMisconfiguredMeansTheJobOnlyWhileOthersAreServed(t *testing.T) {
	t.Parallel()
	now := time.Now()
	refused := Result{Class: ClassMisconfigured}
	d := &doubts{pauses: breaker.Usual}
	own, pause := d.failed(calledAt(now), refused, now, 0)
	require.False(t, own, "nobody has ever been served")
	require.Equal(t, 5*time.Second, pause)

	d = &doubts{pauses: breaker.Usual}
	d.succeeded(now, now, 1, 10)
	poisoned := calledAt(now)
	for i := range 10 {
		own, _ = d.failed(poisoned, refused, now.Add(time.Duration(i)*time.Second), 0)
		require.True(t, own)
	}
}
