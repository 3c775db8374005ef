//go:build system

package integration

import (
	"testing"
)

func TestSystemOutOfRangeTimestampBreaksNoRead(t *testing.T) {
	t.Parallel()
	for _, value := range infinite {
		t.Run(value, func(t *testing.T) {
			t.Parallel()
			readWithTime(t, value, true)
		})
	}
}
