package scenarios

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// ledger is the record of one scenario. All of its times are simulated.
//
// A run lasts from the start of some workers until they have stopped. A change between runs must apply to the next call.
// A change during a run may apply to that run, and must apply to the next. No check therefore depends on how fast the
// machine is.
type ledger struct {
	mu       sync.Mutex
	seq      int
	advanced time.Duration
	running  bool

	setup              step
	settings           settings // in force now
	history            []settingsAt
	runs               []*run
	requests           []*request
	calls              []*call
	reports            []*report
	withdrawals        []*withdrawal
	ccErasures         []ccErasure
	actions            []action
	published, relayed []notifyq.Event // the application's events, as committed and as acknowledged
	reached            []string        // situations that only a step can see
	endpoints          []*tenantEndpoint
	purgedEndpoints    []*tenantEndpoint
	// lostClaims are the jobs that a crash left claimed without a call. Recovery cannot know that they were not sent.
	lostClaims []uuid.UUID

	// The results are read at the end.
	jobs       []*job
	outcomes   map[string]string // by key
	usage      map[usageKey]int
	deliveries []notifyq.DeliverabilityCounts
}

type moment struct {
	seq     int
	at      time.Time
	run     int // the current run, or else the next one
	running bool
}

// now requires l.mu.
func (l *ledger) now() moment {
	l.seq++
	m := moment{seq: l.seq, at: time.Now().Add(l.advanced).UTC(), run: len(l.runs), running: l.running}
	if l.running {
		m.run--
	}
	return m
}

func (l *ledger) mark() moment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now()
}

// bindsRun reports whether a change that was complete at m must apply to the whole of a run.
func (m moment) bindsRun(run int) bool { return m.run < run || m.run == run && !m.running }

type run struct {
	start, end moment
	settings   []settings // at its start, and after each change
	complete   bool       // it ended with no job due or claimed

	webhooksComplete bool // it stopped gracefully, with no delivery due or claimed
}

func (r *run) always(holds func(settings) bool) bool {
	return !slices.ContainsFunc(r.settings, func(s settings) bool { return !holds(s) })
}

func (r *run) sometimes(holds func(settings) bool) bool {
	return slices.ContainsFunc(r.settings, holds)
}

func (l *ledger) ever(holds func(settings) bool) bool {
	return slices.ContainsFunc(l.history, func(h settingsAt) bool { return holds(h.settings) })
}

type action struct {
	step
	begin moment
}

// request is a send step that was accepted, or one job of a notice.
type request struct {
	action
	key            string
	idempotencyKey string
	id, fallbackID uuid.UUID
	backlog        int    // the tenant's unfinished jobs before it, if known
	jobs           []*job // its own, and then its fallback or digest
	// first is the request that has the fallback which this one's device shares. A further fallback is described as a copy of
	// that request with another fallbackID.
	first *request
}

func (r *request) isFurtherFallback() bool { return r.first != nil && r.first.id == r.id }

// firstPerson returns whose address the request's job on a channel was stored with.
func (r *request) firstPerson(channel string) string {
	if channel == r.text("fallback") && r.has("fallback-to") {
		return r.text("fallback-to")
	}
	return r.text("to")
}

type call struct {
	notifyq.Delivery
	provider   string
	account    step // see fakeProvider
	messages   []message
	answer     answer
	start, end moment
	open       <-chan struct{} // it returns once this is closed
	lost       bool            // its worker crashed
	job        *job
}

func (c *call) person() string { return personAt(c.Recipient) }

func (c *call) carries(r *request) bool {
	return slices.ContainsFunc(c.messages, func(m message) bool { return m.Key == strings.TrimSuffix(r.text("key")+"."+r.text("user"), ".") })
}

func (c *call) acknowledged() bool { return c.answer.effect == sent && !c.lost }
func (c *call) unknown() bool      { return c.answer.effect == unknown || c.lost }
func (c *call) ambiguous() bool    { return c.answer.ambiguous || c.lost }

// answered reports whether the worker received one of the named answers.
func (c *call) answered(names ...string) bool {
	return !c.lost && slices.Contains(names, c.answer.name)
}

type report struct {
	kind       notifyq.ReportKind
	optOut     bool // it may be about an opt-out
	about      *call
	begin, end moment
}

