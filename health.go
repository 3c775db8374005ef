package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/maintenance/heartbeat"
	"github.com/notifyq/notifyq/internal/operate/webhooks"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// HealthLevel is the severity of a [Problem], or of the most severe problem in a report. See [notifyqtype.HealthLevel].
type HealthLevel = notifyqtype.HealthLevel

// The levels, least severe first. See [notifyqtype.HealthLevel].
const (
	HealthOK       = notifyqtype.HealthOK
	HealthWarning  = notifyqtype.HealthWarning
	HealthUnknown  = notifyqtype.HealthUnknown
	HealthCritical = notifyqtype.HealthCritical
)

// HealthParams configures [Client.Health]. See [notifyqtype.HealthParams].
type HealthParams = notifyqtype.HealthParams

// Health is a report on the state of the queue. See [notifyqtype.Health].
type Health = notifyqtype.Health

// Reminder is a task that is not urgent yet. See [notifyqtype.Reminder].
type Reminder = notifyqtype.Reminder

// Problem is a condition that needs attention. See [notifyqtype.Problem].
type Problem = notifyqtype.Problem

// ProblemCode identifies the kind of a [Problem]. See [notifyqtype.ProblemCode].
type ProblemCode = notifyqtype.ProblemCode

// ProblemRequestsMisrouted means that a relay sends the requests of package forward the way of its other events, where no consumer
// may read them. See [notifyqtype.ProblemRequestsMisrouted].
const ProblemRequestsMisrouted = notifyqtype.ProblemRequestsMisrouted

// Defaults of HealthParams.
const (
	defaultLagWarning    = time.Minute
	defaultLagCritical   = 10 * time.Minute
	defaultHealthTimeout = 3 * time.Second
)

// Health checks the queue and reports its problems. See [docs/reference/alerts.md].
//
// It uses two connections, and caches nothing. If no check completes, it returns a report with the level
// [HealthUnknown] together with an error.
//
// A tenant's report omits the outbox, endpoints that were disabled manually, and all details of other tenants,
// operators and workers. The operator's report lists tenants' endpoints only for [notifyqtype.ProblemSecretUnreadable].
//
// The failures of a provider from Route.LookUp are only in its tenant's report. So are the jobs that wait or expire while it has
// a hold, or a call that has taken over two seconds. Such an expired job has the ErrorCode "own_account_failing". A
// failing lookup is a [notifyqtype.ProblemJobsHeld] in the operator's report too, and ChannelState.AccountsDown is a
// [notifyqtype.ProblemChannelFailing]. The operator's bounce and complaint rates omit these providers' reports.
//
// On a channel with several providers, a tenant sees a provider's outage only if one of its last five called jobs used
// that provider. If none of its latest 10,000 jobs was called on the channel, it sees every outage there, without the
// provider's name. If Route.ForTenant names a provider of the Failover list, that tenant sees the outage as a hold of
// its own, because its jobs cannot fail over.
//
// [docs/reference/alerts.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md
func (c *Client) Health(ctx context.Context, p HealthParams) (Health, error) {
	if err := cmp.Or(c.base().ScopeErr, checkHealthParams(p)); err != nil {
		return Health{Level: HealthUnknown}, err
	}

	p.LagCritical = cmp.Or(p.LagCritical, defaultLagCritical)
	p.LagWarning = min(cmp.Or(p.LagWarning, defaultLagWarning), p.LagCritical)

	params := diagnose.HealthParams{
		LagWarning:   p.LagWarning,
		LagCritical:  p.LagCritical,
		MissingFiles: c.base().Users.Get().MissingFiles,
	}
	if c.base().WebhookKeys != nil && c.base().Registrations.Load() == 0 {
		params.Own = []registration.Setting{c.base().WebhookKeys.Setting()}
	}

	// The timeout starts here, because hashing the keys is slow the first time and says nothing about the database.
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, defaultHealthTimeout+c.base().Margins.Timeout))
	defer cancel()

	// The report is valid even with an error: it names the checks that did not complete.
	report, err := c.base().DiagnosticReader().Health(ctx, params)

	health := Health{Level: HealthLevel(report.Level), CheckedAt: action.UTC(report.CheckedAt), Unchecked: report.Unchecked}
	if report.Channels != nil {
		health.Channels = channelStates(report.Channels)
	}

	for _, r := range report.Reminders {
		health.Reminders = append(health.Reminders, Reminder(r))
	}

	for _, p := range report.Problems {
		health.Problems = append(health.Problems, Problem{
			Code:     ProblemCode(p.Code),
			Level:    HealthLevel(p.Level),
			Text:     p.Text,
			Do:       p.Do,
			Command:  p.Command,
			Since:    action.UTC(p.Since),
			Count:    p.Count,
			Channel:  Channel(p.Channel),
			Tenant:   p.Tenant,
			Endpoint: p.Endpoint,
			Status:   Status(p.Status),
			Error:    p.Error,
			JobID:    p.JobID,
			Group:    p.Group,
			Category: p.Category,
			Topic:    p.Topic,
		})
	}

	return health, action.DatabaseError("health", err)
}

