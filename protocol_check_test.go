package notifyq

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// found is a reached state and the step to it.
type found struct {
	world  world
	before int // index of the previous state, or -1
	by     action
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
func (p *protocol) explore(promise string) (e *exploration, broken string, trace []action) {
	e = &exploration{protocol: p, index: map[world]int{}, names: map[string]bool{}}
	e.reach(p.start(), -1, action{})
	for i := 0; i < len(e.states); i++ {
		from := e.states[i].world
		p.next(from, func(by action, to world) {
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

func (e *exploration) reach(w world, before int, by action) int {
	at, known := e.index[w]
	if !known {
		at = len(e.states)
		e.index[w] = at
		e.states = append(e.states, found{w, before, by})
		e.backward = append(e.backward, nil)
	}
	return at
}

func (e *exploration) trace(at int) (actions []action) {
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
func (p *protocol) breaks(by action, from, to *world) string {
	for j := range p.jobs {
		job := &to.jobs[j]
		if why := to.claimsWrong(j); why != "" {
			return why
		}
		if why := p.wrong(job); why != "" {
			return why
		}
		if before := from.jobs[j].status; before != job.status && !allowed(by, before, job.status) {
			return fmt.Sprintf("%s became %s", statusFromNumber(int16(before)), statusFromNumber(int16(job.status)))
		}
	}
	return ""
}

func allowed(by action, from, to int8) bool {
	table := automaticTransitions
	if by.who == operator {
		table = operatorTransitions
	}
	return slices.Contains(table[statusFromNumber(int16(from))], statusFromNumber(int16(to)))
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
	job, believers, owners := w.jobs[j], 0, 0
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

func readable(trace []action) string {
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
	require.Len(t, seen, len(statuses))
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
