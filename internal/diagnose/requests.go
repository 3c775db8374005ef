package diagnose

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A cause's code describes the job. Its text and advice also cover the other job of the request, so that nobody sends a
// notification again that a fallback, a primary or a digest has sent or still may send.

// loadRequest reads the job's fallback, primary or digest.
func (r Reader) loadRequest(ctx context.Context, state *jobState) error {
	id := state.relatedID()
	if id == uuid.Nil {
		return nil
	}

	requests, err := r.Store.Requests(ctx, r.Pool, []uuid.UUID{state.Job.ID})
	if err != nil {
		return err
	}

	jobs, err := r.Store.Jobs(ctx, r.Pool, r.Tenant, id)
	if err != nil {
		return err
	}

	if len(jobs) > 0 {
		state.request = requests[state.Job.ID]
		state.related = &jobs[0]
	}
	return nil
}

func (s *jobState) relatedID() uuid.UUID { return cmp.Or(s.Job.Options().Partner(), s.Job.DigestID) }

// relatedDecided reports whether the related job gave the request this outcome.
func (s *jobState) relatedDecided(outcome string) bool {
	return s.related != nil && s.request.Outcome == outcome && s.request.DecidedBy == s.related.ID
}

// relatedMayBeSent reports whether the related job is in flight, or can become due before it expires. A job that was deferred
// for its group has no meaningful due time.
func (s *jobState) relatedMayBeSent() bool {
	related := s.related
	if related == nil {
		return false
	}
	if related.Status != notifyqtype.StatusPending {
		return related.Status == notifyqtype.StatusProcessing
	}

	dueInTime := waitsWithoutEnd(related) || !expiresBy(related, related.NextAttemptAt)
	return dueInTime && !expiresBy(related, s.Now)
}

func expiresBy(j *store.Job, t time.Time) bool {
	return !j.ExpiresAt.IsZero() && !j.ExpiresAt.After(t)
}

func isUndelivered(j *store.Job) bool {
	return j.DeliveryState == notifyqtype.DeliveryBounced || j.DeliveryState == notifyqtype.DeliveryDropped
}

// isParked reports whether the job was dead-lettered because it may have been sent.
func isParked(j *store.Job) bool {
	return j.Status == notifyqtype.StatusDeadLettered && j.Reason == notifyqtype.ReasonAmbiguous
}

// relatedProgress completes a sentence whose subject is the related job.
func (s *jobState) relatedProgress() string {
	related := s.related
	switch {
	case s.relatedDecided(store.RequestSent) && isUndelivered(related):
		return "was sent but not delivered"
	case s.relatedDecided(store.RequestSent):
		return "was sent"
	case related.Status == notifyqtype.StatusProcessing, related.Status == notifyqtype.StatusPending && !expiresBy(related, s.Now):
		return "has not been sent yet"
	case s.relatedDecided(store.RequestUnknown), isParked(related) && !isUndelivered(related):
		return "may have been sent"
	case related.Status == notifyqtype.StatusCancelled, related.Withdrawn != "":
		return "was cancelled"
	case related.Status == notifyqtype.StatusPending, related.Reason == notifyqtype.ReasonExpired:
		return "has expired"
	}

	return "has failed"
}

func (s *jobState) checkRelatedAdvice() Advice {
	what := "digest"
	switch {
	case s.Job.FallbackID != uuid.Nil:
		what = "fallback"
	case s.Job.FallbackFor != uuid.Nil:
		what = "primary job"
	}
	return Advice{
		Do:      "Check the " + what + "'s status.",
		Command: commandLine(s.relatedID().String(), "explain"),
	}
}

// sendAgainAdvice is the advice for a job that has expired, will expire or cannot be redriven.
func (s *jobState) sendAgainAdvice() Advice {
	switch {
	case s.relatedMayBeSent():
		return s.checkRelatedAdvice()
	case s.inDoubt():
		return searchBeforeSending("the job ID")
	case s.relatedDecided(store.RequestUnknown):
		return searchBeforeSending("job " + s.related.ID.String())
	}
	return scheduleAgain
}

func searchBeforeSending(job string) Advice {
	return Advice{Do: "Search the provider's logs for " + job +
		". If the job was not accepted and is still needed, schedule a new notification."}
}

