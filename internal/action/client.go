package action

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/intake/deliveryreport"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/producer"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Client is the part of a notifyq.Client that operators' features need. It is safe for concurrent use.
type Client struct {
	Pool       *pgxpool.Pool
	Store      *store.Store
	Log        *slog.Logger
	Servers    *replica.Reads     // routes reads to the replica or the primary
	Background *dbpool.Background // for work on Pool that no caller waits for
	Producer   *producer.Producer

	// These are zero except in tests.
	Margins     timing.Margins
	AlwaysShare bool // see testmode.Options

	// These are set by ForTenant and With.
	Tenant   *string // nil means all tenants
	ScopeErr error   // returned by every call
	Options  Options

	// IsCustomer is set by sibling.ForCustomer. It is not an option, because With must not drop it.
	IsCustomer bool

	// These come from the configuration.
	KeyFunc        func(channel notifyqtype.Channel, recipient string) string
	HasCustomKeys  bool // the application supplied KeyFunc
	Converters     map[notifyqtype.Channel]func(recipient string) (string, error)
	CustomChannels []notifyqtype.Channel
	ReportEvents   bool
	HasPoolHook    bool // a pool has a PrepareConn or BeforeAcquire hook

	// These are zero without ClientConfig.TenantWebhooks.
	WebhookKeys     *keyring.Ring
	WebhookTopics   topics.Offer
	WebhookBody     notifyqtype.WebhookBody
	CheckWebhookURL func(url string) error
	HasWebhookHook  bool // TenantWebhooks.Headers is set

	// What sibling packages have added; see core.ClientStages.
	Templates       core.Templates
	SampleTemplates func(category, user string) core.Templates
	Users           *core.SharedUsers

	JobWakers     *Wakers // for due jobs
	RelayWakers   *Wakers // for due events
	RedriveWakers *Wakers // for background redrives

	// A client shares these with its copies.
	Reads             Reads
	Reports           ReportCommits
	Channels          *diagnose.ChannelCache
	SenderCache       *sender.Cache
	Registrations     *atomic.Int32 // running calls of Register
	UnusedConversions *sync.Map     // the keys of Converters that a warning has named
	WarnedOfList      *atomic.Bool  // RecordReports has warned of list mail without a category
	WarnedOfMove      *atomic.Bool  // RecordReports has warned of a moved tenant's report
	ItemChecks        *ItemChecks
	LastLogged        *LastLogged
}

// ForTenant implements notifyq.Client.ForTenant.
func (c *Client) ForTenant(tenant string) *Client {
	scoped := *c
	scoped.Restrict(tenant)
	return &scoped
}

// Restrict is like ForTenant, for a copy that nobody else has yet. It saves an allocation in each of a tenant's requests.
func (c *Client) Restrict(tenant string) {
	c.ScopeErr = c.checkScope(tenant)
	c.Tenant = &tenant
}

// With returns a copy of c that has these options instead of its own.
func (c *Client) With(options Options) *Client {
	clone := *c
	clone.Options = options
	if clone.IsReplay() {
		clone.Store = c.Store.WithoutRestoreEvents()
	}
	return &clone
}

// IsReplay reports whether c repeats an event after a restore.
func (c *Client) IsReplay() bool { return !c.Options.ReplayedAt.IsZero() }

// checkScope returns an error unless c can be restricted to tenant.
func (c *Client) checkScope(tenant string) error {
	if c.ScopeErr != nil {
		return c.ScopeErr
	}
	if c.Tenant != nil && *c.Tenant != tenant {
		return Invalid("Tenant", "must match the client's tenant")
	}
	return CheckText("Tenant", tenant, notifyqtype.MaxTenantBytes)
}

// TenantFilter returns the tenant filter for a call: the client's tenant, the requested tenant, or nil for all.
func (c *Client) TenantFilter(tenant string) (*string, error) {
	switch {
	case tenant == "":
		return c.Tenant, nil
	case c.Tenant != nil && *c.Tenant != tenant:
		return nil, Invalid("Tenant", "must be empty or match the client's tenant")
	}
	return &tenant, CheckText("Tenant", tenant, notifyqtype.MaxTenantBytes)
}

// TenantName returns the client's tenant, or "" for an unscoped client.
func (c *Client) TenantName() string {
	if c.Tenant == nil {
		return ""
	}
	return *c.Tenant
}

// TenantOrAll converts a tenant filter to the tenant of a store.GroupKey.
func TenantOrAll(tenant *string) string {
	if tenant == nil {
		return store.AllTenants
	}
	return *tenant
}

// CheckUnscoped rejects a tenant-scoped client for operations that span all tenants.
func (c *Client) CheckUnscoped(why string) error {
	if c.ScopeErr != nil {
		return c.ScopeErr
	}
	if c.Tenant != nil {
		return Invalid("Tenant", "must not be set: "+why)
	}
	return nil
}

// CheckCanManage returns an error unless the client may manage the tenant's keys and senders.
func (c *Client) CheckCanManage(tenant string) error {
	switch {
	case c.ScopeErr != nil:
		return c.ScopeErr
	case c.Tenant != nil:
		return Invalid("Tenant", "keys and senders can be managed only with access to all tenants")
	case tenant == "" || tenant == "*":
		return Invalid("Tenant", "must name one tenant")
	}
	return CheckText("Tenant", tenant, notifyqtype.MaxTenantBytes)
}

// Reads batches concurrent Get calls across tenants. Each call checks the tenant of its own result.
type Reads = groupcommit.Doer[uuid.UUID, FoundJob]

type FoundJob struct {
	Job    *store.Job
	Server replica.Server
}

// ReportCommits stores the reports of concurrent calls in one transaction.
type ReportCommits = groupcommit.Doer[[]deliveryreport.Report, []deliveryreport.Report]

// ItemChecks limits how often scheduling queries and logs to warn of expiring digest items.
type ItemChecks struct {
	UnusedAt atomic.Pointer[time.Time] // when it last found no policy with an expiry
	LoggedAt atomic.Pointer[time.Time]
}
