package notifyq

import (
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/store"
)

// job converts a row for this client. Tenants do not see worker names or operators' reasons.
func (c *Client) job(r *store.Job) Job {
	j := jobFromRow(r)
	if c.tenant != nil {
		j.LockedBy = ""
		if r.PrivateReason {
			j.Reason = ""
		}
	}
	return j
}

// attempts is like job, for a job's attempts.
func (c *Client) attempts(rows []store.Attempt) []Attempt {
	attempts := attemptsFromRows(rows)
	if c.tenant != nil {
		for i := range attempts {
			attempts[i].Worker = ""
		}
	}
	return attempts
}

// visibleKey returns the idempotency key to show. Earlier releases stored no masked key when they erased a job.
func visibleKey(r *store.Job) string {
	if r.ErasedAt.IsZero() {
		return r.Key
	}
	return mask.Key(r.Key, "")
}
