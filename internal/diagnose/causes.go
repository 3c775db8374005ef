package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/store"
)

// Cause is one reason for a job's state. The fields are documented on notifyq.Cause.
type Cause struct {
	Code CauseCode
	Text string
	Advice
	Until   time.Time
	By      string
	Reason  string
	JobID   uuid.UUID
	EventID uuid.UUID
}

// CauseCode identifies the kind of a cause.
type CauseCode string

// The values of notifyq.CauseCode.
const (
	CauseCancelling       CauseCode = "cancelling"
	CauseGroupPaused      CauseCode = "group_paused"
	CauseDelivering       CauseCode = "delivering"
	CauseWorkerGone       CauseCode = "worker_gone"
	CauseExpired          CauseCode = "expired"
	CauseChannelPaused    CauseCode = "channel_paused"
	CauseNoWorker         CauseCode = "no_known_worker"
	CauseProviderFailing  CauseCode = "provider_left_alone"
	CauseCircuitOpen      CauseCode = "circuit_open"
	CauseThrottled        CauseCode = "throttled"
	CauseRateLimited      CauseCode = "rate_limited"
	CauseRetry            CauseCode = "retry"
	CauseFallback         CauseCode = "fallback"
	CauseNotDue           CauseCode = "not_due"
	CauseBehind           CauseCode = "behind_others"
	CauseNext             CauseCode = "next"
	CauseTenantPaused     CauseCode = "tenant_paused"
	CauseTenantRate       CauseCode = "tenant_rate"
	CauseTenantQuota      CauseCode = "tenant_quota"
	CauseChannelBudget    CauseCode = "channel_budget"
	CauseSnoozed          CauseCode = "snoozed"
	CauseNoPolicy         CauseCode = "policy_unavailable"
	CauseQuietHours       CauseCode = "quiet_hours"
	CauseUserTiming       CauseCode = "user_timing"
	CauseCategoryLimit    CauseCode = "category_limit"
	CausePolicyUnusable   CauseCode = "policy_unusable"
	CauseUnresolved       CauseCode = "unresolved"
	CauseUnrendered       CauseCode = "unrendered"
	CauseDigestWindow     CauseCode = "digest_window"
	CauseDigested         CauseCode = "digested"
	CauseAwaitingReport   CauseCode = "awaiting_report"
	CauseDropped          CauseCode = "dropped"
	CauseDelivered        CauseCode = "delivered"
	CauseBounced          CauseCode = "bounced"
	CauseComplained       CauseCode = "complained"
	CauseSuppressed       CauseCode = "suppressed"
	CauseSent             CauseCode = "sent"
	CauseFailed           CauseCode = "failed"
	CauseDeadLettered     CauseCode = "dead_lettered"
	CauseCancelled        CauseCode = "cancelled"
	CauseEventWaiting     CauseCode = "event_waiting"
	CauseEventParked      CauseCode = "event_parked"
	CauseReceiverDisabled CauseCode = "receiver_disabled"
)

// causeRow defines a cause. The rules in explain.go decide when it applies.
type causeRow struct {
	tenant   visibility
	describe func(*jobState) Cause // fills in everything except Code
}

