// Package presend defines the checks that a claimed job passes before each attempt.
//
// The engine runs them on each claim's jobs before these wait for a slot, and again if the result is more than MaxAge old
// when a job is about to start. A job that does not pass uses no attempt, rate limit slot or retry time, and the circuit
// breaker does not see it.
//
// # Order
//
// Each check implements [Check], and Worker.presendChecks in deliver.go lists them in order.
//
// Once a job has a slot, the worker loads a large payload and calls the Prepare hook. Recipient limits come last, so that
// only a job that will be sent uses them. If the final payload has a recipient who is not allowed, the job first passes
// the checks again, because the suppression list may remove that recipient. So does a payload with the unsubscribe
// placeholder and no link.
//
// The checks of a large claim run while the next claim does (internal/engine/presend.go). That overlap is off with
// restrictions, tenant limits or LowPriorityShare.
//
// A change of a rule wakes the jobs that wait for it, but cannot see a deferral that commits later. A long wait for a
// quota, or for a primary's category limit, therefore carries the state that it was based on, as a store.Premise. The
// recorder checks that state under a lock that the change takes too. If the state has changed, or the lock is taken, the
// job waits only a second.
package presend
