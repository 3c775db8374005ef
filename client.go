package notifyq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/intake/channelcase"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/producer"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// ClientConfig configures a [Client]. The zero value is ready to use.
type ClientConfig struct {
	// Schema is the PostgreSQL schema that contains the notifyq tables. It must match [a-z_][a-z0-9_]* and be at most
	// 63 bytes. The default is "notifyq".
	Schema string

	// Logger records operator actions such as job.cancelled and job.redriven. The default is slog.Default().
	Logger *slog.Logger

	// MaxAttempts is the default for Notification.MaxAttempts, from 1 to 1,000. At the default of 1,000, retries are
	// limited by the worker's RetryPolicy.GiveUpAfter instead. After a change, a repeated request still returns the job
	// with its original limit.
	MaxAttempts int

	// OnAmbiguous is the default for Notification.OnAmbiguous, and itself defaults to AmbiguousRetry. Changing it does
	// not affect idempotency.
	OnAmbiguous AmbiguousPolicy

	// RecipientKey makes different spellings of an address count as one recipient in rate limits, lists and erasure.
	// See recipients.Keys for an implementation.
	//
	// The function receives a normalized address without its display name, which is also the default key. A lookup
	// without a channel calls the function for every known channel and for the empty channel. Lookups also call it with
	// the unnormalized recipient, to find jobs stored by older releases.
	//
	// On EMAIL and its subchannels, a key with an @ is compared without the case of its ASCII letters. Limits count several
	// channels, so they compare it in this way on every channel, unless it starts with the @.
	//
	// A job whose recipient differs from its key takes one more index entry. Setting the function on an existing queue
	// does not affect delivery or idempotency. Searches find the earlier jobs regardless of case or number format, but
	// aliases and internationalized domains match only as they were written. After you remove or change the function,
	// search and erasure still find jobs by their address, but a recipient filter needs their old key.
	RecipientKey func(channel Channel, recipient string) string

	// Channels lists the custom channels for which RecipientKey returns channel-specific keys. Lookups find an unlisted
	// channel only if it occurs in the latest 5,000 jobs, was ever paused, or ever had an open circuit.
	//
	// Scheduling refuses a channel such as "email" if workers serve it only in another case, and none has recently sent on it. That
	// check covers the built-in channels, their subchannels, and other spellings of the channels listed here. A listed
	// channel itself is never refused.
	Channels []Channel

	// Payloads holds an optional validator for each channel, such as ses.Check. Without one, an invalid payload fails
	// at delivery. An entry may be nil. For subchannels, see
	// https://github.com/notifyq/notifyq/blob/main/docs/reference/jobs.md.
	//
	// If a validator fails, Schedule returns an *InvalidError, by default for the field Payload. A repeated request
	// still returns its job. That also holds for Recipients and the Validate functions.
	Payloads map[Channel]func(payload json.RawMessage) error

	// Recipients holds an optional function for each channel that validates a normalized recipient and returns it in
	// the form that the provider requires, such as recipients.Email or recipients.E164. The result is stored and
	// delivered. Each subchannel needs its own entry, or the client logs a warning. An entry may be nil.
	Recipients map[Channel]func(recipient string) (string, error)

	// ValidateRecipient, if set, checks who gets a notification. It runs after Recipients, and sees every field except
	// Payload. An error's default field is Recipient, for which a notice skips only that contact. It can be
	// ses.CheckRecipient, resend.CheckRecipient or postmark.CheckRecipient.
	ValidateRecipient func(n Notification) error

	// Validate, if set, checks rules that involve the payload and other fields, such as message.Senders.Check and
	// webpush.CheckEndpoint. It runs after Payloads, with defaults applied. A notice is then rendered for each of its
	// users, so prefer ValidateRecipient if the payload does not matter.
	Validate func(n Notification) error

	// ValidateSender is like Validate and runs after it, but also receives the list that [TenantSenders] stores for the
	// tenant; see message.Senders.With. stored is nil if there is no list, and may be nil if the payload has no "from".
	ValidateSender func(n Notification, stored []string) error

	// PayloadLimits sets the largest payload of each channel in bytes of JSON, from 64 KiB to 40 MiB. The default is
	// 10 MiB for EMAIL and MaxPayloadBytes for other channels.
	PayloadLimits map[Channel]int

	// TraceContext, if set, extracts a trace context, such as a W3C traceparent, from the context passed to Schedule.
	// The value is stored with the job and passed to the provider as Delivery.TraceContext. It is dropped if it exceeds
	// 512 bytes or contains control characters. PublishTx adds a valid traceparent to the headers of an event that has none.
	TraceContext func(ctx context.Context) string

	// Reads is an optional pool for a single read replica, which the caller must close. Get, GetByKey, ListByKey,
	// ListByKeyPrefix, Attempts, Reports, List, ListGroups, Deliverability, Outcomes and Stats query it first. All
	// other methods read from the primary. See WithReadAge and
	// https://github.com/notifyq/notifyq/blob/main/docs/guides/database.md.
	Reads *pgxpool.Pool

	// ReportEvents writes events about delivery reports and opt-outs to the outbox.
	// https://github.com/notifyq/notifyq/blob/main/docs/guides/events.md lists their topics.
	ReportEvents bool

	// RestoreEvents writes the events from which [Client.Replay] repeats opt-outs, removals, erasures and purges. Set
	// it on every client, and run a relay.
	RestoreEvents bool

	// TenantWebhooks is required to create tenants' webhook endpoints, change their URLs, rotate their secrets and send them events.
	TenantWebhooks *TenantWebhooks

	clientStages
	testOptions
}

