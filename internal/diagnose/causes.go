package diagnose

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// jobCause is a cause before it is redacted for a tenant.
type jobCause struct {
	notifyqtype.Cause
	forTenants bool // see Advice
}

func (c *jobCause) advise(advice Advice) {
	adviseCause(&c.Cause, advice)
	c.forTenants = advice.forTenants
}

// withFirstSentence puts a sentence first, because the CLI completes a cause's last sentence.
func (c *jobCause) withFirstSentence(sentence string) jobCause {
	cause := *c
	cause.Text = sentence + " " + c.Text
	return cause
}

// causeRow defines a cause. The rules in explain.go decide when it applies.
type causeRow struct {
	tenant   visibility
	describe func(*jobState) notifyqtype.Cause // fills in everything except Code
}

// causeTable has one row for each code. The CLI matches two phrases of the texts to add details: "A worker" and "see its
// last error".
var causeTable = map[notifyqtype.CauseCode]causeRow{
	notifyqtype.CauseDelivering: {withoutAdvice, describeDelivering},
	notifyqtype.CauseWorkerGone: {withoutAdvice, describeWorkerGone},
	notifyqtype.CauseStateLost:  {withAdvice, describeStateLost},

	notifyqtype.CauseCancelling:        {withAdvice, describeCancelling},
	notifyqtype.CauseExpired:           {withAdvice, describeExpired},
	notifyqtype.CauseDatabaseCopied:    {withoutAdvice, describeDatabaseCopied},
	notifyqtype.CauseGroupPaused:       {withAdvice, describeGroupPaused},
	notifyqtype.CauseTenantPaused:      {withoutAdvice, describeTenantPaused},
	notifyqtype.CauseChannelPaused:     {withoutAdvice, describeChannelPaused},
	notifyqtype.CauseNoWorker:          {withoutAdvice, describeNoWorker},
	notifyqtype.CauseProviderLeftAlone: {withoutAdvice, describeProviderFailing},
	notifyqtype.CauseCircuitOpen:       {withoutAdvice, describeCircuitOpen},
	notifyqtype.CauseThrottled:         {withoutAdvice, describeThrottled},
	notifyqtype.CauseTenantRate:        {withoutAdvice, describeTenantRate},
	notifyqtype.CauseTenantQuota:       {withoutAdvice, describeTenantQuota},
	notifyqtype.CauseChannelBudget:     {withoutAdvice, describeBudget},
	notifyqtype.CauseBehind:            {withoutAdvice, describeBehind},
	notifyqtype.CauseNext:              {withoutAdvice, describeNext},

	notifyqtype.CauseFallback:       {withAdvice, describeFallback},
	notifyqtype.CauseQuietHours:     {withAdvice, describeQuietHours},
	notifyqtype.CauseUserTiming:     {withAdvice, describeUserTiming},
	notifyqtype.CauseCategoryLimit:  {withAdvice, describeCategoryLimit},
	notifyqtype.CausePolicyUnusable: {withoutAdvice, describePolicyUnusable},
	notifyqtype.CauseNoPolicy:       {withoutAdvice, describeNoPolicy},
	notifyqtype.CauseUnresolved:     {withoutAdvice, describeUnresolved},
	notifyqtype.CauseUnrendered:     {withoutAdvice, describeUnrendered},
	notifyqtype.CauseSnoozed:        {withAdvice, describeSnoozed},
	notifyqtype.CauseAwaitingReport: {withAdvice, describeAwaitingReport},
	notifyqtype.CauseDigestWindow:   {withAdvice, describeDigestWindow},
	notifyqtype.CauseRateLimited:    {withAdvice, describeRateLimited},
	notifyqtype.CauseRetry:          {withAdvice, describeRetry},
	notifyqtype.CauseNotDue:         {withAdvice, describeNotDue},

	notifyqtype.CauseSent:         {withAdvice, describeSent},
	notifyqtype.CauseFailed:       {withAdvice, describeFailed},
	notifyqtype.CauseDeadLettered: {withAdvice, describeDeadLettered},
	notifyqtype.CauseCancelled:    {withAdvice, describeCancelled},
	notifyqtype.CauseSuppressed:   {withAdvice, describeSuppressed},
	notifyqtype.CauseDigested:     {withRelatedJob, describeDigested},

	notifyqtype.CauseAddressSuppressed: {withAdvice, describeAddressSuppressed},
	notifyqtype.CauseAddressRefused:    {withAdvice, describeAddressRefused},

	notifyqtype.CauseDelivered:  {withAdvice, describeDelivered},
	notifyqtype.CauseDropped:    {withAdvice, describeBadReport("The provider discarded the notification")},
	notifyqtype.CauseBounced:    {withAdvice, describeBadReport("The notification bounced")},
	notifyqtype.CauseComplained: {withAdvice, describeBadReport("The recipient reported the notification as spam")},

	notifyqtype.CauseEventWaiting:     {withoutAdvice, describeEventWaiting},
	notifyqtype.CauseEventParked:      {operatorsEvent, describeEventParked},
	notifyqtype.CauseReceiverDisabled: {operatorsEvent, describeReceiverDisabled},
}

