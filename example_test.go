package notifyq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// Connect to PostgreSQL, create the tables, schedule a notification and run a worker that delivers it.
//
// The other examples call exampledb.Open in place of pgxpool.New, migrate.Up and notifyq.NewClient.
func Example() {
	ctx := context.Background()
	databaseURL, cleanup := exampledb.URL() // use your own, such as "postgres://localhost/shop"
	defer cleanup()

	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		panic(err)
	}
	defer pool.Close()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		panic(err)
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	if err != nil {
		panic(err)
	}

	_, err = client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "welcome-42",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Welcome!"}`),
	})
	if err != nil {
		panic(err)
	}

	// A service would use signal.NotifyContext. This example stops after one delivery.
	running, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()

	sms := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		fmt.Printf("to %s: %s\n", d.Recipient, d.Payload)
		stop()
		return notifyq.Receipt{}, nil
	})

	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: sms}},
	})
	if err != nil {
		panic(err)
	}

	// Run finishes in-flight deliveries before it returns.
	if err := worker.Run(running); err != nil {
		panic(err)
	}

	job, err := client.GetByKey(ctx, "welcome-42")
	if err != nil {
		panic(err)
	}

	fmt.Println(job.Status)
	// Output:
	// to +15550100: {"text":"Welcome!"}
	// SENT
}

// Schedule a notification in the same transaction as your own data, so that both commit or neither does. The commit wakes
// the workers.
func ExampleClient_ScheduleTx() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	if _, err := pool.Exec(ctx, "create table orders (id int primary key)"); err != nil {
		panic(err)
	}

	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into orders (id) values ($1)", 1001); err != nil {
			return err
		}

		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "order-1001",
			Recipient:      "+15550100",
			Channel:        notifyq.ChannelSMS,
			Payload:        json.RawMessage(`{"text":"Your order is confirmed."}`),
		})
		return err
	})
	if err != nil {
		panic(err)
	}

	job, err := client.GetByKey(ctx, "order-1001")
	if err != nil {
		panic(err)
	}

	fmt.Println(job.Status)
	// Output: PENDING
}

// Schedule in a database/sql transaction. The job becomes visible when the transaction commits.
func ExampleClient_ScheduleSQLTx() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		panic(err)
	}
	defer tx.Rollback()

	_, err = client.ScheduleSQLTx(ctx, tx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order is confirmed."}`),
	})
	if err != nil {
		panic(err)
	}

	_, err = client.GetByKey(ctx, "order-1001")
	fmt.Println("before commit:", err)
	if err := tx.Commit(); err != nil {
		panic(err)
	}

	job, err := client.GetByKey(ctx, "order-1001")
	if err != nil {
		panic(err)
	}

	fmt.Println("after commit:", job.Status)
	// Output:
	// before commit: not found
	// after commit: PENDING
}

// The idempotency key makes it safe to repeat a request, for example after a timeout.
func ExampleClient_Schedule() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	n := notifyq.Notification{
		IdempotencyKey: "login-7f3a",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your code is 482913."}`),
		Priority:       notifyq.PriorityHigh,
	}

	for range 2 {
		scheduled, err := client.Schedule(ctx, n)
		if err != nil {
			panic(err)
		}
		fmt.Println("replayed:", scheduled.Replayed)
	}

	n.Recipient = "+15550199" // a different request with the same key
	_, err := client.Schedule(ctx, n)
	fmt.Println("key reused:", errors.Is(err, notifyq.ErrKeyReused))
	// Output:
	// replayed: false
	// replayed: true
	// key reused: true
}

// Schedule a batch in one transaction. An invalid item does not affect the others.
func ExampleClient_ScheduleMany() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	var batch []notifyq.Notification
	for userID, email := range []string{"ann@example.com", "", "bob@example.com"} {
		batch = append(batch, notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("newsletter-may-%d", userID),
			Recipient:      email,
			Channel:        notifyq.ChannelEmail,
			Payload:        json.RawMessage(`{"subject":"May news","text":"Our new store is open."}`),
			Priority:       notifyq.PriorityLow,
		})
	}

	results, err := client.ScheduleMany(ctx, batch)
	if err != nil {
		panic(err)
	}

	for i, result := range results {
		if result.Err != nil {
			fmt.Println(i, result.Err)
			continue
		}
		fmt.Println(i, result.Job.Status)
	}

	// Output:
	// 0 PENDING
	// 1 notifyq: invalid Recipient: must not be empty or blank
	// 2 PENDING
}

// Schedule a reminder for tomorrow, and cancel it when it is no longer needed.
func ExampleClient_Cancel() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	reminder, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "invoice-88-reminder",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your invoice is due."}`),
		Delay:          24 * time.Hour, // or SendAt for a fixed time
	})
	if err != nil {
		panic(err)
	}

	job, err := client.Cancel(ctx, reminder.ID, notifyq.Operation{Actor: "billing", Reason: "invoice paid"})
	if errors.Is(err, notifyq.ErrNotCancellable) {
		fmt.Println("too late:", job.Status)
		return
	}

	if err != nil {
		panic(err)
	}

	fmt.Printf("%s: %s\n", job.Status, job.Reason)
	// Output: CANCELLED: invoice paid
}

