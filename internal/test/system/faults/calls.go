//go:build linux

package main

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// accountForCalls checks each provider call against its job, and requires a cause for any call after the key was accepted.
func (s *system) accountForCalls(r *report, jobs map[uuid.UUID]entry, attempts attempts) {
	for id, calls := range s.gateway.calls {
		e, known := jobs[id]
		if !known {
			r.violate("calls", "the provider was called for unknown job %s", id)
			continue
		}

		if i, ok := wishOf(e.Key); ok && s.callers.at(i).content() != s.gateway.subjects[id].content {
			r.violate("content", "the provider was called for %s with a recipient, channel or payload that differs from request %s", id, e.Key)
		}

		acceptances := 0
		for i, c := range calls {
			if c.ending.accepts() {
				acceptances++
			}
			if int16(c.attempt) > e.Asked+1 {
				r.violate("attempts", "job %s has %d attempts, but the provider received attempt %d", id, e.Asked, c.attempt)
			}
			if c.time().Before(e.Scheduled) {
				r.violate("early", "job %s was due at %v but sent to the provider at %v", id, e.Scheduled, c.time())
			}
			if i > 0 {
				checkRefund(r, e, calls[i-1], c)
			}
			if i > 0 && calls[i-1].ending.taken() {
				s.explain(r, e, calls[i-1], c, attempts)
			}
		}

		r.count("calls", "total", len(calls))
		if acceptances > 1 {
			r.count("keys", "duplicates at a provider without idempotency keys", 1)
			if !s.gateway.subjects[id].ignored {
				r.violate("duplicated", "a provider that honours keys accepted %s %d times", id, acceptances)
			}
		}

		checkUnanswered(r, e, calls, attempts)
		s.checkEnd(r, e, calls, acceptances, attempts)
	}

	for id, e := range jobs {
		if e.Status == statusSent && len(s.gateway.calls[id]) == 0 {
			r.violate("lost", "job %s is marked sent, but the provider was never called", id)
		}
	}
}

// maxUnanswered is the default of WorkerConfig.MaxUnansweredCalls.
const maxUnanswered = 5

// checkUnanswered checks the bound on duplicates, and that it ended no job early. A redrive restarts the count.
func checkUnanswered(r *report, e entry, calls []call, attempts attempts) {
	if e.Asked < notifyq.DefaultMaxAttempts {
		return
	}

	lost := 0
	for _, c := range calls {
		if a, _ := attempts.of(e.ID, c); (c.ending == unheard || c.ending == unanswered) && (a.Class == "timeout" || a.Class == "ambiguous") {
			lost++
		}
	}

	if lost > maxUnanswered*int(e.Redrives+1) {
		r.violate("duplicated", "job %s had %d unanswered calls and %d redrives", e.ID, lost, e.Redrives)
	}

	refused := slices.ContainsFunc(calls, func(c call) bool { return c.ending == refusedOnce })
	if e.Reason == notifyq.ReasonAmbiguous && !e.Park && !e.Expires && !refused && e.Attempts < maxUnanswered {
		r.violate("lost", "job %s was dead-lettered as ambiguous after only %d attempts", e.ID, e.Attempts)
	}
}

// checkRefund checks that each call uses up an attempt. An attempt number may repeat only after an account error or a redrive.
func checkRefund(r *report, e entry, first, again call) {
	if first.attempt != again.attempt || e.Redrives > 0 {
		return
	}

	r.count("calls", "refunded", 1)
	if first.ending != blamedOnce {
		r.violate("attempts", "job %s made attempt %d at %v and again at %v without an account error",
			e.ID, first.attempt, first.time(), again.time())
	}
}

// taken reports whether the provider has accepted the notification, in this call or an earlier one, even if
// the worker does not know.
func (e ending) taken() bool { return e.accepts() || e == recognized }

// checkEnd compares a job's outcome with the provider's records.
func (s *system) checkEnd(r *report, e entry, calls []call, acceptances int, attempts attempts) {
	last := calls[len(calls)-1]
	switch {
	case e.Status == statusSent && acceptances == 0:
		r.violate("lost", "job %s is marked sent, but the provider never accepted it", e.ID)
	case e.Status == statusSent && !settledByReport(e, calls) && !endedBy(calls, e, accepted, recognized):
		r.violate("fence", "job %s is marked sent by attempt %d, which the provider did not accept", e.ID, e.Attempts)
	case e.Status == statusFailed && e.Reason == "refused" && endedBy(calls, e, blamedOnce):
		if !s.gateway.isPoisoned(e.ID) {
			r.violate("lost", "job %s failed on attempt %d because of a retryable account error", e.ID, e.Attempts)
		}
	case e.Status == statusFailed && e.Reason == "refused" && !endedBy(calls, e, refusedOnce):
		r.violate("lost", "job %s failed on attempt %d, which the provider did not reject", e.ID, e.Attempts)
	case e.Status != statusSent && (last.ending == accepted || last.ending == recognized) && s.unrecorded(e.ID, last, attempts) == "":
		r.violate("lost", "job %s was accepted from %s at %v and has status %d (%s)", e.ID, s.gateway.callers[last.who], last.time(), e.Status, e.Reason)
	}
}

// settledByReport reports whether a delivery report made a job SENT. One that arrives during the call leaves no reason.
func settledByReport(e entry, calls []call) bool {
	return e.DeliveryState != "" && (e.Reason == notifyq.ReasonReported || endedBy(calls, e, unheard, unanswered))
}

// endedBy reports whether the call for the job's final attempt, made before the outcome was recorded, had one of the endings. The
// result of another attempt must not count.
func endedBy(calls []call, e entry, endings ...ending) bool {
	for _, c := range slices.Backward(calls) {
		if int16(c.attempt) == e.Attempts && !c.time().After(*e.Finished) {
			return slices.Contains(endings, c.ending)
		}
	}
	return false
}

// explain finds the cause of a call that came after the key was accepted, and reports a violation if there is none.
func (s *system) explain(r *report, e entry, first, again call, attempts attempts) {
	reason := "the response was lost"
	if first.ending != unheard {
		reason = s.unrecorded(e.ID, first, attempts)
	}

	if reason == "" {
		record, _ := attempts.of(e.ID, first)
		r.violate("repeated", "%s was accepted from %s as attempt %d at %v and resent by %s as attempt %d at %v: recorded as %q at %v",
			e.ID, s.gateway.callers[first.who], first.attempt, first.time(), s.gateway.callers[again.who], again.attempt, again.time(),
			record.Class, record.Ended)
		return
	}

	r.count("calls", "repeated because: "+reason, 1)
	if e.Park && e.Redrives == 0 {
		r.violate("parked", "job %s was resent despite the park policy: %s", e.ID, reason)
	}
}

// unrecorded returns why a response that was sent to the worker was not recorded, or "" if nothing explains it. Either the worker
// could not write before its lease expired, which recovery records, or the response came too late, which the worker records.
func (s *system) unrecorded(id uuid.UUID, c call, attempts attempts) (reason string) {
	who := s.gateway.callers[c.who]
	record, known := attempts.of(id, c)
	switch {
	case known && record.Class == "lease_expired":
		return s.history.barred(who, c.time(), record.Ended)
	case known && !strings.Contains("timeout ambiguous", record.Class):
		return ""
	default: // includes a worker that was frozen before the call for longer than its lease
		if by := s.history.during(c.time().Add(-time.Second), c.time().Add(providerTimeout), who, machine); len(by) > 0 {
			return "the response arrived too late: " + string(by[0])
		}
		return ""
	}
}
