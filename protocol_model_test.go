package notifyq

import (
	"fmt"
	"slices"
)

// The protocol of a job as a machine of a few small states, so that every interleaving can be walked through, which no
// database can do: two workers that crash and are late, a housekeeper, and an operator. States and guards are those of
// statemachine.go; the rest is what the comments of the statements in internal/store promise. A statement that finds rows and
// then writes them is two steps here, with a row lock in between. Tokens are never used twice, so all that matters of one is
// whether it is still the row's: claim.live. Time is what may happen at any moment: a lease ends.

// protocol is what is explored, and which of its parts is missing.
type protocol struct {
	size
	faults

	claimFrom, cancelFrom, redriveFrom []int16
}

// size bounds it. Each bound is enough for every kind of step, and every two of them in both orders.
type size struct {
	jobs, attempts, redrives int8
	parks                    bool // the jobs' policy for unknown outcomes
}

// faults are parts taken out. The zero value has them all.
type faults struct {
	noRecordFence  bool // records name the id and no token
	noRenewFence   bool // renewals do
	noClaimLock    bool // a claim reads and then writes, without FOR UPDATE SKIP LOCKED in between
	noRecoverLock  bool // recovery does
	noCancelGuard  bool // cancelling takes what it finds in the queue
	noStartFence   bool // a call begins without a look at the lease
	noRedriveGuard bool // redriving takes whatever has ended
	noStartMark    bool // of a job that parks, a call begins without a word in its row
	noLastAttempt  bool // a retry is recorded although the attempts are used up
	noGrantMark    bool // recovery forgets that it granted one attempt more
	noRefundFence  bool // a release after the call refunds the attempt, too
	noRecovery     bool
}

const (
	pending, processing, sent, failed, dead, cancelled int8 = 0, 1, 2, 3, 4, 5
	crew                                                    = 2 // workers
	housekeeper, operator                              int8 = crew + 1, crew + 2
	noActor                                            int8 = 0
)

// modelledJob is a job's database row, plus counters that exist only in the model.
type modelledJob struct {
	status                  int8
	attempts, max, redrives int8
	granted, leaseOver      bool
	begun                   bool // started_at
	lockedBy                int8 // the transaction that holds the row, by worker (1, 2), housekeeper or operator

	// Of this generation, which a redrive ends.
	calls, accepted, lapses int8
	ends, events            int8
	cancelled               bool // ever
}

// claim is what one worker knows. Its knowledge may be old.
type claim struct {
	stage stage
	job   int8
	live  bool // its token is the one in the row
	over  bool // by its own clock, which is never behind the database's

	generation int8
}

type stage int8

const (
	idle      stage = iota
	choosing        // its statement has found the row and not yet written
	held            // the claim was committed
	marked          // and, of a job that parks, that its call begins
	calling         // the provider was asked
	accepting       // and accepted
	refusing        // or refused for good
	breaking        // or failed for now
)

// world is a state of everything, and comparable.
type world struct {
	jobs     [2]modelledJob
	workers  [crew]claim
	recovers int8 // the job that the housekeeper's statement has found, plus one
}

func newProtocol(s size, f faults) *protocol {
	return &protocol{
		size: s, faults: f,
		claimFrom:   sourcesOf(automaticTransitions, StatusProcessing),
		cancelFrom:  sourcesOf(operatorTransitions, StatusCancelled),
		redriveFrom: sourcesOf(operatorTransitions, StatusPending),
	}
}

func (p *protocol) start() (w world) {
	for i := range p.jobs {
		w.jobs[i].max = p.attempts
	}
	return w
}

func (p *protocol) over(w *world) bool {
	for i := range p.jobs {
		if w.jobs[i].status < sent {
			return false
		}
	}
	return true
}

// action is one step, by name, who and on what.
type action struct {
	name string
	who  int8
	job  int8
}

func (a action) String() string {
	who := fmt.Sprintf("worker %d", a.who)
	switch a.who {
	case housekeeper:
		who = "housekeeper"
	case operator:
		who = "operator"
	case noActor:
		who = "time"
	}
	return fmt.Sprintf("%s: %s, job %d", who, a.name, a.job+1)
}

