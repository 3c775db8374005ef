// Command faults injects faults into real processes and a real PostgreSQL server, then checks notifyq's guarantees.
//
// It starts PostgreSQL, notifyq-api, several workers, an embedded worker with a misbehaving provider, a mock provider and
// a webhook endpoint. Each process reaches the database through its own fault proxy. The command schedules, cancels and
// redrives jobs while it runs the fault plan, and waits for the queue to drain. The ledger then compares the database
// with what the callers, the provider and the endpoint observed.
//
// The seed determines the plan and the workload, but not how the operating system interleaves the processes.
//
//	plan.go, request.go                  the fault plan and the workload, derived from the seed
//	run.go                               the phases of a run
//	inflict.go, outage.go, failover.go   injecting and undoing faults
//	history.go                           which component was affected when
//	server.go, pair.go                   PostgreSQL and its synchronous standby
//	process.go, journal.go, usage.go     a binary, its log and its resource use
//	rogue.go                             the embedded worker, whose provider panics, exits or ignores its context
//	gateway.go, receiver.go, mood.go     the mock provider, the webhook endpoint and their behaviors
//	day.go, days.go, diary.go, poison.go provider incidents (-day) and always-failing jobs (-poisoned)
//	mixed.go                             the workload and checks of -day mixed
//	route.go                             the primary provider, faults and checks of -day failover
//	booking*.go                          the scenarios, faults and checks of -day booking
//	outbox*.go                           the processes, writers and checks of -outbox
//	forward*.go                          the processes, traffic and checks of -forward
//	callers.go                           the API clients
//	tenants*.go                          the tenants and checks of -features
//	users.go                             the notices and checks of -features
//	ledger.go, calls.go, limits.go       checks of jobs, events, provider calls and rate limits
//	recoveries.go, comeback.go           checks of recovery times
//	report.go                            the output
package main
