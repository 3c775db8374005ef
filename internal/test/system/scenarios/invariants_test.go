package scenarios

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

type violation struct{ invariant, detail string }

func (v violation) String() string { return v.invariant + ": " + v.detail }

// mayResolve reports whether maintenance can still correct the result.
func (v violation) mayResolve() bool {
	return slices.Contains([]string{"outcome", "usage", "deliverability"}, v.invariant)
}

type failFunc func(format string, values ...any)

var invariants = []struct {
	name  string
	check func(*ledger, failFunc)
}{
	{"outcome", everyRequestHasItsOutcome},
	{"duplicate", noCallAfterSuccess},
	{"pair", pairsTakeTurns},
	{"devices", fallbacksWaitForEveryDevice},
	{"park", parkedRequestsStop},
	{"pin", unknownCallsPinTheProvider},
	{"account", mailUsesItsTenantsAccount},
	{"withdrawal", noCallAfterWithdrawal},
	{"hold", noCallWhileForbidden},
	{"allowed", onlyAllowedRecipientsAreCalled},
	{"senders", callsCarryTheirTenantsSenders},
	{"opt-out", optOutsBlockFallbacks},
	{"refusal", refusedAddressesAreNotCalled},
	{"digest", digestsCarryTheirItems},
	{"one-digest", addressesDoNotSplitDigests},
	{"frequency", chosenDigestsWait},
	{"privacy", contentReachesOnlyItsRecipients},
	{"content", contentArrivesWhole},
	{"cc", ccReadersGetOnlyWhatTheyMay},
	{"contact", callsGoToCurrentContacts},
	{"zone", callsHaveTheirUsersZone},
	{"clock", timesAreInTheirZone},
	{"language", plainDigestsAreInTheirUsersLanguage},
	{"brand", brandsAreTheTenants},
	{"move", onlyUnsentJobsMove},
	{"preference", preferencesHold},
	{"read", readItemsAreNotSent},
	{"retraction", retractedNoticesAreNotSent},
	{"template", templatesAreRendered},
	{"usage", usageCountsSentJobs},
	{"deliverability", deliverabilityCountsReportedJobs},
	{"quota", quotasHold},
	{"budget", budgetsHold},
	{"limit", windowsHold},
	{"backlog", backlogsHold},
	{"ending", everyEndingHasACause},
	{"primary-first", heldPairsTryThePrimary},
	{"prompt", dueJobsAreCalled},
	{"failover", refusedJobsReturnToTheFirstProvider},
	{"outbox", eventsArriveInOrder},
	{"webhook", webhooksArrive},
	{"subscription", webhooksReachOnlySubscribers},
	{"webhook-timing", webhooksArePrompt},
}

func (l *ledger) check() (found []violation) {
	for _, invariant := range invariants {
		invariant.check(l, func(format string, values ...any) {
			found = append(found, violation{invariant.name, fmt.Sprintf(format, values...)})
		})
	}
	return found
}

func (l *ledger) lostClaim(j *job) bool { return slices.Contains(l.lostClaims, j.ID) }

// The latest event says sent exactly if a call was acknowledged or proven, and otherwise unknown exactly if one is in doubt.
func everyRequestHasItsOutcome(l *ledger, fail failFunc) {
	for _, r := range filter(l.requests, func(r *request) bool { return !r.isFurtherFallback() }) {
		want, jobs := []string{"failed", "cancelled"}, r.jobs
		if r.has("fallback") {
			jobs = slices.Concat(jobs, jobs[0].fallbacks)
		}
		switch {
		case slices.ContainsFunc(jobs, func(j *job) bool { return j.endedAt().IsZero() }):
			continue // everyEndingHasACause reports it
		case slices.ContainsFunc(jobs, func(j *job) bool { return j.sentWithout(r) }):
			want = l.outcomesOfOmitted(r, jobs[len(jobs)-1])
		case slices.ContainsFunc(jobs, (*job).sent):
			want = []string{"sent"}
		case slices.ContainsFunc(jobs, (*job).inDoubt):
			want = []string{"unknown"}
		case slices.ContainsFunc(jobs, l.lostClaim):
			want = append(want, "unknown")
		}
		if !slices.Contains(want, l.outcomes[r.key]) {
			fail("%s has the outcome %q, want one of %v", r.key, l.outcomes[r.key], want)
		}
	}
}