func (r *report) proves() bool { return r.kind != notifyq.ReportDropped }

func (r *report) undelivered() bool {
	return r.kind == notifyq.ReportBounced || r.kind == notifyq.ReportSoftBounced || r.kind == notifyq.ReportDropped
}

// withdrawal is a successful cancellation, replacement or erasure.
type withdrawal struct {
	action
	jobs    []uuid.UUID
	perhaps []uuid.UUID // the ledger cannot tell whether it covered these
	end     moment
}

func (w *withdrawal) erases() bool { return w.verb == "erase" || w.verb == "erase-user" }

// job joins a job's final state with the ledger's entries about it.
type job struct {
	notifyq.Job
	to                   string     // whose address it was stored with
	requests             []*request // several for a digest
	primary, fallback    *job
	primaries, fallbacks []*job // those, and the ones for the user's other devices
	calls                []*call
	reports              []*report
	isPart               bool // of a split digest, whose group and expiry it has
}

func (j *job) String() string {
	var keys []string
	for _, r := range j.requests {
		keys = append(keys, r.key)
	}
	switch name := strings.Join(keys, "+"); {
	case j.isDigest():
		return "the digest of " + name
	case j.primary != nil:
		return "the fallback of " + name
	default:
		return name
	}
}

func (j *job) isDigest() bool  { return j.DigestSize > 0 }
func (j *job) person() string  { return j.to }
func (j *job) channel() string { return string(j.Channel) }

func (j *job) has(arg string) bool {
	return slices.ContainsFunc(j.requests, func(r *request) bool { return r.has(arg) })
}

// endedAt is zero for an unfinished job.
func (j *job) endedAt() time.Time {
	return cmp.Or(j.SentAt, j.FailedAt, j.DeadLetteredAt, j.CancelledAt)
}

func (j *job) lastCall() *call {
	if len(j.calls) == 0 {
		return &call{}
	}
	return j.calls[len(j.calls)-1]
}

func (j *job) called(test func(*call) bool) bool { return slices.ContainsFunc(j.calls, test) }

func (j *job) reported(test func(*report) bool) bool { return slices.ContainsFunc(j.reports, test) }

func (j *job) sent() bool { return j.called((*call).acknowledged) || j.reported((*report).proves) }

func (j *job) dropped() bool {
	return j.reported(func(r *report) bool { return r.kind == notifyq.ReportDropped })
}

// inDoubt reports whether a call may have sent the job. A report of a drop clears a job's only unknown call.
func (j *job) inDoubt() bool {
	unknown := filter(j.calls, (*call).unknown)
	return len(unknown) > 1 || len(unknown) == 1 && !j.reported(func(r *report) bool { return !r.proves() && r.about == unknown[0] })
}

// calls returns the calls that carried the request.
func (r *request) calls() (calls []*call) {
	for _, j := range r.jobs {
		calls = append(calls, j.calls...)
	}
	slices.SortFunc(calls, func(a, b *call) int { return a.start.seq - b.start.seq })
	return calls
}

// binds reports whether a change to a job that was complete at m must apply to a call. Within a run, that is certain only if
// the change came during an earlier call of the same request.
func (m moment) binds(c *call) bool {
	return m.bindsRun(c.start.run) || slices.ContainsFunc(c.job.requests[0].calls(), func(earlier *call) bool {
		return m.seq < earlier.end.seq && earlier.end.seq < c.start.seq
	})
}

// settings are the steps that are in force, such as pauses and policies.
type settings []step

type settingsAt struct {
	settings
	since moment
}

// change records that s is in force, in place of an earlier step with the same target. It requires l.mu.
func (l *ledger) change(s step) {
	next := slices.DeleteFunc(slices.Clone(l.settings), func(old step) bool {
		sameReason := old.text("reason") == s.text("reason")
		sameType := strings.TrimPrefix(old.text("reason"), "refused-") == s.text("reason")
		return old.sameTarget(s) && (inverses[old.verb] == s.verb && (sameType || !s.has("reason")) || old.verb == s.verb && sameReason)
	})
	if inverses[s.verb] != "" || slices.Contains(facts, s.verb) {
		next = append(next, s)
	}
	l.publish(next)
}

