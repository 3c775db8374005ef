package diagnose

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// A cause's code describes the job. Its text and advice also cover the other job of the request, so that nobody sends a
// notification again that a fallback, a primary or a digest has sent or still may send.

// loadRequest reads the job's fallback, primary or digest.
func (r Reader) loadRequest(ctx context.Context, s *jobState) error {
	id := s.relatedID()
	if id == uuid.Nil {
		return nil
	}

	requests, err := r.Store.Requests(ctx, r.Pool, []uuid.UUID{s.Job.ID})
	if err != nil {
		return err
	}

	jobs, err := r.Store.Jobs(ctx, r.Pool, r.Tenant, id)
	if err != nil {
		return err
	}

	if len(jobs) > 0 {
		s.request = requests[s.Job.ID]
		s.related = &jobs[0]
	}
	return nil
}

func (s *jobState) relatedID() uuid.UUID { return cmp.Or(s.Job.Partner(), s.Job.DigestID) }

// relatedIs reports whether the related job gave the request this outcome.
func (s *jobState) relatedIs(outcome string) bool {
	return s.related != nil && s.request.Outcome == outcome && s.request.DecidedBy == s.related.ID
}

// relatedMayBeSent reports whether the related job is in flight, or can become due before it expires. A job that was deferred
// for its group has no meaningful due time.
func (s *jobState) relatedMayBeSent() bool {
	j := s.related
	if j == nil {
		return false
	}
	if j.Status != store.StatusPending {
		return j.Status == store.StatusProcessing
	}

	dueInTime := j.WaitsFor == store.WaitsForGroup || !expiresBy(j, j.NextAttemptAt)
	return dueInTime && !expiresBy(j, s.Now)
}

func expiresBy(j *store.Job, t time.Time) bool {
	return !j.ExpiresAt.IsZero() && !j.ExpiresAt.After(t)
}

func undelivered(j *store.Job) bool {
	return CauseCode(j.DeliveryState) == CauseBounced || CauseCode(j.DeliveryState) == CauseDropped
}

// parked reports whether the job was dead-lettered because it may have been sent.
func parked(j *store.Job) bool {
	return j.Status == store.StatusDeadLettered && j.Reason == reasonAmbiguous
}

// relatedProgress completes a sentence whose subject is the related job.
func (s *jobState) relatedProgress() string {
	j := s.related
	switch {
	case s.relatedIs(store.RequestSent) && undelivered(j):
		return "was sent but not delivered"
	case s.relatedIs(store.RequestSent):
		return "was sent"
	case j.Status == store.StatusProcessing, j.Status == store.StatusPending && !expiresBy(j, s.Now):
		return "has not been sent yet"
	case s.relatedIs(store.RequestUnknown), parked(j) && !undelivered(j):
		return "may have been sent"
	case j.Status == store.StatusCancelled, j.Withdrawn != "":
		return "was cancelled"
	case j.Status == store.StatusPending, j.Reason == reasonExpired:
		return "has expired"
	}

	return "has failed"
}

func (s *jobState) checkRelated() Advice {
	what := "digest"
	switch {
	case s.Job.FallbackID != uuid.Nil:
		what = "fallback"
	case s.Job.FallbackFor != uuid.Nil:
		what = "primary job"
	}
	return Advice{
		Do:      "Check the " + what + "'s status.",
		Command: command(s.relatedID().String(), "explain"),
	}
}

// sendAgain is the advice for a job that has expired, will expire or cannot be redriven.
func (s *jobState) sendAgain() Advice {
	switch {
	case s.relatedMayBeSent():
		return s.checkRelated()
	case s.inDoubt():
		return searchBeforeSending("the job ID")
	case s.relatedIs(store.RequestUnknown):
		return searchBeforeSending("job " + s.related.ID.String())
	}
	return scheduleAgain
}

func searchBeforeSending(job string) Advice {
	return Advice{Do: "Search the provider's logs for " + job +
		". If the job was not accepted and is still needed, schedule a new notification."}
}

// inDoubt ignores the lease expiries of a job that cannot have reached a provider.
func (s *jobState) inDoubt() bool {
	return s.InDoubt && s.Job.DigestWindow == 0 && (s.Job.FallbackFor == uuid.Nil || s.Job.FallbackStarted)
}

// prefixed puts a sentence first, because the CLI completes a cause's last sentence.
func (c Cause) prefixed(sentence string) Cause {
	c.Text = sentence + " " + c.Text
	return c
}

// withRequest completes the cause of a job that has finished or expired.
func (s *jobState) withRequest(c Cause) Cause {
	job := &s.Job
	switch {
	case job.Status == store.StatusSent:
		c.Text += s.afterAcceptance()
		return c
	case job.FallbackID != uuid.Nil, job.Superseded():
		c = s.withFallback(c)
	case job.FallbackFor != uuid.Nil:
		c = s.withPrimary(c)
	}

	switch {
	case s.Proven:
		c.Advice = Advice{}
		return c.prefixed("A delivery report shows that an attempt sent the notification.")
	case job.Withdrawn != "" && job.Status != store.StatusCancelled:
		c.Advice = Advice{}
		return c.prefixed("The job cannot be redriven, because " + withdrawal(job.Withdrawn) + " after it failed.")
	case s.inDoubt() && !parked(job):
		return c.prefixed("An attempt may have sent the notification.")
	}

	return c
}

