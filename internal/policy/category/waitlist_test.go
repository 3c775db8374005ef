package category

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// The jobs ahead of a waitlist can be cancelled at any time before the opening.
func TestWaitlistIsCheckedAtTheOpening(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{1700 * time.Millisecond, 2300 * time.Millisecond, 3100 * time.Millisecond, time.Hour} {
		w := store.DueWaitlist{Now: time.Unix(0, 0)}
		w.FirstDue, w.End = w.Now.Add(wait), w.Now.Add(24*time.Hour)
		for checks := 0; w.Now.Before(w.FirstDue); checks++ {
			require.Less(t, checks, 2, wait)
			w.Now = refillOf(&w).NextCheck
		}
		require.Equal(t, w.FirstDue, w.Now, wait)
	}
}
