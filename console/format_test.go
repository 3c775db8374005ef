package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAgoHandlesExtremeTimes(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 31, 0, 0, 0, 0, time.UTC)
	require.Equal(t, "in 106751 days", ago(now, now.AddDate(7000, 0, 0)))
	require.Equal(t, "106751 days ago", ago(now, time.Date(1, 1, 2, 0, 0, 0, 0, time.UTC)))
}
