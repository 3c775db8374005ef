// Package tenant applies stored tenant limits and channel budgets in a worker.
//
// A tenant is held while it is paused or over a rate or quota. Its jobs stay due and unchanged, and claims skip its partitions.
// Holding or resuming a tenant therefore costs the same for any number of jobs, and preserves their order.
//
// # Limits and usage
//
// Backlog. The backlog is counted when needed, because a counter row would serialize a tenant's transactions. The
// ordinary insert stores nothing if a tenant has a backlog limit or a scheduling horizon that the client has not checked.
// The client remembers such tenants, and checks their limits first. The statement for a single job checks these limits
// itself. Only near a limit does the client look for repeated requests first, because those must succeed even when the
// backlog is full.
//
// Usage. sentSQL appends one row for each tenant and channel to a log, so workers share no row. Maintenance moves the log
// into daily totals. Readers sum both tables in one snapshot.
//
// Quota. Admission stores a reservation for each job. It counts against the quota only while the job is still claimed, or
// an attempt's outcome is unknown. The next admission derives that from the job's rows, so no other statement has to
// delete reservations. When reservations fill a quota, the due jobs that hold them move ahead of the refused jobs. A job
// has one reservation, under its own channel. A quota reads the reservations and usage of all the channels that it
// covers.
//
// Budget. A channel's budget is a quota of the reserved tenant store.AllTenants, with its own lock, reservations and
// usage rows. Summing the tenants' usage would make each admission read every tenant. A refusal holds the channel and
// priority for all tenants. While a due retry has a reservation, it holds only the refused job's tenant, so that the
// retry is still claimed.
//
// Rate. A tenant's rate is a token bucket in the database. If a later limit stops a job, its token returns to the bucket.
// The tokens that the bucket has earned since are subtracted, so that returns cannot cause a burst.
//
// One statement reads the state of all tenants in an admission. Two shortcuts apply while a tenant is far from its
// limits. Jobs that still wait for a slot are admitted early, and the read skips the reservations and log rows that are
// older than those of the previous admission. Within 2,000 jobs of a quota, neither applies.
package tenant
