package scenarios

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

// causes tells for each reason whether the ledger explains it. A job that ends without a cause is a lost message.
var causes = map[string]func(*ledger, *job) bool{
	"":                     func(_ *ledger, j *job) bool { return j.Status == notifyq.StatusSent && j.sent() },
	notifyq.ReasonReported: func(_ *ledger, j *job) bool { return j.reported((*report).proves) },
	notifyq.ReasonDigested: func(_ *ledger, j *job) bool { return len(j.requests[0].jobs) == 2 },
	notifyq.ReasonExpired: func(l *ledger, j *job) bool {
		return !j.ExpiresAt.IsZero() && !j.ExpiresAt.After(j.endedAt().Add(time.Second)) && l.explainsExpiry(j)
	},
	notifyq.ReasonRefused:   (*ledger).refused,
	notifyq.ReasonExhausted: (*ledger).exhausted,
	notifyq.ReasonAmbiguous: (*ledger).ambiguous,
	notifyq.ReasonLeaseExpired: func(l *ledger, j *job) bool {
		return j.has("attempts") && (j.lastCall().lost || l.lostClaim(j))
	},
	notifyq.ReasonNotAllowed:      (*ledger).notAllowed,
	notifyq.ReasonSuppressed:      (*ledger).suppressed,
	notifyq.ReasonCategoryLimit:   (*ledger).overDropLimit,
	notifyq.ReasonFallbackStarted: (*ledger).fallbackStarted,
	notifyq.ReasonFallbackUnused:  (*ledger).fallbackUnused,
	notifyq.ReasonErased:          (*ledger).withdrawn,
	notifyq.ReasonReplaced:        (*ledger).withdrawn,
	notifyq.ReasonGroupCancelled:  (*ledger).withdrawn,
	notifyq.ReasonCancelRequested: (*ledger).withdrawn,
	op.Reason:                     (*ledger).withdrawn,
	notifyq.ReasonUnreachable:     (*ledger).unreachable,
	notifyq.ReasonRetracted:       (*ledger).allRetracted,
	"read":                        (*ledger).allRead,
	"skipped":                     func(_ *ledger, j *job) bool { return j.requests[0].text("prepare") == "skip" },
}

// Once every hold is lifted and the providers are healthy, every job ends, and the ledger explains how.
func everyEndingHasACause(l *ledger, fail failFunc) {
	for _, j := range l.jobs {
		switch cause := causes[j.Reason]; {
		case j.endedAt().IsZero():
			fail("%v is still %s", j, j.Status)
		case cause == nil || !l.somewhere(j, func(j *job) bool { return cause(l, j) }):
			fail("nothing explains why %v is %s with the reason %q and the code %q", j, j.Status, j.Reason, j.ErrorCode)
		case j.sent() && j.Status != notifyq.StatusSent && j.Status != notifyq.StatusCancelled:
			fail("%v was sent, but is %s", j, j.Status)
		}
	}
}

func (l *ledger) withdrawn(j *job) bool {
	return slices.ContainsFunc(l.withdrawals, func(w *withdrawal) bool { return l.mayWithdraw(w, j) })
}

// refused also accepts repeated account errors, which are blamed on a job while others succeed.
func (*ledger) refused(j *job) bool {
	return j.lastCall().answer.permanent || len(filter(j.calls, func(c *call) bool { return c.answered("misconfigured") })) >= 6
}

func (l *ledger) ambiguous(j *job) bool {
	inDoubt := j.called((*call).unknown) || l.lostClaim(j)
	unanswered := filter(j.calls, func(c *call) bool { return c.answered("timeout") })
	return inDoubt && (j.has("park") || l.refused(j) || len(unanswered) >= 5 || l.exhausted(j) || l.lostAccount(j))
}

// A job is exhausted only after MaxAttempts, or after GiveUpAfter excluding holds.
func (l *ledger) exhausted(j *job) bool {
	if len(j.calls) == 0 || l.lostClaim(j) {
		return l.lostClaim(j)
	}
	if j.MaxAttempts < notifyq.DefaultMaxAttempts {
		return len(j.calls) >= j.MaxAttempts
	}
	tried := j.endedAt().Sub(l.runs[j.calls[0].start.run].start.at)
	for i := 1; i < len(j.calls); i++ {
		if earlier := j.calls[i-1]; !earlier.answered("timeout") { // unanswered calls are spread over the whole period
			tried -= l.heldFor(j, l.retryDue(earlier), l.runs[j.calls[i].start.run].start.at)
		}
	}
	return tried >= giveUpAfter-5*time.Minute // heldFor rounds each hold up to a minute
}

// retryDue returns the latest time at which the retry after c is due.
func (l *ledger) retryDue(c *call) time.Time {
	wait := min(baseDelay<<min(slices.Index(c.job.calls, c), 10), maxDelay)
	if c.lost {
		wait += maxDelay // the lease ends first
	} else if c.answered("throttled") && !l.mayFailOver(c) {
		wait = throttledFor
	}
	return l.runs[c.start.run].end.at.Add(wait)
}

