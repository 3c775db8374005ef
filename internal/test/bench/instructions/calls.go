package main

import (
	"context"
	"fmt"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// call is one kind of write.
type call struct {
	name    string
	runs    int
	do      func(context.Context) error
	backlog bool // it needs waiting jobs and events
}

func (c call) repeat(ctx context.Context, times int) error {
	for range times {
		if err := c.do(ctx); err != nil {
			return err
		}
	}
	return nil
}

// app is an application with a table of orders.
type app struct {
	counted *pgxpool.Pool // has one connection
	other   *pgxpool.Pool
	client  *notifyq.Client
	people  *users.Client
	userIDs []string
	store   *store.Store
	serial  int
}

func openApp(ctx context.Context, url string) (*app, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = 1
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }

	a := &app{store: store.New(schema.Default, store.Guards{})}
	if a.counted, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return nil, err
	}
	if a.other, err = pgxpool.New(ctx, url); err != nil {
		return nil, err
	}

	var clientConfig notifyq.ClientConfig
	timing.SetMargins(&clientConfig, timing.Margins{Timeout: time.Minute})

	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"orders/email.tmpl": {Data: []byte(`{{define "subject"}}Your order{{end}}{{define "text"}}You paid {{.Data.total}}.{{end}}`)},
		"orders/inbox.tmpl": {Data: []byte(`{{define "title"}}Your order{{end}}{{define "body"}}You paid {{.Data.total}}.{{end}}`)},
	}})
	if err != nil {
		return nil, err
	}
	set.Attach(&clientConfig)

	if a.client, err = notifyq.NewClient(a.other, clientConfig); err != nil {
		return nil, err
	}
	return a, a.openUsers(ctx, set)
}

// openUsers stores a tenant's users, and a category with a mail and an inbox item.
func (a *app) openUsers(ctx context.Context, set *templates.Set) error {
	root, err := users.New(a.other, a.client, users.Config{URL: "https://example.test", Templates: set})
	if err != nil {
		return err
	}

	via := []users.Via{{Channel: notifyq.ChannelEmail}, {Channel: users.Inbox}}
	if err := root.SetCategory(ctx, "orders", users.Category{Via: via}); err != nil {
		return err
	}

	audience := make([]users.User, 1000)
	for i := range audience {
		id := fmt.Sprint("user", i)
		audience[i] = users.User{ID: id, Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: id + "@example.test"}}
		a.userIDs = append(a.userIDs, id)
	}

	a.people = root.ForTenant("acme")
	return a.people.Put(ctx, audience...)
}

func (a *app) close() {
	a.counted.Close()
	a.other.Close()
}

func (a *app) calls() []call {
	return []call{
		{name: "order alone", runs: 100, do: a.order(func(context.Context, pgx.Tx) error { return nil })},
		{name: "ScheduleTx", runs: 100, do: a.order(a.scheduleOne)},
		{name: "ScheduleManyTx of 100", runs: 3, do: a.order(a.schedule(100))},
		{name: "ScheduleManyTx of 1000", runs: 1, do: a.order(a.schedule(1000))},
		{name: "Notify", runs: 50, do: a.order(a.notify(1))},
		{name: "Notify of 1000", runs: 1, do: a.order(a.notify(1000))},
		{name: "PublishTx", runs: 100, do: a.order(a.publishOne)},
		{name: "PublishManyTx of 100", runs: 3, do: a.order(a.publish(100))},
		{name: "PublishManyTx of 1000", runs: 1, do: a.order(a.publish(1000))},
		{name: "claim, record 1 job", runs: 20, do: a.send(1), backlog: true},
		{name: "claim, record 10 jobs", runs: 10, do: a.send(10), backlog: true},
		{name: "claim, record 100 jobs", runs: 3, do: a.send(100), backlog: true},
		{name: "claim, record 1 event", runs: 20, do: a.relay(1), backlog: true},
		{name: "claim, record 100 events", runs: 3, do: a.relay(100), backlog: true},
	}
}