func (s *jobState) cause(code notifyqtype.CauseCode) jobCause {
	cause := jobCause{Cause: causeTable[code].describe(s)}
	cause.Code = code
	return s.withAccount(cause)
}

// causesForTenant applies each row's visibility. A tenant never sees By and Reason, which come from operators and workers.
func causesForTenant(causes []jobCause) []jobCause {
	var visible []jobCause
	for _, cause := range causes {
		switch causeTable[cause.Code].tenant {
		case operatorOnly:
			continue
		case withoutAdvice:
			if !cause.forTenants {
				cause.advise(contactOperator)
			}
			cause.JobID = uuid.Nil
		case operatorsEvent:
			cause.advise(askForEvent)
			cause.JobID = uuid.Nil
		case withAdvice:
			cause.JobID = uuid.Nil
		case withRelatedJob:
		}

		cause.By = ""
		cause.Reason = ""
		visible = append(visible, cause)
	}

	return visible
}

const scheduleWithNewKey = "If the recipient still needs it, schedule it again with a new idempotency key."

func describeStateLost(*jobState) notifyqtype.Cause {
	return notifyqtype.Cause{
		Text: "The job's queue row or outcome was deleted outside notifyq. It may have been sent, so it is never requeued.",
		Do:   scheduleWithNewKey,
	}
}

func describeDelivering(state *jobState) notifyqtype.Cause {
	do := "If this takes too long, check the worker's logs."
	if state.Now.Sub(state.LockedAt) > hungAfter {
		do = checkHungCalls
	}

	return notifyqtype.Cause{
		Text:  "A worker claimed the job at " + formatTime(state.LockedAt) + " and is processing it.",
		Until: state.Job.LeasedUntil,
		By:    state.Job.LockedBy,
		Do:    do,
	}
}

func describeWorkerGone(state *jobState) notifyqtype.Cause {
	cause := notifyqtype.Cause{
		Text:  "A worker claimed the job at " + formatTime(state.LockedAt),
		Until: state.Job.LeasedUntil,
		By:    state.Job.LockedBy,
	}

	if cause.Until.After(state.Now) {
		cause.Text += " and is now offline. Another worker will recover the job after its lease expires at " + formatTime(cause.Until) + "."
	} else {
		cause.Text += " but recorded no result before the lease expired. The next maintenance run on any worker will recover the job."
		cause.Do = "If this takes more than a minute, check that a worker is running."
	}

	if state.channelWorkers().running == 0 {
		cause.Do = describeNoWorker(state).Text + " Start one."
	}
	return cause
}

func describeCancelling(state *jobState) notifyqtype.Cause {
	if state.Job.Status == notifyqtype.StatusPending {
		return notifyqtype.Cause{Text: "The job will not be sent. A worker will mark it as cancelled."}
	}
	return notifyqtype.Cause{Text: "The job was cancelled after a worker claimed it. " +
		"This attempt may still send it, but there will be no further attempt."}
}