// sentWithout reports whether j is a digest whose acknowledged call omitted the request.
func (j *job) sentWithout(r *request) bool {
	return j.DigestSize > 0 && j.called(func(c *call) bool { return c.acknowledged() && !c.carries(r) })
}

// outcomesOfOmitted returns the outcomes that are right for an item that its digest left out. An earlier call of the digest may
// have included the item, and the queue does not record that. So a digest in doubt allows unknown, and a delivery report allows sent.
func (l *ledger) outcomesOfOmitted(r *request, digest *job) (want []string) {
	if !digest.inDoubt() || !digest.called(func(c *call) bool { return c.unknown() && c.carries(r) }) {
		want = append(want, "cancelled")
	}
	if digest.inDoubt() || l.lostClaim(digest) {
		want = append(want, "unknown")
	}
	if digest.reported((*report).proves) {
		want = append(want, "sent")
	}
	return want
}

// undeliveredBefore reports whether c is a fallback's call after a report that its primary bounced or was dropped.
func undeliveredBefore(c *call) bool {
	return c.job.primary != nil && c.job.primary.reported(func(r *report) bool { return r.undelivered() && r.begin.seq < c.start.seq })
}

// No call carries a request after its acknowledgement or proof, unless a bounce or drop started its fallback. Once the
// acknowledgement is recorded, that requires FallbackOnUndelivered.
func noCallAfterSuccess(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		optedIn := l.ever(func(s settings) bool { return s.policy(c.job).has("undelivered") })
		for _, e := range c.job.requests[0].calls() {
			if !e.acknowledged() || e.start.seq >= c.start.seq {
				continue
			}
			early := e.job.reported(func(r *report) bool { return r.begin.run <= e.start.run })
			if e.job == c.job || !undeliveredBefore(c) || !optedIn && !early {
				fail("%v follows %v", c, e)
			}
		}
		for _, j := range c.job.requests[0].jobs {
			if j.reported(func(r *report) bool { return r.proves() && r.end.binds(c) }) && (j == c.job || !undeliveredBefore(c)) {
				fail("%v follows a report that %v was sent", c, j)
			}
		}
	}
}

// A request's calls never overlap, and no primary is called after its fallback.
func pairsTakeTurns(l *ledger, fail failFunc) {
	for _, r := range l.requests {
		calls := r.calls()
		for i := 1; i < len(calls); i++ {
			if earlier, c := calls[i-1], calls[i]; c.start.seq < earlier.end.seq {
				fail("%v overlaps %v", c, earlier)
			} else if earlier.job.primary == c.job {
				fail("%v follows %v", c, earlier)
			}
		}
	}
}

// A fallback is not sent while or after another device takes the message, and cancels none of their jobs before its deadline.
func fallbacksWaitForEveryDevice(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		for _, p := range filter(c.job.primaries, func(p *job) bool { return p != c.job.primary && p.RedriveCount == 0 && p.reports == nil }) {
			for _, e := range filter(p.calls, func(e *call) bool { return e.acknowledged() || e.end.seq > c.start.seq }) {
				fail("%v was made as well as %v", c, e)
			}
			moved := slices.ContainsFunc(l.actions, func(a action) bool { return a.verb == "send-now" })
			deadline := p.ScheduledAt.Add(cmp.Or(c.job.requests[0].duration("after"), notifyq.Horizon))
			if p.Reason == notifyq.ReasonFallbackStarted && !moved && c.start.at.Before(deadline.Add(-time.Minute)) {
				fail("%v cancelled %v before the deadline", c, p)
			}
		}
	}
}