// causeTable has one row for each code. The CLI matches two phrases of the texts to add details: "A worker" and "see its
// last error".
var causeTable = map[CauseCode]causeRow{
	CauseDelivering: {withoutAdvice, describeDelivering},
	CauseWorkerGone: {withoutAdvice, describeWorkerGone},

	CauseCancelling:      {withAdvice, describeCancelling},
	CauseExpired:         {withAdvice, describeExpired},
	CauseGroupPaused:     {withAdvice, describeGroupPaused},
	CauseTenantPaused:    {withoutAdvice, describeTenantPaused},
	CauseChannelPaused:   {withoutAdvice, describeChannelPaused},
	CauseNoWorker:        {withoutAdvice, describeNoWorker},
	CauseProviderFailing: {withoutAdvice, describeProviderFailing},
	CauseCircuitOpen:     {withoutAdvice, describeCircuitOpen},
	CauseThrottled:       {withoutAdvice, describeThrottled},
	CauseTenantRate:      {withoutAdvice, describeTenantRate},
	CauseTenantQuota:     {withoutAdvice, describeTenantQuota},
	CauseChannelBudget:   {withoutAdvice, describeBudget},
	CauseBehind:          {withoutAdvice, describeBehind},
	CauseNext:            {withoutAdvice, describeNext},

	CauseFallback:       {withAdvice, describeFallback},
	CauseQuietHours:     {withAdvice, describeQuietHours},
	CauseUserTiming:     {withAdvice, describeUserTiming},
	CauseCategoryLimit:  {withAdvice, describeCategoryLimit},
	CausePolicyUnusable: {withoutAdvice, describePolicyUnusable},
	CauseNoPolicy:       {withoutAdvice, describeNoPolicy},
	CauseUnresolved:     {withoutAdvice, describeUnresolved},
	CauseUnrendered:     {withoutAdvice, describeUnrendered},
	CauseSnoozed:        {withAdvice, describeSnoozed},
	CauseAwaitingReport: {withAdvice, describeAwaitingReport},
	CauseDigestWindow:   {withAdvice, describeDigestWindow},
	CauseRateLimited:    {withAdvice, describeRateLimited},
	CauseRetry:          {withAdvice, describeRetry},
	CauseNotDue:         {withAdvice, describeNotDue},

	CauseSent:         {withAdvice, describeSent},
	CauseFailed:       {withAdvice, describeFailed},
	CauseDeadLettered: {withAdvice, describeDeadLettered},
	CauseCancelled:    {withAdvice, describeCancelled},
	CauseSuppressed:   {withAdvice, describeSuppressed},
	CauseDigested:     {withRelatedJob, describeDigested},

	CauseDelivered:  {withAdvice, describeDelivered},
	CauseDropped:    {withAdvice, describeBadReport("The provider discarded the notification")},
	CauseBounced:    {withAdvice, describeBadReport("The notification bounced")},
	CauseComplained: {withAdvice, describeBadReport("The recipient reported the notification as spam")},

	CauseEventWaiting:     {withoutAdvice, describeEventWaiting},
	CauseEventParked:      {operatorsEvent, describeEventParked},
	CauseReceiverDisabled: {operatorsEvent, describeReceiverDisabled},
}

func (s *jobState) cause(code CauseCode) Cause {
	c := causeTable[code].describe(s)
	c.Code = code
	return c
}

// causesForTenant applies each row's visibility. A tenant never sees By and Reason, which come from operators and workers.
func causesForTenant(causes []Cause) []Cause {
	var visible []Cause
	for _, c := range causes {
		switch causeTable[c.Code].tenant {
		case operatorOnly:
			continue
		case withoutAdvice:
			c.Advice = contactOperator
			c.JobID = uuid.Nil
		case operatorsEvent:
			c.Advice = askForEvent
			c.JobID = uuid.Nil
		case withAdvice:
			c.JobID = uuid.Nil
		case withRelatedJob:
		}

		c.By = ""
		c.Reason = ""
		visible = append(visible, c)
	}

	return visible
}

func describeDelivering(s *jobState) Cause {
	do := "If this takes too long, check the worker's logs."
	if s.Now.Sub(s.LockedAt) > hungAfter {
		do = checkHungCalls
	}

	return Cause{
		Text:   "A worker claimed the job at " + formatTime(s.LockedAt) + " and is processing it.",
		Until:  s.Job.LeasedUntil,
		By:     s.Job.LockedBy,
		Advice: Advice{Do: do},
	}
}

func describeWorkerGone(s *jobState) Cause {
	c := Cause{
		Text:  "A worker claimed the job at " + formatTime(s.LockedAt),
		Until: s.Job.LeasedUntil,
		By:    s.Job.LockedBy,
	}

	if c.Until.After(s.Now) {
		c.Text += " and is now offline. Another worker will recover the job after its lease expires at " + formatTime(c.Until) + "."
	} else {
		c.Text += " but recorded no result before the lease expired. The next maintenance run on any worker will recover the job."
		c.Do = "If this takes more than a minute, check that a worker is running."
	}

	if s.channelWorkers().running == 0 {
		c.Do = describeNoWorker(s).Text + " Start one."
	}
	return c
}

