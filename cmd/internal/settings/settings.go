// Package settings reads the binaries' configuration from environment variables. One table drives validation, the help
// output and the tables in docs/reference/settings.md.
package settings

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/reports"
)

// Settings is the validated configuration, with defaults applied. Printing it redacts secrets.
type Settings struct {
	DatabaseURL     string
	DatabaseReadURL string // empty without a replica
	DatabaseSchema  string
	DatabaseGrantTo string // empty grants nothing
	DatabaseHints   notifyq.DatabaseHints
	DatabasePoolMax int

	// The files that supplied DatabaseURL, DatabaseReadURL and BrokerURL, if they can be read again.
	DatabaseURLFile     string
	DatabaseReadURLFile string
	BrokerURLFile       string

	Host     string
	Port     int // 0 picks a free port
	LogLevel slog.Level
	APIKeys  []auth.Key
	Keyless  bool // API_KEYS=none, or -dev without API_KEYS: callers need no key until one is stored
	Docs     bool
	Console  bool
	Demo     bool

	MetricsHost string
	MetricsPort *int // nil if only Port serves /metrics

	APIRequireReason bool

	PublicURL      string            // without a trailing slash
	SenderNames    map[string]string // by tenant; "" has the default
	EncryptionKeys []string

	Users              bool
	UsersRetentionDays int
	UsersOrigins       []string
	UsersTokenKeys     []string
	UsersShowKeys      bool

	APIMemoryMB       int
	APIMaxConnections int

	Channels        []notifyq.Channel
	MaxRetries      int // attempts after the first
	AmbiguousPolicy notifyq.AmbiguousPolicy

	RecipientForms   string // one of the Forms constants
	RecipientCountry string
	EmailSenders     *message.Senders // nil without allow-lists

	TemplatesDir        string
	TemplatesLocale     string
	TemplatesURLSchemes []string

	CategoriesFile string

	WorkerConcurrency     int
	WorkerPayloadMemoryMB int
	WorkerBatchSize       int
	WorkerPollInterval    time.Duration
	WorkerShutdownTimeout time.Duration
	VisibilityTimeout     time.Duration
	RecoveryInterval      time.Duration
	BaseRetryDelay        time.Duration
	MaxRetryDelay         time.Duration
	GiveUpAfter           time.Duration
	LowPriorityShare      float64
	RateLimitMax          int // 0 is off
	RateLimitReserve      int
	RateLimitWindow       time.Duration

	AllowedRecipients       map[string][]string // by channel; the general list has the key ""
	AutoSuppress            bool
	MaxUnansweredCalls      int
	ReportWait              time.Duration
	ReportEvents            bool
	RestoreEvents           bool
	RequestEvents           bool
	DisableHighPrioritySlot bool

	Provider        string // one of the Provider constants, or a vendor's name; empty if each channel has its own
	ProviderTimeout time.Duration
	MockFailureRate float64
	SMTPURL         string
	SMTPFrom        string
	ProviderURL     string
	Own             map[notifyq.Channel]Own // only channels with overrides
	Vendors         vendors.Values          // of the vendors that are used

	ProviderURLDeduplicates bool
	ProviderURLRawBody      bool

	Routes   map[notifyq.Channel]map[string]Limits // each provider's limits, for channels that need a route
	accounts map[string]*Settings                  // labelled accounts, by provider name

	ProxyURL string // empty for direct connections
	NoProxy  string

	BlockCIDRs []netip.Prefix // for every URL that the SSRF protection checks

	SMTPTokenURL     string // empty without OAuth 2
	SMTPClientID     string
	SMTPClientSecret string
	SMTPTokenScope   string
	SMTPRefreshToken string

	WebhookURL          string
	WebhookSecrets      []string
	WebhookPollInterval time.Duration
	WebhookTimeout      time.Duration
	WebhookMaxAttempts  int
	WebhookJobBackoff   bool
	WebhookEventDetails bool
	WebhookAllowCIDRs   []netip.Prefix
	chosenWebhookTopics string // see WebhookTopics

	BrokerURL    string
	BrokerTopics string // empty if no process has a broker
	OutboxOnly   bool   // a worker with a broker and no provider; it can also be WebhooksOnly

	Reports reports.Config // only the secrets

	TenantWebhookAllowCIDRs    []netip.Prefix
	TenantWebhookRetentionDays int
	TenantWebhookTopics        []string
	TenantWebhookBody          notifyq.WebhookBody
	TenantWebhookHeaders       string // valid for headertemplate.Parse
	WebhooksOnly               bool   // a worker with encryption keys and no provider

	HasPortal bool
	Portal    brand.Brand // without its name, which is in SenderNames

	RetentionDays            int // 0 keeps them forever
	ArchiveDir               string
	EventRetentionDays       int // 0 keeps them forever
	ParkedEventRetentionDays int // 0 keeps them forever
	AuditRetentionDays       int // 0 keeps them forever

	// Warnings lists environment variables that are ignored or probably wrong, such as mistyped settings.
	Warnings []string

	// anySenderName holds EMAIL_ANY_SENDER_NAME until deriveDefaults applies it to EmailSenders.
	anySenderName bool
	senderLists   string // EMAIL_SENDERS in a canonical form

	otherChannels map[notifyq.Channel]Own // see readOtherChannels

	extraAttrs []slog.Attr // printed in addition to the table's settings
}

