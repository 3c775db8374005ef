package api

// QueueStatus is the health report.
type QueueStatus struct {
	_         struct{}       `additionalProperties:"true"`
	Level     string         `json:"level" enum:"ok,warning,unknown,critical" doc:"The level of the most severe problem"`
	CheckedAt Time           `json:"checkedAt" doc:"When the checks started. No figure in the response is older"`
	Problems  []QueueProblem `json:"problems" nullable:"false" doc:"Most severe first"`
	Reminders []Reminder     `json:"reminders,omitempty" nullable:"false" doc:"Tasks that are not urgent yet. They do not affect the level"`
	Unchecked []string       `json:"unchecked" nullable:"false" doc:"The checks that failed or timed out"`
	Channels  []ChannelState `json:"channels" nullable:"false" doc:"For a key restricted to a tenant, only pauses and the tenant's own backlog are reported"`
}

// Reminder is a task in the health report that is not urgent yet.
type Reminder struct {
	_    struct{} `additionalProperties:"true"`
	Code string   `json:"code" example:"key_expiring" doc:"Machine-readable kind. Future versions may add codes"`
	Text string   `json:"text" doc:"Human-readable description"`
	Do   string   `json:"do" doc:"Suggested action"`
}

// QueueProblem is one problem in the health report.
type QueueProblem struct {
	_        struct{} `additionalProperties:"true"`
	Code     string   `json:"code" example:"channel_paused" doc:"Machine-readable problem. Future versions may add codes"`
	Level    string   `json:"level" enum:"warning,unknown,critical"`
	Text     string   `json:"text" doc:"Human-readable description"`
	Do       string   `json:"do" doc:"Suggested action"`
	Command  Text     `json:"command" doc:"A CLI command that performs the suggested action"`
	Since    Time     `json:"since" nullable:"true" doc:"The earliest known time of the problem"`
	Count    int      `json:"count" minimum:"0" doc:"Number of affected jobs, events, workers or holds; 0 if they were not counted"`
	Channel  Text     `json:"channel"`
	Tenant   Text     `json:"tenant"`
	Group    Text     `json:"group"`
	Category Text     `json:"category"`
	Topic    Text     `json:"topic"`
	Endpoint Text     `json:"endpoint"`
	Status   Text     `json:"status" doc:"The status of a group of failed jobs"`
	Error    Text     `json:"error" doc:"The error pattern of a group of failed jobs"`
	JobID    Text     `json:"jobId" format:"uuid" doc:"A job that shows the problem"`
}

// Channel is the result of pausing or resuming a channel.
type Channel struct {
	_       struct{} `additionalProperties:"true"`
	Channel string   `json:"channel" example:"EMAIL"`
	Paused  bool     `json:"paused"`
}

// ChannelState is a channel's state and backlog.
type ChannelState struct {
	_                struct{} `additionalProperties:"true"`
	Channel          string   `json:"channel" example:"EMAIL"`
	Paused           bool     `json:"paused"`
	PausedAt         Time     `json:"pausedAt" nullable:"true"`
	PausedBy         Text     `json:"pausedBy"`
	Reason           Text     `json:"reason" doc:"The reason given for pausing the channel"`
	PausedWith       string   `json:"pausedWith,omitempty" doc:"The more general channel whose pause this is, such as PUSH for PUSH.ios"`
	DoubtedAt        Time     `json:"doubtedAt" nullable:"true" doc:"When a circuit opened, if no call on the channel has succeeded since. GET /holds lists all open circuits"`
	NextTryAt        Time     `json:"nextTryAt" nullable:"true" doc:"When a worker will next probe the provider"`
	Workers          int      `json:"workers" minimum:"0" doc:"Number of running workers that serve the channel"`
	Due              int      `json:"due" minimum:"0" doc:"Number of due jobs waiting to be claimed, capped at 10,001"`
	WaitSeconds      float64  `json:"waitSeconds" minimum:"0" doc:"How long the oldest due job has been waiting"`
	ReadyWaitSeconds float64  `json:"readyWaitSeconds" minimum:"0" doc:"Like waitSeconds, but ignoring tenants, destinations and recipients that are held back"`
	RateLimited      int      `json:"rateLimited" minimum:"0" doc:"Number of jobs deferred by a recipient rate limit, among the next 300 due jobs of each priority"`
	Budget           *Budget  `json:"budget,omitempty" doc:"The channel's own daily budget, if it has one"`

	Reports *ReportCounts `json:"reports,omitempty" doc:"The delivery reports of the last 24 hours and the current one. Omitted if there were none, and for a key restricted to a tenant"`
}

