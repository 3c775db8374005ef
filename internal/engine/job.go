package engine

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// Job is one claimed job in memory.
type Job struct {
	*store.Claimed
	Token uuid.UUID

	packed       *packedPayload // nil for a plain job
	channel      *channelState
	provider     *provider  // set when it takes a slot, or is claimed as a probe
	batch        *batchCall // nil if it has a call to itself
	load         *tenantLoad
	traits       breaker.Traits
	claimedAt    time.Time     // when the claim's response arrived
	dueFor       time.Duration // how long it had been due at claimedAt
	leaseFrom    time.Time     // before the claim or the last renewal was sent
	leaseFor     time.Duration
	expiresAfter time.Duration // measured from leaseFrom; see store.Renewed

	// Set when it takes a slot.
	account      *Account     // nil unless Route.LookUp has returned its provider
	accountLoad  *accountLoad // nil for a shared provider
	lookupFailed bool

	state            jobState
	queue            *partitionQueue // nil unless the job is waiting
	slotIndex        int             // index in channel.slots
	slotAt           time.Time
	slow             bool      // its call is slow, or expected to be
	probe            bool      // it may pass open circuits
	grant            *grant    // the grant that a probe holds until its call gives evidence
	newest           bool      // it was claimed from the end of its partition
	moveTo           string    // its new subqueue, if it returns to the queue
	startStored      bool      // started_at and the provider are written
	admittedAt       time.Time // rate limit slot; zero if not admitted or reusing an earlier attempt's
	tenantAdmitted   bool      // its tenant's rate and quota have admitted it
	admittedEarlyAt  time.Time // when its tenant's limits admitted it in advance; see earlyAdmissionTTL
	tokenTakenAt     time.Time // when it took a token of its tenant's rate, by the database's clock
	admissionExpired bool      // its admission expired before it could start
	screened         bool      // checked against the rate limit while waiting
	rechecked        bool      // see takeRecheck
	checkedAt        time.Time // when its last pre-send checks began
	prepared         bool      // its payload is final
	verdict          presend.Verdict
	prepares         bool // it goes to the Prepare hook
	preparing        bool
	rendering        string // the Prepare hook's record of how it rendered the payload
	hasCC            *bool  // nil until the payload was searched

	unresolved    bool // it must go to the Resolve hook before the pre-send checks
	resolvedAgain bool // the starter has just had it resolved
	resolution    *presend.Resolution
	resolvedAt    time.Time

	startedAt time.Time
	deadline  time.Time
	longCall  *longCall   // nil unless it is running and may exceed its lease
	concluded atomic.Bool // see tryConclude
	rowMoved  atomic.Bool // its row was written since the claim
}

// newJobs builds jobs from claimed rows. sent is when the claim was sent.
func newJobs(rows []store.Claimed, by store.Claimant, sent time.Time) []*Job {
	received := time.Now()
	all := make([]Job, len(rows))
	jobs := make([]*Job, len(rows))
	for i := range rows {
		j := &all[i]
		j.Claimed = &rows[i]
		j.Token = by.Token
		j.traits = breaker.TraitsOf(rows[i].Tenant, rows[i].Recipient)
		j.claimedAt = received
		j.leaseFrom = sent
		j.leaseFor = by.Lease
		j.expiresAfter = j.ExpiresIn
		j.packed = newPacked(&rows[i])
		jobs[i] = j
	}

	return jobs
}

type jobState uint8

const (
	waiting  jobState = iota // in its channel
	starting                 // has a slot, is with the starter
	running
	ended // its outcome or release is waiting to be recorded
)

// Tried returns how long the job has been failing.
func (j *Job) Tried(now time.Time) time.Duration {
	if j.TriedFor == 0 {
		return 0
	}
	return j.TriedFor + now.Sub(j.claimedAt)
}

// ExpiresAt returns when the job expires by this machine's clock, or zero.
func (j *Job) ExpiresAt() time.Time {
	if j.ExpiresIn == 0 {
		return time.Time{}
	}
	return j.claimedAt.Add(j.ExpiresIn).UTC()
}

// storedPartition returns the partition that j was claimed from.
func (j *Job) storedPartition() store.Partition {
	return store.Partition{Tenant: j.Tenant, Subqueue: j.Subqueue}
}

// partition returns the partition that j belongs in, which differs if j is to move to another subqueue.
func (j *Job) partition() store.Partition {
	return store.Partition{Tenant: j.Tenant, Subqueue: cmp.Or(j.moveTo, j.Subqueue)}
}

// moveToScope moves j to the subqueue of a restricted scope, if its own subqueue is less specific or is that of a group.
func (j *Job) moveToScope(scope string) {
	old, hooks := store.SplitScope(j.scope())
	leavesGroup := scope != "" && store.IsGroupSubqueue(old)
	if len(scope) > len(old) || leavesGroup {
		j.moveTo = j.routing().Subqueue(hooks.AppendTo(scope))
	}
}

func (j *Job) cursor() store.Cursor { return store.Cursor{At: j.NextAttemptAt, ID: j.ID} }

func (j *Job) breakerCall(now time.Time) breaker.Call {
	return breaker.Call{Traits: j.traits, Job: j.ID, Priority: int(j.Priority), Started: j.startedAt, Ended: now}
}

// location returns the row's ctid, unless the row has been updated since the claim.
func (j *Job) location() store.RowLocation {
	if j.rowMoved.Load() {
		return store.RowLocation{}
	}
	return j.Location
}

// sharesCallWith reports whether other is j or in its batch.
func (j *Job) sharesCallWith(other *Job) bool {
	return other == j || (j.batch != nil && j.batch == other.batch)
}