func describeExpired(state *jobState) notifyqtype.Cause {
	if state.ExpiresByPolicy {
		return newCause(
			state.expiredText()+" Its category's policy sets that time. A worker will end it.",
			state.sendAgainAdvice(),
		)
	}
	return newCause(state.expiredText()+" The next maintenance run on any worker will end it.", state.sendAgainAdvice())
}

func (s *jobState) expiredText() string {
	text := "The job expired at " + formatTime(s.Job.ExpiresAt)
	if s.inDoubt() {
		return text + "."
	}

	switch s.expiredDuring() {
	case notifyqtype.CauseUserTiming:
		return text + ", during the user's quiet hours."
	case notifyqtype.CauseQuietHours:
		return text + ", during the quiet hours of the " + s.Job.Category + " category."
	default:
		return text + " before it could be sent."
	}
}

// expiredDuring returns the wait that outlasted an expired job, or "". A finished job keeps it only for quiet hours.
func (s *jobState) expiredDuring() notifyqtype.CauseCode {
	job := &s.Job
	switch {
	case job.LastError != "":
		return ""
	case job.Status != notifyqtype.StatusPending:
		return notifyqtype.CauseCode(job.ErrorCode)
	case job.NextAttemptAt.Before(job.ExpiresAt):
		return ""
	default:
		return waitCode(job.WaitsFor)
	}
}

func describeGroupPaused(state *jobState) notifyqtype.Cause {
	if !state.groupPaused() {
		return notifyqtype.Cause{
			Text: "The job's group is being resumed. A worker will make the job due.",
			Do:   "If the job keeps waiting although workers run, resume the group again.",
		}
	}

	if state.groupPausedInAll {
		return notifyqtype.Cause{
			Text:    "The job's group was paused in all tenants at " + formatTime(state.groupPausedAt) + ".",
			Do:      "An operator with access to all tenants must resume or cancel the group.",
			Command: commandLine(state.Job.Group, "group", "resume", "-all-tenants"),
		}
	}

	return newCause(
		"The job's group was paused at "+formatTime(state.groupPausedAt)+".",
		resumeGroup(state.Job.Tenant, state.Job.Group),
	)
}

func describeTenantPaused(state *jobState) notifyqtype.Cause {
	if store.IsPurging(state.purge) {
		return notifyqtype.Cause{Text: "A purge of the tenant started at " + formatTime(state.purge.StartedAt) +
			". The job will be deleted without being sent."}
	}
	return newCause("The tenant was paused at "+formatTime(state.limits.PausedAt)+".", resumeTenant(state.Job.Tenant))
}

func describeChannelPaused(state *jobState) notifyqtype.Cause {
	channel := string(state.Job.Channel)
	paused := cmp.Or(state.PausedWith, channel)
	advice := resumeChannel(paused)
	return notifyqtype.Cause{
		Text:    "The " + paused + " channel was paused at " + formatTime(state.PausedAt) + "." + alsoCovers(paused, channel),
		Do:      advice.Do,
		Command: advice.Command,
		By:      state.PausedBy.Actor,
		Reason:  state.PausedBy.Reason,
	}
}

// alsoCovers returns a sentence if a rule for general applies to one of its subchannels, or else "".
func alsoCovers(general, channel string) string {
	if general == channel {
		return ""
	}
	return " " + general + " covers " + channel + "."
}

func describeNoWorker(state *jobState) notifyqtype.Cause {
	channel := string(state.Job.Channel)
	return notifyqtype.Cause{
		Text: "No running worker is registered for the " + channel + " channel." + channelHint(channel, state.Workers),
		Do:   "Check the channel name, or start a worker with a provider for this channel.",
	}
}

