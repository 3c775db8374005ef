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

// LocalWorkers are the engines of this process to which a client can hand off what it schedules.
type LocalWorkers struct {
	mu      sync.Mutex
	engines map[*Engine]struct{}
}

// NewLocalWorkers begins without any.
func NewLocalWorkers() *LocalWorkers { return &LocalWorkers{engines: make(map[*Engine]struct{})} }

// Add lets e have jobs until remove is called.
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

// Reserve finds a worker that would start those of the jobs at once that are due when they are stored, all or none of a
// channel. It is nil if there is none.
func (w *LocalWorkers) Reserve(jobs []store.NewJob) *Handoff {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.engines) == 0 {
		return nil
	}
	wanted := make(map[string]int)
	for i := range jobs {
		if jobs[i].Delay == 0 && jobs[i].SendAt.IsZero() { // no clock of ours says what else is due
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

// Handoff gives due jobs to a worker in the statement that stores them, as if it had claimed them. That saves the claim: its
// transaction, and half of the time until the provider is called. Finish ends it.
type Handoff struct {
	To       store.Handoff
	e        *Engine
	reserved map[string]int // room for jobs, by channel
	sent     time.Time
}

func (e *Engine) reserve(wanted map[string]int) *Handoff {
	sent := time.Now()
	reserved := e.board.reserve(wanted, sent)
	if len(reserved) == 0 {
		return nil
	}
	h := &Handoff{e: e, reserved: reserved, sent: sent}
	h.To.Worker, h.To.Token, h.To.Lease = e.cfg.ID, uuid.New(), e.cfg.Lease
	for channel := range reserved {
		h.To.Channels = append(h.To.Channels, channel)
	}
	return h
}

// Finish starts what was stored for the worker. indexes says where in inserted the answer to each job is. After an error
// nobody may know whether anything was stored, so the worker looks for its claims and gives them back.
func (h *Handoff) Finish(jobs []store.NewJob, indexes []int, inserted []store.Inserted, err error) {
	if err != nil {
		h.e.board.endHandoff(nil, h.reserved, time.Now())
		h.e.lost.Failed(orphan.Claim{Token: h.To.Token, Sent: h.sent}, err)
		return
	}
	var rows []store.Claimed
	for i, index := range indexes {
		if in := inserted[index]; in.HandedOff {
			rows = append(rows, claimed(&jobs[i], in))
		}
	}
	started := newJobs(rows, h.To.Claimant, h.sent)
	slices.SortFunc(started, h.e.board.order)
	h.e.counts.claimed.Add(int64(len(started)))
	h.e.releaseSurplus(h.e.board.endHandoff(started, h.reserved, time.Now()))
	h.e.startRunners()
}

// claimed is a job as its claim would have returned it.
func claimed(n *store.NewJob, in store.Inserted) store.Claimed {
	c := store.Claimed{
		ID: in.ID, Tenant: n.Tenant, Channel: n.Channel, Recipient: n.Recipient, RecipientKey: n.RecipientKey,
		Payload: bytes.Clone(n.Payload), TraceContext: n.TraceContext, Priority: n.Priority, AttemptCount: 1, MaxAttempts: n.MaxAttempts,
		Park: n.Park, NextAttemptAt: in.NextAttemptAt, FirstAttemptAt: in.CreatedAt,
	}
	if !n.ExpiresAt.IsZero() {
		c.ExpiresIn = n.ExpiresAt.Sub(in.CreatedAt)
	}
	return c
}

// reserve keeps room for wanted jobs of the channels that would get to them at once.
func (b *board) reserve(wanted map[string]int, now time.Time) map[string]int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.draining || b.stalled {
		return nil
	}
	b.fitBatch(now)
	reserved := make(map[string]int, len(wanted))
	for channel, n := range wanted {
		l := b.byChannel[channel]
		if l == nil || l.backlog > 0 || l.stuck() || l.breaker.Restricted() || l.pace.limited() || !b.atOnce(l, n, now) {
			continue
		}
		// Half is left to claims: an insert may have to wait, for a connection say.
		if n > b.roomFor(l) || l.handedOff+n > (l.share.claimMost+1)/2 {
			continue
		}
		l.handedOff += n
		b.promise(l, n)
		reserved[channel] = n
	}
	if len(reserved) > 0 {
		b.handoffs++
	}
	return reserved
}

// atOnce tells whether l would start n more jobs at once: there is a slot, and nothing comes before them; or, at its present pace,
// it gets through them and all before them within 100 ms. If they waited for longer here, another process might be idle
// meanwhile.
func (b *board) atOnce(l *lane, n int, now time.Time) bool {
	if !l.mayHaveDue() && l.waiting == 0 && b.freeFor(l, low, now).general > 0 {
		return true
	}
	return l.waiting+l.handedOff+n <= l.deliveries.perWindow(now)
}

// roomFor is how many more jobs l may hold and leave every other lane its own part of the batch.
func (b *board) roomFor(l *lane) int {
	room := b.batch - len(b.jobs) - b.promised
	for _, other := range b.lanes {
		if other != l {
			room -= other.unusedShare()
		}
	}
	return min(room, l.share.claimMost-l.claimed)
}

// endHandoff takes in the jobs that were stored for this worker, and frees what else was reserved for them. See add.
func (b *board) endHandoff(jobs []*Job, reserved map[string]int, now time.Time) (surplus []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for channel, n := range reserved {
		l := b.byChannel[channel]
		l.handedOff -= n
		b.promise(l, -n)
		surplus = append(surplus, b.add(l, ofChannel(jobs, channel), now)...)
	}
	if len(jobs) == 0 || !b.ticking {
		b.nudge() // a claim may have found no room, and new jobs need ticks
	}
	if b.handoffs--; b.draining && b.handoffs == 0 {
		close(b.settled)
	}
	return surplus
}
