package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
)

// The fixture is both the source and the receiver of requests. Nothing ever receives those for misspelled.
const (
	database   = "north"
	misspelled = "nrth"
)

// forwardRequests lets the running worker send a forwarded job, and then repeats its request.
func (f *features) forwardRequests() {
	stop := f.receive(database)
	defer stop()

	sent := f.complete("forwarded-sent", request{})
	f.arrive(sent, time.Minute)
	f.until("exists (select from notification_jobs where idempotency_key = $1 and status = 'SENT')", sent.IdempotencyKey)

	f.arrive(sent, 0)
	f.until("exists (select from notification_outcomes where repeated_at is not null)")
}

// leaveRequests leaves a request in each state, and jobs that have arrived but that no worker sees.
func (f *features) leaveRequests() {
	stop := f.receive(database)
	f.arrive(f.complete("forwarded-arrived", request{}), time.Minute)
	f.arrive(f.complete("forwarded-late", request{Tenant: "globex", Category: "code"}), day-3*tenMinutes) // its policy allows a day
	f.park(database, f.inTransit("forwarded-parked", request{Channel: notifyq.ChannelSMS}))
	stop()

	f.killRelayAfterArrival(f.complete("forwarded-in-flight", request{}))

	waiting := f.inTransit("forwarded-waiting", request{Group: "forwarded", Category: "quiet", TimeZone: "Europe/Lisbon"})
	f.forward(database, waiting, 0)
	f.forward(database, waiting, 0) // a service may repeat a request
	f.forward(database, f.inTransit("forwarded-high", request{Priority: notifyq.PriorityHigh}), 0)
	f.kept.MovedRequest = f.forward(database, movedJob("moved-request"), 0)
}

// parkMisspelled discards one refused request by its topic, and leaves another.
func (f *features) parkMisspelled() {
	topic, _ := forward.Topics(misspelled)
	refused := request{
		IdempotencyKey: "misspelled",
		Channel:        notifyq.ChannelSMS,
		Recipient:      "+15550100",
		Payload:        []byte(`{}`),
	}

	stop := f.receive(misspelled)
	defer stop()

	f.park(misspelled, refused)
	_, err := f.client.DiscardEvents(f.ctx, notifyq.DiscardEventsParams{
		Topic:        topic,
		Confirmation: f.countForDiscard(topic),
		Operation:    operator,
	})
	check(err)

	f.park(misspelled, refused)
}

// leaveDiscard counts the request that parkMisspelled has left. The test confirms the discard.
func (m *maker) leaveDiscard() {
	defer m.skipAhead(3 * tenMinutes)() // a confirmation lasts an hour, and the test begins an hour later

	topic, _ := forward.Topics(misspelled)
	m.kept.Confirmation = m.countForDiscard(topic)
}

func (m *maker) countForDiscard(topic string) (confirmation string) {
	counted, err := m.client.DiscardEvents(context.Background(), notifyq.DiscardEventsParams{
		Topic:     topic,
		DryRun:    true,
		Operation: operator,
	})
	check(err)
	return counted.Confirmation
}

// inTransit is like complete, for a notification that has no job yet.
func (f *features) inTransit(key string, n request) request {
	n = withDefaults(key, n)
	f.kept.InTransit = append(f.kept.InTransit, n)
	return n
}

var writtenAt = regexp.MustCompile(`"writtenAt":"[^"]+"`)

// forward writes a request that has the given age by the era's clock.
func (f *features) forward(to string, n request, age time.Duration) (id uuid.UUID) {
	event, err := forward.Event(to, n)
	check(err)

	var now time.Time
	check(f.pool.QueryRow(f.ctx, "select statement_timestamp()").Scan(&now))
	member := fmt.Sprintf(`"writtenAt":%q`, now.Add(-age).UTC().Format(time.RFC3339Nano))
	event.Body = writtenAt.ReplaceAllLiteral(event.Body, []byte(member))

	check(pgx.BeginFunc(f.ctx, f.pool, func(tx pgx.Tx) error {
		id, err = f.client.PublishTx(f.ctx, tx, event)
		return err
	}))
	return id
}

func (f *features) arrive(n request, age time.Duration) {
	f.until("not exists (select from outbox_events where id = $1 and published_at is null)", f.forward(database, n, age))
}

func (f *features) park(to string, n request) {
	f.until("exists (select from outbox_events where id = $1 and parked_at is not null)", f.forward(to, n, 0))
}

// receive runs a relay that stores a database's requests. It refuses every channel but EMAIL.
func (f *features) receive(name string) (stop func()) {
	relay, err := newReceiver(f.client).NewRelay(f.pool, name, notifyq.RelayConfig{ID: name, PollInterval: 50 * time.Millisecond})
	check(err)

	ctx, cancel := context.WithCancel(f.ctx)
	ended := make(chan error)
	go func() { ended <- relay.Run(ctx) }()

	return func() {
		cancel()
		check(<-ended)
	}
}

func newReceiver(client *notifyq.Client) *forward.Receiver {
	receiver, err := forward.NewReceiver(client, forward.Config{MaxAge: 7 * day, Channels: []notifyq.Channel{notifyq.ChannelEmail}})
	check(err)
	return receiver
}

// killRelayAfterArrival leaves a request that is still claimed, although its job exists.
func (f *features) killRelayAfterArrival(n request) {
	relay := &process{cmd: f.command("maker", []string{"receive"})}
	check(relay.cmd.Start())
	f.started = append(f.started, relay)

	f.forward(database, n, 0)
	f.until("exists (select from notifications where idempotency_key = $1)", n.IdempotencyKey)
	relay.kill()
}

// runReceiver stores requests, but never acknowledges them. It runs in its own process, so that it can be killed.
func runReceiver() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	check(err)

	receiver := newReceiver(client)
	storeAndHang := func(ctx context.Context, e notifyq.Event) error {
		check(receiver.Store(ctx, []notifyq.Event{e})[0])
		<-ctx.Done()
		return ctx.Err()
	}

	topic, _ := forward.Topics(database)
	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		ID:           "receiver",
		Publisher:    notifyq.PublisherFunc(storeAndHang),
		Topics:       topic,
		PollInterval: 50 * time.Millisecond,
		Timeout:      tenMinutes,
	})
	check(err)
	check(relay.Run(ctx))
}