func checkHealthParams(p HealthParams) error {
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

// Setting is part of a process's configuration that notifyq cannot see, such as a provider's sender address. [Client.Health]
// reports [notifyqtype.ProblemSettingsDiffer] if running processes register different values for one Name and Channel. Processes that
// do not register the setting are not compared. A process can register 10,000 settings.
type Setting struct {
	Name    string  // required; at most 255 bytes
	Channel Channel // optional

	// Value is empty for a setting that is not set. Only a short hash is stored, but a hash lets its reader test guesses.
	// Never pass a password.
	Value string
}

func checkSettings(settings []Setting) error {
	const maxSettings = 10_000
	if len(settings) > maxSettings {
		return action.Invalid("Settings", "must have at most 10,000 entries")
	}

	seen := make(map[Setting]bool, len(settings))
	for i, s := range settings {
		field := fmt.Sprintf("Settings[%d]", i)

		key := Setting{Name: s.Name, Channel: s.Channel}
		if seen[key] {
			return action.Invalid(field, "must not repeat a Name and Channel")
		}
		seen[key] = true

		if err := action.CheckName(field+".Name", s.Name, action.MaxTextBytes); err != nil {
			return err
		}
		if err := action.CheckOptionalName(field+".Channel", string(s.Channel)); err != nil {
			return err
		}
	}

	return nil
}

// registeredSetting describes a setting by the names of its environment variable and its Go field.
func registeredSetting[T comparable](variable, field string, value T) registration.Setting {
	return registration.New(registration.Key{Name: variable, Field: field}, value)
}

func fingerprints(settings []Setting) []registration.Setting {
	var all []registration.Setting
	for _, s := range settings {
		all = append(all, registration.New(registration.Key{Name: s.Name, Channel: string(s.Channel)}, s.Value))
	}
	return all
}

// Register lets [Client.Health] compare this client's configuration with that of other processes, until ctx ends. Run
// it in a goroutine of each process that serves the API. Workers and relays register themselves.
//
// It renews the settings every 10 s, and keeps retrying while the database is unavailable. It returns an error only for
// invalid settings or a tenant-scoped client. A client that does not call it compares only its encryption keys, in its
// own report.
//
// [notifyqtype.ProblemSettingsDiffer] names up to 20 settings; see [docs/reference/settings.md]. It clears when they agree, or when
// the process that differs starts to shut down. A killed API or standalone relay is still compared for 30 s. The
// workers of a channel must also agree on whether they have WorkerConfig.Prepare and WorkerConfig.Resolve. Once a
// worker has taken a request of the SQL function notify_json, the client of its users is compared too.
//
// The database holds a 32-bit hash of each value. Passwords, tokens and providers' URLs are never registered. For
// encryption keys and webhook secrets, it holds only 16 bits of a PBKDF2 hash with 100,000 iterations. That makes
// guessing slow, and one wrong guess in 65,536 also matches. With the same chance, Health misses two secrets that
// differ. Generate both randomly, because a short list of guesses can still be tested.
//
// [docs/reference/settings.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/settings.md
func (c *Client) Register(ctx context.Context, settings ...Setting) error {
	if err := cmp.Or(c.base().CheckUnscoped("processes serve all tenants"), checkSettings(settings)); err != nil {
		return err
	}

	all := append(fingerprints(settings), c.base().WebhookKeys.Setting())
	all = append(all, c.noticeSettings()...)
	all = append(all, registeredSetting("REPORT_EVENTS", "ReportEvents", c.base().ReportEvents))

	if t := c.cfg.TenantWebhooks; t != nil {
		all = append(all, registration.Of(t.Sender)...)
		all = append(all, webhooks.TopicsSetting(c.base()))
	}

	c.base().Registrations.Add(1)
	defer c.base().Registrations.Add(-1)

	process := heartbeat.Process{
		Store:  c.base().Store,
		Pool:   c.base().Pool,
		Logger: c.base().Log,
		Row:    store.Process{Role: store.RoleAPI, Name: defaultID(), Settings: all},
	}
	process.Run(ctx)
	return nil
}

// noticeSettings returns the client's settings that change the result of a notice.
func (c *Client) noticeSettings() []registration.Setting {
	return []registration.Setting{
		registeredSetting("AMBIGUOUS_POLICY", "OnAmbiguous", c.cfg.OnAmbiguous),
		registeredSetting("MAX_RETRIES", "MaxAttempts", c.cfg.MaxAttempts),
		registeredSetting("RESTORE_EVENTS", "RestoreEvents", c.cfg.RestoreEvents),
	}
}

// KnownWorker describes a worker that is registered in the database. See [notifyqtype.KnownWorker].
type KnownWorker = notifyqtype.KnownWorker

// LeftAlone describes an open circuit: a channel's provider keeps failing, so the worker sends it only probes. See
// [notifyqtype.LeftAlone].
type LeftAlone = notifyqtype.LeftAlone

// Workers returns up to 1,000 registered workers, with offline workers last. A tenant-scoped client gets [ErrInvalid].
func (c *Client) Workers(ctx context.Context) ([]KnownWorker, error) {
	if err := c.base().CheckUnscoped("workers serve all tenants"); err != nil {
		return nil, err
	}

	rows, err := c.base().Store.Workers(ctx, c.base().Pool)
	return action.FromRows(rows, workerFromRow), action.DatabaseError("workers", err)
}

func workerFromRow(r *store.KnownWorker) KnownWorker {
	w := KnownWorker{
		Name:         r.Name,
		Version:      r.Version,
		StartedAt:    action.UTC(r.StartedAt),
		Alive:        r.Alive,
		Draining:     r.Draining,
		SeenAt:       action.UTC(r.SeenAt),
		GoneAt:       action.UTC(r.OfflineSince()),
		Unresponsive: r.Connected && !r.Alive,
		Channels:     make([]Channel, len(r.Channels)),
		LeftAlone:    make([]LeftAlone, len(r.OpenCircuits)),
	}

	for i, name := range r.Channels {
		w.Channels[i] = Channel(name)
	}

	for i, l := range r.OpenCircuits {
		w.LeftAlone[i] = LeftAlone{Channel: Channel(l.Channel), Until: action.UTC(l.Until), JobID: l.Job}
	}
	return w
}

// ChannelState describes a channel's current state and backlog. See [notifyqtype.ChannelState].
type ChannelState = notifyqtype.ChannelState

// ReportRates counts a channel's messages and delivery reports over the last 24 hours, plus the current one. See
// [notifyqtype.ReportRates].
type ReportRates = notifyqtype.ReportRates

// ChannelStates returns every channel that is paused, or has a worker, a budget, pending jobs or recent reports. A
// tenant-scoped client gets [ErrInvalid].
func (c *Client) ChannelStates(ctx context.Context) ([]ChannelState, error) {
	if err := c.base().CheckUnscoped("channels are shared by all tenants"); err != nil {
		return nil, err
	}

	channels, err := c.base().DiagnosticReader().Channels(ctx)
	if err != nil {
		return nil, action.DatabaseError("channels", err)
	}

	return channelStates(channels), nil
}

func channelStates(channels []diagnose.Channel) []ChannelState {
	states := make([]ChannelState, len(channels))
	for i := range channels {
		c := &channels[i]
		states[i] = ChannelState{
			Channel:    Channel(c.Name),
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
			Reports:    ReportRates(c.Reports),
			PausedWith: Channel(c.PausedWith),
			Budget:     Budget{Daily: c.Budget.Daily, Reserve: c.Budget.Reserve},
			BudgetUsed: c.BudgetUsed,

			AccountReports: ReportRates(c.AccountReports),
			AccountsDown:   c.AccountOutage.Accounts,
		}
	}

	return states
}
