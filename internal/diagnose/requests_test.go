package diagnose

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

type change = func(*jobState)

var soon = now.Add(time.Minute)

// withFallback gives the job a fallback that waits until soon.
func withFallback(s *jobState) {
	s.Job.FallbackID, s.related = relatedID, &store.Job{WaitsFor: store.WaitsForFallback, Job: notifyqtype.Job{Status: notifyqtype.StatusPending, ID: relatedID, NextAttemptAt: soon}}
}

// asFallback makes the job the waiting fallback of a pending primary, on a paused channel without a worker.
func asFallback(s *jobState) {
	s.Job.FallbackFor = relatedID
	s.Job.WaitsFor = store.WaitsForFallback
	s.Job.NextAttemptAt = later
	s.Job.CreatedAt = now
	s.related = &store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, ID: relatedID}}
	s.Workers = nil
	s.PausedAt = now
}

func asDigested(s *jobState) {
	s.Job.Status = notifyqtype.StatusCancelled
	s.Job.DigestID = relatedID
	s.Job.Digest.Window = time.Hour
	s.related = &store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, ID: relatedID}}
}

func asItem(waitsFor string) change {
	return func(s *jobState) {
		s.Job.Digest.Window = time.Hour
		s.Job.WaitsFor = waitsFor
		s.Job.NextAttemptAt = later
	}
}

// relatedEnded ends the related job, which gives the request its outcome unless that is empty.
func relatedEnded(status notifyqtype.Status, reason, outcome string) change {
	return func(s *jobState) {
		s.related.Status = status
		s.related.Reason = reason
		s.related.WaitsFor = ""
		s.request = store.Request{Outcome: outcome, DecidedBy: relatedID}
	}
}

var (
	relatedSent = relatedEnded(notifyqtype.StatusSent, "", store.RequestSent)
	refused     = endedAs(notifyqtype.StatusFailed, "refused")
	unused      = endedAs(notifyqtype.StatusCancelled, notifyqtype.ReasonFallbackUnused)
)

func started(s *jobState)      { s.Job.FallbackStarted = true }
func inDoubt(s *jobState)      { s.InDoubt = true }
func retrying(s *jobState)     { s.Job.NextAttemptAt, s.Job.AttemptCount = later, 1 }
func expiringSoon(s *jobState) { s.Job.ExpiresAt = soon }
func dueNow(s *jobState)       { s.Job.NextAttemptAt = now }
func seenByWorker(s *jobState) { s.Job.CreatedAt = now.Add(-time.Hour) }

func hasExpired(s *jobState) {
	s.Job.Status = notifyqtype.StatusFailed
	s.Job.Reason = notifyqtype.ReasonExpired
	s.Job.ExpiresAt = now
}

func overQuota(p tenant.Period) change {
	p.Name = "daily"
	p.Limit = 10
	p.End = later
	return func(s *jobState) { s.delay.Quota = &p }
}

const (
	rejected      = " The provider permanently rejected the job at {now}."
	itsFallback   = "The job's fallback, job {related}, "
	fallbackOf    = "The job is the fallback for job {related}"
	digested      = "The job was included in digest {related} at {now} and is not sent separately. The digest "
	checkFallback = "Check the fallback's status. notifyq explain {related}"
	checkPrimary  = "Check the primary job's status. notifyq explain {related}"
	checkDigest   = "Check the digest's status. notifyq explain {related}"
	searchFirst   = "Search the provider's logs for the job ID. If the job was not accepted and is still needed, schedule a new notification."
)