func describeTenantRate(state *jobState) notifyqtype.Cause {
	until := state.delay.RateUntil
	waits := "The job waits until about"
	if state.position.capped {
		waits = fmt.Sprintf("More than %d jobs are ahead of this one, so it waits at least until", store.AheadCap)
	}

	return notifyqtype.Cause{
		Text:  fmt.Sprintf("The tenant's send rate is limited to %.7g per second. %s %s.", state.limits.Rate, waits, formatTime(until)),
		Until: until,
		Do:    "To send the job sooner, raise the tenant's rate limit.",
	}
}

func describeCopies(state *jobState) notifyqtype.Cause {
	text := "The job has more to, cc and bcc addresses than are left of the tenant's " + string(state.Job.Channel) +
		" quota. It waits until they fit."
	if state.Job.WaitsFor == store.WaitsForLargerQuota {
		text = "The job has more to, cc and bcc addresses than the tenant's whole " + string(state.Job.Channel) + " quota allows. " +
			"It cannot be sent until the quota is raised."
	}
	return notifyqtype.Cause{
		Text: text,
		Do:   "Raise the tenant's quota, or cancel the job and schedule it with fewer copies.",
	}
}

func describeTenantQuota(state *jobState) notifyqtype.Cause {
	if state.waitsForCopies() {
		return describeCopies(state)
	}

	period := state.delay.Quota
	channel := cmp.Or(state.delay.QuotaChannel, string(state.Job.Channel))
	usable := period.Limit
	if state.Job.Priority != store.HighPriority {
		usable -= period.HighOnly
	}

	text := fmt.Sprintf("The tenant has used its %s %s quota of %d", period.Name, channel, period.Limit)
	do := "To send the job sooner, raise the tenant's quota."
	if left := period.Limit - period.Sent - period.Reserved; left > 0 {
		text += fmt.Sprintf(", except for %d in the reserve for HIGH jobs", left)
		do = "To send the job sooner, raise the tenant's quota or lower its reserve."
	}

	text += "." + alsoCovers(channel, string(state.Job.Channel))
	if period.Sent < usable {
		text += " The quota includes " + countNoun(int(period.Reserved), "job") + " in flight or with an unknown outcome."
	}

	switch {
	case int64(state.position.inChannel) >= usable:
		text += " The jobs ahead of this one can fill the next period too. The job waits at least until "
	case state.position.inChannel > store.AheadCap:
		text += fmt.Sprintf(" More than %d jobs are ahead of this one, so it waits at least until ", store.AheadCap)
	default:
		text += " The job waits until "
	}

	return notifyqtype.Cause{Text: text + formatTime(period.End) + ".", Until: period.End, Do: do}
}

func describeBehind(state *jobState) notifyqtype.Cause {
	number := countNoun(state.Ahead, "other")
	if state.Ahead > store.AheadCap {
		number = fmt.Sprintf("more than %d others", store.AheadCap)
	}

	return newCause(
		"The job is due and queued behind "+number+" in its channel, "+
			"counting higher priorities and its tenant's earlier jobs. Tenants take turns, and held jobs are skipped.",
		state.adviceUnlessHung("If this takes too long, add workers or increase their concurrency."),
	)
}

func describeNext(state *jobState) notifyqtype.Cause {
	return newCause(
		"The job is due and first among its tenant's jobs. "+
			"A worker with free capacity will claim it on the tenant's next turn.",
		state.adviceUnlessHung("If it stays pending, the channel's workers are busy or stuck. Check their logs or start another worker."),
	)
}

// adviceUnlessHung replaces the advice to add workers while calls hang, because their calls would hang too.
func (s *jobState) adviceUnlessHung(do string) Advice {
	if s.hungJobs > 0 {
		do = "Workers have been processing " + countNoun(s.hungJobs, "job") + " for over a minute. " + checkHungCalls
	}
	return Advice{Do: do}
}

// untilNextAttempt returns a cause that ends when the job is due, and completes its text with that time.
func (s *jobState) untilNextAttempt(text string) notifyqtype.Cause {
	return notifyqtype.Cause{Text: text + " " + formatTime(s.Job.NextAttemptAt) + ".", Until: s.Job.NextAttemptAt}
}

func describeQuietHours(state *jobState) notifyqtype.Cause {
	return state.deferredByCategory("The recipient is in the quiet hours")
}

