package integration

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/level"
)

// Each column is tested alone with one of the values, or for a release with all of them.
func TestSystemOutOfRangeTimestampBreaksNoRead(t *testing.T) {
	t.Parallel()
	full := level.Release()
	for i, value := range infinite {
		t.Run(value, func(t *testing.T) {
			t.Parallel()
			readWithTime(t, value, func(column int) bool { return full || column%len(infinite) == i })
		})
	}
}
