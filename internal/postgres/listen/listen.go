// Package listen uses LISTEN and NOTIFY to wake other processes before their next poll. Correctness depends only on
// polling: a lost notification costs one poll interval, and a spurious one costs an empty claim.
//
// # Notifying
//
// At commit, NOTIFY takes a server-wide lock. It is therefore sent as a separate statement that covers all commits
// since the previous one, rather than once per job. See Throttle.
//
// # Listening
//
//	connect ──▶ LISTEN ──▶ wake once ──▶ self-test ──▶ wake on notifications ──┐
//	   ▲                                     │                                 │
//	   │                                     └─▶ failed: disconnect for 10 min │
//	   └────────────────────── backoff ◀── connection error or ping timeout ◀──┘
//
// The first wake covers notifications missed while disconnected. The self-test detects poolers in transaction mode,
// where LISTEN succeeds but receives nothing; only a message from another connection can reveal that.
//
// A wake-up makes only one of many idle workers claim; see Peer.
//
// Any database user can send any payload. Payloads for another schema or of an unknown kind are ignored, and loops are
// woken at most once every 10 ms.
package listen