func (cfg ClientConfig) withDefaults() ClientConfig {
	cfg.Schema = cmp.Or(cfg.Schema, DefaultSchema)
	cfg.MaxAttempts = cmp.Or(cfg.MaxAttempts, DefaultMaxAttempts)
	cfg.OnAmbiguous = cmp.Or(cfg.OnAmbiguous, AmbiguousRetry)
	cfg.Logger = guard.Logger(cmp.Or(cfg.Logger, slog.Default()))

	if cfg.RecipientKey == nil {
		cfg.RecipientKey = func(_ Channel, recipient string) string { return recipient }
	}
	return cfg
}

func (cfg *ClientConfig) validate() error {
	switch {
	case !schema.ValidName(cfg.Schema):
		return invalid("Schema", schemaRule)
	case cfg.MaxAttempts < 1 || cfg.MaxAttempts > MaxAttemptsLimit:
		return invalid("MaxAttempts", fmt.Sprintf("must be between 1 and %d", MaxAttemptsLimit))
	case cfg.OnAmbiguous != AmbiguousRetry && cfg.OnAmbiguous != AmbiguousPark:
		return invalid("OnAmbiguous", `must be "retry" or "park"`)
	}

	for i, channel := range cfg.Channels {
		if err := checkChannel(fmt.Sprintf("Channels[%d]", i), channel); err != nil {
			return err
		}
	}

	return checkPayloadLimits(cfg.PayloadLimits)
}

// Client schedules notifications and queries and manages jobs. It is safe for concurrent use. It does not need to be
// closed. It opens no connections outside its pools, except as [Client.Wake] describes.
type Client struct {
	pool          *pgxpool.Pool
	store         *store.Store
	cfg           ClientConfig
	log           *slog.Logger
	margins       timing.Margins
	hasCustomKeys bool    // the caller supplied RecipientKey
	tenant        *string // nil means all tenants
	scopeErr      error   // error from ForTenant, returned by every call
	jobWakers     *wakers // for due jobs
	relayWakers   *wakers // for due events
	redriveWakers *wakers // for background redrives
	workers       *engine.LocalWorkers
	producer      *producer.Producer
	reads         reads
	channels      *diagnose.ChannelCache
	reports       reportCommits
	servers       *replica.Reads // routes reads to the replica or the primary

	background  *dbpool.Background // for work on pool that no caller waits for
	hasPoolHook bool               // a pool has a PrepareConn or BeforeAcquire hook

	channelCase      *channelcase.Checker
	intendedChannels map[Channel]string // by misspelled channel; set only by withChannels

	senderCache *sender.Cache
	senders     map[string][]string // stored lists by tenant; set only by withSenders

	packer        *content.Packer
	webhookKeys   *keyring.Ring // nil without TenantWebhooks
	webhookTopics topics.Offer

	registrations *atomic.Int32 // running calls of Register

	// providerChecks is true for the entries of cfg.Payloads that only call the checks of providers.
	providerChecks map[Channel]bool

	ownValidators bool // cfg.Validate or cfg.ValidateSender may run the application's code

	unusedConversions *sync.Map    // the keys of cfg.Recipients that a warning has named
	warnedOfList      *atomic.Bool // RecordReports has warned of list mail without a category
	warnedOfMove      *atomic.Bool // RecordReports has warned of a moved tenant's report
	itemChecks        *itemChecks
	lastLogged        *lastLogged

	options        core.Options  // set only by with
	notice         *noticeChecks // set only by withNotice
	warnOfTemplate func(string)  // set only by withTemplateWarnings

	// These are set by withPolicies.
	givesLink    func(store.Querier, store.PolicyKey) bool
	policiesFrom store.Querier

	// What sibling packages have added.
	stages core.ClientStages[Notification]
	users  *core.SharedUsers

	corePort
}

