package notifyq

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRateLimitValidate(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		limit RateLimit
		field string // the invalid field, if any
	}{
		"least":            {RateLimit{Max: 1, Window: time.Second}, ""},
		"most":             {RateLimit{Max: 10_000, Window: 31 * 24 * time.Hour, Channel: "SMS"}, ""},
		"zero":             {RateLimit{}, "RateLimits[2].Max"},
		"negative":         {RateLimit{Max: -1, Window: time.Minute}, "RateLimits[2].Max"},
		"too many":         {RateLimit{Max: 10_001, Window: time.Minute}, "RateLimits[2].Max"},
		"no window":        {RateLimit{Max: 1}, "RateLimits[2].Window"},
		"window too short": {RateLimit{Max: 1, Window: time.Second - 1}, "RateLimits[2].Window"},
		"window too long":  {RateLimit{Max: 1, Window: 31*24*time.Hour + 1}, "RateLimits[2].Window"},
		"bad channel":      {RateLimit{Max: 1, Window: time.Second, Channel: "a b"}, "RateLimits[2].Channel"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := tc.limit.validate(2)
			if tc.field == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tc.field)
		})
	}
}
