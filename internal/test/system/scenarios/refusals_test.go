package scenarios

import (
	"slices"

	"github.com/notifyq/notifyq"
)

// The ledger has reasons of its own for the entries that providers' refusals add.
const (
	refusedBounce = "refused-bounce"
	refusedStop   = "refused-stop"
)

func (l *ledger) suppressesRefusals() bool { return !l.setup.has("no-auto-suppress") }

// refusedAsDead reports whether c has suppressed the address or the Web Push endpoint that j was sent to or stopped at.
func (l *ledger) refusedAsDead(c *call, j *job) bool {
	return l.suppressesRefusals() && c.answer.suppresses == refusedBounce && !c.lost &&
		c.Tenant == j.Tenant && c.Channel == j.Channel && c.person() == j.person()
}

// mayRemoveRefusal reports whether the action may delete a refusal's entry.
func (a action) mayRemoveRefusal() bool {
	return slices.Contains([]string{"redrive", "redrive-all", "unsuppress", "device", "hook", "copy"}, a.verb)
}

// mayForgetRefusal reports whether the action may also keep a later refusal from adding one.
func (a action) mayForgetRefusal() bool {
	return slices.Contains([]string{"erase", "erase-user", "erase-cc", "purge"}, a.verb)
}

// mayDisprove reports whether c may have shown that the address of a refusal works.
func (c *call) mayDisprove(refusal *call) bool {
	sameAddress := c.Tenant == refusal.Tenant && c.Channel == refusal.Channel && c.person() == refusal.person()
	return c.acknowledged() && sameAddress && c.provider == refusal.provider && c.start.seq > refusal.start.seq
}

// An address that a provider has refused as dead gets only essential messages and login codes, until the provider accepts one
// of them or an operator acts.
func refusedAddressesAreNotCalled(l *ledger, fail failFunc) {
	for _, c := range l.calls {
		if c.messages[0].endpoint() != "" || l.runs[c.start.run].sometimes(func(s settings) bool { return s.exempt(c.job) }) {
			continue
		}

		for _, refusal := range l.calls {
			stored := refusal.start.run < c.start.run && l.runs[refusal.start.run].complete && refusal.messages[0].endpoint() == ""
			if !stored || !l.refusedAsDead(refusal, c.job.at(c.person())) {
				continue
			}

			removed := slices.ContainsFunc(l.actions, func(a action) bool {
				return a.begin.seq < c.start.seq && (a.mayForgetRefusal() || a.mayRemoveRefusal() && a.begin.seq > refusal.start.seq)
			})
			disproved := slices.ContainsFunc(l.calls, func(e *call) bool { return e.end.seq < c.start.seq && e.mayDisprove(refusal) })
			if !removed && !disproved {
				fail("%v follows %v", c, refusal)
			}
		}
	}
}

// failedByRefusal reports whether the job's address was refused after its last redrive, which has removed any earlier entry.
func (l *ledger) failedByRefusal(j *job) bool {
	return l.ever(func(s settings) bool { return !s.exempt(j) }) && slices.ContainsFunc(l.calls, func(c *call) bool {
		return l.refusedAsDead(c, j) && !l.runs[c.start.run].end.at.Before(j.LastRedrivenAt) && !l.disprovedBefore(c, j)
	})
}

// disprovedBefore reports whether a success has certainly removed the entry of a refusal before j ended. The refusal, the
// success and the end must be in separate runs. Another refusal may have left the entry with another provider.
func (l *ledger) disprovedBefore(refusal *call, j *job) bool {
	sharesEntry := func(c *call) bool { return l.refusedAsDead(c, j) && c.provider != refusal.provider }
	if j.has("browser") || slices.ContainsFunc(l.calls, sharesEntry) {
		return false
	}

	return slices.ContainsFunc(l.calls, func(c *call) bool {
		between := refusal.start.run < c.start.run && c.start.run < l.runAt(j.endedAt())
		return between && l.runs[c.start.run].complete && c.mayDisprove(refusal)
	})
}

// suppressed requires a job that only a refusal's bounce stops to fail, and any other to be cancelled.
func (l *ledger) suppressed(j *job) bool {
	if j.Status == notifyq.StatusFailed {
		return l.failedByRefusal(j)
	}

	endpointRefused := j.has("browser") && l.suppressesRefusals() && slices.ContainsFunc(l.calls, func(c *call) bool {
		return c.answer.optOut && c.Tenant == j.Tenant && c.job.person() == j.person() && c.job.has("browser")
	})
	return l.ever(func(all settings) bool {
		s := all.possibleFor(j)
		if s.essential(j) {
			return s.suppressed(j, "manual", "stop", "complaint")
		}
		return s.suppressed(j, optOuts...) || s.suppressed(j, "bounce", "invalid", "maybe-opt-out") || s.userMayHaveOptedOut(j) ||
			endpointRefused && !s.loginCode(j)
	})
}
