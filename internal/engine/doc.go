// Package engine implements the worker: it claims jobs, applies rate limits, calls providers, records outcomes, renews
// leases and runs maintenance. Providers and retry policies are injected as functions, and the SQL is in package store.
//
// # Life of a job
//
//	claimer ──▶ claimedJobs (waiting) ──▶ starter ──▶ runner ──▶ recorder
//	                 ▲
//	                 └── leaseRenewer renews the leases of waiting, long-running and unrecorded jobs
//
// claimedJobs holds every claimed job until it is recorded. It is the only job state that goroutines share, and its
// mutex is never held during I/O. A job bypasses the starter unless it needs the database or the Prepare hook first, or
// shares its call with other jobs. The comment on claimedJobs lists its parts and gives the rules for its lock.
//
// # Files
//
// Shared state:
//
//	engine.go        configuration, goroutines and shutdown
//	job.go           a claimed job, and the result of an attempt
//	claimed_jobs.go  all claimed jobs, and their changes of state
//	channel.go       one channel's waiting jobs, by priority and partition
//
// Claiming:
//
//	claimer.go       the loop that claims due jobs
//	peers.go         whether this worker can answer wake-ups for its peers
//	partitions.go    which partitions (a tenant's jobs in one subqueue) have due jobs
//	lower_bounds.go  where claims start while an old snapshot keeps dead index entries
//	prefetch.go      the batch: how many jobs a channel may have, and which to release
//	plan.go          how one claim is divided among priorities, tenants and partitions
//	handoff.go       jobs that a client in this process inserts as already claimed
//
// Starting:
//
//	slots.go         which waiting job gets a free slot, and which jobs share its call
//	send_rate.go     the send rates of channels and providers
//	routing.go       the choice of provider, and failover
//	accounts.go      the slots that tenants' own providers may take
//	lookups.go       the cache of providers that are looked up at run time
//	circuits.go      circuit breakers: reporting calls and sharing open circuits
//	probes.go        choosing the jobs that test open circuits
//	starter.go       the loop that makes the database calls before a start
//	presend.go       the pre-send checks
//	hooks.go         the Resolve hook, and partitions that wait for a hook
//	payloads.go      loading of packed payloads, their memory budget and their cache
//	prepare.go       the Prepare hook
//	admission.go     recipient and category limits
//	tenants.go       tenants' rates and quotas
//
// Delivering:
//
//	runner.go        provider calls, and the watchdog for calls that hang
//	recorder.go      outcome writes
//	leases.go        lease renewal, and the release of orphaned claims
//	maintenance.go   the periodic tasks
//	stats.go         counters for metrics
//
// The sim_*_test.go files run this code for whole fleets in virtual time, against an in-memory queue.
//
// # Leases
//
// A lease is measured from before the claim was sent, on a clock that cannot run slower than the database's. Within
// that time the job can have no other owner, so starting it needs no round trip. If the lease or the job may have
// expired, the lease is renewed first, so that the database's clock decides. Every statement that ends a claim is also
// fenced by its token.
//
// # Flow control
//
// Flow control decides which due jobs to claim, and which of them get a slot. It keeps one tenant's backlog or one
// failing domain from delaying other jobs. docs/guides/outages.md and docs/guides/login-codes.md describe the resulting
// behavior. Each round of the claimer has these steps:
//
//   - Tick (prefetch.go): Notes slow calls, and releases jobs that have waited too long for a slot.
//   - Scan (partitions.go): Lists the partitions with due jobs. It runs only while there is a backlog or a restriction.
//   - Sync (circuits.go, probes.go): Shares open circuits with other workers through the table holds, and chooses probes.
//   - Plan (plan.go): Divides the worker's free capacity among channels, priorities, tenants and partitions.
//   - Start (slots.go): Gives free slots to waiting jobs.
//
// A worker claims a batch of jobs ahead of its free slots. Half of the minimum batch size, or of an explicit BatchSize,
// is reserved equally among the channels. A cap for each channel would not be enough, because two hanging channels could
// starve a third.
//
// # Partitions
//
// A partition is the jobs that share a tenant, a channel, a priority and a value of the column subqueue. That value is
// usually empty. The partition index, notification_queue_flow, lets a claim read one partition directly, so it never reads
// a paused tenant's backlog. With a single partition and no restriction, claims use the cheaper index of due jobs instead.
//
// The partition index includes the jobs without a tenant. Otherwise, a claim could find them only by scanning the
// tenants' backlogs.
//
// Indexing every destination would multiply the partitions by the number of domains. Instead, a job moves only when its
// destination or recipient is restricted. The worker that claims it releases it into a subqueue, which is a partition
// that later claims can skip. That costs one extra claim for each job. While this uncovers no healthy job, a worker moves
// at most 1,000 jobs a second.
//
// # Jobs that commit late
//
// The index of due jobs begins with the dead entries of earlier claims. To skip them, each claim continues from a cursor
// where the previous one ended. However, a job's due time is set before its transaction commits, so a job can appear
// behind the cursor. Three mechanisms find it:
//
//   - After a claim that found fewer jobs than it asked for, the next claim starts 250 ms further back.
//   - Some claims scan from the beginning. These may take at most a tenth of the claimer's time.
//   - An old snapshot makes that scan slow. A background task then does it instead (internal/engine/lower_bounds.go). The
//     oldest due job that it finds becomes the lower bound for the claimer's scans. Each use of the bound requests
//     another search, which finds jobs that have since committed below it.
//
// The lower bound cannot pass a due job, even one that is not being sent. While a paused tenant has old jobs, the bound
// therefore does not help their channel and priority.
//
// # Several providers
//
// A channel has a circuit breaker and a rate for each provider (internal/engine/routing.go). A job's provider is part of
// its subqueue, so the jobs that wait for one provider are a partition. Jobs of one partition can share a batch call.
//
// Before a call, the starter pins the job to its provider in the database. Only a recorded refusal removes the pin.
// After a crash or an unknown outcome, the job therefore cannot go to a second provider.
//
// One provider can ask a job to wait while the job tries the others. That wait is kept only in the worker's memory,
// because storing it in the subqueue would create a partition for each deadline.
//
// A provider that serves only some tenants is an account. Accounts leave slots free, so that one that hangs cannot stop the
// shared providers (internal/engine/accounts.go). Those that are looked up at run time count as one provider
// (internal/engine/lookups.go).
//
// # Hooks
//
// A worker has two hooks for application code. Resolve supplies a user's current address and preferences, and Prepare
// renders or changes a payload. A job with a user needs the first, and a job with a template needs the second.
//
// Such jobs have subqueues of their own, which a worker skips while its hook is missing, busy or failing. A skipped job
// is not rewritten, so it does not show why it waits. Workers therefore register their hooks, and Explain and Health read
// that.
//
// Resolve runs outside the claimer (internal/engine/hooks.go), and a pre-send check only applies its result. For the
// first 50 ms of a call, its jobs keep their places in the worker's batch, so that lower priorities do not take them.
// After that they give them up, so that a slow hook delays no other job. A result's age counts from the hook's return.
// Otherwise, a slow hook's results would always be too old to use.
//
// # Payload cache
//
// A worker caches a content that several of its claimed jobs use, until the last of them is recorded
// (internal/engine/payloads.go). The copy serves only jobs that were claimed before the worker last found the content in
// the database. For a later claim, one statement confirms that it still exists, without transferring it. Nothing deletes
// the content of a job that is still claimed, so the cache needs neither an expiry nor invalidation. It is separate for
// each tenant and size class, and sensitive jobs bypass it.
//
// The cache takes at most half of each size class's memory, so it cannot stop all jobs. A quarter of the small class is
// kept for HIGH jobs, because a batch holds many payloads in one slot. Other tenants and channels may use half of that
// reserve, so a batch that hangs does not stop them.
//
// # Simulator
//
// internal/engine/sim_test.go runs flow control for many workers in virtual time, against an in-memory queue. Each
// generated scenario is called a day. After any change to flow control, run the first command, which takes minutes. The
// second repeats one day.
//
//	go test ./internal/engine -run . -sim.full
//	go test ./internal/engine -run '^TestGeneratedDays' -v -sim.seed N -sim.days 1 -sim.trace
package engine
