// Package notifyq is a PostgreSQL-backed queue for email, SMS, push and other notifications.
//
// An application enqueues a notification in the same transaction as its own data. Workers, in the same process or in
// others, deliver it through a [Provider]. notifyq requires PostgreSQL 14 or later and no other infrastructure. The
// manual starts at [docs/README.md].
//
// # Getting started
//
// Create the tables with [github.com/notifyq/notifyq/migrate.Up], then schedule notifications with a [Client]:
//
//	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
//	...
//	payload, err := message.Email{Subject: "Order confirmed", Text: "Thank you!"}.Payload()
//	...
//	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		if err := placeOrder(ctx, tx, order); err != nil {
//			return err
//		}
//		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
//			IdempotencyKey: "order-confirmed-" + order.ID,
//			Recipient:      order.Email,
//			Channel:        notifyq.ChannelEmail,
//			Payload:        payload,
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
//		Retention:      90 * 24 * time.Hour,
//		EventRetention: 7 * 24 * time.Hour,
//	})
//	...
//	err = worker.Run(ctx) // shuts down gracefully when ctx is done
//
// To choose the retention periods, see [Delete old data].
//
// The packages under providers/ implement SMTP and vendor APIs. A worker that has a [Publisher] also runs a [Relay],
// which publishes outcome events to a webhook or a message broker. To test code that uses the queue, see
// [github.com/notifyq/notifyq/notifyqtest].
//
// Three optional packages build on the queue. [github.com/notifyq/notifyq/templates] renders messages from Go templates.
// [github.com/notifyq/notifyq/users] notifies people instead of addresses, with their devices, preferences and inboxes.
// [github.com/notifyq/notifyq/forward] schedules notifications in another database.
//
// # Conventions
//
// Records such as [Job] are aliases. Package [notifyqtype] documents their fields.
//
// A method whose name ends in Tx runs in your pgx transaction. One that ends in SQLTx runs in your database/sql
// transaction.
//
// A paged list takes an empty cursor for its first page, and returns the next page's cursor. Continue until that is
// empty.
//
// A tenant-scoped client is one that [Client.ForTenant] returned. Any other is unscoped, and has access to all tenants.
//
// Each function that marks an error, such as [Permanent], [NotSent] or [WithScope], returns nil for a nil error.
//
// Later releases may add codes, causes and actions. Texts for display, such as warnings, may change, so do not parse
// them.
//
// # Client methods by task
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
//   - Handle refused notices from SQL: [Client.ListRefusedRequests], [Client.RetryRequests], [Client.DiscardRequests]
//   - Stop waiting notices from SQL: [Client.StopRequests]
//   - Learn whether an action probably missed its target: [Client.WithWarnings]
//
// To control delivery:
//
//   - Stop and restart a channel: [Client.PauseChannel], [Client.ResumeChannel]
//   - Decide what a copy of a database sends: [Client.ReleaseCopy], [Client.CancelCopy]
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
//   - Add your own event to the outbox: [Client.PublishTx], [Client.PublishSQLTx], [Client.PublishManyTx], [Client.PublishManySQLTx]
//   - Retry the events that a relay gave up on: [Client.ListParked], [Client.RedriveEvent], [Client.RedriveEvents]
//   - Free a key whose first ordered event fails: [Client.ListBlocked], [Client.DiscardEvent]
//   - Discard a topic's failing events: [Client.DiscardEvents]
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
// [docs/reference/jobs.md] lists every transition. Due times, leases and rate limits use the database clock.
//
// # Caveats
//
// A crash never loses a committed notification, but delivery is at least once. Unless the provider deduplicates by
// Delivery.Key, a recipient can get a duplicate. For at-most-once delivery, use [AmbiguousPark]. Events are also
// published at least once. Jobs of equal priority have no order, and events have one only with [Event.Ordered].
// [docs/concepts.md] has the guarantees.
//
// A worker opens 3 to 12 connections in addition to the pool. Behind PgBouncer in transaction mode, set the pool's
// DefaultQueryExecMode to pgx.QueryExecModeCacheDescribe or pgx.QueryExecModeExec. See [docs/guides/database.md].
//
// [docs/README.md]: https://github.com/notifyq/notifyq/blob/main/docs/README.md
// [Delete old data]: https://github.com/notifyq/notifyq/blob/main/docs/guides/personal-data.md#delete-old-data
// [docs/reference/jobs.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/jobs.md
// [docs/concepts.md]: https://github.com/notifyq/notifyq/blob/main/docs/concepts.md
// [docs/guides/database.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/database.md
package notifyq
