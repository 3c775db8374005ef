package notifyq

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// A small state machine that models the job protocol, so that every interleaving can be explored, which a real database
// does not allow. The actors are two workers that may crash or stall, a housekeeper and an operator. States and guards come
// from statemachine.go; the rest follows the comments on the statements in internal/store. A statement that selects rows and
// then updates them is two steps, with a row lock in between. Tokens are never reused, so the model tracks only whether one
// is current: claim.live. Time is modelled by letting a lease expire at any step.

// protocol is the model to explore, with any injected faults.
type protocol struct {
	size
	faults

	claimFrom, cancelFrom, redriveFrom []int16
}

// size bounds the model. Each bound allows every kind of step, and every pair of steps in both orders.
type size struct {
	jobs, attempts, redrives int8
	parks                    bool // the jobs' policy for unknown outcomes
}

// faults disable safeguards. The zero value disables none.
type faults struct {
	noRecordFence  bool // recording an outcome ignores the token
	noRenewFence   bool // renewal ignores the token
	noClaimLock    bool // a claim reads and then writes, without FOR UPDATE SKIP LOCKED in between
	noRecoverLock  bool // likewise for recovery
	noCancelGuard  bool // cancelling ignores the job's status
	noStartFence   bool // a call starts without checking the lease
	noRedriveGuard bool // redriving accepts any finished job
	noStartMark    bool // the start of a call is not recorded for a job that parks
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

	// Per generation; a redrive starts a new one.
	calls, accepted, lapses int8
	ends, events            int8
	cancelled               bool // ever
}

// claim is one worker's view, which may be stale.
type claim struct {
	stage stage
	job   int8
	live  bool // its token is the one in the row
	over  bool // expired by the worker's clock, which never lags the database's

	generation int8
}

type stage int8

const (
	idle      stage = iota
	choosing        // the row is selected but not yet updated
	held            // the claim was committed
	marked          // the call's start was recorded, for a job that parks
	calling         // the provider was called
	accepting       // the provider accepted
	refusing        // it failed permanently
	breaking        // it failed transiently
)

