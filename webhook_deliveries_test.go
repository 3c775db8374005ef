package notifyq

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzWebhookDeliveryCursor(f *testing.F) {
	for _, seed := range []string{"", "x", strings.Repeat("A", 32), strings.Repeat("_", 32)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cursor string) {
		parsed, err := (&WebhookDeliveryFilter{Cursor: cursor}).parse(1)
		if err != nil {
			require.ErrorIs(t, err, ErrInvalid)
			return
		}
		require.False(t, parsed.Before.At.Unix() < 0 || parsed.Before.At.After(endOfLog), "the database can store the time")
	})
}
