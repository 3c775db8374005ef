package app

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// expectReports makes workers wait for reports from the configured sources, so that they need no settings of their own.
// It retries until the database is ready, which the health checks report, and then renews the declaration daily.
func (n *Node) expectReports(ctx context.Context) {
	channels := n.cfg.Settings.ReportChannels()
	for failures := 0; len(channels) > 0 && ctx.Err() == nil; {
		call, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := n.client.ExpectReports(call, channels...)
		cancel()
		if err != nil {
			failures++
			timing.Sleep(ctx, timing.Backoff(failures, rand.Float64()))
		} else {
			failures = 0
			timing.Sleep(ctx, 24*time.Hour)
		}
	}
}
