package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// Stats is a snapshot of the queue.
type Stats struct {
	// Jobs is the number of jobs in each status. Every status has an entry.
	Jobs map[Status]int64

	// Estimated reports whether any count is approximate. The number of sent jobs is estimated above one million. For a
	// tenant it is a lower bound, based on the latest 100,000 jobs.
	Estimated bool

	// QueueLag is how long the oldest due job has waited to be claimed, ignoring paused channels and jobs that wait for
	// their tenant's limits. A slow or failing provider from Route.LookUp counts only for its tenant. Use QueueLag to decide
	// when to add workers. On a read replica it includes the replication lag; see WithReadAge.
	QueueLag time.Duration

	// DeadRows is PostgreSQL's estimate of the dead tuples in the queue table. SnapshotAge is the age, in transactions,
	// of the oldest snapshot that may prevent their removal. If both keep growing, vacuum is blocked.
	//
	// Both are zero for a tenant-scoped client, and -1 if the replica served the call while the primary was
	// unavailable.
	DeadRows    int64
	SnapshotAge int64

	// Outbox holds the event statistics. It is zero for a tenant-scoped client.
	Outbox OutboxStats
}

// OutcomesParams selects the time series returned by notifyq.Client.Outcomes. The zero value selects the last three hours in
// one-minute steps.
type OutcomesParams struct {
	Since   time.Time     // defaults to three hours before Until
	Until   time.Time     // defaults to now
	Step    time.Duration // whole minutes, default 1; the range can have at most 1,500 steps
	Channel Channel       // empty means all channels
}

// Outcomes counts the results of a channel's attempts in one time step. Workers flush their counts every 10 s, so the
// latest minute is incomplete and a crashed worker loses its last counts. Jobs that finish without an attempt, such as
// expired jobs, are not counted.
type Outcomes struct {
	At      time.Time // start of the step
	Channel Channel

	Sent         int
	Retried      int // failed attempts whose jobs were scheduled for a retry
	Failed       int
	DeadLettered int

	// MeanLate and MostLate are the mean and maximum delay between the due time and the start of the attempt.
	MeanLate time.Duration
	MostLate time.Duration
}

// FailuresParams filters notifyq.Client.Failures. The zero value selects all failures visible to the client.
type FailuresParams struct {
	Status Status // StatusDeadLettered or StatusFailed; empty means both
	Tenant string
}

// Failures summarizes recent failures, grouped by error.
type Failures struct {
	Kinds []FailureKind // up to 1,000 groups, most frequent first

	// LookedAt is the number of failures examined: the latest 10,000 by job ID, or fewer under a short statement
	// timeout.
	LookedAt int
}

// FailureKind is a group of failures with the same status and channel whose errors differ only in numbers, IDs and
// addresses.
type FailureKind struct {
	Status  Status
	Channel Channel

	// Error is the common error text, with * in place of the variable parts. It can be used as
	// StartRedriveParams.Error. For jobs without an error, it is their Reason.
	Error string

	Count    int
	LatestAt time.Time
	JobID    uuid.UUID // the most recent failure

	// Redrivable counts the jobs that a redrive by Error would requeue. It excludes those that have expired, for example, or whose
	// group was cancelled.
	Redrivable int
}

// OutboxStats is a snapshot of the outbox.
type OutboxStats struct {
	Pending   int64 // neither published nor parked
	Parked    int64 // no longer retried
	Held      int64 // the part of Parked that waits for a disabled endpoint
	Published int64 // not deleted yet

	// Estimated reports whether a count was capped at 100,000 or Published is an estimate.
	Estimated bool

	// OldestPending is the age of the oldest pending event, including events in backoff. OldestDue is the longest time
	// a due event has waited to be claimed; use it to decide when to add relays. Each is zero if there is no such
	// event. OldestDue also covers deliveries to tenants' webhook endpoints.
	OldestPending time.Duration
	OldestDue     time.Duration

	// Failing counts the pending events that have failed at least 1, 3 and 10 times.
	Failing map[int]int64

	// DisabledEndpoints is the number of disabled endpoints.
	DisabledEndpoints int64
}