func describeUserTiming(state *jobState) notifyqtype.Cause {
	if state.Job.WaitsFor == "" {
		return state.untilNextAttempt("The user has chosen a daily or weekly digest. The window ends no later than")
	}
	return state.untilNextAttempt("The user has chosen quiet hours. " + state.deferredUntil())
}

func describeCategoryLimit(state *jobState) notifyqtype.Cause {
	if until := state.waitlistOpening; !until.IsZero() {
		return notifyqtype.Cause{
			Until: until,
			Text: "The recipient has reached a limit of the " + state.Job.Category + " category. " +
				"The job waits behind the recipient's earlier jobs, at least until " + formatTime(until) + ".",
		}
	}
	return state.deferredByCategory("The recipient has reached a limit")
}

func describePolicyUnusable(state *jobState) notifyqtype.Cause {
	if category.ParseWait(state.Job.WaitsFor).Reason == category.WaitLink {
		return newCause("The job has the unsubscribe placeholder, but no policy gives it a link.", enableLinks(state.Job.Category))
	}
	cause := state.deferredByCategory("The worker could not apply the policy")
	adviseCause(&cause, searchPolicyLogs)
	return cause
}

func (s *jobState) deferredByCategory(text string) notifyqtype.Cause {
	return s.untilNextAttempt(text + " of the " + s.Job.Category + " category. " + s.deferredUntil())
}

func (s *jobState) deferredUntil() string {
	if s.Job.Digest.Window > 0 {
		return "The job's digest keeps collecting items until"
	}
	return "The job is deferred until"
}

func describeNoPolicy(state *jobState) notifyqtype.Cause {
	return notifyqtype.Cause{
		Text:  "The worker could not read the rules that apply to this job, and tries again every second.",
		Until: state.Job.NextAttemptAt,
		Do:    "Look for worker.gate_failed in the worker's log.",
	}
}

func describeSnoozed(state *jobState) notifyqtype.Cause {
	return state.untilNextAttempt("The Prepare hook snoozed the job until")
}

func describeAwaitingReport(state *jobState) notifyqtype.Cause {
	return state.untilNextAttempt("An attempt may have sent the notification. " +
		"To avoid a duplicate, the retry waits for a delivery report until")
}

func describeDigestWindow(state *jobState) notifyqtype.Cause {
	if state.Job.WaitsFor == store.WaitsForDigest {
		return state.untilNextAttempt("The job's digest window has ended. A worker will try to build the digest at")
	}
	return state.untilNextAttempt("The job is waiting to be included in a digest. The window ends no later than")
}

func describeRateLimited(state *jobState) notifyqtype.Cause {
	text := "The recipient has reached the rate limit. " + state.deferredUntil()
	switch {
	case state.Job.Digest.Window > 0: // an item books no slot
		return state.untilNextAttempt(text)
	case state.SlotAt.IsZero(): // the job expires first, and cutShort completes the sentence
		return notifyqtype.Cause{Text: text + " the next free slot.", Until: state.Job.NextAttemptAt}
	}
	return notifyqtype.Cause{Text: text + " " + formatTime(state.SlotAt) + ".", Until: state.SlotAt}
}

func describeRetry(state *jobState) notifyqtype.Cause {
	job := &state.Job
	var text, sooner string
	advice := seeLastError
	switch {
	case state.waitsAfterUnansweredCall():
		advice = Advice{
			Do:      "If the provider has recovered and a duplicate is acceptable, send the job now.",
			Command: commandLine(job.ID.String(), "send-now"),
		}
		text = countNoun(state.Unanswered, "call") + " got no response and may have delivered the job, " +
			"so its remaining attempts are spread out to limit duplicates."
		if state.Resumable {
			sooner = ", or sooner if another job's success shows that the fault is over"
		}
	case job.AttemptCount == 0:
		text = "The job was deferred without using an attempt."
	case job.MaxAttempts < notifyqtype.MaxAttemptsLimit:
		text = fmt.Sprintf("%d of %d attempts failed.", job.AttemptCount, job.MaxAttempts)
	default:
		text = countNoun(int(job.AttemptCount), "attempt") + " failed."
	}

	return notifyqtype.Cause{
		Text:    text + " The next attempt is at " + formatTime(job.NextAttemptAt) + sooner + ".",
		Until:   job.NextAttemptAt,
		Do:      advice.Do,
		Command: advice.Command,
	}
}