// reset makes a call's count independent of the calls before it.
func (a *app) reset(ctx context.Context, c call) error {
	const sql = "truncate notifyq.notifications, notifyq.notification_queue, notifyq.notification_outcomes, notifyq.outbox_events"
	if _, err := a.other.Exec(ctx, sql); err != nil {
		return err
	}
	if !c.backlog {
		return nil
	}

	if err := pgx.BeginFunc(ctx, a.other, func(tx pgx.Tx) error { return a.schedule(1000)(ctx, tx) }); err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, a.other, func(tx pgx.Tx) error { return a.publish(1000)(ctx, tx) })
}

// write is notifyq's part of a transaction.
type write func(context.Context, pgx.Tx) error

// order returns a transaction that inserts an order, and then calls w.
func (a *app) order(w write) func(context.Context) error {
	return func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, a.counted, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "insert into orders (email) values ($1)", "ann@example.test"); err != nil {
				return err
			}
			return w(ctx, tx)
		})
	}
}

func (a *app) notification() notifyq.Notification {
	a.serial++
	return notifyq.Notification{
		IdempotencyKey: fmt.Sprint("key-", a.serial),
		Recipient:      fmt.Sprintf("user%d@example.test", a.serial),
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"subject":"hi","body":"hello there"}`),
	}
}

func (a *app) event() notifyq.Event {
	a.serial++
	return notifyq.Event{Topic: "order.placed", Key: fmt.Sprint(a.serial), Body: []byte(`{"total":1999}`)}
}

func several[T any](count int, next func() T) []T {
	all := make([]T, count)
	for i := range all {
		all[i] = next()
	}
	return all
}

func (a *app) scheduleOne(ctx context.Context, tx pgx.Tx) error {
	_, err := a.client.ScheduleTx(ctx, tx, a.notification())
	return err
}

func (a *app) schedule(count int) write {
	return func(ctx context.Context, tx pgx.Tx) error {
		_, err := a.client.ScheduleManyTx(ctx, tx, several(count, a.notification))
		return err
	}
}

func (a *app) notify(count int) write {
	return func(ctx context.Context, tx pgx.Tx) error {
		a.serial++
		_, err := a.people.In(tx).Notify(ctx, users.Notice{
			Key:      fmt.Sprint("order-", a.serial),
			Category: "orders",
			To:       a.userIDs[:count],
			Data:     []byte(`{"total":1999}`),
		})
		return err
	}
}

func (a *app) publishOne(ctx context.Context, tx pgx.Tx) error {
	_, err := a.client.PublishTx(ctx, tx, a.event())
	return err
}

func (a *app) publish(count int) write {
	return func(ctx context.Context, tx pgx.Tx) error {
		_, err := a.client.PublishManyTx(ctx, tx, several(count, a.event))
		return err
	}
}

func claimant() store.Claimant {
	return store.Claimant{Worker: "bench", Token: uuid.New(), Lease: time.Hour}
}

// send claims jobs and records that they were sent, as a worker does.
func (a *app) send(count int) func(context.Context) error {
	lane := store.Lane{Channel: string(notifyq.ChannelEmail), Limit: count, Ranges: []store.Range{{Priority: 2, Limit: count}}}

	return func(ctx context.Context) error {
		by := claimant()
		jobs, _, err := a.store.Claim(ctx, a.counted, by, lane)
		if err != nil {
			return err
		}
		if len(jobs) != count {
			return fmt.Errorf("claimed %d jobs instead of %d", len(jobs), count)
		}

		batch := store.Batch{Events: true}
		for _, job := range jobs {
			batch.Sent = append(batch.Sent, store.Sent{ID: job.ID, Token: by.Token, Location: job.Location})
		}
		_, err = a.store.Record(ctx, a.counted, &batch)
		return err
	}
}

// relay claims events and records that they were published, as a relay does.
func (a *app) relay(count int) func(context.Context) error {
	return func(ctx context.Context) error {
		by := claimant()
		events, err := a.store.ClaimEvents(ctx, a.counted, by, store.Cursor{}, count, 1<<20)
		if err != nil {
			return err
		}
		if len(events) != count {
			return fmt.Errorf("claimed %d events instead of %d", len(events), count)
		}

		var batch store.EventBatch
		for _, event := range events {
			batch.Published.Add(event.ID, by.Token)
		}
		_, err = a.store.RecordEvents(ctx, a.counted, &batch)
		return err
	}
}
