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

	request := diagnose.HealthRequest{HealthParams: p, MissingFiles: c.Users.Get().MissingFiles}
	if c.WebhookKeys != nil && c.Registrations.Load() == 0 {
		request.Own = []registration.Setting{c.WebhookKeys.Setting()}
	}

	// The timeout starts here, because hashing the keys is slow the first time and says nothing about the database.
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, defaultHealthTimeout+c.Margins.Timeout))
	defer cancel()

	// The report is valid even with an error: it names the checks that did not complete.
	health, err := c.DiagnosticReader().Health(ctx, request)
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

	states, err := c.DiagnosticReader().Channels(ctx)
	return states, action.DatabaseError("channels", err)
}