// TendPool configures a connection pool for fast failover. Call it before creating the pool for a [Client]. The client
// then recovers within seconds when the database host disappears and is replaced; with pgx's defaults, this can take
// over a minute. It also lets the client detect when a commit's wait for a synchronous standby was cancelled.
func TendPool(cfg *pgxpool.Config) {
	dbpool.SetTimeouts(cfg.ConnConfig)
	store.MonitorPool(cfg)
}

// NewClient validates cfg and returns a client. It does not connect to the database. The caller must close the pool.
//
// # Pool hooks
//
// A pool's PrepareConn or BeforeAcquire hook gets the values of the caller's context, also for background work such as
// waking workers. See [docs/guides/database.md]. Pass [Client.ScheduleTx] the context that began the transaction. Workers
// and relays use the context of their Run.
//
// With such a hook, concurrent Schedule, Get and RecordReports calls do not share a statement, and the console caches
// no data.
//
// If the hook refuses a connection for background work, that work pauses for a minute, and workers find the jobs by
// polling. If it panics there, the client logs panic.recovered and stops that work until the process restarts. pgx
// loses one connection of the pool with each panic, so return an error instead.
//
// [docs/guides/database.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/database.md
func NewClient(pool *pgxpool.Pool, cfg ClientConfig) (*Client, error) {
	if pool == nil {
		return nil, invalid("pool", "must not be nil")
	}

	ownKeys := cfg.RecipientKey != nil
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	keys, err := cfg.TenantWebhooks.parseKeys()
	if err != nil {
		return nil, err
	}

	margins := timing.MarginsOf(&cfg)
	c := &Client{
		pool:              pool,
		store:             newStore(cfg.Schema, margins),
		margins:           margins,
		cfg:               cfg,
		log:               cfg.Logger,
		hasCustomKeys:     ownKeys,
		workers:           engine.NewLocalWorkers(),
		channels:          new(diagnose.ChannelCache),
		background:        dbpool.NewBackground(pool, cfg.Logger),
		hasPoolHook:       dbpool.HasAcquireHook(pool) || dbpool.HasAcquireHook(cfg.Reads),
		packer:            new(content.Packer),
		webhookKeys:       keys,
		registrations:     new(atomic.Int32),
		providerChecks:    cfg.findProviderChecks(),
		ownValidators:     !core.IsProviderCheck(cfg.Validate) || cfg.ValidateSender != nil,
		unusedConversions: new(sync.Map),
		warnedOfList:      new(atomic.Bool),
		warnedOfMove:      new(atomic.Bool),
		itemChecks:        new(itemChecks),
		lastLogged:        new(lastLogged),
		stages:            *core.Of(&cfg),
		users:             new(core.SharedUsers),
	}
	c.store.RestoreEvents = cfg.RestoreEvents
	if cfg.TenantWebhooks != nil {
		c.webhookTopics = slices.Clone(cfg.TenantWebhooks.Topics)
	}
	c.channelCase = channelcase.New(c.store, cfg.channelNames())
	c.senderCache = &sender.Cache{Store: c.store, Disabled: c.hasPoolHook}

	c.jobWakers = c.newWakers(store.KindJobs)
	c.relayWakers = c.newWakers(store.KindEvents)
	c.redriveWakers = c.newWakers(store.KindRedrives)

	c.producer = producer.New(producer.Config{
		Store:          c.store,
		Pool:           pool,
		Workers:        c.workers,
		Wake:           c.jobWakers.wake,
		WakeRelays:     c.relayWakers.wake,
		Horizon:        Horizon,
		Logger:         c.log,
		Background:     c.background,
		Unshared:       c.hasPoolHook,
		PayloadLimit:   func(channel string) int { return c.PayloadLimit(Channel(channel)) },
		Invalid:        invalid,
		ErrKeyReused:   ErrKeyReused,
		ErrBacklogFull: ErrBacklogFull,
	})

	c.reads = newReads(c)
	c.reports = newReportCommits(c)
	c.servers = replica.New(pool, cfg.Reads, cfg.Logger, margins.Timeout)

	return c, nil
}

const schemaRule = "must match [a-z_][a-z0-9_]*, be at most 63 bytes and not begin with pg_"