func describeNotDue(state *jobState) notifyqtype.Cause {
	switch {
	case state.Job.WaitsFor == store.WaitsForRedrive:
		return state.untilNextAttempt("To keep its redrive's rate, the job is deferred until")
	case state.justRedriven():
		return state.untilNextAttempt("A rate-limited redrive scheduled the job for")
	}
	return state.untilNextAttempt("The job is scheduled for")
}

// badEndings keep the first cause from reading like a success, because many callers show only that one.
var badEndings = map[notifyqtype.CauseCode]string{
	notifyqtype.CauseBounced:    ", but it bounced",
	notifyqtype.CauseDropped:    ", but it was dropped",
	notifyqtype.CauseComplained: ", but it was reported as spam",
}

// Unconfirmed is the caveat in the text of a sent job without a delivery report.
const Unconfirmed = "This does not confirm that it reached the recipient."

func describeSent(state *jobState) notifyqtype.Cause {
	at := formatTime(state.Job.FinishedAt)
	cause := notifyqtype.Cause{Text: "The provider accepted the notification at " + at}
	if state.Job.Reason == notifyqtype.ReasonReported {
		cause.Text = "A delivery report, or a replay after a restore, confirmed that the notification was sent by " + at
	}

	cause.Text += badEndings[notifyqtype.CauseCode(state.Job.DeliveryState)] + "."
	if state.Job.DeliveryState == "" {
		if !state.withoutCaveat {
			cause.Text += " " + Unconfirmed
		}
		cause.Do = "Search the provider's logs for the provider ID or the job ID."
	}
	return cause
}

func describeFailed(state *jobState) notifyqtype.Cause {
	if state.Job.Reason == notifyqtype.ReasonNotAllowed {
		return describeNotAllowed(state)
	}
	if state.Job.Reason == notifyqtype.ReasonExpired {
		return newCause(state.expiredText(), state.sendAgainAdvice())
	}
	if state.Job.Reason == notifyqtype.ReasonStateLost {
		return notifyqtype.Cause{
			Text: "The fallback failed, because a row of its primary was deleted outside notifyq.",
			Do:   scheduleWithNewKey,
		}
	}

	rejected := "The provider permanently rejected the job"
	toUserWebhook := state.Job.User != "" && strings.HasPrefix(state.Job.Recipient, store.WebhookDevicePrefix)
	if toUserWebhook && state.Job.ErrorCode != "" {
		rejected = "The user's chat webhook permanently rejected the job with the code " + state.Job.ErrorCode
	}

	// A redrive sends the same payload to the same recipient, so the advice covers both cases.
	advice := state.redriveAdvice("If the recipient or payload is wrong, schedule a corrected notification. " +
		"Otherwise, fix the error and redrive it.")

	// No redrive removes the refusal's entry for a sensitive job, and only a login code passes it.
	if advice == scheduleAgain && state.Job.Sensitive && state.Job.Priority != store.HighPriority {
		advice.Do = "If the refusal has suppressed a working address, remove the suppression. " + advice.Do
	}
	return newCause(state.redrivePrefix()+rejected+" at "+formatTime(state.Job.FinishedAt)+".", advice)
}

