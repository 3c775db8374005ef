// Package store holds every SQL statement of notifyq, and the row structs they fill. It has no policy: the caller decides
// what is allowed, how long to wait and what to write.
//
// # Files
//
// A job passes through these files:
//
//	notifications.go  inserts it, with insert_one.go, scheduling_limits.go, options.go, contents.go and fallbacks.go
//	claim.go          claims it, with flows.go and signals.go
//	leases.go         renews, releases and recovers the claim
//	record.go         records the result of an attempt
//	end.go            ends it: the template of every statement that writes an outcome
//	retention.go      archives and deletes it
//
// The other files have one table or concept each:
//
//	Pre-send checks  rate_limits, categories, tenant_limits, tenant_admissions, budgets, suppressions, groups, digests, holds, channels, hooks
//	Reads            jobs, list, recipients, diagnosis, stats, tenant_usage, workers
//	Operators        operations, redrive, background_redrives, erase, auth, tenant_keys, tenant_senders
//	Reports          reports, settle
//	Events           events, parked_events, endpoints (the operator's); deliveries, tenant_endpoints (the tenants')
//	Statements       store, columns, index_scan, citus
//	Connections      conn, tx, sqltx, notify, errors
//	notifyqtest      simulated_time
//
// # Lock order
//
// All statements follow one lock order:
//   - Advisory locks come first, in ascending order: the rate limit's (stripes, then recipients), those of tenants, or
//     the claim locks of channels, but only one kind.
//   - Several rows of one table are locked with SKIP LOCKED or in id order.
//   - A job's queue row comes before its outcome, notification, attempts, event and reservation.
//   - An endpoint comes before its events, and a redrive before its jobs.
package store
