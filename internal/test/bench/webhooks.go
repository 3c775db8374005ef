package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/webhook"
)

const (
	webhookTopic        = "invoice.paid"
	webhookTimeout      = 15 * time.Second // notifyq's default
	endpointConcurrency = 10               // a relay's limit for each endpoint
)

var webhookData = `{"invoice":"in_1042","total":4200,"currency":"EUR","memo":"` + strings.Repeat("x", 200) + `"}`

// webhookDrains returns the measurement of a worker that empties a backlog for healthy endpoints.
func webhookDrains(o options) measurement {
	drain := drainer(o.n(50_000, 500))
	healthy := func(t *task) { t.Endpoints = o.n(100, 10) }

	return measurement{
		name:   "webhooks",
		what:   "drain of signed webhooks to 100 tenants' healthy endpoints",
		figure: "jobs/s",
		contenders: []contender{
			drain("notifyq", "notifyq webhooks", healthy),
			drain("river, tuned", "river webhooks", healthy),
			drain("river, default cooldown", "river webhooks", func(t *task) {
				healthy(t)
				t.Untuned = true
			}),
		},
		targets: []target{
			{to: "river, tuned", atLeast: 2},
			{to: "river, default cooldown", atLeast: 2},
		},
	}
}

// webhookQueue is a queue whose tenants have endpoints.
type webhookQueue struct {
	*queue
	emulated bool // the release has no send_webhook
}

// emulatedSendSQL stands in for send_webhook up to 0.8.0, so that .ci/bench-compare can measure those releases' relays.
const emulatedSendSQL = `
create function public.send_webhook(tenant text, topic text, data text, id uuid) returns integer language sql as $$
    insert into notifyq.webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
    select $4, $4, w.id, statement_timestamp(), statement_timestamp(), $2, '',
           convert_to(format('{"eventId":"%s","type":"%s","timestamp":%s,"data":%s}', $4, $2, to_json(now()), $3), 'UTF8')
      from notifyq.tenant_endpoints w where w.tenant = $1
    returning 1
$$`

func openWebhookQueue(ctx context.Context, t task) (*webhookQueue, error) {
	base, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}

	webhooks, err := newWebhooks()
	if err != nil {
		return nil, err
	}

	q := &webhookQueue{queue: base, emulated: !topicsField(webhooks).IsValid()}
	q.client, err = notifyq.NewClient(q.pool, notifyq.ClientConfig{TenantWebhooks: webhooks})
	if err != nil {
		return nil, err
	}

	if q.emulated {
		if _, err := q.pool.Exec(ctx, emulatedSendSQL); err != nil {
			return nil, err
		}
	}
	return q, nil
}

// newWebhooks uses reflection, so that the benchmark also compiles against the releases without Topics.
func newWebhooks() (*notifyq.TenantWebhooks, error) {
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	if err != nil {
		return nil, err
	}

	webhooks := &notifyq.TenantWebhooks{
		Sender:         sender,
		EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))},
	}
	if topics := topicsField(webhooks); topics.IsValid() {
		topics.Set(reflect.ValueOf([]string{webhookTopic}))
	}
	return webhooks, nil
}

func topicsField(webhooks *notifyq.TenantWebhooks) reflect.Value {
	return reflect.ValueOf(webhooks).Elem().FieldByName("Topics")
}

func (q *webhookQueue) subscribe(ctx context.Context, tenant, url string) error {
	settings := notifyq.WebhookSettings{URL: url}
	if !q.emulated {
		settings.Events = []string{webhookTopic}
	}

	_, _, err := q.client.ForTenant(tenant).WebhookEndpoints().Create(ctx, "main", settings, notifyq.Operation{})
	return err
}

// send commits n events in one transaction, for the tenants in turn. It returns their IDs, and the time just before the commit.
func (q *webhookQueue) send(ctx context.Context, n int, tenants ...string) (ids []uuid.UUID, at time.Time, err error) {
	schema := "notifyq"
	if q.emulated {
		schema = "public"
	}

	for range n {
		ids = append(ids, uuid.Must(uuid.NewV7()))
	}

	sql := `select sum(` + schema + `.send_webhook(($1::text[])[1 + i % cardinality($1)], $2, $3, id)), notifyq.wake()
		from unnest($4::uuid[]) with ordinality as e(id, i)`
	err = pgx.BeginFunc(ctx, q.pool, func(tx pgx.Tx) error {
		var deliveries int
		if err := tx.QueryRow(ctx, sql, tenants, webhookTopic, webhookData, ids).Scan(&deliveries, nil); err != nil {
			return err
		}
		if deliveries != n {
			return fmt.Errorf("%d deliveries for %d events", deliveries, n)
		}

		at = time.Now()
		return nil
	})
	return ids, at, err
}

// newWorker returns a worker with default settings. It shares no connections and no client, as in another process.
func (q *webhookQueue) newWorker() (*notifyq.Worker, error) {
	webhooks, err := newWebhooks()
	if err != nil {
		return nil, err
	}

	return notifyq.NewWorker(q.pool, notifyq.WorkerConfig{
		TenantWebhooks:  webhooks,
		MaintenanceOnly: q.emulated,
		Logger:          slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
}

// drainWebhooks measures from the start of the worker until every delivery is recorded as published.
func drainWebhooks(ctx context.Context, t task) (figures, error) {
	q, err := openWebhookQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	tenants := make([]string, len(t.EndpointURLs))
	for i, url := range t.EndpointURLs {
		tenants[i] = fmt.Sprint("tenant-", i)
		if err := q.subscribe(ctx, tenants[i], url); err != nil {
			return nil, err
		}
	}

	if _, _, err := q.send(ctx, t.Jobs, tenants...); err != nil {
		return nil, err
	}

	m, err := settle(ctx, q.pool, t, "notifyq.webhook_deliveries")
	if err != nil {
		return nil, err
	}

	w, err := q.newWorker()
	if err != nil {
		return nil, err
	}

	m.start(ctx)
	stop := running(ctx, w)

	const left = `select exists (select from notifyq.webhook_deliveries where published_at is null and parked_at is null)`
	out, err := measureDrain(ctx, m, t, left, func() int64 { return w.Stats().TenantWebhooks.Published })
	return out, errors.Join(err, stop())
}

// webhookPatience bounds the wait for deliveries, so that a lost one fails the run.
const webhookPatience = 5 * time.Minute

// measureDrain stops the meter once all of the task's jobs are sent and the query left returns false.
func measureDrain(ctx context.Context, m *meter, t task, left string, sent func() int64) (figures, error) {
	ctx, cancel := context.WithTimeout(ctx, webhookPatience)
	defer cancel()

	if err := emptied(ctx, m.pool, left, func() bool { return sent() >= int64(t.Jobs) }); err != nil {
		return nil, fmt.Errorf("%d of %d webhooks were sent: %w", sent(), t.Jobs, err)
	}

	out := figures{}
	return out, m.stop(ctx, t.Jobs, out)
}
