//go:build system

package integration

import (
	"testing"
	"time"

	"github.com/notifyq/notifyq"
)

func TestSystemRateLimitedBacklogDelaysNoOtherRecipient(t *testing.T) {
	t.Parallel()
	hotRecipient(t, 10_000, 1_000, notifyq.RateLimit{Max: 5, Window: 10 * time.Second}, 5)
}
