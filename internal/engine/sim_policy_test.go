//go:build !race

package engine_test

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/engine/testmode"
)

// The simulator uses the retry policy of a real worker with default settings.
func init() {
	cfg := notifyq.WorkerConfig{MaintenanceOnly: true}
	testmode.Set(&cfg, testmode.Options{Retry: func(p engine.RetryPolicy) engine.RetryPolicy {
		engine.DefaultRetryPolicy = p
		return p
	}})
	if _, err := notifyq.NewWorker(new(pgxpool.Pool), cfg); err != nil {
		panic(err)
	}
}
