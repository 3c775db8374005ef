package relay

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// Held events are redriven a while after their endpoint was enabled, regardless of the database's clock.
func TestEndpointSettlesRegardlessOfDatabaseClock(t *testing.T) {
	t.Parallel()
	for _, ahead := range []time.Duration{-time.Hour, 0, time.Hour} {
		var e endpoint
		e.update(store.Endpoint{})
		require.True(t, e.longEnabled(time.Now()), "it was never enabled")
		stored := store.Endpoint{EnabledAt: time.Now().Add(ahead)}
		e.update(stored)
		require.False(t, e.longEnabled(time.Now()), "%v", ahead)
		later := time.Now().Add(2 * time.Minute)
		e.update(stored)
		require.True(t, e.longEnabled(later), "%v", ahead)
		e.update(store.Endpoint{EnabledAt: stored.EnabledAt, DisabledAt: stored.EnabledAt})
		require.False(t, e.longEnabled(later))
	}
}

// A rate-limited endpoint accepts an event now and then, so its failures never last for minOutage.
func TestOverloadOpensTheCircuitWithoutDelay(t *testing.T) {
	t.Parallel()
	for _, overloaded := range []bool{false, true} {
		e := endpoint{capacity: &capacity{random: func() float64 { return 0.5 }}}
		now := time.Now()
		for range openAfter {
			require.True(t, e.circuit.allows(true, now))
			var event Event
			event.ID = uuid.New()
			e.recordResult(&event, Result{Class: Rejected, Overloaded: overloaded}, now)
		}
		require.Equal(t, !overloaded, e.circuit.allows(true, now))
		require.True(t, e.circuit.allows(true, now.Add(probeInterval)))
	}
}
