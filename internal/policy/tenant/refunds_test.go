package tenant

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestRefundLastsUntilTheNextTokenOrASecond(t *testing.T) {
	t.Parallel()
	now, state := time.Now(), &store.TenantState{Rates: map[string]*store.RateBucket{"fast": {}, "slow": {}}}
	for after, want := range map[time.Duration]map[string]int{
		time.Second / 2:   {"fast": 2, "slow": 2},
		99 * time.Second:  {"slow": 2},
		101 * time.Second: {},
	} {
		var r Refunds
		for range 2 {
			r.Add("fast", 100, now)
			r.Add("slow", 0.01, now)
		}
		require.Empty(t, r.Take(new(store.TenantState), now), "another tenant's admission")
		require.Equal(t, want, r.Take(state, now.Add(after)), "after %v", after)
		require.Empty(t, r.pending)
	}
}
