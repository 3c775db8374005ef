package inspect

import (
	"cmp"
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Defaults of HealthParams.
const (
	defaultLagWarning    = time.Minute
	defaultLagCritical   = 10 * time.Minute
	defaultHealthTimeout = 3 * time.Second
)

// Health implements notifyq.Client.Health.
func Health(ctx context.Context, c *action.Client, p notifyqtype.HealthParams) (notifyqtype.Health, error) {
	if err := cmp.Or(c.ScopeErr, checkHealthParams(p)); err != nil {
		return notifyqtype.Health{Level: notifyqtype.HealthUnknown}, err
	}

	p.LagCritical = cmp.Or(p.LagCritical, defaultLagCritical)
	p.LagWarning = min(cmp.Or(p.LagWarning, defaultLagWarning), p.LagCritical)

	params := diagnose.HealthParams{
		LagWarning:   p.LagWarning,
		LagCritical:  p.LagCritical,
		MissingFiles: c.Users.Get().MissingFiles,
	}
	if c.WebhookKeys != nil && c.Registrations.Load() == 0 {
		params.Own = []registration.Setting{c.WebhookKeys.Setting()}
	}

	// The timeout starts here, because hashing the keys is slow the first time and says nothing about the database.
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, defaultHealthTimeout+c.Margins.Timeout))
	defer cancel()

	// The report is valid even with an error: it names the checks that did not complete.
	report, err := c.DiagnosticReader().Health(ctx, params)

	health := notifyqtype.Health{Level: notifyqtype.HealthLevel(report.Level), CheckedAt: action.UTC(report.CheckedAt), Unchecked: report.Unchecked}
	if report.Channels != nil {
		health.Channels = channelStates(report.Channels)
	}

	for _, r := range report.Reminders {
		health.Reminders = append(health.Reminders, notifyqtype.Reminder(r))
	}

	for _, p := range report.Problems {
		health.Problems = append(health.Problems, notifyqtype.Problem{
			Code:     notifyqtype.ProblemCode(p.Code),
			Level:    notifyqtype.HealthLevel(p.Level),
			Text:     p.Text,
			Do:       p.Do,
			Command:  p.Command,
			Since:    action.UTC(p.Since),
			Count:    p.Count,
			Channel:  notifyqtype.Channel(p.Channel),
			Tenant:   p.Tenant,
			Endpoint: p.Endpoint,
			Status:   notifyqtype.Status(p.Status),
			Error:    p.Error,
			JobID:    p.JobID,
			Group:    p.Group,
			Category: p.Category,
			Topic:    p.Topic,
		})
	}

	return health, action.DatabaseError("health", err)
}

func checkHealthParams(p notifyqtype.HealthParams) error {
	switch {
	case p.LagWarning < 0:
		return action.Invalid("LagWarning", "must not be negative")
	case p.LagCritical < 0:
		return action.Invalid("LagCritical", "must not be negative")
	case p.Timeout < 0:
		return action.Invalid("Timeout", "must not be negative")
	}
	return nil
}

// Workers implements notifyq.Client.Workers.
func Workers(ctx context.Context, c *action.Client) ([]notifyqtype.KnownWorker, error) {
	if err := c.CheckUnscoped("workers serve all tenants"); err != nil {
		return nil, err
	}

	rows, err := c.Store.Workers(ctx, c.Pool)
	return action.FromRows(rows, workerFromRow), action.DatabaseError("workers", err)
}

func workerFromRow(r *store.KnownWorker) notifyqtype.KnownWorker {
	w := notifyqtype.KnownWorker{
		Name:         r.Name,
		Version:      r.Version,
		StartedAt:    action.UTC(r.StartedAt),
		Alive:        r.Alive,
		Draining:     r.Draining,
		SeenAt:       action.UTC(r.SeenAt),
		GoneAt:       action.UTC(r.OfflineSince()),
		Unresponsive: r.Connected && !r.Alive,
		Channels:     make([]notifyqtype.Channel, len(r.Channels)),
		LeftAlone:    make([]notifyqtype.LeftAlone, len(r.OpenCircuits)),
	}

	for i, name := range r.Channels {
		w.Channels[i] = notifyqtype.Channel(name)
	}

	for i, l := range r.OpenCircuits {
		w.LeftAlone[i] = notifyqtype.LeftAlone{Channel: notifyqtype.Channel(l.Channel), Until: action.UTC(l.Until), JobID: l.Job}
	}
	return w
}

// ChannelStates implements notifyq.Client.ChannelStates.
func ChannelStates(ctx context.Context, c *action.Client) ([]notifyqtype.ChannelState, error) {
	if err := c.CheckUnscoped("channels are shared by all tenants"); err != nil {
		return nil, err
	}

	channels, err := c.DiagnosticReader().Channels(ctx)
	if err != nil {
		return nil, action.DatabaseError("channels", err)
	}

	return channelStates(channels), nil
}

func channelStates(channels []diagnose.Channel) []notifyqtype.ChannelState {
	states := make([]notifyqtype.ChannelState, len(channels))
	for i := range channels {
		c := &channels[i]
		states[i] = notifyqtype.ChannelState{
			Channel:    notifyqtype.Channel(c.Name),
			PausedAt:   action.UTC(c.PausedAt),
			PausedBy:   c.PausedBy.Actor,
			PausedFor:  c.PausedBy.Reason,
			DoubtedAt:  action.UTC(c.CircuitOpenedAt),
			ProbeAt:    action.UTC(c.ProbeAt),
			Workers:    c.Workers,
			Due:        c.Due,
			Lag:        c.Lag,
			ReadyLag:   c.ReadyLag,
			Limited:    c.Limited,
			Reports:    c.Reports,
			PausedWith: notifyqtype.Channel(c.PausedWith),
			Budget:     notifyqtype.Budget{Daily: c.Budget.Daily, Reserve: c.Budget.Reserve},
			BudgetUsed: c.BudgetUsed,

			AccountReports: c.AccountReports,
			AccountsDown:   c.AccountOutage.Accounts,
		}
	}

	return states
}
