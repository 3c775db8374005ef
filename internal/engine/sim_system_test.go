//go:build system && !race

package engine

import (
	"testing"
	"time"
)

func TestSystemGeneratedDays(t *testing.T) {
	t.Parallel()
	simulateDays(t, 1, 300)
}

func TestSystemLongOutageLosesNothing(t *testing.T) { checkOutages(t, 14*time.Hour, 1, 3, 100, 10_000) }