// requestCases each have exactly one cause.
var requestCases = map[string]struct {
	changes      []change
	code         notifyqtype.CauseCode
	text, advice string
	until        time.Time
}{
	"failed, and its fallback was sent": {
		changes: []change{withFallback, refused, started, relatedSent}, code: notifyqtype.CauseFailed,
		text: itsFallback + "took its place and was sent." + rejected, advice: checkFallback,
	},
	"failed, and its fallback failed": {
		changes: []change{withFallback, refused, started, relatedEnded(notifyqtype.StatusFailed, "refused", store.RequestFailed)}, code: notifyqtype.CauseFailed,
		text: itsFallback + "took its place and has failed." + rejected, advice: checkFallback,
	},
	"failed, and its fallback has not started": {
		changes: []change{withFallback, refused}, code: notifyqtype.CauseFailed, text: itsFallback + "has not been sent yet." + rejected, advice: checkFallback,
	},
	"failed, and its fallback was deleted": {
		changes: []change{withFallback, refused, started, func(s *jobState) { s.related = nil }}, code: notifyqtype.CauseFailed,
		text: itsFallback + "took its place." + rejected,
	},
	"refused for a possible opt-out": {
		changes: []change{withFallback, refused, relatedEnded(notifyqtype.StatusCancelled, notifyqtype.ReasonFallbackUnused, "")}, code: notifyqtype.CauseFailed,
		text:   itsFallback + "was not sent, because the recipient may have opted out." + rejected,
		advice: "Send the notification again only if the recipient asks for it.",
	},
	"a dead address, and its fallback was sent": {
		changes: []change{withFallback, endedAs(notifyqtype.StatusCancelled, notifyqtype.ReasonSuppressed), started, relatedSent, func(s *jobState) { s.Job.ErrorCode = "bounce" }},
		code:    notifyqtype.CauseSuppressed, advice: checkFallback,
		text: itsFallback + "took its place and was sent. The job was cancelled at {now} because its recipient was on the suppression list (bounce).",
	},
	"expired before its fallback": {
		changes: []change{withFallback, hasExpired}, code: notifyqtype.CauseFailed, advice: checkFallback,
		text: itsFallback + "has not been sent yet. The job expired at {now} before it could be sent.",
	},
	"sent, and its fallback waits for a report": {
		changes: []change{withFallback, endedAs(notifyqtype.StatusSent, "")}, code: notifyqtype.CauseSent,
		text: "The provider accepted the notification at {now}. This does not confirm that it reached the recipient. " +
			"Its fallback, job {related}, is sent only if this message is reported undelivered by {soon}.",
		advice: "Search the provider's logs for the provider ID or the job ID.",
	},
	"a retry after the deadline": {
		changes: []change{withFallback, retrying}, code: notifyqtype.CauseRetry, advice: "See its last error.", until: soon,
		text: "1 of 3 attempts failed. The next attempt is at {later}, but its fallback, job {related}, is due before that, at {soon}. " +
			"This job is cancelled if the fallback starts.",
	},
	"a retry whose fallback is held": {
		changes: []change{withFallback, retrying, func(s *jobState) { s.related.NextAttemptAt = now }}, code: notifyqtype.CauseRetry, advice: "See its last error.", until: later,
		text: "1 of 3 attempts failed. The next attempt is at {later}, but its fallback, job {related}, is already due. This job is cancelled if the fallback starts.",
	},
	"a retry whose fallback expires first": {
		changes: []change{withFallback, retrying, func(s *jobState) { s.related.ExpiresAt = soon }}, code: notifyqtype.CauseRetry, advice: "See its last error.", until: later,
		text: "1 of 3 attempts failed. The next attempt is at {later}.",
	},
	"a retry after its expiry": {
		changes: []change{withFallback, retrying, expiringSoon}, code: notifyqtype.CauseRetry, advice: checkFallback, until: soon,
		text: "1 of 3 attempts failed. The next attempt is at {later}, but the job expires before that, at {soon}. Its fallback, job {related}, can still be sent.",
	},

	"a waiting fallback": {
		changes: []change{asFallback, overQuota(tenant.Period{Sent: 10})}, code: notifyqtype.CauseFallback, until: later,
		text: fallbackOf + ". It is sent if that job fails or is still pending at {later}.",
	},
	"a fallback that expires before its deadline": {
		changes: []change{asFallback, expiringSoon}, code: notifyqtype.CauseFallback, text: fallbackOf + ". It is sent if that job fails.",
	},
	"a fallback that yields": {
		changes: []change{asFallback, seenByWorker}, code: notifyqtype.CauseFallback, until: later,
		text: fallbackOf + ". Both were held past the deadline, so that job goes first. The fallback is sent if it fails or is still pending at {later}.",
	},
	"a fallback behind its primary's limit": {
		changes: []change{asFallback, seenByWorker, func(s *jobState) { s.related.WaitsFor = "category news limit 1 acme" }}, code: notifyqtype.CauseFallback, until: later,
		text: fallbackOf + ", which waits for a limit of the news category. The fallback waits with it until {later}.",
	},
	"a fallback during its primary's call": {
		changes: []change{asFallback, dueNow, func(s *jobState) { s.related.Status = notifyqtype.StatusProcessing }}, code: notifyqtype.CauseFallback,
		text: fallbackOf + ", whose attempt is in progress. It is sent if that attempt fails.",
	},
	"a fallback that waits for a report": {
		changes: []change{asFallback, relatedSent, expiringSoon}, code: notifyqtype.CauseFallback, until: soon,
		text: fallbackOf + ", which was sent. It is sent only if that message is reported undelivered by {soon}.",
	},
	"a fallback that got no report": {
		changes: []change{asFallback, relatedSent, dueNow}, code: notifyqtype.CauseFallback,
		text: fallbackOf + ", which was sent. It is not needed, and a worker will cancel it.",
	},
	"a waiting fallback that has expired": {
		changes: []change{asFallback, func(s *jobState) { s.Job.ExpiresAt = now }}, code: notifyqtype.CauseExpired, advice: checkPrimary,
		text: fallbackOf + ", which has not been sent yet. The job expired at {now} before it could be sent. The next maintenance run on any worker will end it.",
	},
	"an expired fallback of a sent job": {
		changes: []change{asFallback, hasExpired, relatedSent}, code: notifyqtype.CauseFailed,
		text: fallbackOf + ", which was sent. The job expired at {now} before it could be sent.",
	},
	"a failed fallback of a job that was proven sent": {
		changes: []change{asFallback, refused, started, relatedEnded(notifyqtype.StatusCancelled, "fallback_started", store.RequestSent)}, code: notifyqtype.CauseFailed,
		text: fallbackOf + ", which was sent." + rejected,
	},
	"a failed fallback of a bounced job": {
		changes: []change{asFallback, refused, started, relatedSent, func(s *jobState) { s.related.DeliveryState = "bounced" }}, code: notifyqtype.CauseFailed,
		text:   fallbackOf + "." + rejected,
		advice: "If the recipient or payload is wrong, schedule a corrected notification. Otherwise, fix the error and redrive it. notifyq redrive {job}",
	},
	"an unused fallback after an opt-out": {
		changes: []change{asFallback, unused, relatedEnded(notifyqtype.StatusFailed, "refused", store.RequestFailed)}, code: notifyqtype.CauseCancelled, advice: checkPrimary,
		text: fallbackOf + ", which was not sent because its recipient may have opted out. The job was cancelled at {now}.",
	},
	"an unused fallback of a parked job": {
		changes: []change{asFallback, unused, relatedEnded(notifyqtype.StatusDeadLettered, notifyqtype.ReasonAmbiguous, store.RequestUnknown)}, code: notifyqtype.CauseCancelled, advice: checkPrimary,
		text: fallbackOf + ", which may have been sent. The job was cancelled at {now}.",
	},

	"an item in quiet hours": {
		changes: []change{asItem("category news quiet 1 acme")}, code: notifyqtype.CauseQuietHours, until: later,
		text: "The recipient is in the quiet hours of the news category. The job's digest keeps collecting items until {later}.",
	},
	"an item over the rate limit": {
		changes: []change{asItem(store.WaitsForRateLimit)}, code: notifyqtype.CauseRateLimited, until: later,
		text: "The recipient has reached the rate limit. The job's digest keeps collecting items until {later}.",
	},
	"an item after its window": {
		changes: []change{asItem(store.WaitsForDigest)}, code: notifyqtype.CauseDigestWindow, until: later,
		text: "The job's digest window has ended. A worker will try to build the digest at {later}.",
	},
	"an item of a sent digest": {changes: []change{asDigested, inDoubt, relatedSent}, code: notifyqtype.CauseDigested, text: digested + "was sent.", advice: checkDigest},
	"an item of a failed digest": {
		changes: []change{asDigested, relatedEnded(notifyqtype.StatusDeadLettered, "exhausted", store.RequestFailed)}, code: notifyqtype.CauseDigested,
		text: digested + "has failed.", advice: checkDigest,
	},
	"an item of a deleted digest": {
		changes: []change{asDigested, func(s *jobState) { s.related = nil }}, code: notifyqtype.CauseDigested, text: digested + "is no longer stored.",
	},

	"cancelled, but proven sent": {
		changes: []change{endedAs(notifyqtype.StatusCancelled, ""), func(s *jobState) { s.Proven = true }}, code: notifyqtype.CauseCancelled,
		text: "A delivery report shows that an attempt sent the notification. The job was cancelled at {now}.",
	},
	"cancelled in doubt": {
		changes: []change{endedAs(notifyqtype.StatusCancelled, ""), inDoubt}, code: notifyqtype.CauseCancelled,
		text: "An attempt may have sent the notification. The job was cancelled at {now}.",
	},
	"expired in doubt": {
		changes: []change{hasExpired, inDoubt}, code: notifyqtype.CauseFailed, text: "An attempt may have sent the notification. The job expired at {now}.", advice: searchFirst,
	},
	"parked, and not redrivable": {
		changes: []change{endedAs(notifyqtype.StatusDeadLettered, notifyqtype.ReasonAmbiguous), inDoubt, func(s *jobState) { s.Job.Sensitive = true }}, code: notifyqtype.CauseDeadLettered,
		text: "The job was dead-lettered at {now} to avoid a duplicate, because the provider may already have accepted it.", advice: searchFirst,
	},
	"withdrawn with its group": {
		changes: []change{refused, func(s *jobState) { s.Job.Withdrawn = notifyqtype.ReasonGroupCancelled }}, code: notifyqtype.CauseFailed,
		text: "The job cannot be redriven, because its group was cancelled after it failed." + rejected,
	},
	"withdrawn by an operator": {
		changes: []change{refused, func(s *jobState) { s.Job.Withdrawn = "secret reason" }}, code: notifyqtype.CauseFailed,
		text: "The job cannot be redriven, because it was cancelled after it failed." + rejected,
	},

	"only the reserve is left": {
		changes: []change{overQuota(tenant.Period{Sent: 8, HighOnly: 3})}, code: notifyqtype.CauseTenantQuota, until: later,
		text:   "The tenant has used its daily SMS quota of 10, except for 2 in the reserve for HIGH jobs. The job waits until {later}.",
		advice: "To send the job sooner, raise the tenant's quota or lower its reserve.",
	},
	"the quota resets after the expiry": {
		changes: []change{overQuota(tenant.Period{Sent: 10, HighOnly: 3}), expiringSoon}, code: notifyqtype.CauseTenantQuota, until: soon,
		text:   "The tenant has used its daily SMS quota of 10. The job waits until {later}, but the job expires before that, at {soon}.",
		advice: "To send the job sooner, raise the tenant's quota.",
	},
}

