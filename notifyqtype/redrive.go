package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// RedriveParams selects jobs for notifyq.Client.RedriveMany. The zero value redrives the 100 oldest dead letters immediately.
type RedriveParams struct {
	// Status is StatusDeadLettered (the default) or StatusFailed.
	Status Status

	// Recipient and Tenant are optional filters. Recipient is matched by its RecipientKey.
	Recipient string
	Tenant    string

	// Since excludes jobs that finished before this time, such as the start of an outage.
	Since time.Time

	// Limit is the maximum number of jobs to redrive, up to 1,000. The default is 100. To redrive more, repeat the call
	// until Redriven.Remaining is 0.
	Limit int

	// PerSecond staggers the due times so that a large dead-letter queue does not overload the provider. A later call
	// continues the schedule of the previous one. The maximum is 1,000,000. Zero makes all jobs due immediately.
	PerSecond float64

	Operation Operation
}

// Redriven is the result of a bulk redrive.
type Redriven struct {
	Retried   int
	Remaining int // items that still match the parameters, counted up to 100,000
}

// StartRedriveParams selects jobs for notifyq.Client.StartRedrive. A job must match all filters. The zero value redrives all
// dead letters immediately.
type StartRedriveParams struct {
	// Status is StatusDeadLettered (the default) or StatusFailed.
	Status Status

	Channel Channel

	// Recipient is matched by its RecipientKey.
	Recipient string

	Tenant string

	// Since (inclusive) and Until (exclusive) filter by the time the job finished.
	Since time.Time
	Until time.Time

	// Error selects jobs with a similar error. Pass a Job.LastError or a FailureKind.Error.
	Error string

	// CreatedSince, CreatedUntil and ErrorContains select the same jobs as Since, Until and ErrorContains in
	// [ListParams].
	CreatedSince  time.Time
	CreatedUntil  time.Time
	ErrorContains string

	// PerSecond limits the redrive rate, up to 1,000,000. Jobs are requeued shortly before they are due, so the
	// remainder can still be paused or cancelled. Zero means no limit.
	PerSecond float64

	// DryRun counts the matching jobs without redriving them.
	DryRun bool

	Operation Operation
}

// Redrive is a background task that redrives any number of jobs. Any worker can run it, and another takes over after a
// crash. It covers only jobs that finished before it started, so a job that fails again is not redriven twice.
type Redrive struct {
	ID    uuid.UUID // uuid.Nil after a dry run
	State RedriveState

	// Failure describes the error if State is RedriveFailed.
	Failure string

	// Total is the number of jobs that matched at the start. Counting stops after two seconds; More then reports that
	// Total is a lower bound.
	Total int
	More  bool

	// Done is the number of jobs requeued so far. It can end below Total if jobs expire, are erased or are redriven
	// separately in the meantime.
	Done int

	Status    Status
	Channel   Channel // empty means no filter, as for Tenant and Error
	Tenant    string
	Error     string
	Since     time.Time
	Until     time.Time
	PerSecond float64

	CreatedSince  time.Time
	CreatedUntil  time.Time
	ErrorContains string

	StartedAt time.Time
	EndedAt   time.Time // zero until it is done or cancelled
	StartedBy Operation

	// ChangedBy records the last pause, resume or cancellation. It is zero for a tenant-scoped client.
	ChangedBy Operation
}

// RedriveState is the state of a background redrive.
type RedriveState string

// Redrive states. RedriveDone and RedriveCancelled are terminal.
const (
	RedriveCounted   RedriveState = "counted" // result of a dry run; nothing was started
	RedriveRunning   RedriveState = "running"
	RedrivePaused    RedriveState = "paused"
	RedriveFailed    RedriveState = "failed" // stopped at a job; ResumeRedrive continues after that job
	RedriveDone      RedriveState = "done"
	RedriveCancelled RedriveState = "cancelled"
)
