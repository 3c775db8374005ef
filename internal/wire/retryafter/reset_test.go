package retryafter_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

func FuzzReset(f *testing.F) {
	reset := func(value string) time.Duration {
		return retryafter.Reset(http.Header{"X-Ratelimit-Reset": {value}}, time.Unix(1_800_000_000, 0))
	}
	for value, want := range map[string]time.Duration{
		"7": 7 * time.Second, "0.25": 250 * time.Millisecond, "1800000060": time.Minute, "1800000001500": 1500 * time.Millisecond,
		"1700000000": 0, "1900000000": retryafter.Max, "": 0, "-1": 0, "NaN": 0, "soon": 0,
	} {
		require.Equal(f, want, reset(value), value)
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		wait := reset(value)
		require.True(t, wait >= 0 && wait <= retryafter.Max, wait)
	})
}
