package notifyq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/intake/references"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/replica"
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
	// limited by the worker's RetryPolicy.GiveUpAfter instead. Changing it does not affect idempotency: a repeated
	// request returns the original job with its original limit.
	MaxAttempts int
	// OnAmbiguous is the default for Notification.OnAmbiguous, and itself defaults to AmbiguousRetry. Changing it does
	// not affect idempotency.
	OnAmbiguous AmbiguousPolicy
	// RecipientKey maps a normalized recipient to the key used for rate limits, listing and erasure, so that different
	// spellings of an address count as one recipient. The key may depend on the channel. See recipients.Keys for an
	// implementation. The function receives an address without its display name, which is also the default key.
	//
	// A lookup without a channel calls the function for every known channel and for the empty channel. Lookups also
	// call it with the unnormalized recipient, to find jobs stored by older releases.
	RecipientKey func(channel Channel, recipient string) string
	// Channels lists the custom channels for which RecipientKey returns channel-specific keys. Lookups find an unlisted
	// channel only if it occurs in the latest 5,000 jobs, was ever paused, or ever had an open circuit.
	Channels []Channel
	// Payloads holds an optional payload validator for each channel, such as ses.Check or twilio.Check. If validation
	// fails, Schedule stores nothing and returns an *InvalidError; other error types are converted to one for the
	// Payload field. Repeating an already stored request still returns its job. Without a validator, a job with an
	// invalid payload fails at delivery time.
	Payloads map[Channel]func(payload json.RawMessage) error
	// Recipients holds an optional function for each channel that validates a normalized recipient and returns it in
	// the form that the provider requires, such as recipients.Email or recipients.E164. The result is stored and
	// delivered. Errors are handled as for Payloads.
	Recipients map[Channel]func(recipient string) (string, error)
	// Validate, if set, checks rules that involve several fields, such as which senders a tenant may use. It runs after
	// Recipients and Payloads, with defaults applied. Errors are handled as for Payloads.
	Validate func(n Notification) error
	// PayloadLimits sets the largest payload of each channel in bytes of JSON, from 64 KiB to 40 MiB. The default is
	// 10 MiB for EMAIL and MaxPayloadBytes for other channels.
	PayloadLimits map[Channel]int
	// TraceContext, if set, extracts a trace context, such as a W3C traceparent, from the context passed to Schedule.
	// The value is stored with the job and passed to the provider as Delivery.TraceContext. It is dropped if it exceeds
	// 512 bytes or contains control characters.
	TraceContext func(ctx context.Context) string
	// Reads is an optional pool connected to a single read replica (hot standby). Get, GetByKey, ListByKey,
	// ListByKeyPrefix, Attempts, List, Outcomes and Stats query it first. They fall back to the primary if the replica
	// is unavailable or does not have the job yet. Use WithReadAge to measure staleness. The caller must close the
	// pool.
	Reads *pgxpool.Pool
	// ReportEvents makes RecordReports write events to the outbox: TopicDelivered, TopicBounced, TopicComplained,
	// TopicDropped, and one for each suppression that it adds.
	ReportEvents bool
	// TenantWebhooks is required to create tenants' webhook endpoints, change their URLs and rotate their secrets.
	TenantWebhooks *TenantWebhooks
}

// Client schedules notifications and queries and manages jobs. It is safe for concurrent use. It opens no connections
// outside its pools and does not need to be closed.
type Client struct {
	pool     *pgxpool.Pool
	store    *store.Store
	cfg      ClientConfig
	log      *slog.Logger
	ownKeys  bool    // the caller supplied RecipientKey
	tenant   *string // nil means all tenants
	broken   error   // error from ForTenant, returned by every call
	wakers   *wakers // for due jobs
	relays   *wakers // for due events
	redrives *wakers // for background redrives
	workers  *engine.LocalWorkers
	commits  *commits
	reads    *reads
	reports  *reportCommits
	servers  *replica.Reads // routes reads to the replica or the primary

	packer     *content.Packer
	references *references.Expander
	keys       *keyring.Ring // nil without TenantWebhooks
}