// next calls yield with every step that is possible in w, and where it leads.
func (p *protocol) next(w world, yield func(action, world)) {
	for i := range int8(crew) {
		p.workerSteps(w, i, yield)
	}
	for j := range p.jobs {
		p.leaseSteps(w, j, yield)
		p.recoverySteps(w, j, yield)
		p.operatorSteps(w, j, yield)
	}
}

func (p *protocol) workerSteps(w world, i int8, yield func(action, world)) {
	me := w.workers[i]
	do := func(name string, change func(w *world, me *claim, job *modelledJob)) {
		after := w
		change(&after, &after.workers[i], &after.jobs[me.job])
		yield(action{name, i + 1, me.job}, after)
	}
	if me.stage != idle {
		end := "crash"
		if me.over && !me.live { // or give up what is lost or recorded: what is known then is gone either way
			end = "let go"
		}
		do(end, func(_ *world, me *claim, job *modelledJob) {
			if job.lockedBy == i+1 {
				job.lockedBy = noActor
			}
			*me = claim{}
		})
	}
	switch me.stage {
	case idle:
		p.chooseSteps(w, i, yield)
		return
	case choosing:
		do("claim", func(w *world, me *claim, job *modelledJob) {
			job.lockedBy = noActor
			job.status, job.leaseOver = processing, false
			job.attempts++
			w.disown(me.job)
			*me = claim{stage: held, job: me.job, live: true, generation: job.redrives}
		})
		return
	case held:
		if p.parks && !p.noStartMark {
			if mine(me, w.jobs[me.job], p.noRenewFence) && w.jobs[me.job].lockedBy == noActor {
				do("mark the call", func(_ *world, me *claim, job *modelledJob) {
					me.stage, me.over, job.begun, job.leaseOver = marked, false, true, false
				})
			}
		} else {
			p.call(me, do)
		}
		p.settle(w, i, "release", yield)
	case marked:
		p.call(me, do)
	case calling:
		do("the provider accepts", func(_ *world, me *claim, job *modelledJob) {
			me.stage = accepting
			if me.generation == job.redrives { // what an older one sent is accounted for there
				job.accepted++
			}
		})
		do("the provider refuses", func(_ *world, me *claim, _ *modelledJob) { me.stage = refusing })
		do("the provider fails", func(_ *world, me *claim, _ *modelledJob) { me.stage = breaking })
	case accepting:
		p.settle(w, i, "record sent", yield)
	case refusing:
		p.settle(w, i, "record failed", yield)
	case breaking:
		p.settle(w, i, "record retry", yield)
	}
	if job := w.jobs[me.job]; mine(me, job, p.noRenewFence) && job.lockedBy == noActor {
		do("renew", func(_ *world, me *claim, job *modelledJob) { me.over, job.leaseOver = false, false })
	}
	if !me.over {
		do("its lease ends by its own clock", func(_ *world, me *claim, _ *modelledJob) { me.over = true })
	}
}

// call begins a call, with as much of the lease left as a call takes.
func (p *protocol) call(me claim, do func(string, func(*world, *claim, *modelledJob))) {
	if !me.over || p.noStartFence {
		do("call the provider", func(_ *world, me *claim, job *modelledJob) {
			me.stage = calling
			if me.generation == job.redrives {
				job.calls++
			}
		})
	}
}

func (p *protocol) chooseSteps(w world, i int8, yield func(action, world)) {
	for j := range p.jobs {
		job := w.jobs[j]
		if !slices.Contains(p.claimFrom, int16(job.status)) || job.attempts >= job.max {
			continue
		}
		if job.lockedBy != noActor && !p.noClaimLock {
			continue // skipped
		}
		after := w
		after.workers[i] = claim{stage: choosing, job: j}
		if !p.noClaimLock {
			after.jobs[j].lockedBy = i + 1
		}
		yield(action{"find it due", i + 1, j}, after)
	}
}