// inDoubt reports whether an attempt may have sent the job. A digest item or a fallback that has not started cannot have
// reached a provider, even if its lease expired.
func (s *jobState) inDoubt() bool {
	return s.InDoubt && s.Job.Digest.Window == 0 && (s.Job.FallbackFor == uuid.Nil || s.Job.FallbackStarted)
}

// withRequest completes the cause of a job that has finished or expired.
func (s *jobState) withRequest(cause jobCause) jobCause {
	job := &s.Job
	switch {
	case job.Status == notifyqtype.StatusSent:
		cause.Text += s.sentJobFallbackText()
		return cause
	case job.FallbackID != uuid.Nil, job.Options().Superseded():
		cause = s.withFallback(cause)
	case job.FallbackFor != uuid.Nil:
		cause = s.withPrimary(cause)
	}

	switch {
	case s.Proven:
		cause.advise(Advice{})
		return cause.withFirstSentence("A delivery report shows that an attempt sent the notification.")
	case job.Withdrawn != "" && job.Status != notifyqtype.StatusCancelled:
		cause.advise(Advice{})
		return cause.withFirstSentence("The job cannot be redriven, because " + whyWithdrawn(job.Withdrawn) + " after it failed.")
	case s.inDoubt() && !isParked(job):
		return cause.withFirstSentence("An attempt may have sent the notification.")
	}

	return cause
}

// whyWithdrawn says why a job was withdrawn. It never quotes the reason, which may be an operator's text.
func whyWithdrawn(reason string) string {
	switch reason {
	case notifyqtype.ReasonErased:
		return "its recipient's data was erased"
	case notifyqtype.ReasonReplaced:
		return "it was replaced"
	case notifyqtype.ReasonRetracted:
		return "its notice was retracted"
	case notifyqtype.ReasonGroupCancelled:
		return "its group was cancelled"
	}

	return "it was cancelled"
}

func (s *jobState) fallbackPhrase() string {
	return "fallback, job " + cmp.Or(s.Job.FallbackID, s.Job.SharedFallback).String() + ","
}

// sentJobFallbackText describes the fallback of a sent job, unless it ended unused.
func (s *jobState) sentJobFallbackText() string {
	fallback := s.related
	if fallback == nil || s.Job.FallbackID == uuid.Nil {
		return ""
	}

	switch {
	case s.Job.FallbackStarted, isUndelivered(&s.Job) && s.relatedMayBeSent():
		return " Its " + s.fallbackPhrase() + " " + s.relatedProgress() + "."
	case fallback.WaitsFor == store.WaitsForFallback && fallback.NextAttemptAt.After(s.Now) && s.Job.DeliveryState == "":
		return " Its " + s.fallbackPhrase() + " is sent only if this message is reported undelivered by " +
			formatTime(reportDeadline(fallback)) + "."
	}
	return ""
}

// reportDeadline returns when a fallback stops waiting for a report.
func reportDeadline(fallback *store.Job) time.Time {
	return earliest(fallback.NextAttemptAt, fallback.ExpiresAt)
}

// withFallback describes the fallback of a primary that ended without being sent.
func (s *jobState) withFallback(cause jobCause) jobCause {
	job := &s.Job
	fallback := s.related
	subject := "The job's " + s.fallbackPhrase() + " "
	switch {
	case fallback == nil && job.FallbackStarted: // retention has deleted it, or it is paired with another device's job
		cause.advise(Advice{})
		return cause.withFirstSentence(subject + "took its place.")
	case fallback == nil:
		return cause
	case job.FallbackStarted:
		cause.advise(s.checkRelatedAdvice())
		return cause.withFirstSentence(subject + "took its place and " + s.relatedProgress() + ".")
	case s.relatedMayBeSent() && (!isParked(job) || isUndelivered(job)):
		cause.advise(s.checkRelatedAdvice())
		return cause.withFirstSentence(subject + "has not been sent yet.")
	case fallback.Reason == notifyqtype.ReasonFallbackUnused && job.SharedFallback != uuid.Nil:
		return cause.withFirstSentence(subject + "was not used." + sharedFallbackNote)
	case fallback.Reason == notifyqtype.ReasonFallbackUnused && refusedForOptOut(job):
		cause.advise(Advice{Do: "Send the notification again only if the recipient asks for it."})
		return cause.withFirstSentence(subject + "was not sent, because the recipient may have opted out.")
	}

	return cause
}