func describeCancelling(s *jobState) Cause {
	if s.Job.Status == store.StatusPending {
		return Cause{Text: "The job will not be sent. A worker will mark it as cancelled."}
	}
	return Cause{Text: "The job was cancelled after a worker claimed it. " +
		"This attempt may still send it, but there will be no further attempt."}
}

func describeExpired(s *jobState) Cause {
	if s.ExpiresByPolicy {
		return Cause{
			Text:   s.expiredText() + " Its category's policy sets that time. A worker will end it.",
			Advice: s.sendAgain(),
		}
	}
	return Cause{Text: s.expiredText() + " The next maintenance run on any worker will end it.", Advice: s.sendAgain()}
}

func (s *jobState) expiredText() string {
	text := "The job expired at " + formatTime(s.Job.ExpiresAt)
	if s.inDoubt() {
		return text + "."
	}

	switch s.expiredDuring() {
	case CauseUserTiming:
		return text + ", during the user's quiet hours."
	case CauseQuietHours:
		return text + ", during the quiet hours of the " + s.Job.Category + " category."
	default:
		return text + " before it could be sent."
	}
}

// expiredDuring returns the wait that outlasted an expired job, or "". A finished job keeps it only for quiet hours.
func (s *jobState) expiredDuring() CauseCode {
	job := &s.Job
	switch {
	case job.LastError != "":
		return ""
	case job.Status != store.StatusPending:
		return CauseCode(job.ErrorCode)
	case job.NextAttemptAt.Before(job.ExpiresAt):
		return ""
	default:
		return waitCode(job.WaitsFor)
	}
}

func describeGroupPaused(s *jobState) Cause {
	if !s.groupPaused() {
		return Cause{Text: "The job's group is being resumed. A worker will make the job due."}
	}

	if s.groupPausedInAll {
		return Cause{
			Text: "The job's group was paused in all tenants at " + formatTime(s.groupPausedAt) + ".",
			Advice: Advice{
				Do:      "An operator with access to all tenants must resume or cancel the group.",
				Command: command(s.Job.Group, "group", "resume", "-all-tenants"),
			},
		}
	}

	return Cause{
		Text:   "The job's group was paused at " + formatTime(s.groupPausedAt) + ".",
		Advice: resumeGroup(s.Job.Tenant, s.Job.Group),
	}
}

func describeTenantPaused(s *jobState) Cause {
	if s.purge.Running() {
		return Cause{Text: "A purge of the tenant started at " + formatTime(s.purge.StartedAt) +
			". The job will be deleted without being sent."}
	}
	return Cause{Text: "The tenant was paused at " + formatTime(s.limits.PausedAt) + ".", Advice: resumeTenant(s.Job.Tenant)}
}

func describeChannelPaused(s *jobState) Cause {
	paused := cmp.Or(s.PausedWith, s.Job.Channel)
	return Cause{
		Text:   "The " + paused + " channel was paused at " + formatTime(s.PausedAt) + "." + alsoCovers(paused, s.Job.Channel),
		Advice: resumeChannel(paused),
		By:     s.PausedBy.Actor,
		Reason: s.PausedBy.Reason,
	}
}

// alsoCovers returns a sentence if a rule for general applies to one of its subchannels, or else "".
func alsoCovers(general, channel string) string {
	if general == channel {
		return ""
	}
	return " " + general + " covers " + channel + "."
}

func describeNoWorker(s *jobState) Cause {
	return Cause{
		Text:   "No running worker is registered for the " + s.Job.Channel + " channel." + channelHint(s.Job.Channel, s.Workers),
		Advice: Advice{Do: "Check the channel name, or start a worker with a provider for this channel."},
	}
}

func describeTenantRate(s *jobState) Cause {
	until := s.delay.RateUntil
	waits := "The job waits until about"
	if s.turn.capped {
		waits = fmt.Sprintf("More than %d jobs are ahead of this one, so it waits at least until", store.AheadCap)
	}

	return Cause{
		Text:   fmt.Sprintf("The tenant's send rate is limited to %.7g per second. %s %s.", s.limits.Rate, waits, formatTime(until)),
		Until:  until,
		Advice: Advice{Do: "To send the job sooner, raise the tenant's rate limit."},
	}
}

