// Package maintenance runs the periodic work that needs no provider: recovery, expiry, retention, archiving and redrives.
//
// Every worker runs every task, in small statements that skip locked rows, so there is no leader and concurrent workers
// share the work. Tasks are never queued as jobs, because the queue may be what is stuck.
//
// # Tasks
//
// Each piece of work is a [Task]. Tasks use one of the worker's connections at a time, which leaves the other for
// delivery.
//
//   - Recovery ends claims whose lease has expired. A job on its last attempt gets one extra attempt, once, because its
//     call may never have started. After a database outage, recovery waits 6 s so that workers can record their buffered
//     results first.
//   - Expiry fails pending jobs that are past ExpiresAt. An expiry from a policy is derived on each use
//     (internal/store/expiry.go), so changing the policy rewrites no job. Once it has passed, a pre-send check or a slow
//     scan of the queue stores it as the job's ExpiresAt.
//   - Retention deletes old jobs. It commits asynchronously, because rows that a crash restores are deleted again. With
//     an archive, it locks, exports and deletes in one durable transaction on a separate connection.
//   - Background redrives requeue up to 500 jobs and save their position in one transaction, so any worker can continue.
//   - Repair deletes the rows that block other jobs after a manual DELETE (internal/store/repair.go). It starts when a
//     claim or a bounded search meets one, and never in a session that row-level security restricts.
//   - Purges delete a tenant's data (internal/store/purges.go). Each transaction deletes one batch and saves its
//     position, so a crash repeats or skips nothing.
//
// A purge first pauses the tenant and waits for its running attempts. Otherwise, a fallback could be sent after its
// primary was deleted. It also sets the tenant's backlog limit to 1, and for that value backlog_room_for looks for a
// purge and refuses new jobs. Other tenants thus pay for no lookup. The record of each job's tenant stays, so that a late
// complaint does not block the address for all tenants.
//
// An old snapshot slows any task that scans from the start of an index. Retention and report rechecks therefore resume
// from a cursor. Expiry cannot, because all of a campaign's jobs can share one expiry time. It doubles its batch size
// instead, like the other tasks on the queue table. The task for request events must find jobs of any age, so it searches
// for at most a tenth of the time.
//
// # Request events
//
// A request event reports the outcome of a whole request. A primary and its fallback can end in concurrent transactions,
// and neither would see the other. Transactions that end jobs therefore only append to finished_jobs. A task then locks
// each request, reads its outcome in a later snapshot, and writes the event. Reasons in these events are fixed codes,
// because tenants read them and erasure does not reach them.
//
// A worker with RequestEvents stores that option for the whole schema before its first claim. A worker without it must
// not remove the option at startup, because the others may only be restarting. It instead counts the minutes in which
// events are overdue, and removes the option after an hour of them. Unlike a timestamp, that count ignores the time when
// all workers were down.
package maintenance
