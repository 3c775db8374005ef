package notifyq

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/operate/inspect"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Explanation describes why a job is in its current state. See [notifyqtype.Explanation].
type Explanation = notifyqtype.Explanation

// Cause is one reason for a job's current state. See [notifyqtype.Cause].
type Cause = notifyqtype.Cause

// CauseCode identifies the kind of a [Cause]. See [notifyqtype.CauseCode].
type CauseCode = notifyqtype.CauseCode

// Causes for pending and processing jobs, in the order that [Client.Explain] returns them. See [notifyqtype.CauseCode].
const (
	CauseChannelPaused     = notifyqtype.CauseChannelPaused
	CauseNoWorker          = notifyqtype.CauseNoWorker
	CauseProviderLeftAlone = notifyqtype.CauseProviderLeftAlone
)

// Causes for finished jobs and their unpublished events. See [notifyqtype.CauseCode].
const (
	CauseSent = notifyqtype.CauseSent
)

// Explain reports why a job is pending, which worker is processing it, or how it finished. It returns [ErrNotFound] for
// an unknown job. See [docs/guides/investigate.md].
//
// A job under a [Hold] has [CauseProviderLeftAlone] if the circuit covers the provider, or if nothing else on the
// channel succeeds. The holds of providers that the tenant's latest jobs did not use are omitted.
//
// For a tenant-scoped client, the result omits details of other tenants, operators and workers.
//
// [docs/guides/investigate.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/investigate.md
func (c *Client) Explain(ctx context.Context, id uuid.UUID) (Explanation, error) {
	return inspect.Explain(ctx, c.base(), id)
}

// Hold describes a set of a channel's jobs that workers are holding back or slowing down. See [notifyqtype.Hold].
type Hold = notifyqtype.Hold

// Holds returns up to 1,000 current holds, widest scope first. Those of providers from Route.LookUp come last. A lowered rate
// is listed until about 20 seconds after the last throttled call. Scopes that are only slow are not listed.
//
// A tenant-scoped client gets [ErrInvalid], and can use [Client.Explain] instead.
func (c *Client) Holds(ctx context.Context) ([]Hold, error) {
	return inspect.Holds(ctx, c.base())
}

// WithWarnings returns a context that collects the warnings of operator actions, and a function that returns them as
// one text, or "". A warning means that an action probably missed its target.
//
// Call it on the client that has the reader's access. Unless c is tenant-scoped, warnings can name any tenant, even
// those of actions on c.ForTenant. Actions in a caller's transaction are not checked, except those of a [Group].
//
// These actions get a warning, in addition to those in [docs/reference/jobs.md] and [docs/guides/investigate.md]:
//
//   - A cancellation by filter or a background redrive that leaves similar jobs on a subchannel.
//   - A cancellation whose group, user or category matches nothing, but exists in another tenant or case. Job lists get
//     the warning about groups and users too, but it is never logged.
//   - A cancellation whose Until is over 15 minutes ago and matches jobs that are scheduled for the future, unless it
//     has Since, ScheduledUntil or a group.
//   - An erasure that leaves stored users. The warning names up to 20 whom the caller may list, and the log names none.
//   - Setting default limits while one of the newest 1,000 jobs has no tenant, so that only a budget can limit it.
//   - Scheduling a batch of which some items were refused. This is logged at most once a minute.
//
// Dry runs of redrives, erasures and imports get these warnings too. An import is checked for its first 100 tenants and
// channels.
//
// [docs/reference/jobs.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/jobs.md
// [docs/guides/investigate.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/investigate.md
func (c *Client) WithWarnings(ctx context.Context) (_ context.Context, warnings func() string) {
	return c.base().WithWarnings(ctx)
}
