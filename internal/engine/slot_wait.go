package engine

import (
	"slices"
	"time"
)

// slotWait reports whether a channel's jobs have recently waited for slots. Time spent waiting adds to the total, and other time takes
// twice as much from it. The total thus grows only if jobs wait for over two thirds of the time.
type slotWait struct {
	total time.Duration
	at    time.Time
}

const (
	slotWaitDecay = 2
	longSlotWait  = 5 * time.Second // a shorter burst does not explain a backlog
	maxSlotWait   = 2 * longSlotWait
)

func (w *slotWait) value(now time.Time) time.Duration {
	return max(w.total-slotWaitDecay*min(now.Sub(w.at), maxSlotWait), 0)
}

func (w *slotWait) add(since, now time.Time) {
	w.total = min(w.value(since)+now.Sub(since), maxSlotWait)
	w.at = now
}

// sampleSlotWaits counts the time from since to now for the channels that now wait for a slot. The watchdog calls it, because a
// slow database would let the claimer see only the moments after its claims.
func (cj *claimedJobs) sampleSlotWaits(since, now time.Time) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	for _, ch := range cj.channels {
		if cj.slots.holdsBack(ch, &cj.memory, now) && cj.slots.mostlyCalling() && !cj.stalled {
			ch.slotWait.add(since, now)
		}
	}
}

// holdsBack reports whether ch would start a job if the worker had more slots.
func (s *slotPool) holdsBack(ch *channelState, memory *payloadMemory, now time.Time) bool {
	priority := max(ch.topPriority(), ch.backlogPriority)
	if priority == 0 || s.freeFor(ch, priority, now).general > 0 {
		return false
	}

	_, keptForHigh := s.highSlots(ch, now)
	atOwnLimit := ch.share.maxRunning < s.concurrency && len(ch.slots)+keptForHigh >= ch.share.maxRunning
	if atOwnLimit || ch.stuck() || !ch.sendRate.ready(now) {
		return false
	}

	// A worker with slow calls leaves its backlog unclaimed.
	queues := ch.priorities[priority].queues
	return len(queues) == 0 || slices.ContainsFunc(queues[:min(len(queues), maxCompared)], func(q *partitionQueue) bool {
		target := ch.targetOf(q.front(), now)
		return !target.Open && !target.Wait && memory.admits(q.front())
	})
}

// mostlyCalling reports whether provider calls have three quarters of the slots in use. The others wait for the database or a hook.
func (s *slotPool) mostlyCalling() bool {
	calling := 0
	for _, ch := range s.channels {
		for _, j := range ch.slots {
			if j.state == running {
				calling++
			}
		}
	}
	return calling > 0 && 4*calling >= 3*s.active
}

// SlotsFull lists the channels whose jobs have recently waited for this worker's slots.
func (e *Engine) SlotsFull() []string {
	e.jobs.mu.Lock()
	defer e.jobs.mu.Unlock()

	var channels []string
	for _, cc := range e.cfg.Channels {
		if e.jobs.byChannel[cc.Channel].slotWait.value(time.Now()) >= longSlotWait {
			channels = append(channels, cc.Channel)
		}
	}
	return channels
}
