// Package notifyq is a PostgreSQL-backed queue for email, SMS, push and other notifications.
//
// An application enqueues a notification in the same transaction as its own data. Workers, in the same process or in
// others, deliver it through a [Provider]. The queue supports scheduled delivery, priorities, idempotency keys, retries
// with exponential backoff, per-recipient rate limits, circuit breakers, tenant limits, a dead-letter queue and a
// transactional outbox. It requires PostgreSQL 14 or later and no other infrastructure.
//
// # Getting started
//
// Create the tables with [github.com/notifyq/notifyq/migrate.Up], then schedule notifications with a [Client]:
//
//	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
//	...
//	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		if err := placeOrder(ctx, tx, order); err != nil {
//			return err
//		}
//		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
//			IdempotencyKey: "order-confirmed-" + order.ID,
//			Recipient:      order.Email,
//			Channel:        notifyq.ChannelEmail,
//			Payload:        payload, // any JSON
//		})
//		return err
//	})
//
// With database/sql, sqlx, GORM, Bun or Ent, use [Client.ScheduleSQLTx]. Outside a transaction, use [Client.Schedule].
//
// Run a [Worker] with one provider for each channel:
//
//	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
//		Client: client,
//		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
//			notifyq.ChannelEmail: {Provider: provider},
//		},
//	})
//	...
//	err = worker.Run(ctx) // shuts down gracefully when ctx is done
//
// The packages under providers/ implement SMTP and vendor APIs. A worker that has a [Publisher] also runs a [Relay],
// which publishes outcome events to a webhook or a message broker. To test code that uses the queue, see
// [github.com/notifyq/notifyq/notifyqtest].
//
// Two optional packages build on the queue. [github.com/notifyq/notifyq/templates] renders messages from Go templates.
// [github.com/notifyq/notifyq/users] notifies people instead of addresses, with their devices, preferences and inboxes.
//
// # Client methods by task
//
// A method whose name ends in Tx runs in your pgx transaction. One that ends in SQLTx runs in your database/sql
// transaction.
//
// To schedule notifications:
//
//   - One job: [Client.Schedule], [Client.ScheduleTx], [Client.ScheduleSQLTx]
//   - A batch: [Client.ScheduleMany], [Client.ScheduleManyTx], [Client.ScheduleManySQLTx]
//   - Prepare the input: [Client.NormalizeRecipient], [Client.PayloadLimit], [Client.StoreContent]
//   - Make workers look for jobs now: [Client.Wake], [Client.WakeTx], [Client.WakeSQLTx]
//
// To find and inspect jobs:
//
//   - Find jobs: [Client.Get], [Client.GetByKey], [Client.List], [Client.ListByKey], [Client.ListByKeyPrefix]
//   - Learn why a job was not delivered: [Client.Explain]
//   - Read a job's history: [Client.Attempts], [Client.Reports], [Client.JobEvents], [Client.Operations]
//
// To change jobs:
//
//   - Cancel by ID: [Client.Cancel], [Client.CancelTx], [Client.CancelSQLTx]
//   - Cancel by idempotency key: [Client.CancelByKey], [Client.CancelByKeyTx], [Client.CancelByKeySQLTx]
//   - Cancel by filter: [Client.CancelMany]
//   - Send early: [Client.SendNow]
//   - Follow, pause or cancel a group, such as a campaign: [Client.Group], [Client.ListGroups]
//   - Requeue failed jobs: [Client.Redrive], [Client.RedriveMany]
//   - Requeue them in the background: [Client.StartRedrive], [Client.GetRedrive], [Client.Redrives],
//     [Client.PauseRedrive], [Client.ResumeRedrive], [Client.CancelRedrive]
//   - Learn whether an action probably missed its target: [Client.WithWarnings]
//
// To control delivery:
//
//   - Stop and restart a channel: [Client.PauseChannel], [Client.ResumeChannel]
//   - Limit what a channel sends in a day: [Client.SetBudget], [Client.DeleteBudget]
//   - Set a category's quiet hours and limits: [Client.Policies]
//   - Block addresses: [Client.Suppressions]
//   - Record bounces and other delivery reports: [Client.RecordReports], [Client.ExpectReports],
//     [Client.RecordReportAuth]
//
// To serve tenants:
//
//   - Restrict a client to one tenant: [Client.ForTenant]
//   - Configure a tenant: [Client.Limits], [Client.TenantKeys], [Client.TenantSenders], [Client.WebhookEndpoints]
//   - List and bill tenants: [Client.Tenants], [Client.Usage]
//
// To publish events:
//
//   - Add your own event to the outbox: [Client.PublishTx], [Client.PublishSQLTx]
//   - Retry the events that a relay gave up on: [Client.ListParked], [Client.RedriveEvent], [Client.RedriveEvents]
//   - Check and enable the relay's endpoints: [Client.Endpoints], [Client.EnableEndpoint]
//
// To monitor the queue:
//
//   - Find current problems: [Client.Health], [Client.Failures], [Client.Holds]
//   - Read counts and rates: [Client.Stats], [Client.Outcomes], [Client.Deliverability]
//   - List workers and channels: [Client.Workers], [Client.ChannelStates]
//   - Let Health compare this process's settings with others: [Client.Register]
//   - Read operators' actions: [Client.AuditLog]
//
// To handle personal data:
//
//   - Read a payload and its rendered message, with an audit entry: [Client.Reveal]
//   - Tell masked recipients apart: [Client.RecipientTagger]
//   - Erase a person: [Client.Erase], [Client.EraseRecipient]
//   - Delete a tenant: [Client.PurgeTenant], [Client.GetPurge]
//   - Repair a restored database: [Client.Replay]
//
// # Job lifecycle
//
// Each scheduled notification becomes a [Job]:
//
//	         claim (attempt + 1)
//	PENDING ───────────────────▶ PROCESSING ──┬──▶ SENT            accepted by the provider
//	   ▲                             │        ├──▶ FAILED          permanent error, or expired
//	   └─────────────────────────────┘        ├──▶ DEAD_LETTERED   retries exhausted, or outcome unknown
//	    retry, deferral, release, recovery    └──▶ CANCELLED       stopped before sending, or cancelled in flight
//
//	PENDING ──▶ FAILED                        expired
//	PENDING ──▶ CANCELLED                     cancelled, replaced, erased, added to a digest, or an unused fallback
//	FAILED, DEAD_LETTERED ──▶ PENDING         redriven
//	PENDING, FAILED, DEAD_LETTERED ──▶ SENT   a delivery report settles an unknown outcome
//
// A job starts as PROCESSING if a worker in the same process takes it at once. SENT and CANCELLED never change.
//
// # Guarantees
//
//   - A crash never loses a committed notification.
//   - At most one worker holds the lease on a job at a time.
//   - Every attempt uses the job ID as its delivery key, even after a crash or a redrive. A provider that supports
//     idempotency keys therefore delivers the notification once.
//   - A failing or rate-limited provider, tenant, domain or recipient does not block the others.
//   - Due times, leases and rate limits use the database clock.
//
// # Caveats
//
// Delivery is at least once. If a worker crashes after the provider accepts a notification but before the outcome is
// recorded, the job is delivered again with the same key. If the provider ignores keys, the recipient gets a duplicate.
// For at-most-once delivery, set Notification.OnAmbiguous to [AmbiguousPark]. Events are also published at least once,
// so receivers must deduplicate them by ID.
//
// Neither events nor jobs of equal priority have a guaranteed order. Priority is strict unless
// WorkerConfig.LowPriorityShare is set, so a steady stream of high-priority jobs can starve the rest.
//
// Rate limits count admitted jobs, not successful deliveries, and apply only to notifyq workers.
//
// A worker opens three connections in addition to the pool, and up to nine more for optional features. A standalone
// [Relay] opens three. One of the three uses LISTEN to learn of new work from other processes. PollOnly saves that
// connection at the cost of latency.
//
// Behind PgBouncer in transaction mode, LISTEN does not work, and workers fall back to polling. Set the pool's
// DefaultQueryExecMode to pgx.QueryExecModeCacheDescribe or pgx.QueryExecModeExec, and run migrations over a direct
// connection.
package notifyq