// mine reports whether a statement matches the row, with or without its fence.
func mine(c claim, job modelledJob, noFence bool) bool {
	return c.live || noFence && job.status < sent
}

// settle records a claim's outcome, or finds that the lease was lost. The worker keeps the outcome and writes it again,
// because the response to a commit may be lost.
func (p *protocol) settle(w world, i int8, name string, yield func(action, world)) {
	me, job := w.workers[i], w.jobs[w.workers[i].job]
	if !mine(me, job, p.noRecordFence) || job.lockedBy != noActor {
		return // lost, and forgotten; or it waits
	}
	after := w
	row := &after.jobs[me.job]
	switch {
	case name == "record sent":
		row.end(sent)
	case name == "record failed":
		row.end(failed)
	case name == "record retry" && job.attempts >= job.max && !p.noLastAttempt:
		row.end(dead)
	default:
		row.status, row.leaseOver, row.begun = pending, false, false
		if name == "release" || p.noRefundFence {
			row.attempts--
		}
	}
	after.disown(me.job)
	after.workers[i].over = true // it has let go
	yield(action{name, i + 1, me.job}, after)
}

func (p *protocol) leaseSteps(w world, j int8, yield func(action, world)) {
	job := w.jobs[j]
	if job.status != processing || job.leaseOver {
		return
	}
	for _, c := range w.workers {
		if c.stage >= held && c.job == j && c.live && !c.over {
			return // a holder's clock is never behind
		}
	}
	w.jobs[j].leaseOver = true
	yield(action{"the lease ends", noActor, j}, w)
}

func (p *protocol) recoverySteps(w world, j int8, yield func(action, world)) {
	job := w.jobs[j]
	if w.recovers == j+1 {
		after := w
		after.recovers = 0
		p.recovered(&after, j)
		yield(action{"recover", housekeeper, j}, after)
	}
	free := job.lockedBy == noActor || p.noRecoverLock
	if w.recovers == 0 && job.status == processing && job.leaseOver && free && !p.noRecovery {
		after := w
		after.recovers = j + 1
		if !p.noRecoverLock {
			after.jobs[j].lockedBy = housekeeper
		}
		yield(action{"find its lease over", housekeeper, j}, after)
	}
}

func (p *protocol) recovered(w *world, j int8) {
	job := &w.jobs[j]
	job.lockedBy = noActor
	job.lapses++
	w.disown(j)
	switch last := job.attempts >= job.max; {
	case job.begun, last && job.granted:
		job.end(dead)
	default:
		if last {
			job.max++
			job.granted = !p.noGrantMark
		}
		job.status, job.leaseOver, job.begun = pending, false, false
	}
}

func (p *protocol) operatorSteps(w world, j int8, yield func(action, world)) {
	job := w.jobs[j]
	if job.lockedBy != noActor {
		return // it waits, and looks again
	}
	if slices.Contains(p.cancelFrom, int16(job.status)) || p.noCancelGuard && job.status < sent {
		after := w
		after.jobs[j].end(cancelled)
		after.jobs[j].cancelled = true
		after.disown(j)
		yield(action{"cancel", operator, j}, after)
	}
	redrivable := slices.Contains(p.redriveFrom, int16(job.status)) || p.noRedriveGuard && job.status >= sent
	if redrivable && job.redrives < p.redrives {
		after := w
		after.jobs[j] = modelledJob{max: p.attempts, redrives: job.redrives + 1, cancelled: job.cancelled}
		yield(action{"redrive", operator, j}, after)
	}
}

// end is the statement that moves a queue row to an outcome and writes the event.
func (j *modelledJob) end(status int8) {
	j.status, j.leaseOver, j.begun = status, false, false
	j.ends++
	if status != cancelled {
		j.events++
	}
}

// disown lets every token that is out for a job be an old one.
func (w *world) disown(job int8) {
	for i := range w.workers {
		if c := &w.workers[i]; c.stage >= held && c.job == job {
			c.live = false
		}
	}
}
