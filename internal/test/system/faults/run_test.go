//go:build linux

package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
)

// The seed chooses the faults and their order.
func TestSystemGuaranteesHoldUnderFaults(t *testing.T) {
	cfg := config{
		Seed: seedOf(t), Faults: 40, Jobs: 6000, For: 20 * time.Second, Settle: 3 * time.Minute, Workers: 2, Features: true,
		Out: lines{t}, Every: 10 * time.Second,
	}
	begin(t)
	cfg.Binaries = binaries.Dir(t)
	r, err := run(t.Context(), cfg)
	require.NoError(t, err)
	t.Logf("\n%s", r)
	require.Empty(t, r.Violations)
}

// A quick test of the harness itself.
func TestSystemGuaranteesHoldWithoutFaults(t *testing.T) {
	begin(t)
	r, err := run(t.Context(), config{
		Seed: seedOf(t), Jobs: 600, For: time.Second, Settle: patience, Workers: 1, Out: lines{t}, Every: 10 * time.Second,
		Binaries: binaries.Dir(t),
	})
	require.NoError(t, err)
	require.Empty(t, r.Violations)
}