// publish requires l.mu.
func (l *ledger) publish(next settings) {
	l.settings = next
	l.history = append(l.history, settingsAt{l.settings, l.now()})
	if l.running {
		r := l.runs[len(l.runs)-1]
		r.settings = append(r.settings, l.settings)
	}
}

func (s settings) all(verb string) []step {
	return filter(s, func(st step) bool { return st.verb == verb })
}

// find returns the step with the verb and target of a line, or the zero step.
func (s settings) find(format string, values ...any) step {
	want := newStep(format, values...)
	for _, st := range s.all(want.verb) {
		if st.sameTarget(want) {
			return st
		}
	}
	return step{}
}

func (s step) exists() bool { return s.verb != "" }

func (s settings) paused(j *job) bool {
	if s.find("copy").exists() {
		return true
	}
	return s.find("pause-channel channel=%s", j.Channel).exists() || s.find("pause-tenant tenant=%s", j.Tenant).exists() ||
		s.find("pause-group tenant=%s group=%s", j.Tenant, j.Group).exists() || s.find("pause-group-all group=%s", j.Group).exists()
}

// policy returns the tenant's override, unless there is none or the default is essential. A category with neither is essential
// if its name in lower case is.
func (s settings) policy(j *job) step {
	fallback, override := s.find("policy category=%s", j.Category), s.find("policy category=%s tenant=%s", j.Category, j.Tenant)
	if override.exists() && !fallback.has("essential") {
		return override
	}
	if !fallback.exists() && s.essentialCategory(strings.ToLower(j.Category)) {
		return newStep("policy essential")
	}
	return fallback
}

func (s settings) essential(j *job) bool { return s.policy(j).has("essential") }

// quiet reports whether a time is in the job's quiet hours, or in its user's. The two never cover a whole day.
func (s settings) quiet(j *job, t time.Time) bool {
	t = inZone(t, cmp.Or(s.find("user %v", j.user()).text("zone"), j.TimeZone))
	p := s.policy(j)
	return within(s.usersQuietHours(j), t) || !p.has("essential") && p.coversChannel("quiet-on", j.channel()) && within(p.text("quiet"), t)
}

// inZone takes an empty name for UTC.
func inZone(t time.Time, name string) time.Time {
	zone, err := time.LoadLocation(name)
	if err != nil {
		panic(err)
	}
	return t.In(zone)
}

// within reports whether t is in a period such as 22:00-07:00, which may be empty.
func within(period string, t time.Time) bool {
	from, until, _ := strings.Cut(period, "-")
	clock := t.Format("15:04")
	if from <= until {
		return from <= clock && clock < until
	}
	return from <= clock || clock < until
}

// suppressed reports whether the job's address has an entry with one of the reasons, or with any if none is given.
func (s settings) suppressed(j *job, reasons ...string) bool {
	return s.suppressedAt(j.Tenant, j.person(), j.channel(), j.Category, reasons...)
}

func (s settings) suppressedAt(tenant, person, channel, category string, reasons ...string) bool {
	want := newStep("suppress tenant=%s to=%s channel=%s", tenant, person, channel)
	inCategory := newStep("%v category=%s", want, category)
	return slices.ContainsFunc(s.all("suppress"), func(st step) bool {
		return (st.sameTarget(want) || st.sameTarget(inCategory)) && (reasons == nil || slices.Contains(reasons, st.text("reason")))
	})
}

var optOuts = []string{"manual", "stop", refusedStop, "unsubscribe", "complaint"}

// optedOut reports whether an opt-out blocks the job.
func (s settings) optedOut(j *job) bool {
	s = s.certainFor(j)
	return s.suppressed(j, "manual", "stop") || !s.essential(j) && (s.suppressed(j, optOuts...) || s.userOptedOut(j))
}

// pairOptedOut reports whether an opt-out at the primary's address also blocks its fallback. For a login code, s must
// not have what it passes.
func (s settings) pairOptedOut(primary *job) bool {
	if s.loginCode(primary) && !s.essential(primary) {
		return s.suppressed(primary, "manual", "unsubscribe", "complaint")
	}
	return s.suppressed(primary, "manual") || !s.essential(primary) && s.suppressed(primary, optOuts...)
}

func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, v := range all {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}
