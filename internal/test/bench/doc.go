// Command bench measures notifyq beside its peers and beside the database alone, in one run on one machine, and prints the
// medians and their ratios. Figures of different runs, or machines, don't compare; ratios of one run do.
//
//	cd internal/test/bench                  # a module of its own
//	go run .                           # everything, about half an hour
//	go run . -quick                    # a smoke test of less than a minute; its figures mean nothing
//	go run . -only drain,limited -rounds 5
//	go run . -beside /tmp/other-bench  # notifyq of this build and of another one, in turn
//	go run . -history 50000000         # whether pruning and vacuum keep up: an hour or two, and 70 GB of disk
//
// It starts a PostgreSQL of its own with the server's defaults: synchronous_commit and fsync are on. Every contender gets a
// fresh database and a process of its own, and does the same work: notification-sized jobs whose handler does nothing,
// finished rows kept where the contender keeps any.
package main