// mayFailOver reports whether the call after c may go to a provider that has not asked the job to wait.
func (l *ledger) mayFailOver(c *call) bool {
	return c.Channel == notifyq.ChannelEmail && c.provider != ownAccount && !c.job.called((*call).unknown) && !l.lostClaim(c.job) &&
		!c.job.called(func(other *call) bool { return other.provider != c.provider && other.answered("throttled") })
}

// heldFor returns for how long a job was certainly held between two times. Quiet hours count once a worker has seen them.
func (l *ledger) heldFor(j *job, from, until time.Time) (held time.Duration) {
	seen := false
	for t := from; t.Before(until); t = t.Add(time.Minute) {
		var current settings
		for _, h := range filter(l.history, func(h settingsAt) bool { return !h.since.at.After(t) }) {
			current = h.settings
		}
		r := l.runs[l.runAt(t)]
		seen = current.quiet(j, t) && (seen || r.complete && r.start.at.After(from) && t.Sub(r.start.at) <= time.Minute &&
			r.always(func(s settings) bool { return !s.paused(j) && s.quiet(j, r.start.at) }))
		if seen || current.paused(j) {
			held += time.Minute
		}
	}
	return held
}

// overDropLimit reports whether enough other jobs were started for a limit to drop this one.
func (l *ledger) overDropLimit(j *job) bool {
	others := filter(l.jobs, func(o *job) bool {
		return o.ID != j.ID && o.Tenant == j.Tenant && o.Category == j.Category && o.Channel == j.Channel &&
			l.somewhere(o, func(o *job) bool { return o.person() == j.person() }) && (len(o.calls) > 0 || l.lostClaim(o))
	})
	return l.ever(func(s settings) bool {
		p := s.policy(j)
		return p.has("drop") && !p.has("essential") && p.coversChannel("limit-on", j.channel()) && len(others) >= p.number("max")
	})
}

// A primary is cancelled only when its fallback's call starts, barring crashes.
func (l *ledger) fallbackStarted(j *job) bool {
	return slices.ContainsFunc(j.fallbacks, func(f *job) bool {
		return l.lostClaim(f) || f.called(func(c *call) bool { return c.start.run == l.runAt(j.endedAt()) })
	})
}

func (l *ledger) fallbackUnused(j *job) bool {
	return slices.ContainsFunc(j.primaries, func(p *job) bool { return l.stopsFallback(p, j) || len(j.primaries) > 1 && l.withdrawn(p) })
}

func (l *ledger) stopsFallback(p, j *job) bool {
	// The report came while the fallback was certainly waiting.
	needed := p.reported(func(r *report) bool {
		return r.undelivered() && r.begin.at.Before(j.endedAt()) && (r.about.unknown() && !p.called((*call).acknowledged) || l.withinUndelivered(r))
	})
	refusal := p.called(func(c *call) bool { return c.answer.optOut }) || p.reported(func(r *report) bool { return r.optOut })
	optedOut := l.somewhere(p, func(p *job) bool {
		return l.ever(func(s settings) bool {
			s = s.possibleFor(p)
			refused := refusal && !s.loginCode(p)
			return s.pairOptedOut(p) || !s.essential(p) && (refused || s.suppressed(p, "maybe-opt-out") || s.userMayHaveOptedOut(p))
		})
	})
	run := l.runAt(j.endedAt()) // a cancellation can precede the first
	turnedOff := p.has("user") && run >= 0 && l.runs[run].sometimes(func(s settings) bool {
		return s.possibleFor(p).mayForbidChannel(p.user(), p.Category, p.channel())
	})
	parked := p.has("park") && (p.called((*call).ambiguous) || l.lostClaim(p) || p.Reason == notifyq.ReasonAmbiguous)
	return p.sent() && !needed && !l.endedEarly(p, j) || parked && !needed || optedOut || l.withdrawn(j) ||
		p.Reason == notifyq.ReasonCategoryLimit || p.Reason == "skipped" || p.Reason == "read" || cancelsPair(p) || turnedOff
}

// undeliveredWait returns the FallbackOnUndelivered that certainly applied to a call, or zero.
func (l *ledger) undeliveredWait(c *call) time.Duration {
	wait := l.runs[c.start.run].settings[0].policy(c.job).duration("undelivered")
	for _, h := range filter(l.history, func(h settingsAt) bool { return h.since.seq > l.runs[c.start.run].start.seq }) {
		wait = min(wait, h.policy(c.job).duration("undelivered"))
	}
	return wait
}

func (l *ledger) withinUndelivered(r *report) bool {
	return r.about.acknowledged() && r.end.at.Before(r.about.start.at.Add(l.undeliveredWait(r.about)))
}

// endedEarly reports whether a fallback was cancelled while it should have waited for a report.
func (l *ledger) endedEarly(p, j *job) bool {
	c := p.lastCall()
	return c.acknowledged() && j.endedAt().Before(c.start.at.Add(l.undeliveredWait(c))) &&
		!p.reported(func(r *report) bool { return r.begin.at.Before(j.endedAt()) }) &&
		(j.ExpiresAt.IsZero() || j.endedAt().Before(j.ExpiresAt))
}