// Write a provider that classifies its errors. Plain errors are retried with backoff, and permanent errors fail the job.
func ExampleProviderFunc() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	sms := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		// Call your gateway here, with d.Key as its idempotency key.
		switch {
		case d.Recipient == "+15550199":
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("unknown number"))
		case d.Attempt == 1:
			return notifyq.Receipt{}, errors.New("gateway busy")
		default:
			return notifyq.Receipt{ProviderID: "msg-1"}, nil
		}
	})

	for _, number := range []string{"+15550100", "+15550199"} {
		scheduled, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: "welcome-" + number,
			Recipient:      number,
			Channel:        notifyq.ChannelSMS,
			Payload:        json.RawMessage(`{"text":"Welcome!"}`),
		})
		if err != nil {
			panic(err)
		}

		// RunDue is a test helper that runs a worker, without backoff, until no job is due.
		err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
			Client:    client,
			Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: sms}},
		})
		if err != nil {
			panic(err)
		}

		job, err := client.Get(ctx, scheduled.ID)
		if err != nil {
			panic(err)
		}

		fmt.Println(job.Recipient, job.Status, "on attempt", job.AttemptCount)
	}

	// Output:
	// +15550100 SENT on attempt 2
	// +15550199 FAILED on attempt 1
}

// Send each recipient at most two messages per hour. Further jobs stay pending until the window allows them.
func ExampleRateLimit() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	for i := range 3 {
		_, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("price-alert-%d", i),
			Recipient:      "+15550100",
			Channel:        notifyq.ChannelSMS,
			Payload:        json.RawMessage(`{"text":"The price dropped."}`),
		})
		if err != nil {
			panic(err)
		}
	}

	// In production, pass this configuration to NewWorker.
	err := notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:     client,
		Providers:  map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: &notifyqtest.Provider{}}},
		RateLimits: []notifyq.RateLimit{{Max: 2, Window: time.Hour}},
	})
	if err != nil {
		panic(err)
	}

	stats, err := client.Stats(ctx)
	if err != nil {
		panic(err)
	}

	fmt.Println(stats.Jobs[notifyq.StatusSent], "sent,", stats.Jobs[notifyq.StatusPending], "pending")
	// Output: 2 sent, 1 pending
}

// Inspect the dead-letter queue after an outage and redrive its jobs.
func ExampleClient_RedriveMany() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	// Simulate an outage that exhausts a job's attempts.
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
		MaxAttempts:    3,
	})
	if err != nil {
		panic(err)
	}

	down := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, errors.New("gateway error")
	})
	err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: down}},
	})
	if err != nil {
		panic(err)
	}

	params := notifyq.ListParams{Status: notifyq.StatusDeadLettered}
	for {
		page, err := client.List(ctx, params)
		if err != nil {
			panic(err)
		}

		for _, job := range page.Jobs {
			fmt.Printf("%s: %s\n", job.IdempotencyKey, job.LastError)
		}

		if page.Next == "" {
			break
		}

		params.Cursor = page.Next
	}

	result, err := client.RedriveMany(ctx, notifyq.RedriveParams{
		PerSecond: 10, // avoid overloading the provider
		Operation: notifyq.Operation{Actor: "on-call", Reason: "gateway recovered"},
	})
	if err != nil {
		panic(err)
	}

	fmt.Println(result.Retried, "redriven,", result.Remaining, "remaining")
	// Output:
	// order-1001: gateway error
	// 1 redriven, 0 remaining
}

// Publish delivery outcomes to a webhook, and verify them in the receiver.
func ExampleVerifyWebhook() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	secrets := []string{"whsec_bm90aWZ5cSBleGFtcGxlIHNlY3JldCBrZXk="} // load yours from configuration
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 2<<20))
		if err != nil {
			http.Error(w, "unreadable body", http.StatusBadRequest)
			return
		}

		// The first result is the event ID. Store it to detect duplicates.
		if _, err := notifyq.VerifyWebhook(r.Header, body, secrets, 0); err != nil {
			http.Error(w, "unauthorized", http.StatusUnauthorized)
			return
		}

		var event struct {
			Status string `json:"status"`
		}

		if err := json.Unmarshal(body, &event); err != nil {
			http.Error(w, "invalid JSON", http.StatusBadRequest)
			return
		}

		fmt.Println("verified event:", event.Status)
	}))
	defer receiver.Close()

	publisher, err := webhook.New(webhook.Config{
		URL:        receiver.URL,
		Secrets:    secrets,
		AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, // private addresses are blocked by default
	})
	if err != nil {
		panic(err)
	}
	defer publisher.CloseIdleConnections()

	_, err = client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
	})
	if err != nil {
		panic(err)
	}

	// In production, pass this configuration to NewWorker.
	err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: &notifyqtest.Provider{}}},
		Publisher: publisher,
	})
	if err != nil {
		panic(err)
	}

	// Output: verified event: SENT
}

