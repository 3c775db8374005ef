// Command faults breaks everything that can break, on real processes and a real server, and checks every promise afterwards.
//
// It starts a PostgreSQL of its own, notifyq-api, workers with their relays, each behind a proxy of its own to the database, a
// worker of the library whose provider misbehaves in its process, a provider and a receiver of webhooks. It schedules, cancels
// and redrives through the API while a plan of faults is carried out, and lets everything come to rest. Then the ledger
// compares what the callers, the provider and the receiver saw with what the database says.
//
// The plan and the work follow from the seed. When what happens is left to the scheduler of the machine, which it is among so
// many processes, the same seed repeats the plan, and not every interleaving.
//
//	main.go       the command
//	plan.go       what is broken when: pure, from the seed
//	request.go    what is asked for: pure, from the seed
//	run.go        a run: assemble, work and break, come to rest, check
//	inflict.go    how each fault of the plan is done, and undone; outage.go those of PostgreSQL; failover.go those of a primary and
//	              its standby, which there are only with -failovers
//	history.go    when which part was disturbed, for whoever has to explain something
//	link.go       the proxy between a process and PostgreSQL; wire.go reads what the server answers
//	server.go     PostgreSQL; pair.go its synchronous standby, and what makes that the primary
//	process.go    a binary; journal.go its log; usage.go what it holds
//	rogue.go      a library worker whose provider panics, exits, is deaf, or talks nonsense
//	gateway.go    the provider; receiver.go the receiver of webhooks; mood.go how they behave
//	callers.go    who schedules, cancels and redrives
//	ledger.go     the account of jobs and events; calls.go, with attempts.go, of calls; limits.go of the rate limit;
//	              recoveries.go of how long it took to be back, and comeback.go on a new primary
//	report.go     what is told of it
package main
