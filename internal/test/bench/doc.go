// Command bench compares notifyq with hand-written workers on River, and prints medians and their ratios. Compare
// figures only within one run: they vary between runs and machines.
//
//	cd internal/test/bench      # a separate module
//	go run .                    # all measurements
//	go run . -quick             # a smoke test; ignore its figures
//	go run . -only drain,tenants -rounds 5
//	go run . -only newsletter -cpuprofile profiles
//
// To compare two commits of notifyq, use .ci/bench-compare.
//
// The command starts its own PostgreSQL server with synchronous_commit and fsync on. Each contender gets a new database
// and its own process. Measurements of the queue alone use a no-op handler. Those of mail render a template and send it to a
// loopback SMTP server. A far database is behind a proxy that adds 1 ms to each round trip.
package main