// redriven reports whether one of the request's jobs may have been redriven between two calls.
func (l *ledger) redriven(earlier, later *call) bool {
	return slices.ContainsFunc(later.job.requests[0].jobs, func(j *job) bool {
		return j.RedriveCount > 0 && j.LastRedrivenAt.After(earlier.start.at)
	}) && slices.ContainsFunc(l.actions, func(a action) bool {
		return (a.verb == "redrive" || a.verb == "redrive-all") && a.begin.run >= earlier.start.run && a.begin.seq < later.start.seq
	})
}

// Under AmbiguousPark, an ambiguous call is the request's last, unless it is redriven or reported undelivered.
func parkedRequestsStop(l *ledger, fail failFunc) {
	for _, r := range l.requests {
		calls := r.calls()
		for i := 1; i < len(calls); i++ {
			earlier, c := calls[i-1], calls[i]
			if c.job.has("park") && earlier.ambiguous() && !l.redriven(earlier, c) && !earlier.job.reported((*report).undelivered) {
				fail("%v follows %v", c, earlier)
			}
		}
	}
}

// After an unknown call, a job uses no other provider without AllowDuplicates or a report of a drop. A redrive frees it
// from a tenant's account, which may be gone.
func unknownCallsPinTheProvider(l *ledger, fail failFunc) {
	for _, j := range l.jobs {
		for i, earlier := range j.calls {
			for _, c := range j.calls[i+1:] {
				dropped := j.reported(func(r *report) bool { return !r.proves() && r.begin.seq < c.start.seq })
				freed := earlier.provider == ownAccount && l.redriven(earlier, c)
				if earlier.unknown() && c.provider != earlier.provider && !dropped && !freed && !l.setup.has("allow-duplicates") {
					fail("%v follows %v", c, earlier)
				}
			}
		}
	}
}

// runAt returns the index of the last run that started by t.
func (l *ledger) runAt(t time.Time) int {
	return len(filter(l.runs, func(r *run) bool { return !r.start.at.After(t) })) - 1
}

// withdraws reports whether w must stop the job. An item's withdrawal need not stop a digest that was built earlier,
// unless it is an erasure or covers the digest's whole group.
func (l *ledger) withdraws(w *withdrawal, j *job) bool {
	items := filter(j.requests, func(r *request) bool { return slices.Contains(w.jobs, r.id) })
	if !j.isDigest() || len(items) == 0 {
		return slices.Contains(w.jobs, j.ID)
	}
	inGroup := len(items) == len(j.requests) && (!j.isPart || j.Group != "")
	return w.erases() || w.has("group") && inGroup || w.end.bindsRun(l.runAt(j.ScheduledAt))
}

func (l *ledger) mayWithdraw(w *withdrawal, j *job) bool {
	return l.withdraws(&withdrawal{action: w.action, jobs: slices.Concat(w.jobs, w.perhaps), end: w.end}, j)
}

func noCallAfterWithdrawal(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		for _, w := range l.withdrawals {
			if l.withdraws(w, c.job) && w.end.binds(c) {
				fail("%v follows %q", c, w.step)
			}
		}
	}
}

// forbids returns why the job must not be sent or built into a digest between the start of a run and t, or "".
func (r *run) forbids(j *job, t time.Time) string {
	switch {
	case !j.ExpiresAt.IsZero() && j.ExpiresAt.Before(r.start.at) && j.hasOwnExpiry(): // a policy may have come later
		return "has expired"
	case r.always(func(s settings) bool { return s.stale(j, r.start.at) }):
		return "is past its policy's expiry"
	case r.always(func(s settings) bool { return s.paused(j) }):
		return "is paused"
	case r.always(func(s settings) bool { return s.quiet(j, r.start.at) && s.quiet(j, t) }):
		return "is in quiet hours"
	case r.always(func(s settings) bool { return s.optedOut(j) }):
		return "has an opt-out"
	}
	return ""
}

