package deliveryreport

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRechecksSearchFromTheStartOnceInEachInterval(t *testing.T) {
	t.Parallel()
	var cursor recheckCursor
	var fromStart []int
	for second := range 70 {
		now := time.Unix(int64(1000+second), 0)
		if cursor.from.IsZero() {
			fromStart = append(fromStart, second)
		} else {
			require.Equal(t, recheckLookBack+time.Second, now.Sub(cursor.from))
		}
		cursor.advance(now, recheckRestart)
	}
	require.Equal(t, []int{0, 31, 62}, fromStart)
}
