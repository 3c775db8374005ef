package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

// The topic of an ordered event tells runRelay's publisher what to do with it.
const (
	accepted = "shipment.accepted"
	refused  = "shipment.refused"
	failing  = "shipment.failing"
	hanging  = "shipment.hanging"
)

// leaveOrderedEvents leaves a key in each state. It must run last, because any later relay would handle the signals.
func (m *maker) leaveOrderedEvents() {
	ctx := context.Background()
	m.publishOrdered("acme", "continued", accepted, accepted)
	m.publishOrdered("acme", "to-redrive", accepted, refused, accepted, accepted)
	m.publishOrdered("", "to-discard", refused, accepted, accepted)
	m.publishOrdered("acme", "retrying", failing, accepted, accepted)
	m.publishOrdered("acme", "in-flight", hanging, accepted, accepted)
	redriven := m.publishOrdered("acme", "redriven", refused, accepted, accepted)
	discarded := m.publishOrdered("acme", "discarded", refused, accepted, accepted)

	relay := &process{cmd: m.command("maker", []string{"relay"})}
	check(relay.cmd.Start())
	m.started = append(m.started, relay)

	m.until("(select count(published_at) from outbox_events where topic = $1) = 3", accepted)
	m.until("not exists (select from outbox_events where topic = $1 and parked_at is null)", refused)
	m.until("exists (select from outbox_events where topic = $1 and failure_count > 0)", failing)
	m.until("exists (select from outbox_events where topic = $1 and claim_token is not null)", hanging)
	m.until("exists (select from processes where settings::text like '%shipment.*%')")
	m.until("not exists (select from outbox_signals)")
	relay.kill()

	check(m.client.RedriveEvent(ctx, redriven[0], operator))
	check(m.client.DiscardEvent(ctx, discarded[0], operator))
	m.publishOrdered("acme", "continued", accepted, accepted)
	m.publishOrdered("globex", "to-redrive", accepted, accepted)

	m.publishOrderedFromSQL("acme", "to-redrive")
	m.publishOrderedFromSQL("", "from-sql")
	m.publishOrdered("", "from-sql", accepted)
	m.publishOrderedFromSQL("", "from-sql")
}

// orderedEvent returns an event, and keeps it for the test. Its ID is random, so that only the stored position gives the order.
func (m *maker) orderedEvent(tenant, key, topic string) notifyq.Event {
	e := notifyq.Event{
		ID:      uuid.New(),
		Tenant:  tenant,
		Key:     key,
		Topic:   topic,
		Body:    fmt.Appendf(nil, `{"number": %d, "to": "Zoë"}`, len(m.kept.OrderedEvents)),
		Headers: map[string]string{"Content-Type": "application/json"},
		Ordered: true,
	}
	m.kept.OrderedEvents = append(m.kept.OrderedEvents, e)
	return e
}

// publishOrdered writes a batch with one event for each topic.
func (m *maker) publishOrdered(tenant, key string, topics ...string) (ids []uuid.UUID) {
	var events []notifyq.Event
	for _, topic := range topics {
		events = append(events, m.orderedEvent(tenant, key, topic))
	}

	ctx := context.Background()
	check(pgx.BeginFunc(ctx, m.pool, func(tx pgx.Tx) (err error) {
		ids, err = m.client.PublishManyTx(ctx, tx, events)
		return err
	}))
	return ids
}

func (m *maker) publishOrderedFromSQL(tenant, key string) {
	e := m.orderedEvent(tenant, key, accepted)
	e.Headers["Parcels"] = "2"

	headers := map[string]any{"Content-Type": e.Headers["Content-Type"], "Parcels": 2, "Carrier": nil}
	_, err := m.pool.Exec(context.Background(), "select publish($1, $2, key => $3, headers => $4, ordered => true, tenant => $5, id => $6)",
		e.Topic, string(e.Body), e.Key, headers, e.Tenant, e.ID)
	check(err)
}

// runRelay publishes the ordered events. It runs in its own process, so that it can be killed.
func runRelay() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		ID:           "shipments",
		Publisher:    notifyq.PublisherFunc(answerByTopic),
		Topics:       "shipment.*",
		PollInterval: 50 * time.Millisecond,
		Timeout:      tenMinutes,
		Retry:        notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour},
	})
	check(err)
	check(relay.Run(ctx))
}

func answerByTopic(ctx context.Context, e notifyq.Event) error {
	switch e.Topic {
	case refused:
		return notifyq.Permanent(errors.New("no such topic"))
	case failing:
		return errors.New("the partition is full")
	case hanging:
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}
