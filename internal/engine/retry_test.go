package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// defaultRetryRules are those of a worker with default settings; see TestEngineHasThePublicRetryValues.
var defaultRetryRules = RetryRules{
	BaseDelay:          time.Second,
	MaxDelay:           time.Hour,
	GiveUpAfter:        24 * time.Hour,
	MaxUnansweredCalls: 5,
	Deduplicates:       func(*Job) bool { return false },
}

// The guide to provider failures recommends ten calls for a quiet channel.
func TestTenUnansweredCallsKeepTheWaitNearTwiceTheHang(t *testing.T) {
	t.Parallel()
	const timeout = 10 * time.Second
	tried := 2 * timeout // the second call is an ordinary retry
	for left := 8; left > 0; left-- {
		wait := geometricDelay(tried, defaultRetryRules.GiveUpAfter, left)
		require.Less(t, wait, 2*tried)
		tried += wait + timeout
	}
}
