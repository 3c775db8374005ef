package diagnose

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// Tenant i has waited i seconds for EMAIL, and the first ten also for SMS.
func TestLagReadsOnlyTheLimitsOfTheLongestWaits(t *testing.T) {
	t.Parallel()
	const tenants = 5000
	for name, c := range map[string]struct {
		limited, held, read int
		truncated           bool
	}{
		"nobody waits": {read: 110},
		"limits":       {limited: 150, read: 310},
		"holds":        {limited: 10, held: 150, read: 310},
		"all limited":  {limited: tenants, read: tenants + 10},
		"truncated":    {truncated: true, read: 111},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var all []store.Backlog
			held := map[store.Scope]bool{}
			for i := 1; i <= tenants; i++ {
				f := store.Backlog{Partition: store.Partition{Tenant: strconv.Itoa(i)}, Channel: "EMAIL", Lag: time.Duration(i) * time.Second}
				f.Truncated = c.truncated && i == 20
				held[store.Scope{Kind: store.ScopeTenant, Tenant: f.Tenant}] = i > tenants-c.held
				all = append(all, f)
				if i <= 10 {
					f.Channel = "SMS"
					all = append(all, f)
				}
			}
			lower := func(some []store.Backlog) error {
				for i := range some {
					if some[i].Lag > time.Duration(tenants-c.limited)*time.Second {
						some[i].Lag = 0
					}
				}
				return nil
			}
			partitions, err := longestPartitions(append([]store.Backlog{}, all...), map[string]map[store.Scope]bool{"EMAIL": held}, lower)
			require.NoError(t, err)
			require.Len(t, partitions, c.read)
			require.NoError(t, lower(all))
			for channel, want := range byChannel(all) {
				got := byChannel(partitions)[channel]
				require.Equal(t, ReadyLag(want, nil, 24*time.Hour), ReadyLag(got, nil, 24*time.Hour))
				require.Equal(t, ReadyLag(want, held, 24*time.Hour), ReadyLag(got, held, 24*time.Hour))
			}
		})
	}
}
