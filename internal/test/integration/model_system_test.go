//go:build system

package integration

import (
	"testing"
)

func TestSystemInvariantsHoldAfterEveryModelStep(t *testing.T) {
	t.Parallel()
	followModel(t, true)
}
