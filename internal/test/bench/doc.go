// Command bench compares notifyq with other job queues and with plain SQL, and prints medians and their ratios. Compare
// figures only within one run: they vary between runs and machines.
//
//	cd internal/test/bench      # a separate module
//	go run .                    # all measurements, about half an hour
//	go run . -quick             # a smoke test; ignore its figures
//	go run . -only drain,tenants -rounds 5
//	go run . -history 50000000  # retention and vacuum under load: one to two hours and 70 GB of disk
//
// To compare two commits of notifyq, use .ci/bench-compare.
//
// The command starts its own PostgreSQL server with synchronous_commit and fsync on. Each contender gets a new database
// and its own process, and runs notification-sized jobs with a no-op handler. Finished rows are kept if the contender
// supports that.
package main
