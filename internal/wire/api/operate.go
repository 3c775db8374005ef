package api

// Reason is a request for an operator action without parameters.
type Reason struct {
	Reason string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name" example:"the provider is back"`
}

// CancelByKey is a request to cancel the job with an idempotency key.
type CancelByKey struct {
	IdempotencyKey string `json:"idempotencyKey" decode:"library" minLength:"1" maxLength:"255"`
	Reason         string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// BulkCancelled is the result of cancelling jobs by filter.
type BulkCancelled struct {
	_          struct{} `additionalProperties:"true"`
	Count      int      `json:"count" minimum:"0" doc:"Number of jobs that this request cancelled or counted"`
	Until      Time     `json:"until" doc:"The request covered jobs created before this time"`
	NextCursor Text     `json:"nextCursor" doc:"The cursor to continue with, or null if no jobs remain"`
	InboxItems int      `json:"inboxItems,omitempty" minimum:"0" doc:"Number of scheduled and paused inbox items that this request removed or counted"`

	WaitingRequests int `json:"waitingRequests,omitempty" minimum:"-1" doc:"Number of requests of notify_json that could still create matching jobs. The count stops at 1,000, and is -1 if it failed. The warning says how to stop them"`
}

// BulkRetried is the result of redriving one batch of jobs.
type BulkRetried struct {
	_         struct{} `additionalProperties:"true"`
	Retried   int      `json:"retried" minimum:"0"`
	Remaining int      `json:"remaining" minimum:"0" doc:"Number of matching jobs that remain, capped at 100,000"`
}

// UserRetraction is a request to retract notices for one user.
type UserRetraction struct {
	IdempotencyKey string `json:"idempotencyKey,omitempty" maxLength:"180" doc:"The key of a notice, even one that has not arrived yet. Required unless group is given"`
	Group          string `json:"group,omitempty" maxLength:"255" doc:"Selects the notices that the user has in the group now"`
	Reason         string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// Erase is a request to erase the personal data of a recipient or a user.
type Erase struct {
	Recipient string `json:"recipient,omitempty" minLength:"1" maxLength:"2048" doc:"Matches the same spellings as a search, but never an idempotency key. Required unless user is given"`
	User      string `json:"user,omitempty" minLength:"1" maxLength:"255" doc:"Erases the jobs of one of the tenant's users instead, whatever their recipients"`
	Tenant    string `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Limits the erasure to one tenant"`
	NoTenant  bool   `json:"noTenant,omitempty" doc:"Limits the erasure to the default tenant"`
	Reason    string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
	DryRun    bool   `json:"dryRun,omitempty" doc:"Count the matching jobs without erasing them"`
}

// Erased is the result of an erasure.
type Erased struct {
	_         struct{} `additionalProperties:"true"`
	Erased    int      `json:"erased" minimum:"0" doc:"Number of jobs erased, including the cancelled jobs"`
	Cancelled int      `json:"cancelled" minimum:"0" doc:"Number of pending jobs cancelled"`
	InFlight  int      `json:"inFlight" minimum:"0" doc:"Number of jobs skipped because a worker is processing them. Repeat the request until it is 0"`
}

// GroupProgress counts a group's jobs by status.
type GroupProgress struct {
	_            struct{} `additionalProperties:"true"`
	Total        int      `json:"total" minimum:"0"`
	Pending      int      `json:"pending" minimum:"0"`
	Processing   int      `json:"processing" minimum:"0"`
	Sent         int      `json:"sent" minimum:"0"`
	Failed       int      `json:"failed" minimum:"0"`
	DeadLettered int      `json:"deadLettered" minimum:"0"`
	Cancelled    int      `json:"cancelled" minimum:"0"`
	Digested     int      `json:"digested" minimum:"0" doc:"Items that are part of a digest. They also count as cancelled"`
	InboxItems   int      `json:"inboxItems,omitempty" minimum:"0" doc:"Inbox items that wait for their time or for the end of a pause"`
	Cancelling   bool     `json:"cancelling" doc:"Whether workers are still marking the jobs as cancelled"`
	PausedAt     Time     `json:"pausedAt" nullable:"true"`
	EstimatedEnd Time     `json:"estimatedEnd" nullable:"true" doc:"Based on the rate of the last five minutes and the last due time"`

	WaitingRequests    int    `json:"waitingRequests,omitempty" minimum:"-1" doc:"Requests of notify_json that have no jobs yet. The count stops at 1,000, and is -1 if it failed"`
	PausedInAllTenants bool   `json:"pausedInAllTenants,omitempty" doc:"Whether the pause can be ended only with allTenants"`
	Tenants            int    `json:"tenants,omitempty" minimum:"0" doc:"With allTenants, the number of tenants that have jobs in the group"`
	Warning            string `json:"warning,omitempty" doc:"Present if nothing matched, or if the request covered less than you may expect"`
}

// Copy is the result of a decision about a copy of the database.
type Copy struct {
	Released bool `json:"released" doc:"Whether the work that came with the copy is sent. Otherwise, it is cancelled"`
}

// GroupPaused is the result of pausing or resuming a group.
type GroupPaused struct {
	_       struct{} `additionalProperties:"true"`
	Paused  bool     `json:"paused" doc:"True after a resumption if a pause in all tenants remains"`
	Tenants int      `json:"tenants,omitempty" minimum:"0" doc:"With allTenants, the number of tenants that have jobs in the group"`
	Warning string   `json:"warning,omitempty" doc:"Present if nothing matched, or if the request covered less than you may expect"`
}

// GroupCancelled is the result of cancelling a group.
type GroupCancelled struct {
	_          struct{} `additionalProperties:"true"`
	Cancelled  int      `json:"cancelled" minimum:"0" doc:"Number of pending jobs that this request cancelled"`
	InFlight   int      `json:"inFlight" minimum:"0" doc:"Number of processing jobs, which may still be sent but get no further attempt"`
	More       bool     `json:"more" doc:"Whether the counts cover only a first batch of up to 1,000 jobs. Workers cancel the rest"`
	InboxItems int      `json:"inboxItems,omitempty" minimum:"0" doc:"Number of scheduled and paused inbox items that this request removed"`
	Tenants    int      `json:"tenants,omitempty" minimum:"0" doc:"With allTenants, the number of tenants that have jobs in the group"`
	Warning    string   `json:"warning,omitempty" doc:"Present if nothing matched, or if the request covered less than you may expect"`
}

// GroupSummary is one tenant's group.
type GroupSummary struct {
	_         struct{} `additionalProperties:"true"`
	Name      string   `json:"name"`
	Tenant    Text     `json:"tenant" doc:"Null for the default tenant"`
	LastJobAt Time     `json:"lastJobAt" doc:"When its newest job was created"`
	PausedAt  Time     `json:"pausedAt" nullable:"true"`
}

// GroupPage is one page of groups.
type GroupPage struct {
	_          struct{}       `additionalProperties:"true"`
	Items      []GroupSummary `json:"items" nullable:"false"`
	NextCursor Text           `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

// StartRedrive is a request for a background redrive.
type StartRedrive struct {
	Status    string   `json:"status,omitempty" decode:"nonempty,library" enum:"DEAD_LETTERED,FAILED" default:"DEAD_LETTERED"`
	Channel   string   `json:"channel,omitempty" minLength:"1" doc:"Filter by channel"`
	Recipient string   `json:"recipient,omitempty" minLength:"1" maxLength:"2048" doc:"Filter by recipient"`
	Since     TimeText `json:"since,omitempty" doc:"Include only jobs that ended at or after this time"`
	Until     TimeText `json:"until,omitempty" doc:"Include only jobs that ended before this time"`
	Error     string   `json:"error,omitempty" minLength:"1" doc:"Filter by error pattern. Accepts a job's lastError or an error from GET /failures"`
	PerSecond float64  `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Number of jobs that become due per second; 0 makes all of them due immediately"`
	Reason    string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
	DryRun    bool     `json:"dryRun,omitempty" doc:"Count the matching jobs without redriving them"`

	Tenant        string   `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Filter by tenant"`
	CreatedSince  TimeText `json:"createdSince,omitempty" doc:"Include only jobs created at or after this time"`
	CreatedUntil  TimeText `json:"createdUntil,omitempty" doc:"Include only jobs created before this time"`
	ErrorContains string   `json:"errorContains,omitempty" minLength:"1" maxLength:"300" doc:"Filter by part of the error pattern, or by error code, in any case"`
}

// Redrive is a background redrive.
type Redrive struct {
	_         struct{} `additionalProperties:"true"`
	ID        Text     `json:"id" format:"uuid" doc:"Null for a dry run"`
	State     string   `json:"state" enum:"counted,running,paused,failed,done,cancelled"`
	Failure   Text     `json:"failure" doc:"Why the redrive failed. Resuming it continues after the job named here"`
	Total     int      `json:"total" minimum:"0" doc:"Number of jobs that matched when the redrive started"`
	More      bool     `json:"more" doc:"True if total is a lower bound because counting stopped after two seconds"`
	Done      int      `json:"done" minimum:"0" doc:"Number of jobs returned to the queue so far"`
	Status    string   `json:"status" enum:"DEAD_LETTERED,FAILED"`
	Tenant    Text     `json:"tenant" doc:"The tenant that the redrive is restricted to"`
	Channel   Text     `json:"channel"`
	Error     Text     `json:"error" doc:"The error pattern, as returned by GET /failures"`
	Since     Time     `json:"since" nullable:"true"`
	Until     Time     `json:"until" nullable:"true"`
	PerSecond float64  `json:"perSecond" minimum:"0"`
	StartedAt Time     `json:"startedAt" nullable:"true"`
	EndedAt   Time     `json:"endedAt" nullable:"true"`
	StartedBy Text     `json:"startedBy"`
	Reason    Text     `json:"reason"`
	ChangedBy Text     `json:"changedBy" doc:"The actor that last paused, resumed or cancelled the redrive"`
	ChangeFor Text     `json:"changeReason" doc:"The reason given for the last pause, resume or cancellation"`

	CreatedSince  Time `json:"createdSince" nullable:"true"`
	CreatedUntil  Time `json:"createdUntil" nullable:"true"`
	ErrorContains Text `json:"errorContains"`
}

// Redrives lists redrives.
type Redrives struct {
	_     struct{}  `additionalProperties:"true"`
	Items []Redrive `json:"items" nullable:"false"`
}

// FailureKind groups failures that differ only in numbers, IDs and addresses.
type FailureKind struct {
	_        struct{} `additionalProperties:"true"`
	Status   string   `json:"status" enum:"DEAD_LETTERED,FAILED"`
	Channel  string   `json:"channel" example:"EMAIL"`
	Error    string   `json:"error" doc:"The error pattern, with * in place of the parts that vary" example:"550 5.1.1 <*> unknown"`
	Count    int      `json:"count" minimum:"1"`
	LatestAt Time     `json:"latestAt"`
	JobID    string   `json:"jobId" format:"uuid" doc:"The job that most recently failed with this error"`
}

// Failures summarizes recent failures.
type Failures struct {
	_        struct{}      `additionalProperties:"true"`
	Items    []FailureKind `json:"items" nullable:"false"`
	LookedAt int           `json:"lookedAt" minimum:"0" doc:"Number of recent failures examined"`
}

// The states of a Purge.
const (
	PurgeRunning = "running"
	PurgeDone    = "done"
)

// Purge is the progress of a tenant's purge.
type Purge struct {
	_          struct{} `additionalProperties:"true"`
	Tenant     string   `json:"tenant" example:"acme"`
	State      string   `json:"state" enum:"running,done"`
	Jobs       int      `json:"jobs" doc:"The number of jobs that have been deleted"`
	StartedAt  Time     `json:"startedAt"`
	FinishedAt Time     `json:"finishedAt" nullable:"true"`
}

// AuditEntry is an entry of the audit log.
type AuditEntry struct {
	_          struct{} `additionalProperties:"true"`
	At         Time     `json:"at"`
	Action     string   `json:"action" example:"set_limits" doc:"Future versions may add actions"`
	Summary    string   `json:"summary,omitempty" example:"Limits changed" doc:"The action in words"`
	Details    Text     `json:"details" example:"backlog: 500 to 100" doc:"The action's filter and rate, or the values that it changed, as text for people"`
	Actor      Text     `json:"actor" doc:"Hidden from keys restricted to a tenant"`
	Reason     Text     `json:"reason" doc:"Can contain personal data. Hidden from keys restricted to a tenant"`
	Tenant     Text     `json:"tenant"`
	AllTenants bool     `json:"allTenants" doc:"The action was not limited to one tenant"`
	Affected   int      `json:"affected" doc:"The number of jobs, events, notices, suppressions or tenants that a bulk action changed. For set_budget, the daily number of jobs. For start_redrive, the jobs that matched"`
	JobID      Text     `json:"jobId" format:"uuid"`
	EventID    Text     `json:"eventId" format:"uuid"`
	RedriveID  Text     `json:"redriveId" format:"uuid"`
	Channel    Text     `json:"channel"`
	Group      Text     `json:"group"`
	Category   Text     `json:"category"`
	Endpoint   Text     `json:"endpoint" doc:"The name of a webhook endpoint"`
	Topic      Text     `json:"topic" doc:"The topic whose events were redriven or discarded"`
	KeyName    Text     `json:"keyName" doc:"The name of an API key"`
	User       Text     `json:"user" doc:"The user whose data was revealed, exported or retracted; null once they are erased, or if the caller may not list them"`
}

// AuditLog is one page of the audit log.
type AuditLog struct {
	_          struct{}     `additionalProperties:"true"`
	Items      []AuditEntry `json:"items" nullable:"false"`
	NextCursor Text         `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}