// No call starts after an opt-out or expiry, or during a pause or quiet hours.
func noCallWhileForbidden(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		if why := l.runs[c.start.run].forbids(c.job.at(c.person()), c.start.at); why != "" {
			fail("%v started although the job %s", c, why)
		}
	}
}

func callsCarryTheirTenantsSenders(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		stored := func(s settings) bool { return s.find("senders tenant=%s", c.Tenant).exists() }
		switch r := l.runs[c.start.run]; {
		case c.Senders == nil && r.always(stored):
			fail("%v lacks its tenant's senders", c)
		case c.Senders != nil && (!l.ever(stored) || !slices.Equal(c.Senders, []string{c.Tenant + ".example"})):
			fail("%v has the senders %v", c, c.Senders)
		}
	}
}

// An opt-out that blocks a primary also blocks its fallback, except for a STOP before a login code, and a STOP or complaint in an
// essential category. So does a refusal or report that may be an opt-out.
func optOutsBlockFallbacks(l *ledger, fail failFunc) {
	for _, c := range filter(l.calls, func(c *call) bool { return c.job.primary != nil }) {
		primary, r := c.job.primary, l.runs[c.start.run]
		if !l.somewhere(primary, func(p *job) bool { return !r.always(func(s settings) bool { return s.certainFor(p).pairOptedOut(p) }) }) {
			fail("%v started although the primary's address has opted out", c)
		}
		if r.sometimes(func(s settings) bool { return s.exempt(primary) }) {
			continue
		}
		if last := primary.lastCall(); last.answer.optOut && !last.lost && !l.redriven(last, c) {
			fail("%v follows %v", c, last)
		}
		if primary.reported(func(r *report) bool { return r.optOut && r.end.binds(c) }) {
			fail("%v follows a report that may be about an opt-out", c)
		}
	}
}

// Each item is in at most one digest, which goes to the item's destination and never changes between calls. A digest is built
// only when its items may be sent.
func digestsCarryTheirItems(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		whole, _ := decode(c.Payload)
		// A worker with templates combines plain mails, and one without sends the default summary.
		dependsOnWorker := l.setup.has("bare-worker") && c.job.isDigest() && c.Channel == notifyq.ChannelEmail &&
			!c.job.has("user") && !c.job.has("template")
		if withoutClock(c.Payload) != withoutClock(c.job.calls[0].Payload) && !dependsOnWorker && !slices.ContainsFunc(c.job.requests, l.everRetracted) {
			fail("%v has another payload than the first call", c)
		}
		if len(c.messages) != len(filter(c.job.requests, c.carries)) {
			fail("%v carries %v", c, c.messages)
		}
		if slices.ContainsFunc(c.messages, func(m message) bool { return m.endpoint() != whole.endpoint() }) {
			fail("%v takes an item to another browser", c)
		}
		for _, r := range c.job.requests {
			channel := r.text("channel")
			if c.job.primary != nil {
				channel = r.text("fallback")
			}
			if !c.carries(r) && !l.everRead(r) && !l.everRetracted(r) {
				fail("%v lacks %s", c, r.key)
			}
			if c.Channel != notifyq.Channel(channel) || !r.has("user") && c.Recipient != address(r.text("to"), channel) ||
				(user{c.Tenant, c.User}) != userOf(r.step) || r.has("digest") != c.job.isDigest() {
				fail("%v takes %s to another destination", c, r.key)
			}
		}
	}
	for _, digest := range filter(l.jobs, (*job).isDigest) {
		for _, r := range digest.requests {
			item := *r.jobs[0]
			item.TimeZone = digest.TimeZone
			if r.has("user") {
				item.to = "" // a user's opt-outs apply to the digest, which may move
			}
			if why := l.runs[l.runAt(digest.ScheduledAt)].forbids(&item, digest.ScheduledAt); why != "" && !l.zoneChanged(&item) {
				fail("%v was built although %s %s", digest, r.key, why)
			}
		}
	}
}
