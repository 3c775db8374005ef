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

// FailuresParams choose what Failures looks at; the zero value means all that the client may see.
type FailuresParams struct {
	Status Status // StatusDeadLettered or StatusFailed; empty: both
	Tenant string
}

// Failures are the kinds of the latest failures.
type Failures struct {
	Kinds []FailureKind // the most frequent first, 1,000 at most
	// LookedAt is how many failures were looked at, the latest by their ids: 10,000 at most, or fewer where the database allows no time for them.
	LookedAt int
}

// FailureKind are failures of one status and channel whose errors differ in numbers, ids and addresses only.
type FailureKind struct {
	Status  Status
	Channel Channel
	// Error is what they have in common, with a * for what differs; see StartRedriveParams.Error. It is the Reason of jobs without an error.
	Error    string
	Count    int
	LatestAt time.Time
	JobID    uuid.UUID // of the latest
}

const (
	maxFailures = 10_000 // that Failures looks at
	maxKinds    = 1000   // that it returns
)

// Failures tells why jobs failed lately.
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

// groupFailures sorts failures, which come newest first, by their kinds.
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