// Providers that are not vendor APIs.
const (
	ProviderMock = "mock"
	ProviderSMTP = "smtp"
	ProviderHTTP = "http"
)

// Values of RECIPIENT_FORMS.
const (
	FormsApart    = "apart"
	FormsTogether = "together"
	FormsAliases  = "aliases" // like together, plus aliases
)

// Role identifies the binary. Both binaries validate every value, but each requires only the settings it uses, so
// secrets need not be shared.
type Role string

// The roles.
const (
	RoleAPI    Role = "api"
	RoleWorker Role = "worker"
)

// Options determines which settings are required.
type Options struct {
	Role Role

	// Dev runs the whole system in one process with its own database, so DATABASE_URL is optional.
	Dev bool

	// Only, if set, restricts loading to one part of the settings.
	Only Part

	// Channel, if set, loads only what is needed to send on that channel without a database.
	Channel notifyq.Channel
}

// Part is a subset of the settings.
type Part string

// The parts that a command can load separately.
const (
	PartDatabase Part = groupDatabase // with DATABASE_URL
	PartSchema   Part = "Schema"      // the same without it
	PartHTTP     Part = groupHTTP     // without checks between settings
)

// reads reports whether a group's settings are loaded.
func (o Options) reads(group string) bool {
	if o.Channel != "" {
		return !slices.Contains([]string{groupDatabase, groupHTTP, groupWebhook, groupBroker, groupReportSources}, group)
	}
	return o.Only == "" || string(o.Only) == group || (o.Only == PartSchema && group == groupDatabase)
}

// delivers reports whether the process runs a worker.
func (o Options) delivers() bool { return o.Role == RoleWorker || o.Dev }

// servesAPI reports whether the process runs the API.
func (o Options) servesAPI() bool { return o.Role == RoleAPI }

// Load parses name=value entries in the format of os.Environ. The first entry for a name wins, and an empty value
// counts as unset. The error has one line per problem, which names the variable and the rule but never the value.
func Load(environ []string, o Options) (Settings, error) {
	given := parseEnviron(environ)
	s := &Settings{
		DatabaseURLFile:     rereadableFile(given, "DATABASE_URL"),
		DatabaseReadURLFile: rereadableFile(given, "DATABASE_READ_URL"),
		BrokerURLFile:       rereadableFile(given, "OUTBOX_BROKER_URL"),
	}

	rows := table(s)
	c := &checker{settings: s, opts: o, given: given, invalid: make(map[string]bool), missing: make(map[string]bool)}
	c.read(rows)
	s.deriveDefaults(given)
	if o.Dev && len(s.APIKeys) == 0 {
		s.Keyless = true
	}
	if o.Dev && s.DatabaseURL == "" && given["USERS"] == "" {
		s.Users = true
	}

	var lists []setting
	if o.Only == "" {
		lists = c.readAllowed(environ)
	}

	configured := s.Channels
	if o.Channel != "" {
		s.keepOnlyChannel(o.Channel)
	}
	if o.Only == "" {
		rows = slices.Concat(rows, lists, c.readDelivery(rows))
		s.extraAttrs = append(s.extraAttrs, logAttrs(lists)...)
	}

	c.check()
	c.checkComments()
	if len(c.problems) > 0 {
		return Settings{}, errors.Join(c.problems...)
	}

	// The variables of channels that were not loaded must not be reported as unknown.
	relevant := withoutChannels(given, configured, s.Channels)
	s.Warnings = append(s.Warnings, unknownVariables(relevant, rows)...)
	return *s, nil
}

// read fills the fields of rows.
func (c *checker) read(rows []setting) {
	for i := range rows {
		row := &rows[i]
		if !c.opts.reads(row.group) {
			continue
		}
		if row.secret && !c.readFile(row.name) {
			continue
		}

		text, set := c.given[row.name]
		if !set {
			text = row.defaultText
		}

		if text == "" {
			continue
		}

		if err := row.parse(text); err != nil {
			c.addProblem(row.name, withCommentRule(err.Error(), text))
			c.invalid[row.name] = true
		}
	}
}