func describeDeadLettered(state *jobState) notifyqtype.Cause {
	job := &state.Job
	text := "The job was dead-lettered at " + formatTime(job.FinishedAt)
	do := "To retry the job, redrive it."
	if job.RedriveCount > 0 {
		do = "Fix the cause before you redrive it again."
	}

	switch {
	case isParked(job) && isUndelivered(job) && !state.InDoubt:
		text += " because its outcome was unknown. A delivery report has since shown that it was not sent."
	case isParked(job):
		do = "Search the provider's logs for the job ID. If the job was not accepted, redrive it."
		if state.LastUnknown {
			text += " because its calls got no response until it reached MaxUnansweredCalls or its retries ended. " +
				"Each of those calls may have delivered it."
		} else {
			text += " to avoid a duplicate, because the provider may already have accepted it."
		}
	case job.Reason == notifyqtype.ReasonLeaseExpired:
		text = state.redrivePrefix() + text + " because its lease expired before a worker recorded a result."
	default:
		text = state.redrivePrefix() + text + " after " + countNoun(int(job.AttemptCount), "attempt") + "."
	}

	return newCause(text, state.redriveAdvice(do))
}

// redrivePrefix returns the sentence that precedes a repeated failure.
func (s *jobState) redrivePrefix() string {
	if s.Job.RedriveCount == 0 {
		return ""
	}
	return "The job failed again after a redrive at " + formatTime(s.Job.LastRedrivenAt) + ". "
}

// redriveAdvice returns the given advice, unless a redrive would refuse the job.
func (s *jobState) redriveAdvice(do string) Advice {
	if !s.Redrivable() {
		return s.sendAgainAdvice()
	}
	if s.outlastsRedrive() {
		return s.removeBeforeRedrive()
	}
	return Advice{
		Do:      do,
		Command: commandLine(s.Job.ID.String(), "redrive"),
	}
}

var cancelledBecause = map[string]string{
	notifyqtype.ReasonRetracted:      "its notice was retracted",
	notifyqtype.ReasonReplaced:       "a newer notification replaced it",
	notifyqtype.ReasonGroupCancelled: "its group was cancelled",
	notifyqtype.ReasonCopied:         "it came with a copy of the database",
}

func describeCancelled(state *jobState) notifyqtype.Cause {
	job := &state.Job
	at := formatTime(job.FinishedAt)

	cause := notifyqtype.Cause{Text: "The job was cancelled at " + at + ".", Reason: job.Reason}
	switch {
	case job.Reason == notifyqtype.ReasonErased:
		cause.Text = "The job was cancelled at " + at + " because its recipient's data was erased."
	case state.cancelledAsUnreachable():
		cause.Text = "The job was cancelled at " + at + " because " + whyUnreachable(job.ErrorCode) + " (" + job.ErrorCode + ")."
	case job.Reason == reasonRead && job.User != "" && state.What != "cancel":
		cause.Text = "The job was cancelled at " + at + " because the user had already read the notice in their inbox."
	case cancelledBecause[job.Reason] != "" && state.What != "cancel":
		cause.Text = "The job was cancelled at " + at + " because " + cancelledBecause[job.Reason] + "."
	case job.Reason == notifyqtype.ReasonCategoryLimit && job.Category != "":
		cause.Text = "The job was dropped at " + at + " because the recipient had reached a limit of the " + job.Category + " category."
	}

	if state.What == "cancel" {
		cause.By = state.LastActionBy.Actor
	}
	return cause
}

const removeSuppressionAdvice = "If the address should receive notifications, remove the suppression and schedule a new job."

func describeSuppressed(state *jobState) notifyqtype.Cause {
	job := &state.Job
	if job.Status == notifyqtype.StatusFailed {
		advice := state.refusalAdvice()
		return notifyqtype.Cause{
			Text: state.redrivePrefix() + "The job was not sent at " + formatTime(job.FinishedAt) +
				" because a provider had refused its recipient before (" + job.ErrorCode + ").",
			Reason:  job.Reason,
			Do:      advice.Do,
			Command: advice.Command,
		}
	}

	cause := notifyqtype.Cause{
		Text: "The job was cancelled at " + formatTime(job.FinishedAt) +
			" because its recipient was on the suppression list (" + job.ErrorCode + ").",
		Reason: job.Reason,
	}

	cause.Do = removeSuppressionAdvice
	if isOptOut(notifyqtype.SuppressionReason(job.ErrorCode)) {
		cause.Do = removeOptOutAdvice
	}
	return cause
}

