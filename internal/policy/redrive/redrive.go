// Package redrive is the pre-send check that keeps a background redrive's rate after its jobs have piled up, for example
// behind an open circuit, in quiet hours or while no worker was running.
package redrive

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// lateAfter exceeds presend.MaxAge, so that a second check of a punctual job costs no statement.
	lateAfter = 2 * time.Second
	// burst is how early a job may start. Without it, jobs that are claimed together would keep losing their place in a
	// lagging queue.
	burst = time.Second
)

// Check implements presend.Check.
type Check struct {
	Store *store.Store
	Pool  *pgxpool.Pool
}

// Applies reports whether a rate-limited background redrive requeued the job.
func (Check) Applies(job *store.Claimed) bool { return job.RedriveLimited }

// Decide staggers late jobs again. A job passes if it would expire while waiting.
func (c Check) Decide(ctx context.Context, now time.Time, jobs []*presend.Job) error {
	var late []uuid.UUID
	for _, j := range jobs {
		if max(now.Sub(j.NextAttemptAt), j.Overdue) > lateAfter {
			late = append(late, j.ID)
		}
	}

	if len(late) == 0 {
		return nil
	}

	due, err := c.Store.CatchUp(ctx, c.Pool, late)
	if err != nil {
		return err
	}

	for _, j := range jobs {
		if _, booked := due[j.ID]; booked {
			j.RedriveLimited = false // a second check must not book another start
		}

		delay := due[j.ID].Sub(now)
		canWait := j.ExpiresIn == 0 || delay+lateAfter < j.ExpiresIn
		if delay > burst && canWait {
			j.Verdict = presend.Verdict{
				Action: presend.Wait,
				Reason: store.WaitsForRedrive,
				Delay:  delay,
				Until:  due[j.ID],
			}
		}
	}

	return nil
}
