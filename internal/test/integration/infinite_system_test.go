package integration

import (
	"os"
	"testing"
)

// Each column is tested alone with one of the values, or at full size with all of them.
func TestSystemOutOfRangeTimestampBreaksNoRead(t *testing.T) {
	t.Parallel()
	full := os.Getenv("NOTIFYQ_TEST_TIMESTAMPS") == "full"
	for i, value := range infinite {
		t.Run(value, func(t *testing.T) {
			t.Parallel()
			readWithTime(t, value, func(column int) bool { return full || column%len(infinite) == i })
		})
	}
}