// mayBeLimited reports whether anything other than a pause or quiet hours can have delayed the job.
func (l *ledger) mayBeLimited(j *job) bool {
	movedTwice := len(l.changes(j.requests[0], j.channel())) > 2 // a second move soon after the first waits
	return l.setup.has("breaker") || j.has("prepare") || l.lostClaim(j) || movedTwice || l.zoneChanged(j) || l.ever(func(s settings) bool {
		return len(s.all("limit")) > 0 || s.policy(j).has("max") || s.quota(j.Tenant, j.Channel).exists() || s.budget(j.Channel).exists() ||
			s.failsLookup(j.Tenant)
	})
}

// free reports whether no pause or quiet hours can have held the job in a run. Jobs leave quiet hours within a minute.
func (r *run) free(j *job) bool {
	return !r.sometimes(func(s settings) bool {
		return s.paused(j) || s.quiet(j, r.start.at.Add(-time.Minute)) || s.quiet(j, r.end.at.Add(time.Minute))
	})
}

// A pair that was held as a whole past its deadline, and before its first call, tries its primary first.
func heldPairsTryThePrimary(l *ledger, fail failFunc) {
	for _, j := range filter(l.jobs, func(j *job) bool { return j.fallback != nil && j.has("after") && len(j.fallback.calls) > 0 }) {
		c, after := j.fallback.calls[0], j.requests[0].duration("after")
		r, deadline := l.runs[c.start.run], j.ScheduledAt.Add(after)
		heldUntilNow := !slices.ContainsFunc(l.runs[:c.start.run], func(earlier *run) bool {
			return earlier.end.at.After(deadline) && earlier.forbids(j.fallback, earlier.end.at) == ""
		})
		moved := slices.ContainsFunc(l.actions, func(a action) bool { return a.verb == "send-now" && a.text("key") == j.requests[0].text("key") })
		if len(j.calls) == 0 && j.Reason == notifyq.ReasonFallbackStarted && heldUntilNow && r.start.at.Sub(deadline) > 5*time.Second &&
			c.start.at.Sub(r.start.at) < after/2 && r.free(j) && !moved && !l.mayBeLimited(j) && j.fallback.ExpiresAt.IsZero() {
			fail("%v came before any call for the primary", c)
		}
	}
}

// While no hold applies, a job is called in every complete run in which it is due.
func dueJobsAreCalled(l *ledger, fail failFunc) {
	for _, j := range l.jobs {
		mayHaveFailed := j.RedriveCount > 0 || j.Reason == notifyq.ReasonReported // and so was not waiting all the time
		if l.mayBeLimited(j) || j.primary != nil || mayHaveFailed || j.called(func(c *call) bool { return c.lost }) {
			continue
		}
		due := j.ScheduledAt.Add(j.Digest.Window)
		for i, r := range l.runs {
			calls := filter(j.calls, func(c *call) bool { return c.start.run == i })
			switch {
			case len(calls) > 0 && calls[len(calls)-1].answered("timeout"): // unanswered calls are spread over the whole period
				due = r.end.at.Add(giveUpAfter)
			case len(calls) > 0:
				due = l.retryDue(calls[len(calls)-1])
				if j.called(func(c *call) bool { return c.answered("misconfigured") }) {
					due = due.Add(maxDelay)
				}
			case r.complete && r.free(j) && !l.digestMayWait(r, j) && r.start.at.Sub(due) > time.Minute && j.endedAt().After(r.end.at):
				fail("%v was due at %s, but run %d did not call it", j, due.Format(timeLayout), i+1)
			}
		}
	}
}

// digestMayWait reports whether the job is an item that may be in quiet hours in the time zone of another item.
func (l *ledger) digestMayWait(r *run, j *job) bool {
	return j.Digest.Window > 0 && slices.ContainsFunc(l.jobs, func(other *job) bool {
		moved := *j
		moved.TimeZone = other.TimeZone
		return other.Digest.Window > 0 && other.person() == j.person() && !r.free(&moved)
	})
}

// A job that both providers have refused starts again at the first one, also after a redrive.
func refusedJobsReturnToTheFirstProvider(l *ledger, fail failFunc) {
	for _, j := range l.jobs {
		for i := 1; i < len(j.calls) && !l.setup.has("breaker") && !j.called((*call).unknown) && !l.lostClaim(j); i++ {
			earlier, c := j.calls[i-1], j.calls[i]
			healthy := !slices.ContainsFunc(l.calls, func(e *call) bool {
				return e.provider == "mail1" && e.start.run == c.start.run && e.answer.effect != sent
			})
			waits := j.called(func(e *call) bool { return e.provider == "mail1" && e.answered("throttled") })
			if earlier.provider == "mail2" && earlier.answered("unavailable", "misconfigured") && c.provider == "mail2" && healthy && !waits {
				fail("%v follows %v", c, earlier)
			}
		}
	}
}