const sharedFallbackNote = " A message that is sent, cancelled or opted out of on any of the user's devices stops the fallback."

// refusedForOptOut reports whether a primary failed because of an opt-out. Its fallback must have ended unused: after a plain
// failure, only an opt-out does that.
func refusedForOptOut(primary *store.Job) bool {
	failed := primary.Status == notifyqtype.StatusFailed || primary.Status == notifyqtype.StatusDeadLettered
	return failed && !isParked(primary) && primary.Withdrawn == "" && primary.RedriveCount == 0
}

func (s *jobState) fallbackForText() string {
	return "The job is the fallback for job " + s.Job.FallbackFor.String()
}

// withPrimary describes the primary of a fallback that ended without being sent.
func (s *jobState) withPrimary(cause jobCause) jobCause {
	job := &s.Job
	primary := s.related
	if primary == nil {
		return cause.withFirstSentence(s.fallbackForText() + ".")
	}

	progress := s.relatedProgress()
	unused := job.Reason == notifyqtype.ReasonFallbackUnused
	switch {
	case s.relatedDecided(store.RequestSent) && !isUndelivered(primary):
		cause.advise(Advice{})
	case job.FallbackStarted:
		// The fallback stands for the request and keeps its own advice. The primary matters only if it may have been sent.
		if !s.relatedDecided(store.RequestUnknown) {
			return cause.withFirstSentence(s.fallbackForText() + ".")
		}
	case unused && primary.SharedFallback != uuid.Nil:
		cause.advise(Advice{})
		return cause.withFirstSentence(s.fallbackForText() + ", which " + progress + "." + sharedFallbackNote)
	case unused && (refusedForOptOut(primary) || primary.Reason == notifyqtype.ReasonSuppressed):
		progress = "was not sent because its recipient may have opted out"
		cause.advise(s.checkRelatedAdvice())
	case unused && primary.Reason == notifyqtype.ReasonUnreachable && primary.ErrorCode != "":
		progress = "was cancelled because " + whyUnreachable(primary.ErrorCode)
		cause.advise(Advice{})
	case unused, job.Reason == notifyqtype.ReasonExpired, job.Status == notifyqtype.StatusPending:
		cause.advise(s.checkRelatedAdvice())
	}

	return cause.withFirstSentence(s.fallbackForText() + ", which " + progress + ".")
}

// waitsForPrimary reports whether the job is a fallback that is not needed, or not yet. Its channel's state is then irrelevant.
func (s *jobState) waitsForPrimary() bool {
	if s.Job.WaitsFor != store.WaitsForFallback {
		return false
	}
	return !s.isDue() || s.primaryAccepted() || s.primaryIs(notifyqtype.StatusProcessing)
}

func (s *jobState) primaryIs(status notifyqtype.Status) bool {
	return s.related != nil && s.related.Status == status
}

// primaryAccepted reports whether only a report of a failed delivery can start the fallback.
func (s *jobState) primaryAccepted() bool {
	primary := s.related
	return primary != nil && (s.relatedDecided(store.RequestSent) || isParked(primary)) && !isUndelivered(primary)
}

func describeFallback(state *jobState) notifyqtype.Cause {
	job := &state.Job
	primary := state.related
	text := state.fallbackForText()

	// Only a worker that has seen the deadline changes a fallback that still waits.
	postponed := state.primaryIs(notifyqtype.StatusPending) && job.UpdatedAt.After(job.CreatedAt)
	switch {
	case state.primaryAccepted() && state.isDue():
		return notifyqtype.Cause{Text: text + ", which " + state.relatedProgress() + ". It is not needed, and a worker will cancel it."}
	case state.primaryAccepted():
		until := reportDeadline(job)
		text += ", which " + state.relatedProgress() + ". It is sent only if that message is reported undelivered by "
		return notifyqtype.Cause{Text: text + formatTime(until) + ".", Until: until}
	case primary != nil && primary.SharedFallback != uuid.Nil && primary.Status.Terminal():
		return state.untilNextAttempt(text + ", which " + state.relatedProgress() +
			". It waits for the jobs of the user's other devices, and is checked again at")
	case state.primaryIs(notifyqtype.StatusProcessing) && (state.isDue() || job.UpdatedAt.After(job.CreatedAt)):
		return notifyqtype.Cause{Text: text + ", whose attempt is in progress. It is sent if that attempt fails."}
	case state.isDue():
		return notifyqtype.Cause{Text: text + ", which has missed its deadline. That job stays pending until the fallback starts."}
	case postponed && waitCode(primary.WaitsFor) == notifyqtype.CauseCategoryLimit:
		return state.untilNextAttempt(text + ", which waits for a limit of the " + job.Category + " category. " +
			"The fallback waits with it until")
	case job.NextAttemptAt.Sub(job.UpdatedAt) >= notifyqtype.Horizon, expiresBy(job, job.NextAttemptAt):
		return notifyqtype.Cause{Text: text + ". It is sent if that job fails."}
	case postponed && primary.AttemptCount == 0 && primary.LastError == "":
		return state.untilNextAttempt(text + ". Both were held past the deadline, so that job goes first. " +
			"The fallback is sent if it fails or is still pending at")
	}

	return state.untilNextAttempt(text + ". It is sent if that job fails or is still pending at")
}

