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
)

// incident is a queue with a failing provider, a paused channel, a channel without workers and failed jobs.
type incident struct {
	client  *notifyq.Client
	pool    *pgxpool.Pool
	schema  string
	stop    context.CancelFunc
	working sync.WaitGroup

	refused, deadLettered, waiting, sent uuid.UUID // jobs to look at
	redrive                              uuid.UUID
}

// begin starts the workers and returns once the failures have occurred.
func begin(ctx context.Context, pool *pgxpool.Pool, schema string) (*incident, error) {
	silent := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema, Logger: silent, MaxAttempts: 2})
	if err != nil {
		return nil, err
	}
	m := &incident{client: client, pool: pool, schema: schema}
	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	m.stop = stop
	limits := []notifyq.RateLimit{{Max: 3, Window: time.Hour, Channel: notifyq.ChannelSMS}}
	for name, providers := range map[string]map[notifyq.Channel]notifyq.ProviderConfig{
		"mail-7d9f-1": {notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(mail)}, notifyq.ChannelSMS: {Provider: notifyq.ProviderFunc(mail)}},
		"push-5c2b-1": {notifyq.ChannelPush: {Provider: notifyq.ProviderFunc(push)}},
	} {
		worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
			ID: name, Schema: schema, Client: client, Logger: silent, Providers: providers, RateLimits: limits, RecordEvents: true,
			Retry: notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond},
		})
		if err != nil {
			stop()
			return nil, err
		}
		m.working.Go(func() { _ = worker.Run(working) })
	}
	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		Schema: schema, Client: client, Logger: silent, Publisher: endpoints{}, MaxAttempts: 2,
		Retry: notifyq.RetryPolicy{BaseDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond},
	})
	if err != nil {
		stop()
		return nil, err
	}
	m.working.Go(func() { _ = relay.Run(working) })
	if err := m.fill(ctx); err != nil {
		m.end()
		return nil, err
	}
	return m, nil
}

// prefix is the console's mount point.
const prefix = "/ops/queue/"

// service returns the host service's handler.
func (m *incident) service() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(prefix, http.StripPrefix(strings.TrimSuffix(prefix, "/"), console.Handler(m.client, console.Options{
		Name: "production",
		Viewer: func(*http.Request) (console.Viewer, error) {
			return console.Viewer{Actor: "ann", MayOperate: true}, nil
		},
	})))
	return mux
}

func (m *incident) end() {
	m.stop()
	m.working.Wait()
}

func mail(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	switch {
	case strings.Contains(d.Recipient, "gone"):
		return notifyq.Receipt{}, notifyq.Permanent(fmt.Errorf("550 5.1.1 <%s>: Recipient address rejected: User unknown", d.Recipient))
	case strings.Contains(d.Recipient, "slow"):
		return notifyq.Receipt{}, errors.New("421 4.7.0 mx.example.net: try again later, queue 77412")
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
	return notifyq.Endpoint{Name: map[string]string{notifyq.TopicSent: "desk", notifyq.TopicFailed: "shop", notifyq.TopicDeadLettered: "books"}[e.Topic]}
}

func (endpoints) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	switch e.Topic {
	case notifyq.TopicFailed:
		return nil, notifyq.Gone(notifyq.Rejected(errors.New("410 Gone")))
	case notifyq.TopicDeadLettered:
		return nil, notifyq.Rejected(errors.New("500 Internal Server Error: order 4007"))
	default:
		return taken{}, nil
	}
}

type taken struct{}

func (taken) Wait(context.Context) error { return nil }

const letter = `{"subject":"Your order is on its way","text":"Hello, <script>alert(1)</script> your parcel left our house today."}`

func (m *incident) fill(ctx context.Context) error {
	for i := range 40 { // interleave successes to keep the circuit closed
		for mailbox, id := range map[string]*uuid.UUID{"ann%d.lee": &m.sent, "bob%d": &m.sent, "carl%d": &m.sent, "gone%d": &m.refused, "slow%d": &m.deadLettered} {
			if err := m.schedule(ctx, i, notifyq.ChannelEmail, fmt.Sprintf(mailbox, i)+"@example.com", letter, id); err != nil {
				return err
			}
		}
	}
	for i := range 9 {
		err := errors.Join(
			m.schedule(ctx, i, notifyq.ChannelPush, fmt.Sprintf("device-%d", i), `{"title":"Your parcel arrives today."}`, nil),
			m.schedule(ctx, i, "LETTER", fmt.Sprintf("Ann Lee, %d Main Street", i), `{"text":"Invoice"}`, nil),
			m.schedule(ctx, i, notifyq.ChannelSMS, "+15550100", `{"text":"Your parcel arrives today."}`, nil))
		if err != nil {
			return err
		}
	}
	if err := m.settled(ctx); err != nil {
		return err
	}
	if err := m.seedHistory(ctx); err != nil {
		return err
	}
	if err := m.client.PauseChannel(ctx, notifyq.ChannelSMS, notifyq.Operation{Actor: "bob", Reason: "provider maintenance"}); err != nil {
		return err
	}
	redrive, err := m.client.StartRedrive(ctx, notifyq.StartRedriveParams{
		Status: notifyq.StatusFailed, PerSecond: 0.1, Operation: notifyq.Operation{Actor: "bob", Reason: "mailboxes restored"},
	})
	m.redrive = redrive.ID
	return errors.Join(err, m.schedule(ctx, 1, notifyq.ChannelSMS, "+15550123", `{"text":"Your code is 4711"}`, &m.waiting))
}

// schedule enqueues a job and stores its ID in id, if id is not nil.
func (m *incident) schedule(ctx context.Context, order int, channel notifyq.Channel, to, payload string, id *uuid.UUID) error {
	made, err := m.client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: fmt.Sprintf("order-%d-%s", 4000+order, strings.SplitN(to, "@", 2)[0]), Recipient: to, Channel: channel, Payload: []byte(payload),
	})
	if id != nil {
		*id = made.ID
	}
	return err
}

// seedHistory inserts three hours of outcomes, including a period of slow email delivery.
func (m *incident) seedHistory(ctx context.Context) error {
	_, err := m.pool.Exec(ctx, `
insert into `+m.schema+`.outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
select date_trunc('minute', now()) - i * interval '1 minute', gen_random_uuid(), o.outcome, c.channel,
       case when o.outcome = 2 then c.usual + (i * 7919 % 23) else 1 + (i * 104729 % 7) end, interval '1 second',
       case when i between 55 and 95 then (i - 50) * interval '2 seconds' else interval '300 ms' end
  from generate_series(5, 185) i cross join (values ('EMAIL', 90), ('SMS', 20)) c(channel, usual) cross join (values (2), (0)) o(outcome)
 where o.outcome = 2 or c.channel = 'EMAIL' and i between 55 and 95`)
	return err
}

// settled waits until all email jobs have finished.
func (m *incident) settled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		stats, err := m.client.Stats(ctx)
		if err != nil {
			return err
		}
		if stats.Jobs[notifyq.StatusDeadLettered] == 40 && stats.Jobs[notifyq.StatusFailed] == 40 && stats.Jobs[notifyq.StatusSent] >= 120 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("email jobs did not finish: %v: %w", stats.Jobs, ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
}
