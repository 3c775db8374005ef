package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/users"
)

// incident is a queue with a failing provider, a paused channel, a channel without workers and failed jobs.
type incident struct {
	client  *notifyq.Client
	people  *users.Client
	pool    *pgxpool.Pool
	schema  string
	stop    context.CancelFunc
	working sync.WaitGroup

	refused, deadLettered, waiting, sent, scheduled, erased uuid.UUID // jobs to look at
	sensitive                                               uuid.UUID
	digestItem                                              uuid.UUID
	ofPausedTenant                                          uuid.UUID
	bounced                                                 uuid.UUID
	delivered                                               uuid.UUID
	redrive                                                 uuid.UUID
	unusedFallback                                          uuid.UUID
}

// begin starts the workers and returns once the failures of that many orders have occurred.
func begin(ctx context.Context, pool *pgxpool.Pool, schema string, orders int) (*incident, error) {
	silent := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
		Schema:         schema,
		Logger:         silent,
		MaxAttempts:    2,
		TenantWebhooks: tenantWebhooks(),
	})
	if err != nil {
		return nil, err
	}

	m := &incident{client: client, pool: pool, schema: schema}
	m.people, err = users.New(pool, client, users.Config{})
	if err != nil {
		return nil, err
	}

	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	m.stop = stop
	limits := []notifyq.RateLimit{{Max: 3, Window: time.Hour, Channel: notifyq.ChannelSMS}}
	for name, providers := range map[string]map[notifyq.Channel]notifyq.ProviderConfig{
		"mail-7d9f-1": {notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(mail)}, notifyq.ChannelSMS: {Provider: notifyq.ProviderFunc(mail)}},
		"push-5c2b-1": {notifyq.ChannelPush: {Provider: notifyq.ProviderFunc(push)}},
	} {
		cfg := notifyq.WorkerConfig{
			ID:             name,
			Schema:         schema,
			Client:         client,
			Logger:         silent,
			Providers:      providers,
			RateLimits:     limits,
			RecordEvents:   true,
			Retry:          notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond},
			TenantWebhooks: tenantWebhooks(),
		}

		m.people.Attach(&cfg)
		worker, err := notifyq.NewWorker(pool, cfg)
		if err != nil {
			stop()
			return nil, err
		}

		m.working.Go(func() { _ = worker.Run(working) })
	}

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		Schema:      schema,
		Client:      client,
		Logger:      silent,
		Publisher:   endpoints{},
		Topics:      "*",
		MaxAttempts: 2,
		Retry:       notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond},
	})
	if err != nil {
		stop()
		return nil, err
	}

	m.working.Go(func() { _ = relay.Run(working) })
	if err := m.fill(ctx, orders); err != nil {
		m.end()
		return nil, err
	}
	if err := m.blockKeys(ctx); err != nil {
		m.end()
		return nil, err
	}
	return m, nil
}

// blockKeys writes ordered events, of which the relay cannot publish the first.
func (m *incident) blockKeys(ctx context.Context) error {
	_, err := m.pool.Exec(ctx, `select `+m.schema+`.publish('order.paid', '{}', key, ordered => true, tenant => 'acme')
		from unnest(array['order-4007', 'order-4007', 'order-4007', 'ann@example.com']) key`)
	m.client.Wake()
	return err
}

// prefix is the console's mount point.
const prefix = "/ops/queue/"

// service returns the host service's handler. Below the operator's console is a second one for a tenant.
func (m *incident) service() http.Handler {
	mux := http.NewServeMux()
	for at, tenant := range map[string]*string{prefix: nil, prefix + "tenant/": new("retail")} {
		mux.Handle(at, http.StripPrefix(strings.TrimSuffix(at, "/"), console.Handler(m.client, console.Options{
			Name: "production",
			Viewer: func(*http.Request) (console.Viewer, error) {
				return console.Viewer{
					Actor:        "on-call",
					MayOperate:   true,
					MayViewUsers: true,
					Tenant:       tenant,
					AllTenants:   tenant == nil,
				}, nil
			},
		})))
	}

	return mux
}

func (m *incident) end() {
	m.stop()
	m.working.Wait()
}

func mail(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	switch {
	case strings.Contains(d.Recipient, "gone"):
		return notifyq.Receipt{}, notifyq.WithCode(notifyq.Permanent(fmt.Errorf("550 5.1.1 <%s>: User unknown", d.Recipient)), "5.1.1")
	case strings.Contains(d.Recipient, "slow"):
		return notifyq.Receipt{}, notifyq.WithCode(errors.New("421 4.7.0 Try again later, queue 77412"), "4.7.0")
	case strings.Contains(d.Recipient, "carl39"):
		return notifyq.Receipt{ProviderID: "0100019b-7c41", Warning: "cc billing@example.com was refused"}, nil
	default:
		return notifyq.Receipt{ProviderID: "0100019b-" + d.Key.String()[:8]}, nil
	}
}

func push(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, notifyq.Misconfigured(errors.New("403 the certificate has expired"))
}

// endpoints simulates three webhook endpoints: shop is gone, books is failing and desk is healthy.
type endpoints struct{}

func (endpoints) Endpoint(e notifyq.Event) notifyq.Endpoint {
	return notifyq.Endpoint{Name: map[string]string{
		notifyq.TopicSent:         "desk",
		notifyq.TopicFailed:       "shop",
		notifyq.TopicDeadLettered: "books",
	}[e.Topic]}
}

func (endpoints) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	switch e.Topic {
	case notifyq.TopicFailed:
		return nil, notifyq.Gone(notifyq.Rejected(errors.New("410 Gone")))
	case notifyq.TopicDeadLettered:
		return nil, notifyq.Rejected(errors.New("500 Internal Server Error: order 4007"))
	case "order.paid":
		return nil, notifyq.RetryAfter(notifyq.Rejected(errors.New("the broker has no such topic")), time.Hour)
	default:
		return taken{}, nil
	}
}

type taken struct{}

func (taken) Wait(context.Context) error { return nil }
