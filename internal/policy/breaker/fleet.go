package breaker

import (
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Workers share open circuits through the holds table:
//
//   - A worker inserts a row when it opens a circuit. Others open theirs after a single failure in that scope.
//   - The row grants each probe to one worker.
//   - Any success in the scope deletes the row, and the other workers then try again.
//   - A worker that fails again is failing alone. It doubles the time between its probes, to leave the jobs to the others.

const (
	// aloneFor is how long a worker assumes that others succeed before it inserts the row again.
	aloneFor = 30 * time.Second
	// confirmAfter is how long the other workers need to notice a row and contradict it.
	confirmAfter = 2 * time.Second
	// A lowered rate is reported, but not shared.
	reportRateEvery = 5 * time.Second
	reportRateFor   = 20 * time.Second
	// A sync asks for one probe, and another for every slotsPerProbe slots.
	slotsPerProbe    = 20
	maxProbesPerSync = 8
)

// sharing is the state of one circuit in that protocol.
type sharing struct {
	published         bool
	dirty             bool
	confirmed         bool
	aloneUntil        time.Time
	probeAt           time.Time
	cooldowns         int
	reportedCooldowns int
	probedAt          time.Time
}

func (s *sharing) failsAlone(now time.Time) bool { return now.Before(s.aloneUntil) }

// fleet is what the table held at the last sync.
type fleet struct {
	open    map[store.Scope]sharedCircuit
	closing []store.Hold
	wide    bool
}

type sharedCircuit struct {
	store.Hold
	seenAt time.Time
}

func (f *fleet) isOpen(s store.Scope) bool {
	_, ok := f.open[s]
	return ok
}

func (f *fleet) recordSuccess(call *Call) {
	if len(f.open) == 0 {
		return
	}

	for scope := range call.Scopes {
		if row, ok := f.open[scope]; ok && !call.Started.Before(row.seenAt) {
			f.close(scope)
		}
	}
}

func (f *fleet) close(s store.Scope) {
	delete(f.open, s)

	h := store.Hold{Scope: s, Open: true}
	if !slices.Contains(f.closing, h) {
		f.closing = append(f.closing, h)
	}
}

// Shared reports whether any worker has an open circuit, as far as this one knows.
func (b *Breaker) Shared() bool { return len(b.fleet.open)+len(b.fleet.closing) > 0 }

// Republish makes the next Changes renew every open circuit.
func (b *Breaker) Republish() {
	for _, s := range b.restricted {
		s.circuit.dirty = true
	}
}

// Demand is what waits in an open circuit.
type Demand struct {
	High     bool // a HIGH job is due
	NewHigh  bool // a HIGH job has become due since the last probe
	CanProbe bool // the worker has room for a probe
}

// Changes returns what to write to the holds table, and whether a sync is needed. demand lists the circuits with due
// jobs. The result must be passed to Synced if the sync succeeds.
func (b *Breaker) Changes(demand map[store.Scope]Demand, now time.Time) (changes store.HoldChanges, needed bool) {
	changes.Closed = slices.Clone(b.fleet.closing)
	if b.fleet.wide && !b.successes.latest.IsZero() {
		changes.SucceededAgo = now.Sub(b.successes.latest)
	}

	anyOpen := false
	var probing []*scopeState
	for _, s := range b.restricted {
		s.publishRate(&changes, now)

		circuit := &s.circuit
		if !circuit.open {
			continue
		}
		anyOpen = true

		// A circuit stays open while it holds back jobs.
		wanted, waiting := demand[s.Scope]
		if waiting && circuit.idleAt.Sub(now) < idleAfter/2 {
			circuit.idleAt = now.Add(idleAfter)
			circuit.dirty = true
		}
		b.publishCircuit(&changes, s, now)

		if wanted.CanProbe && !now.Before(latest(circuit.probeAt, circuit.probeAllowedAt(wanted.High))) {
			probing = append(probing, s)
		}
	}

	changes.Probing = b.probeRequests(probing, demand, now)
	return changes, anyOpen || b.Shared() || len(changes.Opened) > 0
}

// publishRate adds the lowered rate of s to changes, if a report is due.
func (s *scopeState) publishRate(changes *store.HoldChanges, now time.Time) {
	t := &s.throttle
	refusedAgain := t.Active() && t.refusedAt.After(t.publishedAt)
	if !refusedAgain || now.Sub(t.publishedAt) < reportRateEvery {
		return
	}

	t.publishedAt = now
	changes.Opened = append(changes.Opened, store.Hold{
		Scope:     s.Scope,
		Cause:     string(Throttled),
		Job:       t.job,
		ExpiresIn: reportRateFor,
	})
}

// publishCircuit adds the open circuit of s to changes, if its row must be inserted or renewed.
func (b *Breaker) publishCircuit(changes *store.HoldChanges, s *scopeState, now time.Time) {
	circuit := &s.circuit
	hold := store.Hold{
		Scope:     s.Scope,
		Open:      true,
		Wide:      circuit.wide,
		Cause:     string(circuit.cause),
		Job:       circuit.job,
		ProbeIn:   circuit.waitEnd.Sub(now),
		ExpiresIn: circuit.idleAt.Sub(now),
	}

	switch {
	case !circuit.published && !circuit.failsAlone(now):
		hold.RetryIn = circuit.retryIn(b.cooldown(circuit))
		if !b.fleet.isOpen(s.Scope) {
			firstProbe := circuit.openedAt.Add(b.probeEvery())
			hold.ProbeIn = max(hold.ProbeIn, firstProbe.Sub(now))
		}
		changes.Opened = append(changes.Opened, hold)
		circuit.dirty = false
	case circuit.published && circuit.dirty:
		changes.Renewed = append(changes.Renewed, hold)
		circuit.dirty = false
	}
}

// probeRequests picks a few of the circuits, so that hundreds of dead domains cannot fill the slots with probes. New HIGH
// jobs come first, then tenants, whose circuits are the most likely to hold healthy jobs.
func (b *Breaker) probeRequests(due []*scopeState, demand map[store.Scope]Demand, now time.Time) []store.Hold {
	// The circuit that was probed longest ago goes first. A preferred circuit is treated as if its probe were older.
	order := func(s *scopeState) time.Time {
		if demand[s.Scope].NewHigh {
			return s.circuit.probedAt.Add(-time.Hour)
		}
		if s.Kind >= store.ScopeTenant {
			return s.circuit.probedAt.Add(-b.cfg.Cooldown.Max)
		}
		return s.circuit.probedAt
	}

	slices.SortStableFunc(due, func(x, y *scopeState) int { return order(x).Compare(order(y)) })
	n := min(len(due), 1+b.cfg.Concurrency/slotsPerProbe, maxProbesPerSync)

	var holds []store.Hold
	for _, s := range due[:n] {
		next := s.circuit.retryIn(b.cfg.Cooldown.After(s.circuit.cooldowns+1, b.cfg.Random()))
		pause := min(s.circuit.pauseEnd.Sub(now), AccountProbeEvery)
		holds = append(holds, store.Hold{Scope: s.Scope, Open: true, ProbeIn: max(b.probeEvery(), pause), RetryIn: next})
	}
	return holds
}

// Synced takes in the open circuits of all workers after changes, made at the time sent, were written. It returns the
// probes that this worker may send without a grant from the table.
func (b *Breaker) Synced(changes store.HoldChanges, rows []store.Hold, sent, now time.Time) []store.ProbeGrant {
	b.fleet.update(rows, len(changes.Closed), now)
	var own []store.ProbeGrant
	for _, s := range b.restricted {
		circuit := &s.circuit
		if !circuit.open || circuit.openedAt.After(sent) {
			continue
		}

		row, shared := b.fleet.open[s.Scope]
		switch {
		case shared:
			b.adoptShared(s, &row, now)
		case circuit.published || !now.Before(circuit.idleAt):
			// The circuit's row is gone, or the circuit is idle.
			b.closeWithoutSuccess(s, now)
		case slices.ContainsFunc(changes.Probing, func(h store.Hold) bool { return h.Scope == s.Scope }):
			// This worker is failing alone, so no row grants its probes. It schedules them itself, with a backoff.
			circuit.cooldowns++
			backoff := Cooldown{First: b.probeEvery(), Max: b.cfg.Cooldown.Max}
			circuit.probeAt = now.Add(backoff.After(circuit.cooldowns, b.cfg.Random()))
			own = append(own, store.ProbeGrant{Scope: s.Scope, Retry: true, Round: circuit.cooldowns / 2})
		}
	}

	return own
}

func (f *fleet) update(rows []store.Hold, closed int, now time.Time) {
	before := f.open
	f.open = make(map[store.Scope]sharedCircuit, len(rows))
	f.closing = f.closing[closed:]
	f.wide = false

	for _, h := range rows {
		f.open[h.Scope] = sharedCircuit{Hold: h, seenAt: cmp.Or(before[h.Scope].seenAt, now)}
		f.wide = f.wide || h.Wide
	}

	// These scopes had a success during the sync, so their rows are already out of date.
	for _, h := range f.closing {
		delete(f.open, h.Scope)
	}
}

func (b *Breaker) adoptShared(s *scopeState, row *sharedCircuit, now time.Time) {
	circuit := &s.circuit
	circuit.published = true
	circuit.aloneUntil = time.Time{}
	circuit.probeAt = now.Add(row.ProbeIn)
	circuit.cooldowns = row.Cooldowns

	if circuit.wide && !row.Wide { // the provider works after all, and only this scope fails
		b.emit(Closed, s, 0)
		circuit.wide = false
		b.emit(Opened, s, b.cooldown(circuit))
	}

	if circuit.wide && !circuit.confirmed && now.Sub(row.seenAt) >= confirmAfter {
		circuit.confirmed = true
		b.emit(Confirmed, s, 0)
	}
}

// closeWithoutSuccess closes a circuit that is idle, or that another worker has closed. The evidence stays, so the next
// failure opens it again.
func (b *Breaker) closeWithoutSuccess(s *scopeState, now time.Time) {
	circuit := &s.circuit
	if now.Before(circuit.idleAt) {
		circuit.aloneUntil = now.Add(aloneFor)
		b.clearSlowDebt(s, now)
	}

	circuit.open = false
	circuit.ramp = ramp{since: now}
	s.throttle.nextAt = latest(now, s.throttle.pausedUntil)
	b.emit(Closed, s, 0)
}
