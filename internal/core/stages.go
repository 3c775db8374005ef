package core

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/store"
)

// ClientStages is what this module's other packages add to a notifyq.ClientConfig.
type ClientStages[Notification any] struct {
	// Render returns the payload of a templated notification, rendered and accepted by check, which may be nil.
	// It passes a likely mistake to warn, which may be nil too. templates.Set.Attach sets it, together with the Templates for Reveal.
	Render    func(n Notification, check func(json.RawMessage) error, warn func(string)) (json.RawMessage, error)
	Templates Templates

	// SampleTemplates is set only by -dev. It returns the set that replaces the configured one for a category's messages or a
	// user's preference page, or nil. The other argument is empty.
	SampleTemplates func(category, user string) Templates

	// AcceptsRecipient is set if all validators only call the checks of providers. It reports whether they accept a recipient
	// with any valid payload.
	AcceptsRecipient func(tenant, channel, recipient string) bool
}

// WorkerStages is what this module's other packages add to a notifyq.WorkerConfig.
type WorkerStages[Queue, Target, Delivery any] struct {
	// Users is set by users.Client.Attach, which must be called only once.
	Users *UserStages[Queue, Target, Delivery]

	AttachCalls int

	// KeepsRefusedMailboxes exempts undeliverable mailboxes from automatic suppression; see users.Setup.
	KeepsRefusedMailboxes bool

	// ProvidersOptional is set if processes with and without providers share the configuration; see users.Setup.
	ProvidersOptional bool

	// ListsReviewed is set if the caller has reported the mistakes in the lists of allowed recipients.
	ListsReviewed bool

	// Development is set for the worker of -dev, which leaves the table database_origins to real workers.
	Development bool

	// NoticeSettings are compared like WorkerConfig.Settings, once the worker has taken a request of notify_json.
	NoticeSettings []registration.Setting
}

// RelayOptions are hidden in notifyq.RelayConfig. They must be comparable, because NewWorker compares that with its zero value.
type RelayOptions struct {
	// PurgeEvery is how often the relay looks for tenants' purges. It is zero unless the relay stands for a worker without providers.
	PurgeEvery time.Duration

	// TopicsReviewed is set if the caller has reported the mistakes in the list of topics.
	TopicsReviewed bool

	// DefaultTopics is set if Topics is a webhook's default, which nobody chose.
	DefaultTopics bool
}

// UserStages are the steps that package users adds around the application's Resolve and Prepare hooks.
type UserStages[Queue, Target, Delivery any] struct {
	Queue   *Queue // the default of WorkerConfig.Client
	Resolve func(context.Context, []*Target) error

	// Prepare cancels a job whose inbox item was read, calls the application's hook if there is one, and renders the template.
	Prepare func(ctx context.Context, d *Delivery, hook func(context.Context, *Delivery) error) error

	// OffersQuietHours reports whether Resolve may give the job its user's quiet hours.
	OffersQuietHours func(context.Context, *store.Claimed) (bool, error)

	// NeedsPrepare reports whether Prepare has anything to do. It is called after Resolve, and must not block.
	NeedsPrepare func(*store.Claimed) bool

	// ApplyNotices applies the requests of the SQL function notify_json until ctx ends.
	ApplyNotices func(context.Context, NoticeWorker)
}

// NoticeWorker is what a worker gives to UserStages.ApplyNotices.
type NoticeWorker struct {
	Concurrency   int
	Pool          *pgxpool.Pool // has a connection for each request, which it opens on first use
	Logger        *slog.Logger
	Channels      []string // those of its providers
	RecordsOrigin bool     // see store.NoticeClaim

	Due       <-chan struct{} // a claim has seen a due request
	Unchecked <-chan struct{} // a poll has not looked for one

	Taken func() // must be called for each request; it does not block
}