// withdrawal never quotes the reason, which may be an operator's text.
func withdrawal(reason string) string {
	switch reason {
	case reasonErased:
		return "its recipient's data was erased"
	case reasonReplaced:
		return "it was replaced"
	case reasonRetracted:
		return "its notice was retracted"
	case reasonGroupCancelled:
		return "its group was cancelled"
	}

	return "it was cancelled"
}

func (s *jobState) itsFallback() string {
	return "fallback, job " + cmp.Or(s.Job.FallbackID, s.Job.SharedFallback).String() + ","
}

// afterAcceptance describes the fallback of a sent job, unless it ended unused.
func (s *jobState) afterAcceptance() string {
	fallback := s.related
	if fallback == nil || s.Job.FallbackID == uuid.Nil {
		return ""
	}

	switch {
	case s.Job.FallbackStarted, undelivered(&s.Job) && s.relatedMayBeSent():
		return " Its " + s.itsFallback() + " " + s.relatedProgress() + "."
	case fallback.WaitsFor == store.WaitsForFallback && fallback.NextAttemptAt.After(s.Now) && s.Job.DeliveryState == "":
		return " Its " + s.itsFallback() + " is sent only if this message is reported undelivered by " + formatTime(lastChance(fallback)) + "."
	}
	return ""
}

// lastChance returns when a fallback stops waiting for a report.
func lastChance(fallback *store.Job) time.Time {
	return earliest(fallback.NextAttemptAt, fallback.ExpiresAt)
}

// withFallback describes the fallback of a primary that ended without being sent.
func (s *jobState) withFallback(c Cause) Cause {
	job := &s.Job
	fallback := s.related
	subject := "The job's " + s.itsFallback() + " "
	switch {
	case fallback == nil && job.FallbackStarted: // retention has deleted it, or it is paired with another device's job
		c.Advice = Advice{}
		return c.prefixed(subject + "took its place.")
	case fallback == nil:
		return c
	case job.FallbackStarted:
		c.Advice = s.checkRelated()
		return c.prefixed(subject + "took its place and " + s.relatedProgress() + ".")
	case s.relatedMayBeSent() && (!parked(job) || undelivered(job)):
		c.Advice = s.checkRelated()
		return c.prefixed(subject + "has not been sent yet.")
	case fallback.Reason == reasonFallbackUnused && job.SharedFallback != uuid.Nil:
		return c.prefixed(subject + "was not used." + sharedUnused)
	case fallback.Reason == reasonFallbackUnused && refusedForOptOut(job):
		c.Advice = Advice{Do: "Send the notification again only if the recipient asks for it."}
		return c.prefixed(subject + "was not sent, because the recipient may have opted out.")
	}

	return c
}

const sharedUnused = " A message that is sent, cancelled or opted out of on any of the user's devices stops the fallback."

// refusedForOptOut is for a primary whose fallback ended unused. After a plain failure, only an opt-out does that.
func refusedForOptOut(primary *store.Job) bool {
	failed := primary.Status == store.StatusFailed || primary.Status == store.StatusDeadLettered
	return failed && !parked(primary) && primary.Withdrawn == "" && primary.RedriveCount == 0
}

func (s *jobState) fallbackFor() string {
	return "The job is the fallback for job " + s.Job.FallbackFor.String()
}

// withPrimary describes the primary of a fallback that ended without being sent.
func (s *jobState) withPrimary(c Cause) Cause {
	job := &s.Job
	primary := s.related
	if primary == nil {
		return c.prefixed(s.fallbackFor() + ".")
	}

	progress := s.relatedProgress()
	unused := job.Reason == reasonFallbackUnused
	switch {
	case s.relatedIs(store.RequestSent) && !undelivered(primary):
		c.Advice = Advice{}
	case job.FallbackStarted:
		// The fallback stands for the request and keeps its own advice. The primary matters only if it may have been sent.
		if !s.relatedIs(store.RequestUnknown) {
			return c.prefixed(s.fallbackFor() + ".")
		}
	case unused && primary.SharedFallback != uuid.Nil:
		c.Advice = Advice{}
		return c.prefixed(s.fallbackFor() + ", which " + progress + "." + sharedUnused)
	case unused && (refusedForOptOut(primary) || primary.Reason == store.ReasonSuppressed):
		progress = "was not sent because its recipient may have opted out"
		c.Advice = s.checkRelated()
	case unused && primary.Reason == store.ReasonUnreachable && primary.ErrorCode != "":
		progress = "was cancelled because " + whyUnreachable(primary.ErrorCode)
		c.Advice = Advice{}
	case unused, job.Reason == reasonExpired, job.Status == store.StatusPending:
		c.Advice = s.checkRelated()
	}

	return c.prefixed(s.fallbackFor() + ", which " + progress + ".")
}

