package notifyq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/maintenance/retention"
	"github.com/notifyq/notifyq/internal/relay"
)

// TenantWebhooks configures the webhook endpoints that tenants own; see [WebhookEndpoints]. Pass the same value in
// [ClientConfig] and [WorkerConfig]. EncryptionKeys and Sender are required.
type TenantWebhooks struct {
	// EncryptionKeys encrypt the endpoints' signing secrets. Each is 32 random bytes in base64. The first key encrypts, and
	// all of them decrypt. Workers re-encrypt stored secrets with the first key, so that the others can be removed.
	EncryptionKeys []string `json:"-"`
	// Sender validates URLs and sends the requests. Use webhook.NewSender.
	Sender WebhookSender
	// Retention is how long published and parked deliveries can be listed and replayed. The default is 30 days and the
	// minimum 1 min.
	Retention time.Duration
	// Relay configures the relay that sends the deliveries, under the same rules as WorkerConfig.Relay. Concurrency defaults
	// to 2,000, MaxAttempts to 10, and Retry to ScheduleWebhooks.
	Relay RelayConfig
}

// WebhookSender connects to the endpoints that tenants own. Package publishers/webhook implements it.
type WebhookSender interface {
	// Publisher returns a publisher that sends to url and signs with each secret, or an *InvalidError if url is not
	// allowed. It is called concurrently, once per attempt, and must not perform I/O. The URL is untrusted input.
	Publisher(url string, secrets []string) (Publisher, error)
}

// keys validates t and returns its key ring. Both are nil if tenant webhooks are not configured.
func (t *TenantWebhooks) keys() (ring *keyring.Ring, err error) {
	switch {
	case t == nil:
		return ring, nil
	case t.Sender == nil:
		return nil, invalid("TenantWebhooks.Sender", "must not be nil")
	case len(t.EncryptionKeys) == 0:
		return nil, invalid("TenantWebhooks.EncryptionKeys", "must contain at least one key")
	case t.Retention != 0 && t.Retention < time.Minute:
		return nil, invalid("TenantWebhooks.Retention", "must be 0 or at least 1m")
	}
	if ring, err = keyring.Parse(t.EncryptionKeys); err != nil {
		return nil, invalid("TenantWebhooks.EncryptionKeys", err.Error())
	}
	return ring, nil
}

// tenantRelay is a Relay that publishes tenants' deliveries instead of the outbox. It shares no capacity or connections
// with the operator's relay, and starts only when the first endpoint exists.
type tenantRelay struct {
	*Relay
	webhooks TenantWebhooks
	keys     *keyring.Ring
	woken    chan struct{}
}

func (cfg *WorkerConfig) newTenantRelay(pool *pgxpool.Pool) (t *tenantRelay, err error) {
	t = &tenantRelay{webhooks: *cfg.TenantWebhooks, woken: make(chan struct{}, 1)}
	if t.keys, err = t.webhooks.keys(); err != nil {
		return nil, err
	}
	r := t.webhooks.Relay
	r.Concurrency, r.MaxAttempts = cmp.Or(r.Concurrency, 2000), cmp.Or(r.MaxAttempts, 10)
	if r, err = cfg.relayConfig("TenantWebhooks.Relay", r); err != nil {
		return nil, err
	}
	r.Logger = r.Logger.With("outbox", "tenants")
	if t.Relay, err = newRelay(pool, r); err != nil {
		return nil, fmt.Errorf("TenantWebhooks.Relay: %w", err)
	}
	t.store.UseDeliveries()
	return t, nil
}

// wake makes the relay poll or, if it has not started, check for endpoints.
func (t *tenantRelay) wake() {
	t.Relay.wake()
	select {
	case t.woken <- struct{}{}:
	default:
	}
}

// run waits for an endpoint on the worker's connections, and then runs the relay. Creating an endpoint sends a NOTIFY, so
// the wait needs to poll only while the worker is not listening.
func (t *tenantRelay) run(ctx context.Context, own *pgxpool.Pool, listening func() bool) error {
	for check := true; ctx.Err() == nil; timing.Sleep(ctx, timing.Jitter(time.Second, rand.Float64())) {
		select {
		case <-t.woken:
		default:
			if !check && listening() {
				continue
			}
		}
		call, cancel := context.WithTimeout(ctx, 3*time.Second)
		used, err := t.store.WebhooksInUse(call, own)
		cancel()
		if check = err != nil; used { // the worker logs database errors
			return t.Relay.run(ctx, t.engineConfig)
		}
	}
	return nil
}

func (t *tenantRelay) engineConfig(own *pgxpool.Pool) relay.Config {
	cfg := t.Relay.engineConfig(own)
	cfg.Tenants, cfg.Endpoint, cfg.Publish = true, tenantEndpointOf, t.publish
	cfg.Tasks = func(db maintenance.Database) []maintenance.Task {
		tasks := []maintenance.Task{retention.Deliveries(db, cmp.Or(t.webhooks.Retention, 30*24*time.Hour))}
		if len(t.webhooks.EncryptionKeys) > 1 {
			tasks = append(tasks, reencryptTask(db, t.keys))
		}
		return tasks
	}
	return cfg
}

func tenantEndpointOf(e *relay.Event) relay.Endpoint {
	to := e.Delivery.Endpoint
	if to == nil {
		return relay.Endpoint{}
	}
	return relay.Endpoint{Name: to.ID, Target: to.Target, Concurrency: 10, DisableAfter: 5 * 24 * time.Hour, Schedule: string(ScheduleWebhooks)}
}

func (t *tenantRelay) publish(ctx context.Context, e *relay.Event) relay.Result {
	to := e.Delivery.Endpoint
	if to == nil {
		return publishResult(Permanent(errors.New("the endpoint was deleted")))
	}
	secrets, err := signingSecrets(t.keys, to)
	if err != nil {
		// The endpoint is not at fault, and another worker may have the key. The delay grows in case none does.
		t.log.Error("webhook.secret_unreadable", "endpoint", to.ID)
		return relay.Result{Class: relay.Skipped, RetryAfter: min(max(e.ClaimedAt.Sub(e.CreatedAt)/4, time.Second), time.Hour)}
	}
	p, err := t.webhooks.Sender.Publisher(to.URL, secrets)
	if err != nil {
		return publishResult(NotSent(urlError(err)))
	}
	event := eventOf(e)
	event.ID = e.Delivery.EventID
	return publishResult(publishOnce(ctx, p, event))
}
