package metrics

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestCallsAreTimedByChannel(t *testing.T) {
	t.Parallel()
	calls, unavailable := newMetrics(t, Config{Client: &source{}}), errors.New("unavailable")
	mail := calls.InstrumentProvider("EMAIL", notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{ProviderID: "1"}, unavailable
	}))
	calls.InstrumentProvider("SMS", mail)
	receipt, err := mail.Deliver(t.Context(), notifyq.Delivery{})
	require.Equal(t, "1", receipt.ProviderID)
	require.Equal(t, unavailable, err)
	text := gather(t, calls)
	require.Contains(t, text, `notifyq_provider_call_duration_seconds_count{channel="EMAIL"} 1`+"\n")
	require.Contains(t, text, `notifyq_provider_call_duration_seconds_count{channel="SMS"} 0`+"\n")
}

// closing counts the calls of CloseIdleConnections.
type closing struct {
	notifyq.BatchProvider
	calls int
}

func (c *closing) CloseIdleConnections() { c.calls++ }

func TestCloseIdleConnectionsIsForwarded(t *testing.T) {
	t.Parallel()
	collector := newMetrics(t, Config{Client: &source{}})
	type closer interface{ CloseIdleConnections() }

	batches := &closing{}
	single := struct {
		notifyq.Provider
		closer
	}{closer: batches}

	for _, p := range []notifyq.Provider{batches, single, notifyq.ProviderFunc(nil)} {
		collector.InstrumentProvider("EMAIL", p).(closer).CloseIdleConnections()
	}
	require.Equal(t, 2, batches.calls)
}
