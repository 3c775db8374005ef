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
	const callTimeout = 10 * time.Second

	channels := n.cfg.Settings.ReportChannels()
	if len(channels) == 0 {
		return
	}

	failures := 0
	for ctx.Err() == nil {
		callCtx, cancel := context.WithTimeout(ctx, callTimeout)
		err := n.client.ExpectReports(callCtx, channels...)
		cancel()
		if err != nil {
			failures++
			timing.Sleep(ctx, timing.Backoff(failures, rand.Float64()))
			continue
		}

		failures = 0
		timing.Sleep(ctx, day)
	}
}