func explainAfter(changes ...change) []notifyqtype.Cause {
	s := dueJob()
	for _, change := range changes {
		change(s)
	}
	return s.explain()
}

func TestCausesDescribeTheRequest(t *testing.T) {
	t.Parallel()
	for name, c := range requestCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			causes := explainAfter(c.changes...)
			require.Len(t, causes, 1)
			got := causes[0]
			require.Equal(t, c.code, got.Code)
			require.Equal(t, strings.ReplaceAll(placeholders.Replace(c.text), "{soon}", formatTime(soon)), got.Text)
			require.Equal(t, placeholders.Replace(c.advice), strings.TrimSpace(got.Do+" "+got.Command))
			require.Equal(t, c.until, got.Until)
		})
	}
}

func TestOverdueFallbackShowsWhatHoldsIt(t *testing.T) {
	t.Parallel()
	causes := explainAfter(asFallback, dueNow)
	require.Len(t, causes, 3)
	require.Equal(t, []notifyqtype.CauseCode{notifyqtype.CauseChannelPaused, notifyqtype.CauseNoWorker, notifyqtype.CauseFallback}, []notifyqtype.CauseCode{causes[0].Code, causes[1].Code, causes[2].Code})
	require.Contains(t, causes[2].Text, "That job stays pending until the fallback starts.")
}

