package engine

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// Job is one claimed job in memory.
type Job struct {
	store.Claimed
	Token uuid.UUID

	lane         *lane
	load         *tenantLoad
	traits       breaker.Traits
	claimedAt    time.Time     // when the claim's answer came
	dueFor       time.Duration // by then
	leaseFrom    time.Time     // before the claim or the last renewal was sent
	leaseFor     time.Duration
	expiresAfter time.Duration // from leaseFrom on; see store.Renewed

	state      jobState
	group      *group // while it waits
	slot       int    // index in lane.slots
	slotAt     time.Time
	slow       bool      // its call is slow, or expected to be
	probe      bool      // it may pass open circuits
	newest     bool      // it was claimed from the end of its flow
	moveTo     string    // its new subqueue, if it is released
	marked     bool      // started_at is written
	admittedAt time.Time // its slot; zero: not admitted, or it keeps the slot of an earlier attempt
	late       bool      // it was admitted too long before it could start
	screened   bool      // the rate limit was asked about it while it waited

	startedAt time.Time
	deadline  time.Time
	extension *extension // nil unless it runs and may outlast its lease
	settled   atomic.Bool
	moved     atomic.Bool // its row was written since the claim
}

// newJobs are rows that were claimed by a statement that was sent then.
func newJobs(rows []store.Claimed, by store.Claimant, sent time.Time) []*Job {
	answered := time.Now()
	all := make([]Job, len(rows))
	jobs := make([]*Job, len(rows))
	for i := range rows {
		j := &all[i]
		j.Claimed, j.Token, j.traits = rows[i], by.Token, breaker.TraitsOf(rows[i].Tenant, rows[i].Recipient)
		j.claimedAt, j.leaseFrom, j.leaseFor, j.expiresAfter = answered, sent, by.Lease, j.ExpiresIn
		jobs[i] = j
	}
	return jobs
}

// Tried is for how long the job has been tried without success.
func (j *Job) Tried(now time.Time) time.Duration {
	if j.TriedFor == 0 {
		return 0
	}
	return j.TriedFor + now.Sub(j.claimedAt)
}

// storedFlow is the flow that j was claimed from, and flow the one that it belongs in.
func (j *Job) storedFlow() store.Flow { return store.Flow{Tenant: j.Tenant, Subqueue: j.Subqueue} }

func (j *Job) flow() store.Flow {
	return store.Flow{Tenant: j.Tenant, Subqueue: cmp.Or(j.moveTo, j.Subqueue)}
}

func (j *Job) mark() store.Mark { return store.Mark{At: j.NextAttemptAt, ID: j.ID} }

func (j *Job) call(now time.Time) breaker.Call {
	return breaker.Call{Traits: j.traits, Job: j.ID, Urgent: j.Priority == high, Started: j.startedAt, Ended: now}
}

// location is where its row stands, if that is still where the claim left it.
func (j *Job) location() (l store.RowLocation) {
	if !j.moved.Load() {
		l = j.Location
	}
	return l
}

type jobState uint8

const (
	waiting  jobState = iota // in its lane
	starting                 // has a slot, is with the starter
	running
	ended // the recorder has its outcome, or somebody its release
)

// settle tells the one caller that may say how the delivery ended: the runner, the watchdog that abandons it, or the
// drain that gives up on it.
func (j *Job) settle() bool { return j.settled.CompareAndSwap(false, true) }

// needsStarter reports whether j may start only after a word with the database.
func (j *Job) needsStarter(now time.Time) bool {
	return (j.lane.slack > 0 && !j.admitted(now)) || (j.Park && !j.marked) || j.uncertain(now)
}

// admitted reports whether the rate limit has admitted j, and not for too long ago.
func (j *Job) admitted(now time.Time) bool {
	return !j.admittedAt.IsZero() && j.lane.clock.Elapsed(j.admittedAt, now) <= j.lane.slack
}

// begin notes that the delivery starts. The board's lock is held: the watchdog reads what is set here.
func (j *Job) begin(now time.Time) {
	j.state = running
	j.startedAt = now
	j.deadline = now.Add(j.lane.Timeout)
}

// leaseLeft is how long nobody else can own the job, seen from now.
func (j *Job) leaseLeft(now time.Time) time.Duration {
	return j.leaseFor - j.lane.clock.Elapsed(j.leaseFrom, now)
}

// needsRenewal reports whether the lease is to be renewed now. That of a running delivery is if the delivery may outlast it: where
// that is so from the start, once a quarter of it is over, since a call can't be cut off without doubt what came of it; else only
// after the machine has slept, or if its wall clock says so.
func (j *Job) needsRenewal(now time.Time) bool {
	left := j.leaseLeft(now)
	switch {
	case j.state == running && j.lane.Outlasts:
		return left < min(j.leaseFor*3/4, j.deadline.Sub(now)+j.lane.margin)
	case j.state == running:
		return left < j.deadline.Sub(now)
	}
	return (j.state == waiting || j.state == ended) && left < j.leaseFor/2
}

// uncertain tells that the database has to be asked before a start: the lease may not cover a delivery, or the notification
// may have expired.
func (j *Job) uncertain(now time.Time) bool {
	passed := j.lane.clock.Elapsed(j.leaseFrom, now)
	return j.leaseFor-passed < j.lane.needLease || (j.expiresAfter != 0 && passed >= j.expiresAfter)
}
