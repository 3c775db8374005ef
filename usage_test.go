package notifyq

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func FuzzUsageCursor(f *testing.F) {
	f.Add(usageCursor(store.DailyUsage{Day: 20_000, Tenant: "a b", Channel: "SMS"}))
	f.Fuzz(func(t *testing.T, cursor string) {
		if last, ok := parseUsageCursor(cursor); ok {
			again, _ := parseUsageCursor(usageCursor(last))
			require.Equal(t, last, again)
		}
	})
}