// cutShort amends a cause whose text ends with cause.Until, if the job expires or its fallback is due before then.
func (s *jobState) cutShort(cause jobCause) jobCause {
	if expiresBy(&s.Job, cause.Until) {
		return s.cutShortByExpiry(cause)
	}

	fallbackDueFirst := s.fallbackMayBeSent() && s.related.NextAttemptAt.Before(cause.Until)
	if fallbackDueFirst && cause.Code != notifyqtype.CauseUserTiming {
		return s.cutShortByFallback(cause)
	}
	return cause
}

func (s *jobState) fallbackMayBeSent() bool {
	return s.Job.FallbackID != uuid.Nil && s.relatedMayBeSent()
}

func (s *jobState) cutShortByExpiry(cause jobCause) jobCause {
	cause.Until = s.Job.ExpiresAt
	cause.Text = strings.TrimSuffix(cause.Text, ".") + ", but the job expires before that, at " + formatTime(s.Job.ExpiresAt) + "."
	if s.fallbackMayBeSent() {
		cause.Text += " Its " + s.fallbackPhrase() + " can still be sent."
	}

	newJobWouldWait := cause.Code == notifyqtype.CauseTenantQuota || cause.Code == notifyqtype.CauseTenantRate ||
		cause.Code == notifyqtype.CauseChannelBudget
	if !newJobWouldWait {
		cause.advise(s.sendAgainAdvice())
	}
	return cause
}

func (s *jobState) cutShortByFallback(cause jobCause) jobCause {
	// A fallback shares the category's quiet hours and limits, unless they are for one channel, and then lets its primary go first.
	byCategory := cause.Code == notifyqtype.CauseQuietHours || cause.Code == notifyqtype.CauseCategoryLimit

	due := s.related.NextAttemptAt
	when := "already due"
	if due.After(s.Now) {
		when = "due before that, at " + formatTime(due)
		if !byCategory {
			cause.Until = due
		}
	}

	cause.Text = strings.TrimSuffix(cause.Text, ".") + ", but its " + s.fallbackPhrase() + " is " + when +
		". This job is cancelled if the fallback starts."
	return cause
}

// markCovered marks the failures that are not their request's outcome, as far as that depends on another job.
func (r Reader) markCovered(ctx context.Context, failures []store.FailureRow) error {
	var paired []uuid.UUID
	for i := range failures {
		failure := &failures[i]
		if failure.Paired && !failure.Covered {
			paired = append(paired, failure.ID)
		}
	}

	if len(paired) == 0 {
		return nil
	}

	requests, err := r.Store.Requests(ctx, r.Pool, paired)
	if err != nil {
		return err
	}

	var sent []uuid.UUID
	for _, request := range requests {
		if request.Outcome == store.RequestSent {
			sent = append(sent, request.DecidedBy)
		}
	}

	jobs, err := r.Store.Jobs(ctx, r.Pool, r.Tenant, sent...)
	if err != nil {
		return err
	}

	// A failure is covered while its request is still open, or if another job was sent and not reported undelivered.
	arrived := make(map[uuid.UUID]bool, len(jobs))
	for i := range jobs {
		arrived[jobs[i].ID] = !isUndelivered(&jobs[i])
	}

	for i := range failures {
		if request, ok := requests[failures[i].ID]; ok {
			failures[i].Covered = !request.Ended || arrived[request.DecidedBy]
		}
	}
	return nil
}