func describeCopies(s *jobState) Cause {
	text := "The job has more to, cc and bcc addresses than are left of the tenant's " + s.Job.Channel +
		" quota. It waits until they fit."
	if s.Job.WaitsFor == store.WaitsForLargerQuota {
		text = "The job has more to, cc and bcc addresses than the tenant's whole " + s.Job.Channel + " quota allows. " +
			"It cannot be sent until the quota is raised."
	}
	return Cause{
		Text:   text,
		Advice: Advice{Do: "Raise the tenant's quota, or cancel the job and schedule it with fewer copies."},
	}
}

func describeTenantQuota(s *jobState) Cause {
	if s.waitsForCopies() {
		return describeCopies(s)
	}

	period := s.delay.Quota
	channel := cmp.Or(s.delay.QuotaChannel, s.Job.Channel)
	usable := period.Limit
	if s.Job.Priority != priorityHigh {
		usable -= period.HighOnly
	}

	text := fmt.Sprintf("The tenant has used its %s %s quota of %d", period.Name, channel, period.Limit)
	do := "To send the job sooner, raise the tenant's quota."
	if left := period.Limit - period.Sent - period.Reserved; left > 0 {
		text += fmt.Sprintf(", except for %d in the reserve for HIGH jobs", left)
		do = "To send the job sooner, raise the tenant's quota or lower its reserve."
	}

	text += "." + alsoCovers(channel, s.Job.Channel)
	if period.Sent < usable {
		text += " The quota includes " + count(int(period.Reserved), "job") + " in flight or with an unknown outcome."
	}

	switch {
	case int64(s.turn.inChannel) >= usable:
		text += " The jobs ahead of this one can fill the next period too. The job waits at least until "
	case s.turn.inChannel > store.AheadCap:
		text += fmt.Sprintf(" More than %d jobs are ahead of this one, so it waits at least until ", store.AheadCap)
	default:
		text += " The job waits until "
	}

	return Cause{Text: text + formatTime(period.End) + ".", Until: period.End, Advice: Advice{Do: do}}
}

func describeBehind(s *jobState) Cause {
	number := count(s.Ahead, "other")
	if s.Ahead > store.AheadCap {
		number = fmt.Sprintf("more than %d others", store.AheadCap)
	}

	return Cause{
		Text: "The job is due and queued behind " + number + " in its channel, " +
			"counting higher priorities and its tenant's earlier jobs. Tenants take turns, and held jobs are skipped.",
		Advice: s.unlessHung("If this takes too long, add workers or increase their concurrency."),
	}
}

func describeNext(s *jobState) Cause {
	return Cause{
		Text: "The job is due and first among its tenant's jobs. " +
			"A worker with free capacity will claim it on the tenant's next turn.",
		Advice: s.unlessHung("If it stays pending, the channel's workers are busy or stuck. Check their logs or start another worker."),
	}
}

// unlessHung replaces the advice to add workers while calls hang, because their calls would hang too.
func (s *jobState) unlessHung(do string) Advice {
	if s.hung > 0 {
		do = "Workers have been processing " + count(s.hung, "job") + " for over a minute. " + checkHungCalls
	}
	return Advice{Do: do}
}

// untilNextAttempt returns a cause that ends when the job is due, and completes its text with that time.
func (s *jobState) untilNextAttempt(text string) Cause {
	return Cause{Text: text + " " + formatTime(s.Job.NextAttemptAt) + ".", Until: s.Job.NextAttemptAt}
}

func describeQuietHours(s *jobState) Cause {
	return s.deferredByCategory("The recipient is in the quiet hours")
}

func describeUserTiming(s *jobState) Cause {
	if s.Job.WaitsFor == "" {
		return s.untilNextAttempt("The user has chosen a daily or weekly digest. The window ends no later than")
	}
	return s.untilNextAttempt("The user has chosen quiet hours. " + s.deferredUntil())
}

func describeCategoryLimit(s *jobState) Cause {
	if until := s.waitlistOpening; !until.IsZero() {
		return Cause{
			Until: until,
			Text: "The recipient has reached a limit of the " + s.Job.Category + " category. " +
				"The job waits behind the recipient's earlier jobs, at least until " + formatTime(until) + ".",
		}
	}
	return s.deferredByCategory("The recipient has reached a limit")
}

