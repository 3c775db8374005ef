// Package relay publishes the outbox: it claims due events, sends them, records the outcomes and monitors endpoints.
// Publishers and policies are injected as functions, and the SQL is in package store.
//
// # Life of an event
//
//	claimer ──▶ inFlight ──▶ sender (a goroutine each) ──▶ recorder
//	                             │                            │
//	                             └── watchdog                 └── renewLeases, while recording fails
//
// The relay claims an event only when it can send it immediately. The event is in flight until its outcome is written, so
// memory is bounded by Concurrency and, because bodies can be large, by a byte limit.
//
// # Endpoints
//
// In the outbox, an event's endpoint is known only after the claim. If the endpoint has no room, the event is released until a slot is
// expected. If that is more than 10 s away or the circuit is open, the event is deferred: its row names the endpoint, and
// claims skip it until a relay resumes it. The oldest are resumed first. While the endpoint is busy, each resumed event
// lets one new event compete, so neither kind starves. A relay with a single endpoint claims only probes while the
// circuit is open.
//
// A 429, 502 or 503 can give the endpoint a rate instead of opening the circuit; see throttle.go and refusals.go.
//
// # Topics
//
// A relay that takes every topic claims events in the order in which they fell due. If it has a filter, or a topic is failing, it
// claims by topic instead: it searches for the topics with due events, and serves them in turn. Another topic's backlog then costs
// one index entry. If an old snapshot or thousands of topics slow that search, it also follows new events with a cursor. Failing
// topics get only part of the slots, because their events may hang until the timeout. Before that first timeout, a few spare
// slots serve the other topics.
//
// # Order
//
// A key's head is its first unpublished event. Ordered events are stored with an infinite due time, and only heads are made due.
// Claims therefore need no rule about order, and never read the events behind a blocked key.
//
// A transaction that can change a key's head also appends a signal. It may write an event, record an outcome or discard an
// event. A relay deletes the signal and promotes the head. Because that happens after the commit, a writer and a relay
// cannot miss each other's change, and neither needs a lock.
//
// A claim of a head also covers a run of its successors, which are read but not changed. The run takes one slot, is sent in order
// until an event fails, and is recorded once.
//
// Keys whose heads take long to find are handled in the background; see slow_keys.go.
//
// # Leases and tokens
//
// The relay measures a lease from before it sent the claim, on a clock that cannot run slower than the database's. A send
// is limited to Timeout or the remaining lease, whichever is shorter, so no other relay sends the event concurrently. If
// too little time remains, the event is released unsent. Every statement that ends a claim is also fenced by its token,
// and no transaction is open during a send.
//
// Unacknowledged events stay in the outbox. If a relay crashes or loses its lease before it records an acknowledgement,
// the event is sent again with the same ID.
//
// # Events and claims
//
// A job's event stores no body. The relay derives it from the event's row and the notification. Before retention deletes
// a notification, it copies the details to its unpublished events.
//
// The events in flight take at most 64 MiB. A claim moves next_attempt_at to the end of the lease, so events need no
// recovery task and no index of claims. An expired claim counts as a failure, which exposes an event that crashes its
// relay. internal/relay/sender.go decides whether to retry an event or to park it, which stops its retries.
//
// If results cannot be written, the relay renews their leases, and stops claiming once it is full.
//
// Every 5 s, relays write changes in an endpoint's health to a shared row, which determines when to disable it. Rows are
// keyed by name and address, so old and new configurations do not overwrite each other.
//
// # Endpoints of tenants
//
// The transaction that causes an event inserts a row into webhook_deliveries for each matching endpoint of the tenant. A
// second relay publishes that table, so tenants share no capacity with the operator's events. That relay starts once the
// first endpoint exists.
//
// It claims by endpoint, so that one tenant's backlog delays no other; see lanes.go. A reserve of slots and memory does the same
// when many endpoints are silent; see reserve.go. Every claim reads its endpoints' URLs, secrets and states, so there is no cache
// to invalidate.
//
// The application's events in the outbox are not sent to tenants, because their bodies may be internal to the operator. In the
// other direction, a relay that disables a tenant's endpoint writes an event to the outbox; see store.Store.AnnounceDisabled.
package relay