// readDelivery reads the settings of the configured channels and their vendors. It ignores other vendors' variables,
// which may be meant for other programs.
func (c *checker) readDelivery(table []setting) []setting {
	s := c.settings
	rows, owns := channelRows(s, table)
	c.read(rows)
	s.setOverrides(owns, c.given["PROVIDER_TIMEOUT_MS"] != "")

	noDefault := c.given["PROVIDER"] == "" && !c.opts.Dev
	noProvider := noDefault && c.opts.delivers() && len(s.Own) == 0
	s.OutboxOnly = noProvider && c.hasBroker()
	s.WebhooksOnly = noProvider && c.hasEncryptionKeys()
	if noDefault && (s.hasOwnProvider() || s.OutboxOnly || s.WebhooksOnly) {
		s.Provider = "" // unconfigured channels must not fall back to the mock
	}

	if c.opts.delivers() {
		set := vendors.Values{}
		used := vendorRows(set, func(vendor string) bool { return c.namedBy(vendor) != "" })
		c.read(used)

		if len(set) > 0 {
			s.Vendors = set
		}
		rows = append(rows, used...)
	}

	rows = append(rows, c.readOtherChannels()...)
	rows = append(rows, c.readRoutes()...)
	s.extraAttrs = logAttrs(rows)
	return append(rows, c.readAccounts()...)
}

// keepOnlyChannel reduces the channels to one, and corrects its case if it is known.
func (s *Settings) keepOnlyChannel(channel notifyq.Channel) {
	known := slices.Concat(s.Channels, builtInChannels)
	i := slices.IndexFunc(known, func(c notifyq.Channel) bool { return strings.EqualFold(string(c), string(channel)) })
	if i >= 0 && !slices.Contains(known, channel) {
		channel = known[i]
	}
	s.Channels = []notifyq.Channel{channel}
}

func parseEnviron(environ []string) map[string]string {
	given := make(map[string]string, len(environ))
	for _, entry := range environ {
		name, value, ok := strings.Cut(entry, "=")
		if _, repeated := given[name]; ok && !repeated {
			given[name] = value
		}
	}

	// Remove empty values only now, so that an empty first entry still hides a later one.
	for name, value := range given {
		if value == "" || value == `""` || value == "''" {
			delete(given, name)
		}
	}
	return given
}

// deriveDefaults derives defaults from related settings, as the library does, so that raising one does not invalidate another.
func (s *Settings) deriveDefaults(given map[string]string) {
	set := func(name string) bool { return given[name] != "" }
	s.senderLists = canonicalSenders(given["EMAIL_SENDERS"])
	if s.anySenderName {
		s.EmailSenders = s.EmailSenders.WithAnyName()
	}
	if s.WorkerBatchSize > 0 && !set("WORKER_CONCURRENCY") {
		s.WorkerConcurrency = min(s.WorkerConcurrency, s.WorkerBatchSize)
	}
	if !set("PROVIDER") {
		s.Provider = ProviderMock // no provider is needed, or -dev is set
	}
	if !set("PROVIDER_TIMEOUT_MS") {
		s.ProviderTimeout = defaultTimeoutOf(s.Provider)
	}

	if s.BrokerURL != "" {
		s.BrokerTopics = cmp.Or(s.BrokerTopics, topics.Application)
	}

	if !set("MAX_RETRY_DELAY_MS") {
		s.MaxRetryDelay = max(s.MaxRetryDelay, s.BaseRetryDelay)
	} else if !set("BASE_RETRY_DELAY_MS") {
		s.BaseRetryDelay = min(s.BaseRetryDelay, s.MaxRetryDelay)
	}
}

// MetricsAddress returns the address of METRICS_PORT, or "" if that is unset.
func (s Settings) MetricsAddress() string {
	if s.MetricsPort == nil {
		return ""
	}
	return net.JoinHostPort(cmp.Or(s.MetricsHost, s.Host), strconv.Itoa(*s.MetricsPort))
}

// WebhooksUseJobBackoff reports whether the jobs' backoff replaces the retry schedule of webhooks.
func (s Settings) WebhooksUseJobBackoff() bool {
	changed := s.BaseRetryDelay != notifyq.DefaultBaseRetryDelay || s.MaxRetryDelay != notifyq.DefaultMaxRetryDelay
	return changed && s.WebhookJobBackoff
}
