package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/store"
)

// FailuresParams filters [Client.Failures]. The zero value selects all failures visible to the client.
type FailuresParams struct {
	Status Status // StatusDeadLettered or StatusFailed; empty means both
	Tenant string
}

// Failures summarizes recent failures, grouped by error.
type Failures struct {
	Kinds []FailureKind // up to 1,000 groups, most frequent first
	// LookedAt is the number of failures examined: the latest 10,000 by job ID, or fewer under a short statement
	// timeout.
	LookedAt int
}

// FailureKind is a group of failures with the same status and channel whose errors differ only in numbers, IDs and
// addresses.
type FailureKind struct {
	Status  Status
	Channel Channel
	// Error is the common error text, with * in place of the variable parts. It can be used as
	// StartRedriveParams.Error. For jobs without an error, it is their Reason.
	Error    string
	Count    int
	LatestAt time.Time
	JobID    uuid.UUID // the most recent failure
}

const (
	maxFailures = 10_000 // rows examined
	maxKinds    = 1000   // groups returned
)

// Failures groups recently failed and dead-lettered jobs by error.
func (c *Client) Failures(ctx context.Context, p FailuresParams) (Failures, error) {
	if c.broken != nil {
		return Failures{}, c.broken
	}
	numbers := []int16{store.StatusFailed, store.StatusDeadLettered}
	if p.Status != "" {
		if p.Status != StatusDeadLettered && p.Status != StatusFailed {
			return Failures{}, invalid("Status", "must be DEAD_LETTERED or FAILED")
		}
		number, _ := p.Status.number()
		numbers = []int16{number}
	}
	tenant, err := c.narrow(p.Tenant)
	if err != nil {
		return Failures{}, err
	}
	rows, err := c.store.LatestFailures(ctx, c.pool, tenant, numbers, maxFailures)
	if err != nil {
		return Failures{}, databaseError("failures", err)
	}
	return groupFailures(rows), nil
}

// groupFailures groups rows by error pattern. The rows must be ordered newest first.
func groupFailures(rows []store.FailureRow) Failures {
	type key struct {
		status        int16
		channel, kind string
	}
	places := map[key]int{}
	out := Failures{LookedAt: len(rows)}
	for i := range rows {
		r := &rows[i]
		k := key{r.Status, r.Channel, errorkind.Of(r.Error)}
		place, known := places[k]
		if !known {
			place = len(out.Kinds)
			places[k] = place
			out.Kinds = append(out.Kinds, FailureKind{Status: statuses[r.Status], Channel: Channel(r.Channel), Error: k.kind})
		}
		kind := &out.Kinds[place]
		kind.Count++
		if r.EndedAt.After(kind.LatestAt) || kind.Count == 1 {
			kind.LatestAt, kind.JobID = utc(r.EndedAt), r.ID
		}
	}
	slices.SortStableFunc(out.Kinds, func(a, b FailureKind) int { return cmp.Compare(b.Count, a.Count) })
	out.Kinds = out.Kinds[:min(len(out.Kinds), maxKinds)]
	return out
}
