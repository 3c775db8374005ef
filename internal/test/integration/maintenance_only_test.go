package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestMaintenanceRunsWithoutAProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	crashed := b.schedule()
	b.crash(1)
	b.expireLeases(crashed)
	expired, due := b.schedule(), b.schedule()
	b.exec(`update @notification_queue set expires_at = now() where id = $1`, expired)
	cfg := b.config(accepting())
	cfg.MaintenanceOnly = true
	_, err := notifyq.NewWorker(b.Pool, cfg)
	require.ErrorContains(t, err, "must be empty when MaintenanceOnly is set")

	cfg.Providers = nil
	w := b.start(cfg)
	b.await(crashed, notifyq.StatusPending)
	b.await(expired, notifyq.StatusFailed)
	require.NoError(t, w.stop())
	require.Zero(t, b.job(due).AttemptCount)
}
