// Package tenants turns a relay's deliveries into signed requests to tenants' endpoints, and their responses into results.
//
// A request's headers are notifyq's, then the endpoint's own, and then those of the application's hook. A later header replaces an
// earlier one. The sender only posts the request, so every sender gets the same signatures, classes and redaction.
//
// A worker that cannot build a request skips the delivery, which then waits without using an attempt. The endpoint is not at fault,
// and another worker or a restart may do better. Health finds such deliveries by their last error.
package tenants

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/maintenance/endpointsecret"
	"github.com/notifyq/notifyq/internal/maintenance/retention"
	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Defaults of the relay's configuration.
const (
	DefaultConcurrency = 2000
	DefaultMaxAttempts = 10
	DefaultRetention   = 30 * 24 * time.Hour
)

const (
	endpointConcurrency  = 10
	endpointDisableAfter = 5 * 24 * time.Hour
)

// Config configures Deliveries. The caller validates every field.
type Config struct {
	Store     *store.Store
	Logger    *slog.Logger
	Keys      *keyring.Ring
	Reencrypt bool // Keys has older keys
	Retention time.Duration
	Schedule  string // the name of the endpoints' retry schedule

	Sender  notifyqtype.WebhookSender
	Headers HeadersFunc // may be nil

	// Classify returns the result for an error of Sender.
	Classify func(error) relay.Result
}

// Deliveries is the part of a relay that is particular to tenants' endpoints.
type Deliveries struct {
	cfg   Config
	hook  *hook // nil without Config.Headers
	woken chan struct{}
}

// New returns Deliveries for one relay.
func New(cfg Config) *Deliveries { return &Deliveries{cfg: cfg, woken: make(chan struct{}, 1)} }

// Configure makes a relay send the deliveries instead of the outbox. done is closed when the relay begins to stop.
func (d *Deliveries) Configure(cfg *relay.Config, done <-chan struct{}) {
	if d.cfg.Headers != nil {
		d.hook = newHook(d.cfg.Headers, d.cfg.Logger, cfg, done)
	}

	cfg.Tenants = true
	cfg.Endpoint = d.endpointOf
	cfg.Publish = d.publish
	cfg.Tasks = d.tasks
}

func (d *Deliveries) endpointOf(e *relay.Event) relay.Endpoint {
	to := e.Delivery.Endpoint
	if to == nil {
		return relay.Endpoint{}
	}

	return relay.Endpoint{
		Name:         to.ID,
		Target:       to.Target,
		Tenant:       to.Tenant,
		Concurrency:  endpointConcurrency,
		DisableAfter: endpointDisableAfter,
		Schedule:     d.cfg.Schedule,
	}
}

func (d *Deliveries) tasks(db maintenance.Database) []maintenance.Task {
	tasks := []maintenance.Task{retention.Deliveries(db, d.cfg.Retention), retryTask(db)}
	if d.cfg.Reencrypt {
		tasks = append(tasks, endpointsecret.ReencryptTask(db, d.cfg.Keys))
	}
	return tasks
}

// retryTask makes the skipped deliveries due once, at startup, because this worker may have their key or a repaired hook. After an
// error, they are retried when their backoff ends.
func retryTask(db maintenance.Database) maintenance.Task {
	retry := func(ctx context.Context) error {
		return store.InTx(ctx, db.Pool, func(q store.Querier) error {
			return db.Store.RetrySkipped(ctx, q, "")
		})
	}

	done := false
	step := func(ctx context.Context) time.Duration {
		if !done {
			err := db.Call(ctx, retry)
			done = err == nil
		}
		return maintenance.Idle
	}

	return maintenance.Task{Name: "skipped deliveries", Every: time.Hour, Step: step}
}

// CheckForEndpoints makes AwaitEndpoint look again.
func (d *Deliveries) CheckForEndpoints() {
	select {
	case d.woken <- struct{}{}:
	default:
	}
}

// AwaitEndpoint returns true once an endpoint exists, or false when ctx is done. Creating an endpoint sends a NOTIFY, so it polls
// only while the worker is not listening.
func (d *Deliveries) AwaitEndpoint(ctx context.Context, pool *pgxpool.Pool, listening func() bool) bool {
	mustCheck := true
	for ctx.Err() == nil {
		select {
		case <-d.woken:
			mustCheck = true
		default:
		}

		if mustCheck || !listening() {
			inUse, err := d.endpointsInUse(ctx, pool)
			if inUse {
				return true
			}
			mustCheck = err != nil // the worker logs database errors
		}

		timing.Sleep(ctx, timing.Jitter(time.Second, rand.Float64()))
	}

	return false
}

func (d *Deliveries) endpointsInUse(ctx context.Context, pool *pgxpool.Pool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return d.cfg.Store.WebhooksInUse(ctx, pool)
}