// waitsForPrimary reports whether the job is a fallback that is not needed, or not yet. Its channel's state is then irrelevant.
func (s *jobState) waitsForPrimary() bool {
	if s.Job.WaitsFor != store.WaitsForFallback {
		return false
	}
	return !s.due() || s.primaryAccepted() || s.primaryIs(store.StatusProcessing)
}

func (s *jobState) primaryIs(status int16) bool {
	return s.related != nil && s.related.Status == status
}

// primaryAccepted reports whether only a report of a failed delivery can start the fallback.
func (s *jobState) primaryAccepted() bool {
	primary := s.related
	return primary != nil && (s.relatedIs(store.RequestSent) || parked(primary)) && !undelivered(primary)
}

func describeFallback(s *jobState) Cause {
	job := &s.Job
	primary := s.related
	text := s.fallbackFor()

	// Only a worker that has seen the deadline changes a fallback that still waits.
	postponed := s.primaryIs(store.StatusPending) && job.Updated.After(job.Created)
	switch {
	case s.primaryAccepted() && s.due():
		return Cause{Text: text + ", which " + s.relatedProgress() + ". It is not needed, and a worker will cancel it."}
	case s.primaryAccepted():
		until := lastChance(job)
		text += ", which " + s.relatedProgress() + ". It is sent only if that message is reported undelivered by "
		return Cause{Text: text + formatTime(until) + ".", Until: until}
	case primary != nil && primary.SharedFallback != uuid.Nil && primary.Status > store.StatusProcessing:
		return s.untilNextAttempt(text + ", which " + s.relatedProgress() +
			". It waits for the jobs of the user's other devices, and is checked again at")
	case s.primaryIs(store.StatusProcessing) && (s.due() || job.Updated.After(job.Created)):
		return Cause{Text: text + ", whose attempt is in progress. It is sent if that attempt fails."}
	case s.due():
		return Cause{Text: text + ", which has missed its deadline. That job stays pending until the fallback starts."}
	case postponed && waitCode(primary.WaitsFor) == CauseCategoryLimit:
		return s.untilNextAttempt(text + ", which waits for a limit of the " + job.Category + " category. " +
			"The fallback waits with it until")
	case job.NextAttemptAt.Sub(job.Updated) >= horizon, expiresBy(job, job.NextAttemptAt):
		return Cause{Text: text + ". It is sent if that job fails."}
	case postponed && primary.AttemptCount == 0 && primary.LastError == "":
		return s.untilNextAttempt(text + ". Both were held past the deadline, so that job goes first. " +
			"The fallback is sent if it fails or is still pending at")
	}

	return s.untilNextAttempt(text + ". It is sent if that job fails or is still pending at")
}

// cutShort amends a cause whose text ends with c.Until, if the job expires or its fallback is due before then.
func (s *jobState) cutShort(c Cause) Cause {
	if expiresBy(&s.Job, c.Until) {
		return s.cutShortByExpiry(c)
	}

	fallbackDueFirst := s.fallbackMayBeSent() && s.related.NextAttemptAt.Before(c.Until)
	if fallbackDueFirst && c.Code != CauseUserTiming {
		return s.cutShortByFallback(c)
	}
	return c
}

func (s *jobState) fallbackMayBeSent() bool {
	return s.Job.FallbackID != uuid.Nil && s.relatedMayBeSent()
}

func (s *jobState) cutShortByExpiry(c Cause) Cause {
	c.Until = s.Job.ExpiresAt
	c.Text = strings.TrimSuffix(c.Text, ".") + ", but the job expires before that, at " + formatTime(s.Job.ExpiresAt) + "."
	if s.fallbackMayBeSent() {
		c.Text += " Its " + s.itsFallback() + " can still be sent."
	}

	newJobWouldWait := c.Code == CauseTenantQuota || c.Code == CauseTenantRate || c.Code == CauseChannelBudget
	if !newJobWouldWait {
		c.Advice = s.sendAgain()
	}
	return c
}

func (s *jobState) cutShortByFallback(c Cause) Cause {
	// A fallback shares the category's quiet hours and limits, unless they are for one channel, and then lets its primary go first.
	byCategory := c.Code == CauseQuietHours || c.Code == CauseCategoryLimit

	due := s.related.NextAttemptAt
	when := "already due"
	if due.After(s.Now) {
		when = "due before that, at " + formatTime(due)
		if !byCategory {
			c.Until = due
		}
	}

	c.Text = strings.TrimSuffix(c.Text, ".") + ", but its " + s.itsFallback() + " is " + when +
		". This job is cancelled if the fallback starts."
	return c
}

// markCovered marks the failures that are not their request's outcome, as far as that depends on another job.
func (r Reader) markCovered(ctx context.Context, failures []store.FailureRow) error {
	var paired []uuid.UUID
	for i := range failures {
		f := &failures[i]
		if f.Paired && !f.Covered {
			paired = append(paired, f.ID)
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

	arrived := make(map[uuid.UUID]bool, len(jobs))
	for i := range jobs {
		arrived[jobs[i].ID] = !undelivered(&jobs[i])
	}

	for i := range failures {
		if request, ok := requests[failures[i].ID]; ok {
			failures[i].Covered = !request.Ended || arrived[request.DecidedBy]
		}
	}
	return nil
}
