package notifyq

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// explain returns the causes of a job's current state, most important first.
func explain(job *Job, at *store.Situation) []Cause {
	switch job.Status {
	case StatusPending:
		return append(pendingCauses(job, at), deliveryCauses(job)...)
	case StatusProcessing:
		return append([]Cause{processingCause(job, at)}, deliveryCauses(job)...)
	case StatusSent, StatusFailed, StatusDeadLettered, StatusCancelled:
	}
	causes := append([]Cause{withFallback(job, finishedCause(job, at))}, deliveryCauses(job)...)
	if c, ok := eventCause(at.Event, at.Now); ok {
		causes = append(causes, c)
	}
	return causes
}

// clock formats a time for Cause.Text. The CLI and the console match this format to show local times.
func clock(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// The CLI matches these phrases to add details: "A worker" and "see its last error".

const adviceExpired = "Schedule a new notification if it is still needed."

// adviceRejected covers both cases because a redrive sends the same payload to the same recipient.
const adviceRejected = "If the recipient or payload is wrong, schedule a corrected notification. Otherwise, fix the error and redrive it."

func finishedCause(job *Job, at *store.Situation) Cause {
	c := outcome(job, at)
	failed := (job.Status == StatusFailed && job.Reason != ReasonExpired) || (job.Status == StatusDeadLettered && job.Reason != ReasonAmbiguous)
	if failed && job.RedriveCount > 0 {
		c.Text = "The job failed again after a redrive at " + clock(job.LastRedrivenAt) + ". " + c.Text
	}
	switch {
	case job.Status != StatusFailed && job.Status != StatusDeadLettered:
	case !at.Redrivable():
		c.Do = adviceExpired
	default:
		c.Command = "notifyq redrive " + job.ID.String()
	}
	return c
}

func outcome(job *Job, at *store.Situation) Cause {
	again := "To retry the job, redrive it."
	if job.RedriveCount > 0 {
		again = "Fix the cause before you redrive it again."
	}
	switch job.Status {
	case StatusSent:
		return sentCause(job)
	case StatusCancelled:
		if job.DigestID != uuid.Nil {
			return digestedCause(job)
		}
		if job.Reason == ReasonSuppressed && job.ErrorCode != "" && at.What != "cancel" {
			return suppressedCause(job)
		}
		c := Cause{Code: CauseCancelled, Text: "The job was cancelled at " + clock(job.CancelledAt) + ".", Reason: job.Reason}
		if job.Reason == ReasonErased {
			c.Text = "The job was cancelled at " + clock(job.CancelledAt) + " because its recipient's data was erased."
		}
		if job.Reason == ReasonCategoryLimit && job.Category != "" {
			c.Text = "The job was dropped at " + clock(job.CancelledAt) + " because the recipient had reached a limit of the " + job.Category + " category."
		}
		if at.What == "cancel" {
			c.By = at.Asked.Actor
		}
		return c
	case StatusFailed:
		c := Cause{Code: CauseFailed, Text: "The provider permanently rejected the job at " + clock(job.FailedAt) + ": see its last error.", Do: adviceRejected}
		if job.Reason == ReasonExpired {
			c.Text, c.Do = "The job expired at "+clock(job.ExpiresAt)+" before it could be sent.", adviceExpired
		}
		return c
	case StatusPending, StatusProcessing, StatusDeadLettered:
	}
	c := Cause{Code: CauseDeadLettered, Do: again}
	when := " at " + clock(job.DeadLetteredAt)
	switch job.Reason {
	case ReasonAmbiguous:
		c.Text = "The job was dead-lettered" + when + " to avoid a duplicate, because the provider may already have accepted it."
		if at.LastUnknown {
			c.Text = "The job was dead-lettered" + when + " because its calls got no response until it reached MaxUnansweredCalls or its retries ended. Each of those calls may have delivered it."
		}
		c.Do = "Search the provider's logs for the job ID. If the job was not accepted, redrive it."
	case ReasonLeaseExpired:
		c.Text = "The job was dead-lettered" + when + " because its lease expired before a worker recorded a result."
	default:
		c.Text = "The job was dead-lettered" + when + " after " + count(job.AttemptCount, "attempt") + ": see its last error."
	}
	return c
}

// eventCause explains why a finished job's event is unpublished. ok is false if there is no such event.
func eventCause(e *store.JobEvent, now time.Time) (c Cause, ok bool) {
	if e == nil || !e.PublishedAt.IsZero() {
		return c, false
	}
	c = Cause{Code: CauseEventParked, By: e.Endpoint, Reason: e.LastError, EventID: e.ID}
	if !e.ParkedAt.IsZero() {
		c.Command = "notifyq events redrive " + e.ID.String()
	}
	failures := count(int(e.Failures), "failure")
	switch {
	case !e.ParkedAt.IsZero() && e.Reason == string(ParkedDisabled):
		c.Code, c.Command = CauseReceiverDisabled, enableCommand(e.Endpoint)
		c.Text, c.Do = "The job's event is parked because its webhook endpoint is disabled.", "Enable the endpoint once it has recovered."
	case !e.ParkedAt.IsZero() && e.Reason == string(ParkedRefused):
		c.Text = "The job's event was parked at " + clock(e.ParkedAt) + " because of a permanent error."
		c.Do = "Fix the error, then redrive the event."
	case !e.ParkedAt.IsZero():
		c.Text = "The job's event was parked at " + clock(e.ParkedAt) + " after " + failures + "."
		c.Do = "Redrive the event once its destination has recovered."
	case e.DeferredFor != "" && e.NextAttemptAt.After(now): // relays resume it long before NextAttemptAt
		c.Code, c.By = CauseEventWaiting, e.DeferredFor
		c.Text = "The job's event is pending because its webhook endpoint is failing or has a backlog. It will be published when the endpoint has capacity."
		c.Do = "Check the webhook endpoint."
	case e.Failures > 0 && e.NextAttemptAt.After(now):
		c.Code, c.Until = CauseEventWaiting, utc(e.NextAttemptAt)
		c.Text = "The job's event is still pending after " + failures + ". The next attempt is at " + clock(e.NextAttemptAt) + "."
		c.Do = "Check the webhook endpoint or message broker."
	default:
		c.Code = CauseEventWaiting
		c.Text, c.Do = "The job's event is pending and has not been published yet.", "If it stays pending, check that a relay is running."
	}
	return c, true
}

// processingCause explains a job that a worker has claimed.
func processingCause(job *Job, at *store.Situation) Cause {
	known, alive := false, false
	for i := range at.Workers {
		if at.Workers[i].Name == job.LockedBy {
			known, alive = true, alive || at.Workers[i].Alive
		}
	}
	over := !job.LeasedUntil.After(at.Now)
	switch {
	case known && !alive, over:
		c := Cause{
			Code: CauseWorkerGone, Text: "A worker claimed the job at " + clock(at.LockedAt) + " and is now offline. Another worker will recover the job after its lease expires at " + clock(job.LeasedUntil) + ".",
			Until: job.LeasedUntil, By: job.LockedBy,
		}
		if over {
			c.Text = "A worker claimed the job at " + clock(at.LockedAt) + " but recorded no result before the lease expired. The next maintenance run on any worker will recover the job."
			c.Do = "If this takes more than a minute, check that a worker is running."
		}
		if serving, _ := channelWorkers(job.Channel, at.Workers); serving == 0 {
			c.Do = fmt.Sprintf("No running worker is registered for the %s channel. Start one.", job.Channel)
		}
		return c
	default:
		return Cause{
			Code: CauseDelivering, Text: "A worker claimed the job at " + clock(at.LockedAt) + " and is processing it.", Until: job.LeasedUntil, By: job.LockedBy,
			Do: "If this takes too long, check the worker's logs.",
		}
	}
}

// pendingCauses returns every reason why a pending job has not been claimed.
func pendingCauses(job *Job, at *store.Situation) (causes []Cause) {
	add := func(holds bool, c Cause) {
		if holds {
			causes = append(causes, c)
		}
	}
	expired := !job.ExpiresAt.IsZero() && !job.ExpiresAt.After(at.Now)
	add(expired, Cause{
		Code: CauseExpired, Text: "The job expired at " + clock(job.ExpiresAt) + " before it could be sent. The next maintenance run on any worker will mark it as failed.",
		Do: adviceExpired,
	})
	add(!at.PausedAt.IsZero(), Cause{
		Code: CauseChannelPaused, Text: fmt.Sprintf("The %s channel was paused at %s.", job.Channel, clock(at.PausedAt)),
		Do: "Resume the channel when the pause is no longer needed.", By: at.PausedBy.Actor, Reason: at.PausedBy.Reason,
		Command: "notifyq resume " + string(job.Channel),
	})
	serving, _ := channelWorkers(job.Channel, at.Workers)
	add(serving == 0, Cause{
		Code: CauseNoWorker, Text: fmt.Sprintf("No running worker is registered for the %s channel.", job.Channel),
		Do: "Check the channel name, or start a worker with a provider for this channel.",
	})
	causes = append(causes, holdCauses(job, at)...)
	if expired {
		return causes // its position in the queue no longer matters
	}
	if at.Job.WaitsFor == store.WaitsForFallback && job.NextAttemptAt.After(at.Now) {
		return append(causes, waitingFallbackCause(job))
	}
	if due := !job.NextAttemptAt.After(at.Now); !due {
		return append(causes, beforeExpiry(job, notDueCause(job, at)))
	}
	others := behind(at.Ahead)
	if len(causes) > 0 {
		others.Do = "" // more workers would not help
	}
	add(at.Ahead > 0, others)
	add(len(causes) == 0, Cause{Code: CauseNext, Text: "The job is due and first among its tenant's jobs. A worker with free capacity will claim it on the tenant's next turn.", Do: "If it stays pending, the channel's workers are busy or stuck. Check their logs or start another worker."})
	return causes
}

// channelWorkers counts a channel's running workers and returns the open circuits that they report for it.
func channelWorkers(channel Channel, workers []store.KnownWorker) (serving int, open []store.LeftAlone) {
	for i := range workers {
		w := &workers[i]
		if !w.Alive || w.Draining || !slices.Contains(w.Channels, string(channel)) {
			continue
		}
		serving++
		for _, l := range w.LeftAlone {
			if l.Channel == string(channel) {
				open = append(open, l)
			}
		}
	}
	return serving, open
}

// beforeExpiry amends c if the job expires before c.Until.
func beforeExpiry(job *Job, c Cause) Cause {
	if job.ExpiresAt.IsZero() || job.ExpiresAt.After(c.Until) {
		return c
	}
	c.Text = strings.TrimSuffix(c.Text, ".") + ", but the job expires before that, at " + clock(job.ExpiresAt) + "."
	c.Until, c.Do = job.ExpiresAt, adviceExpired
	return c
}

// notDueCause explains why a job is not due yet.
func notDueCause(job *Job, at *store.Situation) Cause {
	next := cmp.Or(at.TurnAt, job.NextAttemptAt)
	switch {
	case strings.HasPrefix(at.Job.WaitsFor, store.WaitsForCategory):
		return policyCause(job, at.Job.WaitsFor)
	case at.Job.WaitsFor == store.WaitsForReport:
		return awaitingReportCause(job)
	case at.Job.WaitsFor == store.WaitsForSnooze:
		return Cause{Code: CauseSnoozed, Until: job.NextAttemptAt, Text: "The Prepare hook snoozed the job until " + clock(job.NextAttemptAt) + "."}
	case at.Job.WaitsFor == store.WaitsForPolicy:
		return Cause{
			Code: CauseNoPolicy, Until: job.NextAttemptAt, Text: "The worker could not read the rules that apply to this job, and tries again every second.",
			Do: "Look for worker.gate_failed in the worker's log.",
		}
	case at.Job.WaitsFor == store.WaitsForRedrive:
		return Cause{Code: CauseNotDue, Until: job.NextAttemptAt, Text: "To keep its redrive's rate, the job is deferred until " + clock(job.NextAttemptAt) + "."}
	case job.Digest.Window > 0:
		return digestWindowCause(job)
	case !at.TurnAt.IsZero():
		return Cause{Code: CauseRateLimited, Until: utc(next), Text: "The recipient has reached the rate limit. The job is deferred until " + clock(next) + "."}
	case store.DeferredPastExpiry(job.NextAttemptAt, job.ExpiresAt): // beforeExpiry completes the sentence
		return Cause{Code: CauseRateLimited, Until: job.NextAttemptAt, Text: "The recipient has reached the rate limit. The job is deferred until the next free slot."}
	case at.Unanswered > 0 && at.LastUnknown:
		return unansweredCause(job, at)
	case job.AttemptCount > 0:
		tried := count(job.AttemptCount, "attempt")
		if job.MaxAttempts < MaxAttemptsLimit {
			tried = fmt.Sprintf("%d of %d attempts", job.AttemptCount, job.MaxAttempts)
		}
		return Cause{Code: CauseRetry, Until: job.NextAttemptAt, Text: tried + " failed. The next attempt is at " + clock(job.NextAttemptAt) + ".", Do: "See its last error."}
	case !job.LastRedrivenAt.IsZero() && job.UpdatedAt.Equal(job.LastRedrivenAt):
		return Cause{Code: CauseNotDue, Until: job.NextAttemptAt, Text: "A rate-limited redrive scheduled the job for " + clock(job.NextAttemptAt) + "."}
	case job.LastError != "" && job.NextAttemptAt.After(job.ScheduledAt):
		return Cause{Code: CauseRetry, Until: job.NextAttemptAt, Text: "Delivery was deferred without using an attempt. The next attempt is at " + clock(job.NextAttemptAt) + ".", Do: "See its last error."}
	default:
		return Cause{Code: CauseNotDue, Until: job.NextAttemptAt, Text: "The job is scheduled for " + clock(job.NextAttemptAt) + "."}
	}
}

// unansweredCause explains the long wait that bounds duplicates.
func unansweredCause(job *Job, at *store.Situation) Cause {
	text := count(at.Unanswered, "call") + " got no response and may have delivered the job, so its remaining attempts are spread out to limit duplicates. The next attempt is at " + clock(job.NextAttemptAt)
	if at.Resumable {
		text += ", or sooner if another job's success shows that the fault is over"
	}
	return Cause{Code: CauseRetry, Until: job.NextAttemptAt, Text: text + ".", Do: "See its last error."}
}

func behind(n int) Cause {
	number := count(n, "other")
	if n > store.AheadCap {
		number = fmt.Sprintf("more than %d others", store.AheadCap)
	}
	return Cause{
		Code: CauseBehind, Text: "The job is due and queued behind " + number + " in its channel, counting higher priorities and its tenant's earlier jobs. Tenants take turns, and held jobs are skipped.",
		Do: "If this takes too long, add workers or increase their concurrency.",
	}
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
