package integration

import (
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemRateLimitOfTheFirstGuideLeavesRoomForALoginCode(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../../../docs/guides/embed.md")
	require.NoError(t, err)
	found := regexp.MustCompile(`RateLimit\{\{Max: (\d+), Window: time\.Hour(?:, Reserve: (\d+))?\}\}`).FindStringSubmatch(string(guide))
	require.NotNil(t, found, "the guide's rate limit")
	limit := notifyq.RateLimit{Window: time.Hour}
	limit.Max, _ = strconv.Atoi(found[1])
	limit.Reserve, _ = strconv.Atoi(found[2])

	s := newStage(t)
	s.cfg.RateLimits = []notifyq.RateLimit{limit}
	s.requests(limit.Max)
	ordinary := s.after(0)
	code := s.request(func(n *notifyq.Notification) {
		n.Priority, n.ExpiresAt = notifyq.PriorityHigh, time.Now().Add(5*time.Minute)
	})
	s.after(0)
	s.after(10 * time.Minute)
	s.expectJob(code, "SENT")
	require.Len(t, ordinary, limit.Max-limit.Reserve)
}