func newStore(name string, margins timing.Margins) *store.Store {
	s := store.New(name, store.Guards{
		Cancel:  sourcesOf(operatorTransitions, StatusCancelled),
		Redrive: sourcesOf(operatorTransitions, StatusPending),
	})
	s.Margin = margins.Timeout
	return s
}

// ForTenant returns a tenant-scoped client, which schedules jobs for that tenant and cannot see other tenants' jobs.
// The empty name selects jobs that were scheduled without a tenant.
//
// The name must be at most 64 bytes without control characters. If it is invalid, or c is already scoped to a different
// tenant, every call on the returned client fails with [ErrInvalid].
//
// For warnings, a tenant exists if it has jobs, users, API keys, senders, limits, usage, contents, policies, paused
// groups, endpoints, redrives, suppressions or a purge.
func (c *Client) ForTenant(tenant string) *Client {
	scoped := *c
	scoped.tenant = &tenant
	scoped.scopeErr = c.checkScope(tenant)
	return &scoped
}

// with returns a copy of c that has these options.
func (c *Client) with(options core.Options) *Client {
	clone := *c
	clone.options = options
	if clone.isReplay() {
		clone.store = c.store.WithoutRestoreEvents()
	}
	return &clone
}

// isReplay reports whether c repeats an event after a restore.
func (c *Client) isReplay() bool { return !c.options.ReplayedAt.IsZero() }

// checkScope returns an error unless c can be restricted to tenant.
func (c *Client) checkScope(tenant string) error {
	if c.scopeErr != nil {
		return c.scopeErr
	}
	if c.tenant != nil && *c.tenant != tenant {
		return invalid("Tenant", "must match the client's tenant")
	}
	return checkText("Tenant", tenant, MaxTenantBytes)
}

// tenantFilter returns the tenant filter for a call: the client's tenant, the requested tenant, or nil for all.
func (c *Client) tenantFilter(tenant string) (*string, error) {
	switch {
	case tenant == "":
		return c.tenant, nil
	case c.tenant != nil && *c.tenant != tenant:
		return nil, invalid("Tenant", "must be empty or match the client's tenant")
	}
	return &tenant, checkText("Tenant", tenant, MaxTenantBytes)
}

// tenantName returns the client's tenant, or "" for an unscoped client.
func (c *Client) tenantName() string {
	if c.tenant == nil {
		return ""
	}
	return *c.tenant
}

// tenantOrAll converts a tenant filter to the tenant of a store.GroupKey.
func tenantOrAll(tenant *string) string {
	if tenant == nil {
		return store.AllTenants
	}
	return *tenant
}

// checkOutboxAccess returns an error for a tenant-scoped client.
func (c *Client) checkOutboxAccess() error {
	return c.checkUnscoped("the outbox is shared by all tenants")
}

// Wake makes workers and relays check for due work now instead of at their next poll. Call it after committing a
// transaction of your own that made work due, for example with the SQL functions.
//
// Methods that commit their own transaction do this automatically.
//
// Wake does not block. It directly wakes workers and relays configured with this client, and reaches other processes
// with a NOTIFY on the client's pool. Calls are coalesced. If the NOTIFY fails, polling still finds the work.
//
// Wake has no context for a pool's PrepareConn or BeforeAcquire hook, so it first tries such a hook on a temporary
// connection. If the hook fails there, Wake reaches only this process. Use [Client.WakeTx] with such a pool.
func (c *Client) Wake() {
	c.jobWakers.wakeHere()
	c.relayWakers.wakeHere()
	c.background.WithoutContext(func(ctx context.Context) {
		c.jobWakers.others.Trigger(ctx)
		c.relayWakers.others.Trigger(ctx)
	})
}

// WakeTx is like [Client.Wake] but takes effect when tx commits, even if the process exits right afterwards. It has no
// effect if tx rolls back, or on workers and relays that use PollOnly.
//
// Prefer Wake for frequent transactions. NOTIFY holds a server-wide lock until the commit reaches the disk and any
// synchronous standbys.
func (c *Client) WakeTx(ctx context.Context, tx pgx.Tx) error {
	return c.wakeIn(ctx, pgxTx(tx))
}

// WakeSQLTx is like [Client.WakeTx] but takes a database/sql transaction.
func (c *Client) WakeSQLTx(ctx context.Context, tx SQLTx) error {
	return c.wakeIn(ctx, sqlTx(tx))
}

func (c *Client) wakeIn(ctx context.Context, tx callerTx) error {
	_, err := perform(ctx, c, tx, action[none]{
		name: "wake",
		run:  func(q store.Querier) (none, error) { return none{}, c.store.NotifyTx(ctx, q) },
	})
	return err
}

