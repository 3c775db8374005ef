package tracing_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/tracing"
)

// The tests of spans need the OpenTelemetry SDK, so they are in the module internal/test/otelsdk.

type declaring struct {
	notifyq.Provider
	deduplicates bool
}

func (d declaring) Deduplicates() bool { return d.deduplicates }

func TestDeduplicatesIsForwarded(t *testing.T) {
	t.Parallel()
	deduplicates := func(p notifyq.Provider) bool {
		d, ok := tracing.Provider(p, tracing.Config{}).(interface{ Deduplicates() bool })
		return ok && d.Deduplicates()
	}
	require.True(t, deduplicates(declaring{deduplicates: true}))
	require.False(t, deduplicates(declaring{}))
	require.False(t, deduplicates(notifyq.ProviderFunc(nil)))
}

// closing counts the calls of CloseIdleConnections.
type closing struct {
	notifyq.BatchProvider
	calls int
}

func (c *closing) CloseIdleConnections() { c.calls++ }

func TestCloseIdleConnectionsIsForwarded(t *testing.T) {
	t.Parallel()
	type closer interface{ CloseIdleConnections() }

	batches := &closing{}
	single := struct {
		notifyq.Provider
		closer
	}{closer: batches}

	for _, p := range []notifyq.Provider{batches, single, notifyq.ProviderFunc(nil)} {
		tracing.Provider(p, tracing.Config{}).(closer).CloseIdleConnections()
	}
	require.Equal(t, 2, batches.calls)
}
