package relay

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestRelayAtALimitOfItsOwnHasNoRoom(t *testing.T) {
	t.Parallel()
	soon := time.Now().Add(time.Hour)
	limits := map[string]func(r *Relay, ep *endpoint){
		"slots":           func(r *Relay, _ *endpoint) { r.inFlight.add([]*Event{{}, {}}, false) },
		"abandoned sends": func(r *Relay, _ *endpoint) { r.inFlight.countAbandoned(4) },
		"memory":          func(r *Relay, _ *endpoint) { r.inFlight.add([]*Event{{size: maxRunBytes}}, false) },
		"backlog":         func(r *Relay, _ *endpoint) { r.inFlight.add(nil, true) },
		"pause":           func(r *Relay, _ *endpoint) { r.inFlight.pause(time.Now(), 0) },
		"drain":           func(r *Relay, _ *endpoint) { r.inFlight.drain() },
		"missing key":     func(r *Relay, _ *endpoint) { r.recordResult(&Event{}, Result{Class: Skipped}) },
		"failing topic":   func(r *Relay, _ *endpoint) { r.failing.recordResult(&Event{startedAt: soon}, Unknown, soon) },
		"failed claim":    func(r *Relay, _ *endpoint) { r.claimer.noteFailure(errors.New("down")) },
		"slow scan":       func(r *Relay, _ *endpoint) { r.claimer.scanLater(soon) },
		"busy endpoint":   func(r *Relay, _ *endpoint) { r.takeEndpointSlot(&Event{}) },
		"disabled endpoint": func(r *Relay, ep *endpoint) {
			ep.capacity.singleEndpoint = true
			r.endpoints.update(ep, store.Endpoint{DisabledAt: time.Now()})
		},
		"open circuit": func(r *Relay, ep *endpoint) {
			ep.circuit = circuit{open: true, retryAt: soon}
			r.endpoints.watch(ep)
		},
	}

	for name, reach := range limits {
		info := Endpoint{Name: "crm", Concurrency: 1}
		r := New(Config{
			Logger:      slog.New(slog.DiscardHandler),
			Concurrency: 2,
			Random:      rand.Float64,
			Endpoint:    func(*Event) Endpoint { return info },
		})
		ep := r.endpoints.add(info, store.Endpoint{})
		r.endpoints.watch(ep)
		require.True(t, r.HasRoom(), name)

		reach(r, ep)
		r.claimer.tellPeers()
		require.False(t, r.HasRoom(), name)
	}
}

func TestRelayHasNoRoomDuringASlowSend(t *testing.T) {
	t.Parallel()
	r := New(Config{Logger: slog.New(slog.DiscardHandler), Concurrency: 2})
	e := &Event{startedAt: time.Now()}
	r.inFlight.add([]*Event{e}, false)

	r.inFlight.checkSlowSends(e.startedAt.Add(promptSend))
	require.True(t, r.HasRoom())

	r.inFlight.checkSlowSends(e.startedAt.Add(2 * promptSend))
	require.False(t, r.HasRoom())

	r.inFlight.markOutcomeKnown(e)
	require.True(t, r.HasRoom())
}