func describePolicyUnusable(s *jobState) Cause {
	if category.ParseWait(s.Job.WaitsFor).Reason == category.WaitLink {
		return Cause{
			Text:   "The job has the unsubscribe placeholder, but no policy gives it a link.",
			Advice: enableLinks(s.Job.Category),
		}
	}
	c := s.deferredByCategory("The worker could not apply the policy")
	c.Advice = searchPolicyLogs
	return c
}

func (s *jobState) deferredByCategory(text string) Cause {
	return s.untilNextAttempt(text + " of the " + s.Job.Category + " category. " + s.deferredUntil())
}

func (s *jobState) deferredUntil() string {
	if s.Job.DigestWindow > 0 {
		return "The job's digest keeps collecting items until"
	}
	return "The job is deferred until"
}

func describeNoPolicy(s *jobState) Cause {
	return Cause{
		Text:   "The worker could not read the rules that apply to this job, and tries again every second.",
		Until:  s.Job.NextAttemptAt,
		Advice: Advice{Do: "Look for worker.gate_failed in the worker's log."},
	}
}

func describeSnoozed(s *jobState) Cause {
	return s.untilNextAttempt("The Prepare hook snoozed the job until")
}

func describeAwaitingReport(s *jobState) Cause {
	return s.untilNextAttempt("An attempt may have sent the notification. " +
		"To avoid a duplicate, the retry waits for a delivery report until")
}

func describeDigestWindow(s *jobState) Cause {
	if s.Job.WaitsFor == store.WaitsForDigest {
		return s.untilNextAttempt("The job's digest window has ended. A worker will try to build the digest at")
	}
	return s.untilNextAttempt("The job is waiting to be included in a digest. The window ends no later than")
}

func describeRateLimited(s *jobState) Cause {
	text := "The recipient has reached the rate limit. " + s.deferredUntil()
	switch {
	case s.Job.DigestWindow > 0: // an item books no slot
		return s.untilNextAttempt(text)
	case s.SlotAt.IsZero(): // the job expires first, and cutShort completes the sentence
		return Cause{Text: text + " the next free slot.", Until: s.Job.NextAttemptAt}
	}
	return Cause{Text: text + " " + formatTime(s.SlotAt) + ".", Until: s.SlotAt}
}

func describeRetry(s *jobState) Cause {
	job := &s.Job
	var text, sooner string
	advice := seeLastError
	switch {
	case s.unanswered():
		advice = Advice{
			Do:      "If the provider has recovered and a duplicate is acceptable, send the job now.",
			Command: command(job.ID.String(), "send-now"),
		}
		text = count(s.Unanswered, "call") + " got no response and may have delivered the job, " +
			"so its remaining attempts are spread out to limit duplicates."
		if s.Resumable {
			sooner = ", or sooner if another job's success shows that the fault is over"
		}
	case job.AttemptCount == 0:
		text = "Delivery was deferred without using an attempt."
	case job.MaxAttempts < retryByTime:
		text = fmt.Sprintf("%d of %d attempts failed.", job.AttemptCount, job.MaxAttempts)
	default:
		text = count(int(job.AttemptCount), "attempt") + " failed."
	}

	return Cause{
		Text:   text + " The next attempt is at " + formatTime(job.NextAttemptAt) + sooner + ".",
		Until:  job.NextAttemptAt,
		Advice: advice,
	}
}

func describeNotDue(s *jobState) Cause {
	switch {
	case s.Job.WaitsFor == store.WaitsForRedrive:
		return s.untilNextAttempt("To keep its redrive's rate, the job is deferred until")
	case s.justRedriven():
		return s.untilNextAttempt("A rate-limited redrive scheduled the job for")
	}
	return s.untilNextAttempt("The job is scheduled for")
}

// badEndings keep the first cause from reading like a success, because many callers show only that one.
var badEndings = map[CauseCode]string{
	CauseBounced:    ", but it bounced",
	CauseDropped:    ", but it was dropped",
	CauseComplained: ", but it was reported as spam",
}

// Unconfirmed is the caveat in the text of a sent job without a delivery report.
const Unconfirmed = "This does not confirm that it reached the recipient."

type withoutCaveatKey struct{}

// WithoutCaveat returns a context in which Explain omits [Unconfirmed]. A page that lists many jobs says it once.
func WithoutCaveat(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutCaveatKey{}, true)
}

