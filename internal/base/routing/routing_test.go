package routing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

const topic = "notifyq.forward.north.normal"

func newMonitor() *Monitor { return NewMonitor(slog.New(slog.DiscardHandler)) }

func begin(t *testing.T, m *Monitor, topic string) *Request {
	r := m.Begin(uuid.New(), time.Now(), topic)
	t.Cleanup(r.End)
	return r
}

// broker answers each lookup after a millisecond.
type broker struct {
	mu      sync.Mutex
	cause   Cause
	err     error
	lookups int
}

func (b *broker) lookUp(context.Context, string, bool) (Cause, error) {
	time.Sleep(time.Millisecond)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.lookups++
	return b.cause, b.err
}

// change waits until no earlier answer is cached.
func (b *broker) change(cause Cause, err error) {
	b.mu.Lock()
	b.cause = cause
	b.err = err
	b.mu.Unlock()
	time.Sleep(10*time.Second + recheckInterval/4)
}

func TestOnlyARunningAttemptIsFound(t *testing.T) {
	t.Parallel()
	id := uuid.New()
	now := time.Now()

	r := newMonitor().Begin(id, now, topic)
	require.Same(t, r, Of(id, now.UTC()))
	require.Nil(t, Of(id, now.Add(time.Microsecond)), "another schema's event")

	r.End()
	require.Nil(t, Of(id, now))
}

func TestRequestsShareALookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b broker
		f := NewFinder(b.lookUp)
		m := newMonitor()

		var attempts sync.WaitGroup
		for range 100 {
			attempts.Go(func() { _, _ = f.Choose(t.Context(), begin(t, m, topic)) })
		}
		attempts.Wait()

		_, err := f.Choose(t.Context(), begin(t, m, topic))
		require.NoError(t, err)
		require.Equal(t, 1, b.lookups)
	})
}

func TestFailedLookupNeverMisroutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b broker
		f := NewFinder(b.lookUp)
		m := newMonitor()
		down := errors.New("down")

		for i, step := range []struct {
			cause   Cause
			err     error
			usable  bool
			wantErr error
		}{
			{err: down, wantErr: down},
			{usable: true},
			{err: down, usable: true},
			{cause: Missing},
			{err: down, wantErr: down},
		} {
			b.change(step.cause, step.err)
			r := begin(t, m, topic)
			usable, err := f.Choose(t.Context(), r)
			require.ErrorIs(t, err, step.wantErr, i)
			require.Equal(t, step.usable, usable, i)
			require.Equal(t, step.cause != None, r.misrouted.Load(), i)
		}
	})
}

func TestSilentBrokerDelaysAUsableTopicOnlyBriefly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := NewFinder(func(_ context.Context, _ string, wasUsable bool) (Cause, error) {
			if wasUsable {
				<-t.Context().Done()
			}
			return None, nil
		})

		for _, wait := range []time.Duration{0, refreshWait, 0} {
			start := time.Now()
			usable, err := f.Choose(t.Context(), begin(t, newMonitor(), topic))
			require.NoError(t, err)
			require.True(t, usable)
			require.Equal(t, wait, time.Since(start))
			time.Sleep(time.Minute)
		}
	})
}

func TestWarningLastsUntilItsCauseIsGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := broker{cause: Missing}
		m := newMonitor()
		go m.Run(t.Context())

		r := begin(t, m, topic)
		_, err := NewFinder(b.lookUp).Choose(t.Context(), r)
		require.NoError(t, err)
		r.Acknowledged()

		b.change(None, errors.New("down"))
		require.Len(t, m.Settings(), 1)

		b.change(None, nil)
		require.Empty(t, m.Settings())

		begin(t, m, topic).Misroute(Renamed)
		time.Sleep(time.Minute)
		require.Len(t, m.Settings(), 1)

		begin(t, m, topic).Acknowledged()
		require.Empty(t, m.Settings())
	})
}

func TestWatchWarnsWithoutDelayingTheRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := broker{cause: Wildcard}
		f := NewFinder(b.lookUp)
		m := newMonitor()
		publish := func() {
			start := time.Now()
			r := begin(t, m, topic)
			f.Watch(t.Context(), r)
			r.Acknowledged()
			require.Zero(t, time.Since(start))
			time.Sleep(time.Second)
		}

		publish()
		b.change(None, errors.New("down"))
		require.Len(t, m.Settings(), 1)

		publish()
		b.change(None, nil)
		require.Len(t, m.Settings(), 1, "an acknowledgement proves nothing")

		publish()
		require.Empty(t, m.Settings())
	})
}

func TestWarningsAreLimited(t *testing.T) {
	t.Parallel()
	m := newMonitor()
	for i := range 2 * maxWarnings {
		begin(t, m, fmt.Sprint(topic, i)).Misroute(Missing)
	}
	require.Len(t, m.Settings(), maxWarnings)
}

func TestOnlyASpecialRuleSinglesOutRequests(t *testing.T) {
	t.Parallel()
	for _, general := range []func(string) string{
		func(string) string { return "events" },
		func(topic string) string { return "shop." + topic },
		func(topic string) string { return strings.Split(topic, ".")[0] },
		func(topic string) string { return strings.ToUpper(strings.ReplaceAll(topic, ".", "_")) },
	} {
		require.False(t, SinglesOut(topic, general), general(topic))
	}

	known := map[string][]string{topic: {"requests"}}
	require.True(t, SinglesOut(topic, func(topic string) string { return strings.Join(known[topic], "") }))
	require.True(t, SinglesOut(topic, func(topic string) string { return known[topic][0] }), "it panics")
}
