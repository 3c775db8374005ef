package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// live runs one era's workload on top of the rows that earlier eras left.
func (m *maker) live() {
	m.api = m.start("notifyq-api")
	check(m.client.ResumeChannel(context.Background(), notifyq.ChannelPush, notifyq.Operation{Actor: "ops"}))
	m.deliver()
	m.limit()
	m.report()
	m.publish()
	if m.era == "last" {
		m.openCircuit()
	}
	m.crash()
	m.leave()
	m.scheduleFromSQL()
	m.startRedrives()
	m.api.stop()
}

// ask schedules a notification, for EMAIL unless other members are given.
func (m *maker) ask(key, name string, members ...string) (id string) {
	text := strings.Join(members, ",")
	if !strings.Contains(text, `"channel"`) {
		members = append(members, `"channel":"EMAIL"`)
	}
	members = append(
		members, fmt.Sprintf(`"idempotencyKey":"%s-%s-%s"`, m.era, name, uuid.NewString()[:8]),
		fmt.Sprintf(`"recipient":"%s@example.test"`, name), `"payload":{"text": "Grüße, O'Neill \\ \"你好\"", "n": 1.0}`,
	)
	return m.call(key, http.MethodPost, "/notifications", "{"+strings.Join(members, ",")+"}")
}

// in is a member with a time, by the era's clock.
func (m *maker) in(member string, d time.Duration) string {
	return fmt.Sprintf("%q:%q", member, time.Now().Add(d-m.ago).UTC().Format(time.RFC3339Nano))
}

func (m *maker) ended(status string, ids ...string) {
	m.until("(select count(*) from notification_jobs where id::text = any($1) and status = $2) = $3", ids, status, len(ids))
}

// deliver brings jobs to every end, and some of those back.
func (m *maker) deliver() {
	late := m.late()
	sent := []string{
		m.ask(shop, "ann", `"priority":"HIGH"`), m.ask(owner, "ben", `"priority":"LOW"`, `"channel":"SMS"`),
		m.ask(shop, "cleo", `"channel":"PUSH"`, m.in("sendAt", -300*day)), m.ask(shop, "flaky"), m.ask(owner, "slow"),
		m.ask(shop, "leaver"),
	}
	fixed := m.ask(shop, "fixed", `"maxAttempts":2`)
	dead := []string{m.ask(shop, "down", `"maxAttempts":1`), m.ask(shop, "down", `"maxAttempts":2`), m.ask(owner, "down", `"maxAttempts":1`)}
	worker := m.worker("good")
	m.ended("SENT", sent...)
	m.ended("FAILED", late, m.ask(shop, "unknown"))
	m.ended("DEAD_LETTERED", append(dead, fixed)...)

	m.call(shop, http.MethodPost, "/notifications/"+fixed+"/retry", `{"reason":"the provider is back"}`)
	m.ended("SENT", fixed)
	m.call(owner, http.MethodPost, "/notifications/retry", `{"recipient":"down@example.test","limit":3,"perSecond":0.001}`)
	m.until("(select count(*) from notification_queue where redrive_count > 0 and next_attempt_at > statement_timestamp()) >= 2")
	m.ask(shop, "leaver", m.in("sendAt", 300*day))
	_, err := m.client.EraseRecipient(context.Background(), "leaver@example.test")
	check(err)
	m.until("not exists (select from outbox_events where published_at is null and parked_at is null and job_id::text = any($1))", sent)
	worker.stop()
}

// late is a job that has expired before anybody got to it.
func (m *maker) late() (id string) {
	id = m.ask(shop, "late", m.in("expiresAt", 3*time.Second))
	m.until("expires_at < statement_timestamp() from notifications where id::text = $1", id)
	return id
}

// limit leaves booked slots, and marks of claims that left something.
func (m *maker) limit() {
	for range 4 {
		m.ask(shop, "often")
	}
	worker := m.worker("good", "RATE_LIMIT_MAX=1", "WORKER_CONCURRENCY=1", "WORKER_BATCH_SIZE=2")
	m.until(`(select count(*) from rate_limit_reservations r join notifications n on n.id = r.job_id
		where r.booked and n.idempotency_key like $1) = 3`, m.era+"%")
	worker.stop()
}

