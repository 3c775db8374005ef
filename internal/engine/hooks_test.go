package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

func TestOnlyAFailedHookCallPausesOtherPartitions(t *testing.T) {
	t.Parallel()
	const both = store.HookResolve | store.HookPrepare
	now := time.Now()
	for name, c := range map[string]struct {
		reason     string
		callFailed bool
	}{
		"unrendered":     {store.WaitsForTemplate, false},
		"invalid result": {store.WaitsForResolve, false},
		"failed call":    {store.WaitsForResolve, true},
	} {
		j := &Job{
			Claimed: &store.Claimed{Tenant: "acme", Subqueue: both.AppendTo(""), Priority: high},
			verdict: presend.Verdict{Action: presend.Wait, Reason: c.reason}, resolution: &presend.Resolution{CallFailed: c.callFailed},
		}
		ch, own := &channelState{hooks: both}, &partition{DuePartition: store.DuePartition{Partition: j.storedPartition()}}
		ch.priorities[high].partitions.byName = map[store.Partition]*partition{own.Partition: own}
		ch.noteFailure(j, now)
		require.Equal(t, !c.callFailed, ch.hooksReady(both, high, now), name)
		require.Equal(t, !c.callFailed, own.pausedUntil.After(now), name)
	}
}