// ReportCounts counts a channel's recent messages and their delivery reports.
type ReportCounts struct {
	_           struct{} `additionalProperties:"true"`
	Sent        int      `json:"sent" minimum:"0" doc:"Sent jobs, or reported messages if there are more of those"`
	Bounced     int      `json:"bounced" minimum:"0" doc:"Hard and soft bounces"`
	HardBounced int      `json:"hardBounced" minimum:"0" doc:"The part of bounced whose address is invalid"`
	Complained  int      `json:"complained" minimum:"0"`
}

// Budget is a channel's daily budget.
type Budget struct {
	_       struct{} `additionalProperties:"true"`
	Channel string   `json:"channel" example:"SMS"`
	Daily   int64    `json:"daily" minimum:"0" doc:"The number of jobs per UTC day, or 0 after a deletion"`
	Reserve int64    `json:"reserve" minimum:"0" doc:"The part that is kept for HIGH jobs"`
	Used    *int64   `json:"used,omitempty" minimum:"0" doc:"Today's jobs that are sent, in flight or have an unknown outcome. Omitted in the response to a change"`
}

// ChannelStates lists channels.
type ChannelStates struct {
	_     struct{}       `additionalProperties:"true"`
	Items []ChannelState `json:"items" nullable:"false"`
}

// Hold is an open circuit or a lowered rate.
type Hold struct {
	_           struct{} `additionalProperties:"true"`
	Channel     string   `json:"channel" example:"EMAIL"`
	Scope       string   `json:"scope" example:"destination" doc:"recipient, destination, tenant or provider"`
	AllTenants  bool     `json:"allTenants" doc:"True if the hold applies to every tenant"`
	Tenant      string   `json:"tenant" doc:"The affected tenant. Empty for jobs without a tenant, or if allTenants is true"`
	Destination Text     `json:"destination" doc:"The mail domain or URL host, if the scope is destination"`
	CircuitOpen bool     `json:"circuitOpen" doc:"True for an open circuit, false for a lowered rate"`
	Cause       string   `json:"cause" example:"failing" doc:"failing, unanswered, misconfigured, unavailable, throttled or lookup_failed. Future versions may add causes"`
	JobID       string   `json:"jobId" format:"uuid" doc:"A job in the scope whose error led to the hold"`
	Since       Time     `json:"since"`
	ProbeAt     Time     `json:"probeAt" nullable:"true" doc:"The earliest time of the next probe; null for a lowered rate"`
	Provider    Text     `json:"provider" doc:"The name of the provider, if the channel has several"`
	FailedOver  bool     `json:"failedOver" doc:"True if another provider is taking the scope's jobs"`
}

// Holds lists holds.
type Holds struct {
	_     struct{} `additionalProperties:"true"`
	Items []Hold   `json:"items" nullable:"false"`
}

// Worker is a registered worker.
type Worker struct {
	_            struct{}    `additionalProperties:"true"`
	Name         string      `json:"name" doc:"The worker's ID, as shown in attempts and logs"`
	Version      string      `json:"version" doc:"The notifyq version that the worker runs"`
	Channels     []string    `json:"channels" nullable:"false"`
	StartedAt    Time        `json:"startedAt"`
	Alive        bool        `json:"alive"`
	Unresponsive bool        `json:"unresponsive" doc:"True if an offline worker is still connected but sends no heartbeats, as when it is frozen"`
	SeenAt       Time        `json:"seenAt" doc:"The latest time at which the worker is known to have been running"`
	GoneAt       Time        `json:"goneAt" nullable:"true" doc:"When the worker went offline, if known. Offline workers are listed for one day"`
	Draining     bool        `json:"draining" doc:"True during graceful shutdown"`
	LeftAlone    []LeftAlone `json:"leftAlone" nullable:"false" doc:"Channels on which this worker has an open circuit and no other call succeeds"`
}

// LeftAlone is a worker's open circuit.
type LeftAlone struct {
	_       struct{} `additionalProperties:"true"`
	Channel string   `json:"channel" example:"EMAIL"`
	Until   Time     `json:"until" nullable:"true"`
	JobID   Text     `json:"jobId" format:"uuid" doc:"A job whose lastError shows why the circuit opened"`
}

// Workers lists workers.
type Workers struct {
	_     struct{} `additionalProperties:"true"`
	Items []Worker `json:"items" nullable:"false"`
}
