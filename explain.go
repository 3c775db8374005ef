package notifyq

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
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
	if c.scopeErr != nil {
		return Explanation{}, c.scopeErr
	}

	row, found, err := c.diagnosticReader().Explain(ctx, id)
	if err != nil {
		return Explanation{}, databaseError("explain", err)
	}
	if row == nil {
		return Explanation{}, ErrNotFound
	}

	causes := make([]Cause, len(found))
	for i, f := range found {
		causes[i] = Cause{
			Code:    CauseCode(f.Code),
			Text:    f.Text,
			Do:      f.Do,
			Command: f.Command,
			Until:   utc(f.Until),
			By:      f.By,
			Reason:  f.Reason,
			JobID:   f.JobID,
			EventID: f.EventID,
		}
	}

	return Explanation{Job: c.visibleJob(row), Causes: causes}, nil
}

func (c *Client) diagnosticReader() diagnose.Reader {
	return diagnose.Reader{
		Store:              c.store,
		Pool:               c.pool,
		Tenant:             c.tenant,
		Logger:             c.log,
		WithoutCaveat:      c.options.WithoutCaveat,
		WithGroupCanceller: c.options.WithGroupCanceller,
	}
}

// Hold describes a set of a channel's jobs that workers are holding back or slowing down. See [notifyqtype.Hold].
type Hold = notifyqtype.Hold

// Holds returns up to 1,000 current holds, widest scope first. Those of providers from Route.LookUp come last. A lowered rate
// is listed until about 20 seconds after the last throttled call. Scopes that are only slow are not listed.
//
// A tenant-scoped client gets [ErrInvalid], and can use [Client.Explain] instead.
func (c *Client) Holds(ctx context.Context) ([]Hold, error) {
	if err := c.checkUnscoped("holds can span tenants"); err != nil {
		return nil, err
	}

	rows, err := c.store.Holds(ctx, c.pool)
	if err != nil {
		return nil, databaseError("holds", err)
	}

	holds := make([]Hold, len(rows))
	for i := range rows {
		h := diagnose.HoldFromRow(&rows[i])
		holds[i] = Hold{
			Channel:     Channel(h.Channel),
			Scope:       Scope(h.Scope),
			AllTenants:  h.AllTenants,
			Tenant:      h.Tenant,
			Destination: h.Destination,
			CircuitOpen: h.CircuitOpen,
			Cause:       h.Cause,
			JobID:       h.JobID,
			Since:       utc(h.Since),
			ProbeAt:     utc(h.ProbeAt),
			Provider:    h.Provider,
			FailedOver:  h.FailedOver,
		}
	}

	return holds, nil
}

// checkUnscoped rejects a tenant-scoped client for operations that span all tenants.
func (c *Client) checkUnscoped(why string) error {
	if c.scopeErr != nil {
		return c.scopeErr
	}
	if c.tenant != nil {
		return invalid("Tenant", "must not be set: "+why)
	}
	return nil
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
	list := &core.Warnings{Tenant: c.tenant}
	return core.WithWarnings(ctx, list), list.String
}

// warn reports the probable mistakes in an action's target.
func (c *Client) warn(ctx context.Context, action string, target diagnose.Target) {
	reader := diagnose.Reader{Store: c.store, Pool: c.pool}
	if list := core.WarningsOf(ctx); list != nil {
		reader.Tenant = list.Tenant
	}

	ctx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+c.margins.Warning)
	defer cancel()

	found, err := reader.Warnings(ctx, target)
	if err != nil {
		c.log.Debug("operation.check_failed", "action", action, "error", store.Describe(err))
	}

	core.Warn(ctx, c.log, action, found...)
}

// lastLogged has the time at which each frequent warning was last logged.
type lastLogged struct {
	withdrawn  atomic.Pointer[time.Time]
	refused    atomic.Pointer[time.Time]
	future     atomic.Pointer[time.Time]
	unsearched atomic.Pointer[time.Time]
	template   atomic.Pointer[time.Time]
}

// warnSparingly always passes text to a collector, but logs it at most once a minute.
func (c *Client) warnSparingly(ctx context.Context, action string, loggedAt *atomic.Pointer[time.Time], text string) {
	if core.WarningsOf(ctx) != nil {
		core.Warn(ctx, c.log, action, text)
		return
	}

	last := loggedAt.Load()
	due := last == nil || time.Since(*last) > time.Minute
	if due && loggedAt.CompareAndSwap(last, new(time.Now())) {
		core.Warn(ctx, c.log, action, text)
	}
}

// warningTarget is the target of an action that takes an optional tenant and channel.
func (c *Client) warningTarget(tenant string, channel Channel) diagnose.Target {
	return diagnose.Target{Tenants: []string{cmp.Or(tenant, c.tenantName())}, Channels: []string{string(channel)}}
}

func (c *Client) limitsTarget(tenant string, quotas map[Channel]Quota) diagnose.Target {
	var target diagnose.Target
	if tenant != store.DefaultLimits {
		target = c.warningTarget(tenant, "")
	}

	target.Stored = store.HasLimits
	target.Covering = true
	for channel := range quotas {
		target.Channels = append(target.Channels, string(channel))
	}
	return target
}