func (s *jobState) refusalAdvice() Advice {
	if !s.Redrivable() {
		return Advice{Do: removeSuppressionAdvice}
	}
	return s.redriveAdvice("If the address works again, redrive the job. That also removes the suppression.")
}

func describeDigested(state *jobState) notifyqtype.Cause {
	cause := notifyqtype.Cause{
		Text: "The job was included in digest " + state.Job.DigestID.String() + " at " + formatTime(state.Job.FinishedAt) +
			" and is not sent separately.",
		JobID: state.Job.DigestID,
	}

	if state.related == nil {
		cause.Text += " The digest is no longer stored."
		return cause
	}

	sentWithoutJob := state.related.Status == notifyqtype.StatusSent &&
		(state.relatedDecided(store.RequestCancelled) || state.relatedDecided(store.RequestUnknown))
	if sentWithoutJob {
		cause.Text = "The job joined digest " + cause.JobID.String() +
			", which was sent without it because " + store.WhyOmitted(state.request.Reason) + "."
		if state.relatedDecided(store.RequestUnknown) {
			cause.Text += " An earlier attempt may have sent the digest with it."
		}
		return cause
	}

	cause.Text += " The digest " + state.relatedProgress() + "."
	adviseCause(&cause, state.checkRelatedAdvice())
	return cause
}

func describeDelivered(state *jobState) notifyqtype.Cause {
	return notifyqtype.Cause{Text: "The notification was delivered at " + formatTime(state.Job.DeliveryStateAt) + "."}
}

func describeBadReport(text string) func(*jobState) notifyqtype.Cause {
	return func(state *jobState) notifyqtype.Cause {
		return notifyqtype.Cause{
			Text:    text + " at " + formatTime(state.Job.DeliveryStateAt) + ".",
			Do:      "See the job's delivery reports for details.",
			Command: commandLine(state.Job.ID.String(), "history"),
		}
	}
}

func describeEventWaiting(state *jobState) notifyqtype.Cause {
	event := state.Event
	cause := eventCause(event)
	later := event.NextAttemptAt.After(state.Now)
	switch {
	case later && event.DeferredFor != "": // relays resume it long before NextAttemptAt
		cause.Text = "The job's event is pending because its webhook endpoint is failing or has a backlog. " +
			"It will be published when the endpoint has capacity."
		cause.Do = "Check the webhook endpoint."
		cause.By = event.DeferredFor
	case later && event.Failures > 0:
		cause.Text = "The job's event is still pending after " + countNoun(int(event.Failures), "failure") +
			". The next attempt is at " + formatTime(event.NextAttemptAt) + "."
		cause.Do = "Check the webhook endpoint or message broker."
		cause.Until = event.NextAttemptAt
	default:
		cause.Text = "The job's event is pending and has not been published yet."
		cause.Do = "If it stays pending, check that a relay is running."
	}

	return cause
}

func describeEventParked(state *jobState) notifyqtype.Cause {
	event := state.Event
	cause := eventCause(event)
	cause.Command = commandLine(event.ID.String(), "events", "redrive")

	cause.Text = "The job's event was parked at " + formatTime(event.ParkedAt)
	if event.Reason == string(notifyqtype.ParkedRefused) {
		cause.Text += " because of a permanent error."
		cause.Do = "Fix the error, then redrive the event."
	} else {
		cause.Text += " after " + countNoun(int(event.Failures), "failure") + "."
		cause.Do = "Redrive the event once its destination has recovered."
	}

	return cause
}

func describeReceiverDisabled(state *jobState) notifyqtype.Cause {
	cause := eventCause(state.Event)
	cause.Text = "The job's event is parked because its webhook endpoint is disabled."
	adviseCause(&cause, enableEndpoint(state.Event.Endpoint))
	return cause
}

func eventCause(event *store.JobEvent) notifyqtype.Cause {
	return notifyqtype.Cause{By: event.Endpoint, Reason: event.LastError, EventID: event.ID}
}
