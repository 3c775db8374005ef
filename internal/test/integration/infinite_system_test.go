//go:build system

package integration

import (
	"testing"
)

func TestSystemOutOfRangeTimestampBreaksNoRead(t *testing.T) {
	t.Parallel()
	for _, value := range infinite[1:] {
		t.Run(value, func(t *testing.T) {
			t.Parallel()
			readWithTime(t, value)
		})
	}
}