// tryConclude returns true only for the first caller, which decides the outcome: the runner, the watchdog or the drain.
func (j *Job) tryConclude() bool { return j.concluded.CompareAndSwap(false, true) }

// needsStarterLocked reports whether j needs a database call before it can start.
func (j *Job) needsStarterLocked(now time.Time) bool {
	return j.needsPreparing() ||
		j.needsCheck(now) ||
		j.needsTenantAdmission(now) ||
		(j.admissionSlack() > 0 && !j.hasValidAdmission(now)) ||
		j.needsStoredStart() ||
		j.needsTakeover() ||
		j.batch != nil ||
		j.needsLeaseCheckLocked(now)
}

// needsStoredStart reports whether the start of j's call must be stored first.
func (j *Job) needsStoredStart() bool { return !j.startStored && (j.Park || j.Provider() != "") }

// needsTakeover reports whether j is a fallback that must take over from its primary before its call.
func (j *Job) needsTakeover() bool {
	return j.FallbackFor != uuid.Nil && !j.FallbackStarted && j.callsProvider()
}

// hasValidAdmission reports whether j has a rate limit admission that is still valid.
func (j *Job) hasValidAdmission(now time.Time) bool {
	return !j.admittedAt.IsZero() && j.channel.clock.Elapsed(j.admittedAt, now) <= j.admissionSlack()
}

// admissionLapsed reports whether j was admitted, but too long ago to start.
func (j *Job) admissionLapsed(now time.Time) bool {
	return !j.admittedAt.IsZero() && !j.hasValidAdmission(now)
}

// canAdmitEarlyLocked is false for retries, which may already have a rate limit slot, and for jobs that need the database
// anyway. Both are checked when they are ready to start.
func (j *Job) canAdmitEarlyLocked(now time.Time) bool {
	if j.AttemptCount != 1 || j.RedriveCount != 0 {
		return false
	}
	return !j.needsCheck(now) && !j.Park && !j.needsPreparing() && !j.needsLeaseCheckLocked(now)
}

// beginLocked marks j as running. It needs the lock, because the watchdog reads these fields.
func (j *Job) beginLocked(now time.Time) {
	j.state = running
	j.startedAt = now
	j.deadline = now.Add(j.timeout())
}

// timeout returns the limit of j's call.
func (j *Job) timeout() time.Duration {
	if j.account != nil {
		return j.account.Timeout
	}
	return j.provider.Timeout
}

// jobIDs lists the ids of jobs.
func jobIDs(jobs []*Job) []uuid.UUID {
	out := make([]uuid.UUID, len(jobs))
	for i, j := range jobs {
		out[i] = j.ID
	}
	return out
}

func jobsOfChannel(jobs []*Job, channel string) []*Job {
	return slices.DeleteFunc(slices.Clone(jobs), func(j *Job) bool { return j.Channel != channel })
}

// Result is the result of one attempt.
type Result struct {
	Class        Class
	ProviderID   string
	Error        string // clean: valid UTF-8, no NUL, bounded
	ErrorCode    string
	Warning      string
	RetryAfter   time.Duration
	Scope        store.ScopeKind     // the scope that the provider stated, or breaker.ScopeMessage; 0: unknown
	Throttled    bool                // the provider rate-limited the call
	Unanswered   bool                // the request may have been sent, and no response came
	KeyMayChange bool                // a retry of an unanswered call may have another idempotency key
	NotAccepted  bool                // the provider has certainly not accepted the job
	Postponed    bool                // the provider chose not to make the call
	OptOut       string              // the suppression reason, if the refusal may be an opt-out
	Suppressions []store.Suppression // to store with the outcome

	// Disproved has the entries to remove, because their provider has accepted the job.
	Disproved []store.DisprovedRefusal

	// The engine sets the rest.
	CircuitOpen bool
	Refunded    bool // the failure is not the job's fault, and uses no attempt
	SinceClaim  time.Duration
}

// Withheld replaces text that could quote a sensitive payload.
const Withheld = "details are not stored for a sensitive job"

// withholdTexts replaces the texts that could quote a sensitive payload. It keeps a warning that came only from the pre-send
// checks and from templates, which never do.
func (r *Result) withholdTexts(checkWarning string) {
	if r.Error != "" {
		r.Error = "provider error (" + string(r.Class) + "): " + Withheld
	}
	if r.Warning != "" && r.Warning != checkWarning {
		r.Warning = Withheld
	}
}

// hasNarrowScope reports whether the provider stated that the failure concerns less than a whole tenant.
func (r *Result) hasNarrowScope() bool {
	return r.Scope != 0 && r.Scope < store.ScopeTenant
}

func (r *Result) effect() string {
	if r.NotAccepted {
		return store.EffectNotSent
	}
	return store.EffectUnknown
}

// storedClass returns the class to store for a counted attempt.
func (r *Result) storedClass() Class {
	switch r.Class {
	case ClassMisconfigured:
		return ClassPermanent // Claimed.Blamed counts these
	case ClassUnavailable:
		return ClassTransient
	default:
		return r.Class
	}
}

// Class classifies results. The values match notification_attempts.class, except for ClassSent, ClassMisconfigured and
// ClassUnavailable.
type Class string

// The classes.
const (
	ClassSent          Class = "sent"
	ClassTransient     Class = "transient"
	ClassPermanent     Class = "permanent"
	ClassAmbiguous     Class = "ambiguous"
	ClassMisconfigured Class = "misconfigured"
	ClassUnavailable   Class = "unavailable"
	ClassTimeout       Class = "timeout"
	ClassPanic         Class = "panic"
)
