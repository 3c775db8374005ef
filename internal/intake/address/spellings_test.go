package address

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSpellingsAreThoseThatAServiceMayHaveChosen(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		"Slow3@Example.com": "slow3@example.com", "ann.lee@example.com": "Ann.Lee@example.com", "Ann@EXAMPLE.com": "Ann@example.com",
		"15550123": "+15550123", "1 (555) 01-23": "+15550123", "0015550123": "+15550123", "+15550123": "15550123",
	} {
		require.Contains(t, Spellings(given), want, given)
		require.NotContains(t, Spellings(given), given)
	}
	for _, other := range []string{"", "order-4011", "device-3", "2026-17", "0190f3a0-0000-7000-8000-000000000000"} {
		require.Empty(t, Spellings(other))
	}
}