func TestDroppedDeadLetterIsNoLongerAmbiguous(t *testing.T) {
	t.Parallel()
	c := explainAfter(endedAs(notifyqtype.StatusDeadLettered, notifyqtype.ReasonAmbiguous), func(s *jobState) { s.Job.DeliveryState = "dropped" })[0]
	require.Contains(t, c.Text, "A delivery report has since shown that it was not sent.")
	require.Equal(t, "To retry the job, redrive it.", c.Do)
}

func TestFailureAdviceAccountsForEveryRedrivenJob(t *testing.T) {
	t.Parallel()
	failed := store.FailureRow{Status: store.StatusFailed, Channel: "SMS", Error: "busy", EndedAt: now, Redrivable: true}
	sensitive := failed
	waiting := failed
	withdrawn := failed
	sensitive.Redrivable = false
	waiting.Covered = true
	withdrawn.Redrivable = false
	withdrawn.Covered = true
	withdrawn.Ambiguous = true
	s := healthyQueue()
	s.failures = []store.FailureRow{waiting, withdrawn}
	require.Empty(t, s.report().Problems)

	s.failures = append(s.failures, failed, sensitive)
	p := s.report().Problems[0]
	require.Equal(t, 2, p.Count)
	require.NotEmpty(t, p.Command)
	require.Contains(t, p.Do, "Only 1 can be redriven.")
	require.Contains(t, p.Do, "The redrive also requeues 1 job")
}

func TestChannelIsNotCriticalWhileFallbacksReplaceItsFailures(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.results = []store.Results{{Channel: "PUSH", Failed: 12, Replaced: 11}}
	report := s.report()
	require.Equal(t, notifyqtype.HealthWarning, report.Level)
	require.Contains(t, report.Problems[0].Text, "Fallbacks have taken the place of 11.")
}

func TestHealthSaysWhenOnlyTheReserveIsLeft(t *testing.T) {
	t.Parallel()
	s := healthyQueue()
	s.limitWaits = []tenant.Wait{{Tenant: "acme", Channel: "SMS", Quota: true, ReserveLeft: true, For: time.Minute}}
	require.Equal(t, "Tenant acme has used its SMS quota, except the reserve for HIGH jobs, and has due jobs.", s.report().Problems[0].Text)
}