// TendPool configures a connection pool for fast failover. Call it before creating the pool for a [Client]. The client
// then recovers within seconds when the database host disappears and is replaced; with pgx's defaults, this can take
// over a minute. It also lets the client detect when a commit's wait for a synchronous standby was cancelled.
func TendPool(cfg *pgxpool.Config) {
	dbpool.Patient(cfg.ConnConfig)
	store.Tend(cfg)
}

// NewClient validates cfg and returns a client. It does not connect to the database. The caller must close the pool.
func NewClient(pool *pgxpool.Pool, cfg ClientConfig) (*Client, error) {
	if pool == nil {
		return nil, invalid("pool", "must not be nil")
	}
	cfg.Schema = cmp.Or(cfg.Schema, DefaultSchema)
	cfg.MaxAttempts = cmp.Or(cfg.MaxAttempts, DefaultMaxAttempts)
	cfg.OnAmbiguous = cmp.Or(cfg.OnAmbiguous, AmbiguousRetry)
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	ownKeys := cfg.RecipientKey != nil
	if !ownKeys {
		cfg.RecipientKey = func(_ Channel, recipient string) string { return recipient }
	}
	switch {
	case !schema.ValidName(cfg.Schema):
		return nil, invalid("Schema", schemaRule)
	case cfg.MaxAttempts < 1 || cfg.MaxAttempts > MaxAttemptsLimit:
		return nil, invalid("MaxAttempts", fmt.Sprintf("must be between 1 and %d", MaxAttemptsLimit))
	case cfg.OnAmbiguous != AmbiguousRetry && cfg.OnAmbiguous != AmbiguousPark:
		return nil, invalid("OnAmbiguous", `must be "retry" or "park"`)
	}
	for i, channel := range cfg.Channels {
		if err := checkChannel(fmt.Sprintf("Channels[%d]", i), channel); err != nil {
			return nil, err
		}
	}
	if err := checkPayloadLimits(cfg.PayloadLimits); err != nil {
		return nil, err
	}
	keys, err := cfg.TenantWebhooks.keys()
	if err != nil {
		return nil, err
	}
	c := &Client{pool: pool, store: newStore(cfg.Schema), cfg: cfg, log: cfg.Logger, ownKeys: ownKeys, keys: keys}
	c.wakers, c.relays = c.newWakers(store.KindJobs), c.newWakers(store.KindEvents)
	c.redrives = c.newWakers(store.KindRedrives)
	c.packer, c.references = new(content.Packer), references.New(c.store)
	c.workers = engine.NewLocalWorkers()
	c.commits, c.reads, c.reports = newCommits(c), newReads(c), newReportCommits(c)
	c.servers = replica.New(pool, cfg.Reads, cfg.Logger)
	return c, nil
}

const schemaRule = "must match [a-z_][a-z0-9_]*, be at most 63 bytes and not begin with pg_"

func newStore(name string) *store.Store {
	return store.New(name, store.Guards{
		Cancel:  sourcesOf(operatorTransitions, StatusCancelled),
		Redrive: sourcesOf(operatorTransitions, StatusPending),
	})
}

// ForTenant returns a tenant-scoped client, which schedules jobs for that tenant and cannot see other tenants' jobs.
// The empty name selects jobs that were scheduled without a tenant.
//
// The name must be at most 64 bytes without control characters. If it is invalid, or c is already scoped to a different
// tenant, every call on the returned client fails with [ErrInvalid].
func (c *Client) ForTenant(tenant string) *Client {
	limited := *c
	limited.tenant = &tenant
	switch {
	case c.broken != nil: // keep the earlier error
	case c.tenant != nil && *c.tenant != tenant:
		limited.broken = invalid("Tenant", "must match the client's tenant")
	default:
		limited.broken = checkText("Tenant", tenant, MaxTenantBytes)
	}
	return &limited
}