// Write an event in the same transaction as your own data. It is published only if the transaction commits.
func ExampleClient_PublishTx() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// Store the order in tx here.
		_, err := client.PublishTx(ctx, tx, notifyq.Event{
			Topic: "order.placed",
			Key:   "order-1001",
			Body:  []byte(`{"total":4200}`),
		})
		return err
	})
	if err != nil {
		panic(err)
	}

	broker := notifyq.PublisherFunc(func(_ context.Context, e notifyq.Event) error {
		fmt.Printf("%s %s %s\n", e.Topic, e.Key, e.Body)
		return nil
	})

	// In production, run a Relay.
	err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:    client,
		Publisher: broker,
		Relay:     notifyq.RelayConfig{Topics: "@application"},
	})
	if err != nil {
		panic(err)
	}

	// Output: order.placed order-1001 {"total":4200}
}

// Run a relay that publishes the outbox's events to a broker. It needs no worker.
func ExampleRelay() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := client.PublishTx(ctx, tx, notifyq.Event{Topic: "order.placed", Body: []byte(`{"id":1001}`)})
		return err
	})
	if err != nil {
		panic(err)
	}

	// A service would use signal.NotifyContext. This example stops after one event.
	running, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()

	broker := notifyq.PublisherFunc(func(_ context.Context, e notifyq.Event) error {
		// Send the event here. Include e.ID, so that consumers can detect duplicates.
		fmt.Printf("%s %s\n", e.Topic, e.Body)
		stop()
		return nil
	})

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{
		Client:         client,
		Publisher:      broker,
		Topics:         "order.*",
		EventRetention: 7 * 24 * time.Hour,
	})
	if err != nil {
		panic(err)
	}

	if err := relay.Run(running); err != nil {
		panic(err)
	}

	// Output: order.placed {"id":1001}
}

// Fail over to a second provider when the first is down.
func ExampleRoute_failover() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	down := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		// Unavailable says that nothing was sent, so a failover cannot cause a duplicate.
		return notifyq.Receipt{}, notifyq.Unavailable(errors.New("gateway unreachable"))
	})
	route := &notifyq.Route{
		Failover: []notifyq.ProviderConfig{
			{Name: "primary", Provider: down},
			{Name: "backup", Provider: &notifyqtest.Provider{}},
		},
	}

	scheduled, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
	})
	if err != nil {
		panic(err)
	}

	// In production, pass this configuration to NewWorker.
	err = notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Route: route}},
	})
	if err != nil {
		panic(err)
	}

	job, err := client.Get(ctx, scheduled.ID)
	if err != nil {
		panic(err)
	}

	fmt.Println(job.Status, "by", job.Provider)
	// Output: SENT by backup
}

// Schedule a campaign as a group, and cancel all its jobs with one call.
func ExampleGroup() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	for userID, number := range []string{"+15550100", "+15550101"} {
		_, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("spring-sale-%d", userID),
			Recipient:      number,
			Channel:        notifyq.ChannelSMS,
			Payload:        json.RawMessage(`{"text":"Our spring sale starts today."}`),
			Group:          "spring-sale",
			Delay:          time.Hour,
		})
		if err != nil {
			panic(err)
		}
	}

	sale := client.Group("spring-sale")
	if _, err := sale.Cancel(ctx, notifyq.Operation{Actor: "marketing", Reason: "wrong date"}); err != nil {
		panic(err)
	}

	progress, err := sale.Progress(ctx)
	if err != nil {
		panic(err)
	}

	fmt.Println(progress.Cancelled, "of", progress.Total, "cancelled")
	// Output: 2 of 2 cancelled
}

// Give each tenant a client that sees only its own jobs.
func ExampleClient_ForTenant() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	scheduled, err := client.ForTenant("acme").Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
	})
	if err != nil {
		panic(err)
	}

	job, err := client.ForTenant("acme").Get(ctx, scheduled.ID)
	if err != nil {
		panic(err)
	}
	fmt.Println("acme:", job.Status)

	_, err = client.ForTenant("globex").Get(ctx, scheduled.ID)
	fmt.Println("globex:", err)
	// Output:
	// acme: PENDING
	// globex: not found
}

// Find out why a job has not been delivered.
func ExampleClient_Explain() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx) // the package example shows the setup
	defer cleanup()

	err := client.PauseChannel(ctx, notifyq.ChannelSMS, notifyq.Operation{Actor: "on-call", Reason: "gateway maintenance"})
	if err != nil {
		panic(err)
	}

	scheduled, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-1001",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
	})
	if err != nil {
		panic(err)
	}

	explanation, err := client.Explain(ctx, scheduled.ID)
	if err != nil {
		panic(err)
	}

	// The most important cause comes first. Its Text and Do fields are for people to read.
	cause := explanation.Causes[0]
	fmt.Printf("%s by %s: %s\n", cause.Code, cause.By, cause.Reason)
	// Output: channel_paused by on-call: gateway maintenance
}
