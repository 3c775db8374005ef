package deliveryreport

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// Check is the pre-send check that looks for a report before a job with an unknown outcome is sent again.
type Check struct {
	Store *store.Store
	Pool  *pgxpool.Pool

	// Wait returns how long after an unknown outcome a retry waits. expected is true if the channel receives reports.
	Wait func(job *store.Claimed, expected bool) time.Duration

	// Every is the interval of Task while no reports arrive.
	Every time.Duration

	Events bool // the worker records events
}

// Applies reports whether an earlier attempt may have sent the job.
func (Check) Applies(job *store.Claimed) bool { return job.Provable }

// Evidence returns what the reports show about each job.
func (c Check) Evidence(ctx context.Context, ids []uuid.UUID) (map[uuid.UUID]store.Evidence, error) {
	return c.Store.Evidence(ctx, c.Pool, ids, proofKinds())
}

// Decide settles the proven jobs, and defers those whose report may still arrive.
func (c Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	ids := make([]uuid.UUID, len(jobs))
	for i, j := range jobs {
		ids[i] = j.ID
	}

	evidence, err := c.Evidence(ctx, ids)
	if err != nil {
		return err
	}

	var proven []store.Settlement
	for _, j := range jobs {
		e := evidence[j.ID]
		delay := c.remainingWait(j.Claimed, e, now)
		if e.Proven { // it waits only if it cannot be settled now
			delay = recheckEvery
			proven = append(proven, store.Settlement{ID: j.ID, Token: j.Token, ProviderID: e.ProviderID})
		}
		if delay > 0 {
			j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForReport, Delay: delay}
		}
	}

	if len(proven) == 0 {
		return nil
	}

	var settled []uuid.UUID
	err = store.InTx(ctx, c.Pool, func(tx store.Querier) error {
		var err error
		_, settled, err = c.Store.Settle(ctx, tx, proven)
		if err != nil {
			return err
		}
		return c.Store.SettleFallbacksOf(ctx, tx, settled...)
	})
	if err != nil {
		return err
	}

	for _, j := range jobs {
		if slices.Contains(settled, j.ID) {
			j.Verdict = presend.Verdict{Action: presend.Done}
		}
	}
	return nil
}

// expiryMargin is the time that a waiting job needs to be claimed again before it expires.
const expiryMargin = 2 * time.Second

// remainingWait returns how much longer a job waits. The wait takes at most half of the time that the job had left.
func (c Check) remainingWait(j *store.Claimed, e store.Evidence, now time.Time) time.Duration {
	wait := c.Wait(j, e.Expected)
	waited := now.Sub(e.UnknownAt)
	waitIsOver := wait <= 0 || waited.Abs() >= wait
	if waitIsOver || j.CancelRequested || !j.MayBeDelivered {
		return 0
	}
	if j.ExpiresIn != 0 {
		return min(wait-waited, (j.ExpiresIn-waited)/2, j.ExpiresIn-expiryMargin)
	}
	return wait - waited
}
