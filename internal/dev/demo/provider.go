package demo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// refusedPrefix marks recipients that the mock provider rejects permanently.
const refusedPrefix = "invalid"

// SQLSTATEs of Deliver's first statement and of Setup.
const (
	codeUndefinedTable     = "42P01"
	codeUndefinedSchema    = "3F000"
	codeInsufficientRights = "42501"
)

// Provider is a notifyq.Provider that sends nothing. Like a provider with idempotency keys, it stores accepted delivery
// keys in a table, so each key is delivered once across all workers and a repeat returns the same provider ID. It stores
// nothing else from a notification.
//
// Recipients that begin with "invalid" are rejected permanently. The first call creates the table if needed.
type Provider struct {
	// Accepted, if set, is called for every accepted attempt.
	Accepted func(notifyq.Delivery)

	pool        *pgxpool.Pool
	failureRate float64
	logger      *slog.Logger
	random      func() float64
	sql         providerStatements
}

// ProviderConfig configures NewProvider.
type ProviderConfig struct {
	Schema string // schema of the provider's table

	// FailureRate is the fraction of attempts, 0 to 1, that fail transiently before anything is accepted.
	FailureRate float64

	Logger *slog.Logger // nil disables logging
}

// ProviderStats holds totals since the table was created.
type ProviderStats struct {
	Deliveries int64 // keys
	Repeats    int64 // duplicate accepted attempts
}

// NewProvider returns a Provider without querying the database.
func NewProvider(pool *pgxpool.Pool, cfg ProviderConfig) (*Provider, error) {
	if !schema.ValidName(cfg.Schema) {
		return nil, &schema.Error{Problem: schema.NameInvalid, Schema: cfg.Schema}
	}
	if math.IsNaN(cfg.FailureRate) || cfg.FailureRate < 0 || cfg.FailureRate > 1 {
		return nil, errors.New("the failure rate must be between 0 and 1")
	}

	p := &Provider{
		pool:        pool,
		failureRate: cfg.FailureRate,
		logger:      cfg.Logger,
		random:      rand.Float64,
		sql:         renderProvider(cfg.Schema),
	}

	if p.logger == nil {
		p.logger = slog.New(slog.DiscardHandler)
	}
	return p, nil
}

type providerStatements struct{ lock, create, accept, stats string }

func renderProvider(name string) providerStatements {
	table := schema.Quote(name) + ".demo_deliveries"
	return providerStatements{
		lock: renderReceiver(name).lock,
		create: `create table if not exists ` + table + ` (
			delivery_key     uuid primary key,
			provider_id      text not null,
			delivered_at     timestamptz not null default now(),
			last_repeated_at timestamptz,
			repeats          bigint not null default 0
		)`,
		// A single statement, so that exactly one of two attempts with the same key delivers and both get its ID.
		accept: `insert into ` + table + ` as d (delivery_key, provider_id) values ($1, $2)
			on conflict (delivery_key) do update set repeats = d.repeats + 1, last_repeated_at = excluded.delivered_at
			returning provider_id, repeats`,
		stats: `select count(*), coalesce(sum(repeats), 0)::bigint from ` + table,
	}
}

// Setup creates the table if needed. The schema must exist. Deliver calls Setup if the table is missing.
func (p *Provider) Setup(ctx context.Context) error {
	if err := p.setup(ctx); err != nil {
		return fmt.Errorf("create the mock provider's table: %s", store.Describe(err))
	}
	return nil
}

func (p *Provider) setup(ctx context.Context) error {
	return pgx.BeginFunc(ctx, p.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, p.sql.lock); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, p.sql.create)
		return err
	})
}

// Stats counts the deliveries.
func (p *Provider) Stats(ctx context.Context) (ProviderStats, error) {
	var stats ProviderStats
	if err := p.pool.QueryRow(ctx, p.sql.stats).Scan(&stats.Deliveries, &stats.Repeats); err != nil {
		return stats, fmt.Errorf("count the mock provider's deliveries: %s", store.Describe(err))
	}
	return stats, nil
}

// Deduplicates returns true, because accepted delivery keys are stored.
func (*Provider) Deduplicates() bool { return true }

// Deliver permanently rejects recipients that begin with "invalid". It fails transiently at the failure rate and while the
// database is unavailable. If the role cannot create the missing table, it reports a misconfiguration.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if strings.HasPrefix(d.Recipient, refusedPrefix) {
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("mock provider: the recipient is invalid"))
	}
	if p.random() < p.failureRate {
		return notifyq.Receipt{}, errors.New("mock provider: simulated failure")
	}

	id, repeats, err := p.acceptWithSetup(ctx, d.Key)
	if err != nil {
		failure := fmt.Errorf("mock provider: %s", store.Describe(err))
		if store.Code(err) == codeInsufficientRights {
			return notifyq.Receipt{}, notifyq.Misconfigured(failure)
		}
		return notifyq.Receipt{}, failure
	}

	p.logger.DebugContext(ctx, "demo.delivered", "jobId", d.Key, "attempt", d.Attempt, "repeats", repeats)
	if p.Accepted != nil {
		p.Accepted(d)
	}

	return notifyq.Receipt{ProviderID: id, Warning: misspellingWarning(d)}, nil
}

var formats = map[notifyq.Channel]members.Format{
	notifyq.ChannelEmail: members.Email,
	notifyq.ChannelSMS:   members.Text,
	notifyq.ChannelPush:  members.Push,
}

// misspellingWarning returns a real provider's warning if a member is misspelled. Other members may be meant for the HTTP provider,
// which forwards them.
func misspellingWarning(d notifyq.Delivery) string {
	base, _, _ := strings.Cut(string(d.Channel), ".")
	format := formats[notifyq.Channel(base)]
	if format == nil || !strictjson.Valid(d.Payload) {
		return ""
	}

	text := format.Ignored(d.Payload)
	if !strings.Contains(text, store.WarningHint) {
		return ""
	}
	return text
}

// acceptWithSetup is like accept, but creates the table if it is missing.
func (p *Provider) acceptWithSetup(ctx context.Context, key uuid.UUID) (id string, repeats int64, err error) {
	id, repeats, err = p.accept(ctx, key)
	if code := store.Code(err); code != codeUndefinedTable && code != codeUndefinedSchema {
		return id, repeats, err
	}

	if err := p.setup(ctx); err != nil {
		return "", 0, err
	}
	return p.accept(ctx, key)
}

func (p *Provider) accept(ctx context.Context, key uuid.UUID) (id string, repeats int64, err error) {
	row := p.pool.QueryRow(ctx, p.sql.accept, pgtype.UUID{Bytes: key, Valid: true}, "mock-"+uuid.NewString())
	err = row.Scan(&id, &repeats)
	return id, repeats, err
}