// wakers wakes the loops for one kind of work, first in this process and then in others.
type wakers struct {
	others *listen.Notifier

	mu    sync.Mutex
	funcs map[int]func()
	peers []*listen.Peer
	next  int
}

func (c *Client) newWakers(kind string) *wakers {
	w := &wakers{funcs: make(map[int]func())}
	w.others = listen.NewNotifier(kind, c.log, func(ctx context.Context, kind string) error {
		return c.background.Do("NOTIFY", func() error { return c.store.Notify(ctx, c.pool, kind, w.markers()...) })
	})
	return w
}

// addPeer is like add, for a loop that can spare its peers the wake-up.
func (w *wakers) addPeer(p *listen.Peer) (remove func()) {
	removeFunc := w.add(p.Wake)

	w.mu.Lock()
	defer w.mu.Unlock()

	w.peers = append(w.peers, p)
	return func() {
		w.mu.Lock()
		w.peers = slices.DeleteFunc(w.peers, func(other *listen.Peer) bool { return other == p })
		w.mu.Unlock()

		removeFunc()
	}
}

func (w *wakers) markers() []string {
	w.mu.Lock()
	defer w.mu.Unlock()

	var markers []string
	for _, p := range w.peers {
		if marker := p.Marker(); marker != "" {
			markers = append(markers, marker)
		}
	}
	return markers
}

func (w *wakers) add(f func()) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	id := w.next
	w.next++
	w.funcs[id] = f
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.funcs, id)
	}
}

func (w *wakers) wake(ctx context.Context) {
	w.wakeHere()
	w.others.Trigger(ctx)
}

func (w *wakers) wakeHere() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.funcs {
		f()
	}
}

// Read routing. Writes, and the reads they depend on, always use the primary.

// Timeouts for a query on the replica before it falls back to the primary.
const (
	readTimeout  = 2 * time.Second
	statsTimeout = 5 * time.Second
)

// ReadAge reports the staleness of reads made with a context from [WithReadAge]. It is safe for concurrent use.
type ReadAge struct {
	mu      sync.Mutex
	replica bool
	unknown bool
	asOf    time.Time
}

type readAgeKey struct{}

// WithReadAge returns a context that records the staleness of reads in the returned [ReadAge]. Only reads served by
// ClientConfig.Reads can be stale.
//
// The replica is compared with the primary once a second. Amazon Aurora's readers report neither their WAL position nor their
// replay time, so their age is unknown. That is tested with a simulation, not with Aurora.
func WithReadAge(ctx context.Context) (context.Context, *ReadAge) {
	age := &ReadAge{}
	return context.WithValue(ctx, readAgeKey{}, age), age
}

// FromReplica reports whether the read replica served any of the reads.
func (a *ReadAge) FromReplica() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.replica
}

// Max returns an upper bound on the current age of the oldest result: the results include every transaction committed
// longer ago than that. known is false if the replica does not report its position.
//
// With synchronous_commit = off, commits up to 0.6 s older may be missing. Until the replica has caught up once, the
// age is estimated from the servers' clocks.
func (a *ReadAge) Max() (age time.Duration, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.unknown {
		return 0, false
	}
	if !a.replica {
		return 0, true
	}

	var clock *timing.Clock // nil is the system clock
	return clock.Elapsed(a.asOf, time.Now()), true
}

// recordReadAge updates the ReadAge in ctx, if there is one.
func recordReadAge(ctx context.Context, from replica.Server) {
	a, ok := ctx.Value(readAgeKey{}).(*ReadAge)
	if !ok || !from.Standby {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	if !a.replica || from.AsOf.Before(a.asOf) {
		a.asOf = from.AsOf
	}

	a.replica = true
	a.unknown = a.unknown || from.AsOf.IsZero()
}

// read runs a query on the replica if possible. If query reports an incomplete result, it is called again with the
// primary.
func (c *Client) read(
	ctx context.Context, timeout time.Duration, query func(ctx context.Context, from replica.Server) (complete bool, err error),
) error {
	if c.scopeErr != nil {
		return c.scopeErr
	}

	if c.options.OnPrimary {
		_, err := query(ctx, replica.Server{Pool: c.pool})
		return err
	}

	var server replica.Server
	err := c.servers.Do(ctx, timeout+c.margins.Timeout, func(ctx context.Context, from replica.Server) (bool, error) {
		server = from
		return query(ctx, from)
	})
	if err != nil {
		return err
	}

	recordReadAge(ctx, server)
	return nil
}