// world is the complete, comparable model state.
type world struct {
	jobs     [2]modelledJob
	workers  [crew]claim
	recovers int8 // the job that the housekeeper selected, plus one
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

// move is one step: its name, actor and job.
type move struct {
	name string
	who  int8
	job  int8
}

func (a move) String() string {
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

// next yields every step possible in w and the resulting state.
func (p *protocol) next(w world, yield func(move, world)) {
	for i := range int8(crew) {
		p.workerSteps(w, i, yield)
	}
	for j := range p.jobs {
		p.leaseSteps(w, j, yield)
		p.recoverySteps(w, j, yield)
		p.operatorSteps(w, j, yield)
	}
}

func (p *protocol) workerSteps(w world, i int8, yield func(move, world)) {
	me := w.workers[i]
	do := func(name string, change func(w *world, me *claim, job *modelledJob)) {
		after := w
		change(&after, &after.workers[i], &after.jobs[me.job])
		yield(move{name, i + 1, me.job}, after)
	}
	if me.stage != idle {
		end := "crash"
		if me.over && !me.live { // dropping a lost or recorded claim has the same effect as a crash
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
					me.stage = marked
					me.over = false
					job.begun = true
					job.leaseOver = false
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
			if me.generation == job.redrives { // an older generation's sends do not count here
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

// call starts a provider call if enough of the lease remains.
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

func (p *protocol) chooseSteps(w world, i int8, yield func(move, world)) {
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
		yield(move{"find it due", i + 1, j}, after)
	}
}

// mine reports whether a statement matches the row, with or without its fence.
func mine(c claim, job modelledJob, noFence bool) bool {
	return c.live || noFence && job.status < sent
}

// settle records a claim's outcome, or finds that the lease was lost. The worker keeps the outcome and writes it again,
// because the response to a commit may be lost.
func (p *protocol) settle(w world, i int8, name string, yield func(move, world)) {
	me, job := w.workers[i], w.jobs[w.workers[i].job]
	if !mine(me, job, p.noRecordFence) || job.lockedBy != noActor {
		return // the claim is lost, or the row is locked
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
		row.status = pending
		row.leaseOver = false
		row.begun = false
		if name == "release" || p.noRefundFence {
			row.attempts--
		}
	}
	after.disown(me.job)
	after.workers[i].over = true // it has let go
	yield(move{name, i + 1, me.job}, after)
}

func (p *protocol) leaseSteps(w world, j int8, yield func(move, world)) {
	job := w.jobs[j]
	if job.status != processing || job.leaseOver {
		return
	}
	for _, c := range w.workers {
		if c.stage >= held && c.job == j && c.live && !c.over {
			return // a holder's clock never lags
		}
	}
	w.jobs[j].leaseOver = true
	yield(move{"the lease ends", noActor, j}, w)
}

func (p *protocol) recoverySteps(w world, j int8, yield func(move, world)) {
	job := w.jobs[j]
	if w.recovers == j+1 {
		after := w
		after.recovers = 0
		p.recovered(&after, j)
		yield(move{"recover", housekeeper, j}, after)
	}
	free := job.lockedBy == noActor || p.noRecoverLock
	if w.recovers == 0 && job.status == processing && job.leaseOver && free && !p.noRecovery {
		after := w
		after.recovers = j + 1
		if !p.noRecoverLock {
			after.jobs[j].lockedBy = housekeeper
		}
		yield(move{"find its lease over", housekeeper, j}, after)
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
		job.status = pending
		job.leaseOver = false
		job.begun = false
	}
}

func (p *protocol) operatorSteps(w world, j int8, yield func(move, world)) {
	job := w.jobs[j]
	if job.lockedBy != noActor {
		return // blocked by the row lock
	}
	if slices.Contains(p.cancelFrom, int16(job.status)) || p.noCancelGuard && job.status < sent {
		after := w
		after.jobs[j].end(cancelled)
		after.jobs[j].cancelled = true
		after.disown(j)
		yield(move{"cancel", operator, j}, after)
	}
	redrivable := slices.Contains(p.redriveFrom, int16(job.status)) || p.noRedriveGuard && job.status >= sent
	if redrivable && job.redrives < p.redrives {
		after := w
		after.jobs[j] = modelledJob{max: p.attempts, redrives: job.redrives + 1, cancelled: job.cancelled}
		yield(move{"redrive", operator, j}, after)
	}
}

// end is the statement that moves a queue row to an outcome and writes the event.
func (j *modelledJob) end(status int8) {
	j.status = status
	j.leaseOver = false
	j.begun = false
	j.ends++
	if status != cancelled {
		j.events++
	}
}

// disown invalidates every outstanding token for a job.
func (w *world) disown(job int8) {
	for i := range w.workers {
		if c := &w.workers[i]; c.stage >= held && c.job == job {
			c.live = false
		}
	}
}

// found is a reached state and the step to it.
type found struct {
	world  world
	before int // index of the previous state, or -1
	by     move
}

// exploration holds every reachable state, found breadth first so that traces are as short as possible.
type exploration struct {
	protocol *protocol
	states   []found
	index    map[world]int
	backward [][]int32 // each state's predecessors, without operator steps
	names    map[string]bool
}

// explore searches all states for a violation of promise, or of any invariant if promise is empty. It returns the
// violation and the trace that leads to it. States that violate another invariant are not explored further.
func (p *protocol) explore(promise string) (e *exploration, broken string, trace []move) {
	e = &exploration{protocol: p, index: map[world]int{}, names: map[string]bool{}}
	e.reach(p.start(), -1, move{})
	for i := 0; i < len(e.states); i++ {
		from := e.states[i].world
		p.next(from, func(by move, to world) {
			if broken != "" {
				return
			}
			e.names[by.name] = true
			if why := p.breaks(by, &from, &to); why != "" {
				if strings.Contains(why, promise) {
					broken, trace = why, append(e.trace(i), by)
				}
				return
			}
			at := e.reach(to, i, by)
			if by.who != operator { // jobs must finish without an operator
				e.backward[at] = append(e.backward[at], int32(i))
			}
		})
		if broken != "" {
			return e, broken, trace
		}
	}
	if stuck := e.stuck(); stuck >= 0 {
		return e, "from here no path leads to an end: lost", e.trace(stuck)
	}
	return e, "", nil
}

func (e *exploration) reach(w world, before int, by move) int {
	at, known := e.index[w]
	if !known {
		at = len(e.states)
		e.index[w] = at
		e.states = append(e.states, found{w, before, by})
		e.backward = append(e.backward, nil)
	}
	return at
}

func (e *exploration) trace(at int) (actions []move) {
	for ; e.states[at].before >= 0; at = e.states[at].before {
		actions = append(actions, e.states[at].by)
	}
	slices.Reverse(actions)
	return actions
}

// stuck returns the nearest state from which the jobs cannot all finish, or -1.
func (e *exploration) stuck() int {
	ends := make([]bool, len(e.states))
	var look []int
	for i := range e.states {
		if e.protocol.over(&e.states[i].world) {
			ends[i], look = true, append(look, i)
		}
	}
	for len(look) > 0 {
		at := look[len(look)-1]
		look = look[:len(look)-1]
		for _, before := range e.backward[at] {
			if !ends[before] {
				ends[before], look = true, append(look, int(before))
			}
		}
	}
	return slices.Index(ends, false)
}

// breaks returns the invariant that a step violated, if any.
func (p *protocol) breaks(by move, from, to *world) string {
	for j := range p.jobs {
		job := &to.jobs[j]
		if why := to.claimsWrong(j); why != "" {
			return why
		}
		if why := p.wrong(job); why != "" {
			return why
		}
		if before := from.jobs[j].status; before != job.status && !allowed(by, before, job.status) {
			return fmt.Sprintf("%s became %s", store.StatusOf(int16(before)), store.StatusOf(int16(job.status)))
		}
	}
	return ""
}

func allowed(by move, from, to int8) bool {
	table := automaticTransitions
	if by.who == operator {
		table = operatorTransitions
	}
	return slices.Contains(table[store.StatusOf(int16(from))], store.StatusOf(int16(to)))
}

// wrong checks the invariants of a single job.
func (p *protocol) wrong(job *modelledJob) string {
	terminal := job.status >= sent
	switch {
	case terminal != (job.ends == 1) || !terminal && job.ends != 0:
		return "not exactly one end in a generation"
	case terminal && job.status != cancelled && job.events != 1, (!terminal || job.status == cancelled) && job.events != 0:
		return "not exactly one event with an end"
	case job.attempts < 0:
		return "an attempt was refunded twice"
	case job.attempts > job.max || job.max > p.attempts+1 || job.calls > p.attempts+1:
		return "more attempts than the budget and one"
	case job.cancelled && job.status != cancelled:
		return "a cancelled job went on"
	case job.status == sent && job.accepted == 0:
		return "recorded as sent without the provider's word"
	case job.accepted > 1+job.lapses:
		return "accepted twice, although no lease ran out"
	case p.parks && job.accepted > 1:
		return "accepted twice, although its outcome was unknown"
	default:
		return ""
	}
}

// claimsWrong returns the violated invariant, if any, between a job and its claims.
func (w *world) claimsWrong(j int8) string {
	job := w.jobs[j]
	believers := 0
	owners := 0
	for _, c := range w.workers {
		if c.stage < held || c.job != j {
			continue
		}
		if !c.over {
			believers++
		}
		if c.live {
			owners++
		}
	}
	switch {
	case believers > 1 || owners > 1:
		return "two live claims of one job"
	case believers == 1 && job.status != processing:
		return "a job that somebody holds was moved by somebody else"
	case owners == 1 && job.status != processing:
		return "a token outlived its claim"
	default:
		return ""
	}
}

func readable(trace []move) string {
	var b strings.Builder
	for i, a := range trace {
		fmt.Fprintf(&b, "%3d. %v\n", i+1, a)
	}
	return b.String()
}

var modelled = map[string]size{
	"one job, two attempts, redriven": {jobs: 1, attempts: 2, redrives: 1},
	"one job that parks, redriven":    {jobs: 1, attempts: 2, redrives: 1, parks: true},
	"two jobs":                        {jobs: 2, attempts: 1},
}

func TestProtocolInvariantsHoldInEveryInterleaving(t *testing.T) {
	t.Parallel()
	for name, s := range modelled {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e, broken, trace := newProtocol(s, faults{}).explore("")
			require.Empty(t, broken, "%s", readable(trace))
			t.Logf("%d states", len(e.states))
			e.requireEverythingHappened(t)
		})
	}
}

// requireEverythingHappened fails if a step or outcome was never reached, since invariants would then hold vacuously.
func (e *exploration) requireEverythingHappened(t *testing.T) {
	t.Helper()
	names := []string{
		"find it due", "claim", "call the provider", "the provider accepts", "the provider refuses", "the provider fails",
		"crash", "let go", "renew", "its lease ends by its own clock", "the lease ends", "find its lease over", "recover",
		"record sent", "record failed", "record retry", "release", "cancel",
	}
	if e.protocol.redrives > 0 {
		names = append(names, "redrive")
	}
	if e.protocol.parks {
		names = append(names, "mark the call")
	}
	for _, name := range names {
		require.True(t, e.names[name], name)
	}
	require.Len(t, e.names, len(names))
	seen := map[int8]bool{}
	for i := range e.states {
		seen[e.states[i].world.jobs[0].status] = true
	}
	require.Len(t, seen, len(store.Statuses))
}

// Removing any one safeguard must violate an invariant. Each case lists the shortest counterexample.
func TestProtocolNeedsEverySafeguard(t *testing.T) {
	t.Parallel()
	one := size{jobs: 1, attempts: 2}
	redriven := size{jobs: 1, attempts: 1, redrives: 1}
	parking := size{jobs: 1, attempts: 2, parks: true}
	for name, c := range map[string]struct {
		size   size
		faults faults
		broken string
		steps  int
		trace  []string // in this order, with others in between
	}{
		"the fence of records": {one, faults{noRecordFence: true}, "a job that somebody holds was moved by somebody else", 6, []string{
			"worker 1: claim", "worker 1: release", "worker 2: claim", "worker 1: release",
		}},
		"the fence of a record whose commit was unclear": {one, faults{noRecordFence: true}, "an attempt was refunded twice", 4, []string{
			"worker 1: claim", "worker 1: release", "worker 1: release",
		}},
		"the fence of renewals": {one, faults{noRenewFence: true}, "a job that somebody holds was moved by somebody else", 4, []string{
			"worker 1: claim", "worker 1: renew",
		}},
		"SKIP LOCKED at the claim": {one, faults{noClaimLock: true}, "two live claims", 4, []string{
			"worker 1: find it due", "worker 2: find it due", "worker 1: claim", "worker 2: claim",
		}},
		"the row lock at the claim": {one, faults{noClaimLock: true}, "not exactly one end", 3, []string{
			"worker 1: find it due", "operator: cancel", "worker 1: claim",
		}},
		"the row lock of recovery": {one, faults{noRecoverLock: true}, "a job that somebody holds was moved by somebody else", 7, []string{
			"worker 1: claim", "the lease ends", "housekeeper: find its lease over", "worker 1: renew", "housekeeper: recover",
		}},
		"the guard of cancel": {one, faults{noCancelGuard: true}, "a job that somebody holds was moved by somebody else", 3, []string{
			"worker 1: claim", "operator: cancel",
		}},
		"the guard of redrive": {redriven, faults{noRedriveGuard: true}, "SENT became PENDING", 6, []string{
			"worker 1: record sent", "operator: redrive",
		}},
		"the look at the lease before a call": {one, faults{noStartFence: true}, "accepted twice, although no lease ran out", 9, []string{
			"worker 1: release", "worker 1: call the provider", "worker 1: the provider accepts", "worker 2: the provider accepts",
		}},
		"the mark of a call that must not be repeated": {parking, faults{noStartMark: true}, "accepted twice, although its outcome was unknown", 12, []string{
			"the provider accepts", "the lease ends", "housekeeper: recover", "the provider accepts",
		}},
		"the mark of the grant": {one, faults{noGrantMark: true}, "more attempts", 17, []string{
			"housekeeper: recover", "housekeeper: recover",
		}},
		"the end of refunds with the call": {one, faults{noRefundFence: true}, "more attempts", 20, []string{
			"call the provider", "record retry", "call the provider", "record retry", "call the provider", "record retry", "call the provider",
		}},
		"the end of retries": {one, faults{noLastAttempt: true}, "lost", 10, []string{"record retry", "record retry"}},
		"recovery":           {one, faults{noRecovery: true}, "lost", 3, []string{"worker 1: claim", "worker 1: crash"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, broken, trace := newProtocol(c.size, c.faults).explore(c.broken)
			text := readable(trace)
			require.Contains(t, broken, c.broken)
			t.Logf("%s:\n%s", broken, text)
			require.Len(t, trace, c.steps, text)
			rest := text
			for _, want := range c.trace {
				_, after, ok := strings.Cut(rest, want)
				require.True(t, ok, "%s is not in, or not in this place of\n%s", want, text)
				rest = after
			}
			_, broken, _ = newProtocol(c.size, faults{}).explore("")
			require.Empty(t, broken, "the same with it")
		})
	}
}