// report sends events to receivers that fail, and to one that wants no more.
func (m *maker) report() {
	const parked = "(select count(*) from outbox_events where job_id::text = any($1) and parked_reason = $2) = $3"
	worker := m.worker("failing/"+m.era, "WEBHOOK_MAX_ATTEMPTS=2") // one that fails for days is disabled
	ids := []string{m.ask(shop, "ann"), m.ask(owner, "ben")}
	m.until(parked, ids, "exhausted", len(ids))
	m.until("exists (select from webhook_endpoints where failures > 0 and disabled_at is null)")
	worker.stop()

	defer m.skipAhead(4 * time.Minute)() // a later relay would redrive the events ten seconds after they were parked
	worker = m.worker("gone")
	first := m.ask(shop, "ann")
	m.until("exists (select from webhook_endpoints where disabled_at is not null)")
	held := []string{first, m.ask(shop, "ann"), m.ask(owner, "ben")}
	m.until(parked, held, "disabled", len(held))
	worker.stop()
}

// publish is what the binaries don't do: events of a service's own, and a publisher that refuses one.
func (m *maker) publish() {
	ctx, stop := context.WithCancel(context.Background())
	m.publishOwn("order.paid", "order.refused")
	relay, err := notifyq.NewRelay(m.pool, notifyq.RelayConfig{Publisher: publisher{}, ID: "relay", Client: m.client})
	check(err)
	ended := make(chan error)
	go func() { ended <- relay.Run(ctx) }()
	m.until("not exists (select from outbox_events where topic like 'order.%' and published_at is null and parked_at is null)")
	stop()
	check(<-ended)
}

// panics runs a library worker whose provider panics for one recipient. It is the era's last worker, so it also leaves what
// the next worker's maintenance would remove: an entry in the usage log, and holds.
func (m *maker) panics() {
	ctx, stop := context.WithCancel(context.Background())
	panics := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		switch d.Recipient {
		case "room-1":
			panic("no such room")
		case "room@busy.test":
			return notifyq.Receipt{}, errThrottled
		}
		return notifyq.Receipt{}, nil
	})
	worker, err := notifyq.NewWorker(m.pool, notifyq.WorkerConfig{
		ID: "chat", RecordEvents: true, BatchSize: 1, // a claim that takes all it asked for leaves a mark
		Client: m.client, Retry: notifyq.RetryPolicy{BaseDelay: time.Millisecond},
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			"chat.room": {Provider: panics},
			"own":       {Route: &notifyq.Route{LookUp: func(context.Context, string) (notifyq.Provider, error) { return panics, nil }}},
		},
	})
	check(err)
	ended := make(chan error)
	go func() { ended <- worker.Run(ctx) }()
	schedule := func(recipient string) (id string) {
		job, err := m.client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: m.era + "-" + recipient, Tenant: "shop", Recipient: recipient, Channel: "chat.room", Payload: []byte(`{}`),
			MaxAttempts: 2,
		})
		check(err)
		return job.ID.String()
	}
	m.ended("DEAD_LETTERED", schedule("room-1"))
	m.ended("SENT", schedule("room-2"))
	if m.era == "last" {
		_, err := m.client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: "last-account",
			Tenant:         "shop",
			Recipient:      "room@busy.test",
			Channel:        "own",
			Payload:        []byte(`{}`),
		})
		check(err)
		m.until("exists (select from holds where tenant = 'shop' and provider = '_tenant')")

		schedule("room@busy.test")
		m.until("exists (select from holds where channel = 'chat.room') and exists (select from tenant_usage_log)")
	}
	stop()
	check(<-ended)
}

func (m *maker) publishOwn(topics ...string) {
	check(pgx.BeginFunc(context.Background(), m.pool, func(tx pgx.Tx) error {
		for i, topic := range topics {
			e := notifyq.Event{Topic: topic, Key: fmt.Sprint("order-", i), Body: []byte(`{"total":"12.50 €"}`)}
			if _, err := m.client.PublishTx(context.Background(), tx, e); err != nil {
				return err
			}
		}
		return nil
	}))
}

