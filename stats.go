package notifyq

import (
	"context"

	"github.com/notifyq/notifyq/internal/operate/inspect"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Stats is a snapshot of the queue. See [notifyqtype.Stats].
type Stats = notifyqtype.Stats

// Stats returns job and event counts and the queue lag. Its cost is bounded however many jobs have finished; see
// Stats.Estimated.
func (c *Client) Stats(ctx context.Context) (Stats, error) {
	return inspect.Stats(ctx, c.base())
}

// OutcomesParams selects the time series returned by [Client.Outcomes]. See [notifyqtype.OutcomesParams].
type OutcomesParams = notifyqtype.OutcomesParams

// Outcomes counts a channel's delivery results in one time step. See [notifyqtype.Outcomes].
type Outcomes = notifyqtype.Outcomes

// Outcomes returns a time series of delivery results and latency, ordered by time and channel. Data is kept for eight
// days. Steps are aligned to 2000-01-01 UTC, and empty steps are omitted. A tenant-scoped client gets [ErrInvalid].
func (c *Client) Outcomes(ctx context.Context, p OutcomesParams) ([]Outcomes, error) {
	return inspect.Outcomes(ctx, c.base(), p)
}

// FailuresParams filters [Client.Failures]. See [notifyqtype.FailuresParams].
type FailuresParams = notifyqtype.FailuresParams

// Failures summarizes recent failures, grouped by error. See [notifyqtype.Failures].
type Failures = notifyqtype.Failures

// FailureKind is a group of failures with the same status and channel whose errors differ only in numbers, IDs and addresses. See
// [notifyqtype.FailureKind].
type FailureKind = notifyqtype.FailureKind

// Failures groups recently failed and dead-lettered jobs by error.
func (c *Client) Failures(ctx context.Context, p FailuresParams) (Failures, error) {
	return inspect.Failures(ctx, c.base(), p)
}
