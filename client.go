package notifyq

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// ClientConfig has working defaults in its zero value.
type ClientConfig struct {
	// Schema holds notifyq's tables. Default "notifyq"; [a-z_][a-z0-9_]*, at most 63 bytes.
	Schema string
	// Logger gets the operator events (job.cancelled, job.redriven and the like). Default slog.Default().
	Logger *slog.Logger
	// MaxAttempts is the budget of a notification that names none. Default 1,000, with which not their number ends the
	// attempts but the worker's RetryPolicy.GiveUpAfter; 1 to 1,000. It may be changed at any time:
	// the same request again is the same job as before, with the budget that it got then.
	MaxAttempts int
	// OnAmbiguous is the policy of a notification that names none. Default AmbiguousRetry. It may be changed likewise.
	OnAmbiguous AmbiguousPolicy
	// RecipientKey makes what rate limits, lists and erasure go by of a recipient, so that two spellings of one address
	// can count as one: recipients.Keys is one that is ready. It gets the recipient in its normal form, as
	// Notification.Recipient has it, and may make another key for each channel. Default: the recipient in its normal form.
	// What is asked without a channel calls it for each that is known, and with an empty one; and looking for jobs also
	// calls it with the recipient as given, by which the first release stored them.
	RecipientKey func(channel Channel, recipient string) string
	// Channels names those beside EMAIL, SMS and PUSH for which RecipientKey makes keys of their own. Without it they are found
	// as long as one of the latest 5,000 jobs has them, or if they were ever paused or in doubt.
	Channels []Channel
	// Payloads are the checks of the channels' providers, as ses.Check and twilio.Check: what one refuses is not stored, and Schedule returns
	// the field and the rule. A request that was stored before is still answered with its job. An error that holds no InvalidError comes
	// back as the rule of Payload. Default none: then a payload that the provider does not take ends as FAILED.
	Payloads map[Channel]func(payload json.RawMessage) error
	// TraceContext reads what a trace goes on by, a W3C traceparent, from the context of a Schedule. It is stored with the
	// job and handed to the provider as Delivery.TraceContext. At most 512 bytes without control characters; anything else
	// is left out. Default none.
	TraceContext func(ctx context.Context) string
	// Reads, if set, leads to one hot standby of the pool's server. Get, GetByKey, ListByKey, Attempts, List and Stats ask it first, and the
	// primary for a job that it does not have yet, or while it does not answer. Everything else is the primary's. WithReadAge tells
	// how old an answer may be. The pool stays the caller's.
	Reads *pgxpool.Pool
}

// Client schedules notifications and reads and operates on jobs. It is safe for concurrent use, holds no connection of
// its own and needs no closing.
type Client struct {
	pool     *pgxpool.Pool
	store    *store.Store
	cfg      ClientConfig
	log      *slog.Logger
	ownKeys  bool    // RecipientKey is the service's
	tenant   *string // nil: every tenant's
	broken   error   // of ForTenant: returned by every call
	wakers   *wakers // for due jobs
	relays   *wakers // for due events
	redrives *wakers // for redrives of any number
	workers  *engine.LocalWorkers
	commits  *commits
	reads    *reads
	servers  *replica.Reads // who answers them
}

// TendPool prepares the configuration of a pool that a Client is to use, before the pool is made from it. With that a Client goes on within
// seconds when the database's host has vanished and another one has taken its place; a pool as pgx has it may take more than a minute. It
// also hears when somebody cancels a commit that waits for a standby.
func TendPool(cfg *pgxpool.Config) {
	dbpool.Patient(cfg.ConnConfig)
	store.Tend(cfg)
}

// NewClient checks the configuration; it does not touch the database. The pool stays the caller's.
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
	c := &Client{pool: pool, store: newStore(cfg.Schema), cfg: cfg, log: cfg.Logger, ownKeys: ownKeys}
	c.wakers, c.relays = c.newWakers(store.KindJobs), c.newWakers(store.KindEvents)
	c.redrives = c.newWakers(store.KindRedrives)
	c.workers = engine.NewLocalWorkers()
	c.commits, c.reads = newCommits(c), newReads(c)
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

// ForTenant is the client limited to one tenant: what it schedules belongs to it, and another tenant's jobs do not exist
// for it. At most 64 bytes without control characters; with another name, every call of the returned client fails with
// ErrInvalid, as it does if c is limited to another tenant already. The empty name is the tenant of jobs that name none.
func (c *Client) ForTenant(tenant string) *Client {
	limited := *c
	limited.tenant = &tenant
	switch {
	case c.broken != nil: // and stays so
	case c.tenant != nil && *c.tenant != tenant:
		limited.broken = invalid("Tenant", "must match the client's tenant")
	default:
		limited.broken = checkText("Tenant", tenant, MaxTenantBytes)
	}
	return &limited
}
