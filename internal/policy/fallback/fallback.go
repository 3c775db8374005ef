// Package fallback is the pre-send check that sends either a primary or its fallback.
package fallback

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/store"
)

// recheckAfter is a fallback's delay while its primary is in flight or locked. The end of the attempt cuts it short.
const recheckAfter = time.Second

// Check implements gate.Check.
type Check struct {
	Store *store.Store
	Pool  *pgxpool.Pool
}

// Applies reports whether the job is an undecided fallback, or a primary whose fallback has started. Only a redrive by an
// earlier release can requeue such a primary.
func (Check) Applies(job *store.Claimed) bool {
	return job.Superseded() || (job.FallbackFor != uuid.Nil && !job.FallbackStarted)
}

// Decide passes the fallbacks that are needed.
func (c Check) Decide(ctx context.Context, _ time.Time, jobs []*gate.Job) error {
	var ids []uuid.UUID
	for _, j := range jobs {
		if !j.Superseded() {
			ids = append(ids, j.ID)
		}
	}
	decisions, err := c.Store.DecideFallbacks(ctx, c.Pool, ids)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		switch needed, decided := decisions[j.ID]; {
		case j.Superseded():
			j.Verdict = gate.Verdict{Action: gate.Cancel, Reason: "fallback_started"}
		case !decided:
			j.Verdict = gate.Verdict{Action: gate.Wait, Reason: store.WaitsForFallback, Delay: recheckAfter}
		case !needed:
			j.Verdict = gate.Verdict{Action: gate.Cancel, Reason: "fallback_unused"}
		}
	}
	return nil
}