// publisher takes all events but those that it can't read.
type publisher struct{}

func (publisher) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	if e.Topic == "order.refused" {
		return nil, notifyq.Permanent(errors.New("no such topic"))
	}
	return publisher{}, nil
}

func (publisher) Wait(context.Context) error { return nil }

// crash kills a worker with deliveries and an event on their way, and then the one that took over from it.
func (m *maker) crash() {
	const begun = `(select count(*) from notification_queue where id::text = any($1) and leased_until > statement_timestamp()
		and (on_ambiguous = 0 or started_at is not null)) = $2`
	stuck := []string{m.ask(shop, "stuck", `"priority":"HIGH"`), m.ask(owner, "stuck", `"channel":"SMS"`, `"maxAttempts":1`)}
	once := m.ask(shop, "once", `"onAmbiguous":"park"`)
	told := m.ask(shop, "ann")
	const over = "not exists (select from notification_queue where statement_timestamp() between locked_at and leased_until)"
	for _, round := range []struct {
		lease int
		jobs  []string
	}{{6, append([]string{once}, stuck...)}, {25, stuck}} {
		m.until(over)
		restore := m.failFirstHeartbeat()
		worker := m.worker("hanging", "REPORT_WAIT_MS=0", "CHANNELS=EMAIL,SMS", // a worker for PUSH could close its circuit
			fmt.Sprint("JOB_VISIBILITY_TIMEOUT_SECONDS=", round.lease), fmt.Sprint("PROVIDER_TIMEOUT_MS=", round.lease*1000-200))
		m.until(begun, round.jobs, len(round.jobs))
		m.until("exists (select from outbox_events where job_id::text = $1 and claim_token is not null)", told)
		restore()
		worker.kill()
	}
	m.panics() // whose worker would take over, too, once the leases are over
	m.until(over)
	m.until("reconciliation_granted from notification_queue where id::text = $1", stuck[1])
	m.ended("DEAD_LETTERED", once)
}

// failFirstHeartbeat refuses a new worker's first write of its row. restore waits for the second.
func (m *maker) failFirstHeartbeat() (restore func()) {
	ctx := context.Background()
	var since time.Time
	check(m.pool.QueryRow(ctx, "select statement_timestamp()").Scan(&since))

	_, err := m.pool.Exec(ctx, "alter table workers add constraint outage check (resumed_at is not null or gone_at is not null) not valid")
	check(err)

	return func() {
		m.until("exists (select from workers where resumed_at between $1 and statement_timestamp())", since)
		_, err := m.pool.Exec(ctx, "alter table workers drop constraint outage")
		check(err)
	}
}

// leave is what nobody works at any more.
func (m *maker) leave() {
	ctx := context.Background()
	for _, priority := range []string{"LOW", "NORMAL", "HIGH"} {
		for _, channel := range []string{"EMAIL", "SMS", "PUSH"} {
			m.ask(shop, "waiting", fmt.Sprintf(`"priority":%q,"channel":%q`, priority, channel))
		}
	}
	m.ask(owner, "ben", m.in("sendAt", 360*day), m.in("expiresAt", 3000*day))
	m.call(shop, http.MethodDelete, "/notifications/"+m.ask(shop, "never", m.in("sendAt", 30*day))+"?reason=ordered+twice", "")
	m.call(shop, http.MethodPost, "/notifications/retry", `{"status":"FAILED","recipient":"unknown@example.test","limit":1}`)
	op := notifyq.Operation{Actor: "ops", Reason: "an outage"}
	check(m.client.PauseChannel(ctx, notifyq.ChannelPush, op))
	check(m.client.PauseChannel(ctx, notifyq.ChannelSMS, op))
	check(m.client.ResumeChannel(ctx, notifyq.ChannelSMS, op))
	m.publishOwn("order.shipped")
	m.late()
}