func describeSent(s *jobState) Cause {
	at := formatTime(s.Job.FinishedAt)
	c := Cause{Text: "The provider accepted the notification at " + at}
	if s.Job.Reason == reasonReported {
		c.Text = "A delivery report, or a replay after a restore, confirmed that the notification was sent by " + at
	}

	c.Text += badEndings[CauseCode(s.Job.DeliveryState)] + "."
	if s.Job.DeliveryState == "" {
		if !s.withoutCaveat {
			c.Text += " " + Unconfirmed
		}
		c.Do = "Search the provider's logs for the provider ID or the job ID."
	}
	return c
}

func describeFailed(s *jobState) Cause {
	if s.Job.Reason == store.ReasonNotAllowed {
		return describeNotAllowed(s)
	}
	if s.Job.Reason == reasonExpired {
		return Cause{Text: s.expiredText(), Advice: s.sendAgain()}
	}

	rejected := "The provider permanently rejected the job"
	if s.Job.User != "" && s.Job.ErrorCode != "" && strings.HasPrefix(s.Job.Recipient, store.WebhookDevicePrefix) {
		rejected = "The user's chat webhook permanently rejected the job with the code " + s.Job.ErrorCode
	}
	return Cause{
		Text: s.afterRedrive() + rejected + " at " + formatTime(s.Job.FinishedAt) + ".",
		// A redrive sends the same payload to the same recipient, so the advice covers both cases.
		Advice: s.redrive("If the recipient or payload is wrong, schedule a corrected notification. " +
			"Otherwise, fix the error and redrive it."),
	}
}

func describeDeadLettered(s *jobState) Cause {
	job := &s.Job
	text := "The job was dead-lettered at " + formatTime(job.FinishedAt)
	do := "To retry the job, redrive it."
	if job.RedriveCount > 0 {
		do = "Fix the cause before you redrive it again."
	}

	switch {
	case parked(job) && undelivered(job) && !s.InDoubt:
		text += " because its outcome was unknown. A delivery report has since shown that it was not sent."
	case parked(job):
		do = "Search the provider's logs for the job ID. If the job was not accepted, redrive it."
		if s.LastUnknown {
			text += " because its calls got no response until it reached MaxUnansweredCalls or its retries ended. " +
				"Each of those calls may have delivered it."
		} else {
			text += " to avoid a duplicate, because the provider may already have accepted it."
		}
	case job.Reason == reasonLeaseExpired:
		text = s.afterRedrive() + text + " because its lease expired before a worker recorded a result."
	default:
		text = s.afterRedrive() + text + " after " + count(int(job.AttemptCount), "attempt") + "."
	}

	return Cause{Text: text, Advice: s.redrive(do)}
}

// afterRedrive returns the sentence that precedes a repeated failure.
func (s *jobState) afterRedrive() string {
	if s.Job.RedriveCount == 0 {
		return ""
	}
	return "The job failed again after a redrive at " + formatTime(s.Job.LastRedrivenAt) + ". "
}

// redrive returns the given advice, unless a redrive would refuse the job.
func (s *jobState) redrive(do string) Advice {
	if !s.Redrivable() {
		return s.sendAgain()
	}
	return Advice{
		Do:      do,
		Command: command(s.Job.ID.String(), "redrive"),
	}
}

var cancelledBecause = map[string]string{
	reasonRetracted:      "its notice was retracted",
	reasonReplaced:       "a newer notification replaced it",
	reasonGroupCancelled: "its group was cancelled",
}

func describeCancelled(s *jobState) Cause {
	job := &s.Job
	at := formatTime(job.FinishedAt)

	c := Cause{Text: "The job was cancelled at " + at + ".", Reason: job.Reason}
	switch {
	case job.Reason == reasonErased:
		c.Text = "The job was cancelled at " + at + " because its recipient's data was erased."
	case s.unreachable():
		c.Text = "The job was cancelled at " + at + " because " + whyUnreachable(job.ErrorCode) + " (" + job.ErrorCode + ")."
	case job.Reason == reasonRead && job.User != "" && s.What != "cancel":
		c.Text = "The job was cancelled at " + at + " because the user had already read the notice in their inbox."
	case cancelledBecause[job.Reason] != "" && s.What != "cancel":
		c.Text = "The job was cancelled at " + at + " because " + cancelledBecause[job.Reason] + "."
	case job.Reason == reasonCategoryLimit && job.Category != "":
		c.Text = "The job was dropped at " + at + " because the recipient had reached a limit of the " + job.Category + " category."
	}

	if s.What == "cancel" {
		c.By = s.LastActionBy.Actor
	}
	return c
}

