package engine

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/store"
)

// LocalWorkers holds the in-process engines to which a client can hand off new jobs.
type LocalWorkers struct {
	mu      sync.Mutex
	engines map[*Engine]struct{}
}

// NewLocalWorkers returns an empty set.
func NewLocalWorkers() *LocalWorkers { return &LocalWorkers{engines: make(map[*Engine]struct{})} }

// Add registers e for handoffs until remove is called.
func (w *LocalWorkers) Add(e *Engine) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.engines[e] = struct{}{}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.engines, e)
	}
}

// Reserve reserves capacity on a worker that can start the due jobs immediately, or returns nil if there is none. The
// worker takes either all or none of a channel's due jobs.
func (w *LocalWorkers) Reserve(jobs []store.NewJob) *Handoff {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.engines) == 0 || store.AnyHasOptions(jobs) {
		return nil
	}

	wanted := make(map[string]int)
	for i := range jobs {
		// Only the database's clock can tell whether a scheduled job is due, so such jobs are not handed off.
		if jobs[i].Delay == 0 && jobs[i].SendAt.IsZero() {
			wanted[jobs[i].Channel]++
		}
	}

	for e := range w.engines {
		if h := e.reserve(wanted); h != nil {
			return h
		}
	}
	return nil
}

// Handoff inserts due jobs as already claimed by a worker. This saves the claim's transaction and halves the time until
// the provider is called. The caller must call Finish.
type Handoff struct {
	To       store.Handoff
	engine   *Engine
	reserved map[string]int // capacity for jobs, by channel
	sentAt   time.Time
}

func (e *Engine) reserve(wanted map[string]int) *Handoff {
	sent := time.Now()
	reserved := e.jobs.reserveHandoff(wanted, sent)
	if len(reserved) == 0 {
		return nil
	}

	h := &Handoff{engine: e, reserved: reserved, sentAt: sent}
	h.To.Worker = e.cfg.ID
	h.To.Token = uuid.New()
	h.To.Lease = e.cfg.Lease

	for channel := range reserved {
		h.To.Channels = append(h.To.Channels, channel)
	}
	return h
}

// Finish starts the jobs that were handed off. The result for jobs[i] is inserted[indexes[i]]. The insert may have
// committed despite an error, so the worker then releases any orphaned claims.
func (h *Handoff) Finish(jobs []store.NewJob, indexes []int, inserted []store.Inserted, err error) {
	if err != nil {
		h.engine.jobs.endHandoff(nil, h.reserved, time.Now())
		h.engine.orphans.Failed(orphan.Claim{Token: h.To.Token, Sent: h.sentAt}, err)
		return
	}

	var rows []store.Claimed
	for i, index := range indexes {
		if in := inserted[index]; in.HandedOff {
			rows = append(rows, claimedRow(&jobs[i], in))
		}
	}

	started := newJobs(rows, h.To.Claimant, h.sentAt)
	slices.SortFunc(started, byPriorityAndDueTime)
	h.engine.counts.claimed.Add(int64(len(started)))

	surplus := h.engine.jobs.endHandoff(started, h.reserved, time.Now())
	h.engine.releaseSurplus(surplus)
	h.engine.startRunners()

	if h.engine.peer.AnswersFor() > 0 && !h.engine.HasRoom() {
		h.engine.jobs.wakeClaimer() // it tells the peers
	}
}

// claimedRow builds the row that a claim would have returned for a new job.
func claimedRow(job *store.NewJob, in store.Inserted) store.Claimed {
	row := store.Claimed{
		ID:             in.ID,
		Tenant:         job.Tenant,
		Channel:        job.Channel,
		Recipient:      job.Recipient,
		RecipientKey:   job.RecipientKey,
		Payload:        bytes.Clone(job.Payload),
		TraceContext:   job.TraceContext,
		Priority:       job.Priority,
		AttemptCount:   1,
		MaxAttempts:    job.MaxAttempts,
		Park:           job.Park,
		NextAttemptAt:  in.NextAttemptAt,
		FirstAttemptAt: in.CreatedAt,
		Rules:          in.Rules,
	}

	if !job.ExpiresAt.IsZero() {
		row.ExpiresIn = job.ExpiresAt.Sub(in.CreatedAt)
	}
	return row
}

// reserveHandoff reserves capacity for the wanted jobs on each channel that can start them immediately.
func (cj *claimedJobs) reserveHandoff(wanted map[string]int, now time.Time) map[string]int {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if cj.draining || cj.stalled {
		return nil
	}

	cj.batch.resize(now)
	reserved := make(map[string]int, len(wanted))
	for channel, n := range wanted {
		ch := cj.byChannel[channel]
		if ch == nil || !cj.acceptsHandoffLocked(ch, n, now) {
			continue
		}

		ch.handedOff += n
		cj.batch.reserve(ch, n)
		reserved[channel] = n
	}

	if len(reserved) > 0 {
		cj.handoffs++
	}
	return reserved
}

// acceptsHandoffLocked reports whether ch may take n new jobs without a claim.
func (cj *claimedJobs) acceptsHandoffLocked(ch *channelState, n int, now time.Time) bool {
	if ch.backlogPriority > 0 || ch.stuck() || ch.restricted() || ch.sendRate.limited() {
		return false
	}
	if !cj.canStartPromptlyLocked(ch, n, now) {
		return false
	}

	for p := low; p <= high; p++ {
		if ch.hasLimitedTenant(p) {
			return false // a new job could overtake the waiting ones
		}
	}

	// Leave half for claims, because an insert can block, for example on a connection.
	half := (ch.share.maxClaimed + 1) / 2
	return n <= cj.batch.capacityFor(ch) && ch.handedOff+n <= half
}

// canStartPromptlyLocked reports whether ch can start n more jobs promptly: either a slot is free and no job is ahead of
// them, or it will finish them within 100 ms at its current throughput. A longer wait could leave another worker idle.
func (cj *claimedJobs) canStartPromptlyLocked(ch *channelState, n int, now time.Time) bool {
	ahead := ch.waiting + len(ch.checking)
	if !ch.mayHaveDue() && ahead == 0 && cj.slots.freeFor(ch, low, now).general > 0 {
		return true
	}
	return ahead+ch.handedOff+n <= ch.deliveries.perWindow(now)
}

// endHandoff adds the handed-off jobs and frees the reserved capacity. It returns the jobs to release.
func (cj *claimedJobs) endHandoff(jobs []*Job, reserved map[string]int, now time.Time) (surplus []*Job) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for channel, n := range reserved {
		ch := cj.byChannel[channel]
		ch.handedOff -= n
		cj.batch.reserve(ch, -n)
		surplus = append(surplus, cj.addLocked(ch, jobsOfChannel(jobs, channel), now)...)
	}

	if len(jobs) == 0 || !cj.ticking {
		cj.wakeClaimer() // a claim may have found no capacity, and new jobs need ticks
	}

	cj.handoffs--
	if cj.draining && cj.handoffs == 0 {
		close(cj.handoffsDone)
	}
	return surplus
}
