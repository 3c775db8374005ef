package jobs

import (
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Unredacted returns a job as an operator of all tenants sees it.
func Unredacted(row *store.Job) notifyqtype.Job {
	job := row.Job
	job.IdempotencyKey = visibleKey(row)
	return job
}

// Visible returns a job as this client sees it. Tenants do not see worker names or operators' reasons.
func Visible(c *action.Client, row *store.Job) notifyqtype.Job {
	job := Unredacted(row)
	if c.Tenant != nil {
		job.LockedBy = ""
		if row.PrivateReason {
			job.Reason = ""
		}
	}
	return job
}

// visibleAttempts is like Visible, for a job's attempts.
func visibleAttempts(c *action.Client, attempts []notifyqtype.Attempt) []notifyqtype.Attempt {
	if c.Tenant != nil {
		for i := range attempts {
			attempts[i].Worker = ""
		}
	}
	return action.NonNil(attempts)
}

// visibleKey returns the idempotency key to show. An erased job's row may have no masked key.
func visibleKey(row *store.Job) string {
	if row.ErasedAt.IsZero() {
		return row.IdempotencyKey
	}
	return mask.Key(row.IdempotencyKey, "")
}