func describeSuppressed(s *jobState) Cause {
	job := &s.Job
	c := Cause{
		Text: "The job was cancelled at " + formatTime(job.FinishedAt) +
			" because its recipient was on the suppression list (" + job.ErrorCode + ").",
		Reason: job.Reason,
	}

	switch job.ErrorCode {
	case "complaint", "unsubscribe", "stop":
		c.Do = "Remove the suppression only if the recipient asks for these notifications again."
	default:
		c.Do = "If the address should receive notifications, remove the suppression and schedule a new job."
	}
	return c
}

func describeDigested(s *jobState) Cause {
	c := Cause{
		Text: "The job was included in digest " + s.Job.DigestID.String() + " at " + formatTime(s.Job.FinishedAt) +
			" and is not sent separately.",
		JobID: s.Job.DigestID,
	}

	if s.related == nil {
		c.Text += " The digest is no longer stored."
		return c
	}

	if s.related.Status == store.StatusSent && (s.relatedIs(store.RequestCancelled) || s.relatedIs(store.RequestUnknown)) {
		c.Text = "The job joined digest " + c.JobID.String() +
			", which was sent without it because " + store.WhyOmitted(s.request.Reason) + "."
		if s.relatedIs(store.RequestUnknown) {
			c.Text += " An earlier attempt may have sent the digest with it."
		}
		return c
	}

	c.Text += " The digest " + s.relatedProgress() + "."
	c.Advice = s.checkRelated()
	return c
}

func describeDelivered(s *jobState) Cause {
	return Cause{Text: "The notification was delivered at " + formatTime(s.Job.DeliveryStateAt) + "."}
}

func describeBadReport(text string) func(*jobState) Cause {
	return func(s *jobState) Cause {
		return Cause{
			Text: text + " at " + formatTime(s.Job.DeliveryStateAt) + ".",
			Advice: Advice{
				Do:      "See the job's delivery reports for details.",
				Command: command(s.Job.ID.String(), "history"),
			},
		}
	}
}

func describeEventWaiting(s *jobState) Cause {
	e := s.Event
	c := eventCause(e)
	later := e.NextAttemptAt.After(s.Now)
	switch {
	case later && e.DeferredFor != "": // relays resume it long before NextAttemptAt
		c.Text = "The job's event is pending because its webhook endpoint is failing or has a backlog. " +
			"It will be published when the endpoint has capacity."
		c.Do = "Check the webhook endpoint."
		c.By = e.DeferredFor
	case later && e.Failures > 0:
		c.Text = "The job's event is still pending after " + count(int(e.Failures), "failure") +
			". The next attempt is at " + formatTime(e.NextAttemptAt) + "."
		c.Do = "Check the webhook endpoint or message broker."
		c.Until = e.NextAttemptAt
	default:
		c.Text = "The job's event is pending and has not been published yet."
		c.Do = "If it stays pending, check that a relay is running."
	}

	return c
}

func describeEventParked(s *jobState) Cause {
	e := s.Event
	c := eventCause(e)
	c.Command = command(e.ID.String(), "events", "redrive")

	c.Text = "The job's event was parked at " + formatTime(e.ParkedAt)
	if e.Reason == parkedRefused {
		c.Text += " because of a permanent error."
		c.Do = "Fix the error, then redrive the event."
	} else {
		c.Text += " after " + count(int(e.Failures), "failure") + "."
		c.Do = "Redrive the event once its destination has recovered."
	}

	return c
}

func describeReceiverDisabled(s *jobState) Cause {
	c := eventCause(s.Event)
	c.Text = "The job's event is parked because its webhook endpoint is disabled."
	c.Advice = enableEndpoint(s.Event.Endpoint)
	return c
}

func eventCause(e *store.JobEvent) Cause {
	return Cause{By: e.Endpoint, Reason: e.LastError, EventID: e.ID}
}
