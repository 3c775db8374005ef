package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/intake/delivery"
	"github.com/notifyq/notifyq/internal/store"
)

const defaultReportWait = 15 * time.Second

// ExpectReports makes all workers wait for a report before they retry an unknown outcome on these channels, for the next
// 30 days; see WorkerConfig.ReportWait. Every authenticated report of a delivery has the same effect, so call it at
// startup to cover the time before the first one. A tenant-scoped client gets [ErrInvalid].
func (c *Client) ExpectReports(ctx context.Context, channels ...Channel) error {
	err := c.checkWhole("channels are shared by all tenants")
	var counts []store.ReportCounts
	for _, channel := range slices.Compact(slices.Sorted(slices.Values(channels))) {
		err = cmp.Or(err, checkChannel("channels", channel))
		counts = append(counts, store.ReportCounts{Channel: string(channel), Expected: true})
	}
	if err != nil || len(counts) == 0 {
		return err
	}
	return databaseError("expect reports", c.inTx(ctx, func(tx store.Querier) error { return c.store.CountReports(ctx, tx, counts) }))
}

func (w *Worker) reportCheck(pool *pgxpool.Pool) delivery.Check {
	return delivery.Check{Store: w.store, Pool: pool, Wait: w.cfg.reportWait, Every: w.cfg.RecoveryInterval, Events: w.cfg.RecordEvents}
}

func (cfg *WorkerConfig) reportWait(channel string, expected bool) time.Duration {
	switch {
	case cfg.Providers[Channel(channel)].Deduplicates:
		return 0
	case cfg.ReportWait == 0 && expected:
		return defaultReportWait
	default:
		return cfg.ReportWait
	}
}
