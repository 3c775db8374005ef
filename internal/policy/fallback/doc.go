// Package fallback is the pre-send check that decides whether a fallback is needed. The primary stays as it is until the
// fallback's call starts, because a limit may still stop that call.
//
// # Deciding
//
// A fallback is a pending job that is due at its deadline, so it needs no timer or maintenance task. The SQL function
// decide_fallbacks decides whether it is needed. It locks the primary's row and then the fallback's. It runs on three
// occasions:
//
//   - The primary or its reports change: Cancels or wakes the fallback. This only saves waiting for the deadline.
//   - A pre-send check, before every attempt: Stops a fallback that is not needed. internal/policy/fallback also
//     considers the primary's opt-outs, limits and waits.
//   - The starter, after every limit: Cancels the primary. If it cannot lock the primary, the fallback returns what it
//     took from the limits.
//
// A user's devices form a set of primaries, or of fallbacks. The first primary and the first fallback are an ordinary
// pair, and the columns shared_primaries and shared_fallbacks list the rest. The rule for several devices is in SQL.
//
//   - A change of a primary first locks the set's fallbacks. Of two primaries that end at once, the second therefore sees
//     the first. That reverses the lock order safely, because the function never waits for a primary.
//   - A primary that ends while the fallback is claimed cannot wake it. Once the first has failed, the fallback therefore also
//     polls, at least once a minute.
//   - A fallback's start wakes the set's other fallbacks.
package fallback
