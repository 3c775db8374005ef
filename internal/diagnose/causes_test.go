package diagnose

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

var (
	later     = now.Add(time.Hour)
	jobID     = uuid.MustParse("00000000-0000-7000-8000-000000000001")
	otherID   = uuid.MustParse("00000000-0000-7000-8000-000000000002") // another tenant's job
	relatedID = uuid.MustParse("00000000-0000-7000-8000-000000000003") // the job's digest, primary or event

	// placeholders shortens the expected texts.
	placeholders = strings.NewReplacer("{now}", "2026-12-20 03:14:00 UTC", "{later}", "2026-12-20 04:14:00 UTC", "{job}", jobID.String(), "{related}", relatedID.String())
)

func runningWorker() store.KnownWorker {
	return store.KnownWorker{WorkerRow: store.WorkerRow{Name: "secret-worker", Channels: []string{"SMS"}}, Alive: true}
}

// dueJob returns a job that nothing delays. Every value that a tenant must not see contains "secret".
func dueJob() *jobState {
	by := notifyqtype.Operation{Actor: "secret-operator", Reason: "secret reason"}
	return &jobState{Situation: store.Situation{
		Now: now, LockedAt: now, PausedBy: by, LastActionBy: by, Workers: []store.KnownWorker{runningWorker()},
		Job: store.Job{FinishedAt: now, Job: notifyqtype.Job{
			Status: notifyqtype.StatusPending, ID: jobID, Tenant: "acme", Channel: "SMS", MaxAttempts: 3, LockedBy: "secret-worker", Group: "sale", Category: "news",
			ScheduledAt: now, NextAttemptAt: now, UpdatedAt: now, LeasedUntil: later, DeliveryStateAt: now,
		}},
	}}
}

func waitingFor(what string) func(*jobState) {
	return func(s *jobState) {
		s.Job.WaitsFor = what
		s.Job.NextAttemptAt = later
		s.Job.FallbackFor = relatedID
	}
}

func endedAs(status notifyqtype.Status, reason string) func(*jobState) {
	return func(s *jobState) {
		s.Job.Status = status
		s.Job.Reason = reason
		s.Job.ErrorCode = "stop"
		s.Job.AttemptCount = 3
	}
}

func reportedAs(state notifyqtype.DeliveryState) func(*jobState) {
	return func(s *jobState) {
		s.Job.Status, s.Job.DeliveryState = notifyqtype.StatusSent, state
	}
}

func heldBy(scope store.Scope, open bool) func(*jobState) {
	return func(s *jobState) {
		s.Holds = []store.HoldRow{{Scope: scope, Channel: "SMS", Open: open, Job: otherID, ProbeAt: later}}
	}
}

func withEvent(parkedAt time.Time, reason string) func(*jobState) {
	return func(s *jobState) {
		s.Job.Status = notifyqtype.StatusSent
		s.Event = &store.JobEvent{ID: relatedID, ParkedAt: parkedAt, Reason: reason, Failures: 2, Endpoint: "secret-endpoint", LastError: "secret error"}
	}
}

type causeCase struct {
	change            func(*jobState)
	text, do, command string
}

// ownCauses are the causes whose advice a tenant gets too.
var ownCauses = map[notifyqtype.CauseCode]causeCase{
	notifyqtype.CauseCancelling: {func(s *jobState) { s.cancelRequested = true }, "The job will not be sent. A worker will mark it as cancelled.", "", ""},
	notifyqtype.CauseExpired: {
		func(s *jobState) { s.Job.ExpiresAt = now },
		"The job expired at {now} before it could be sent. The next maintenance run on any worker will end it.",
		"Schedule a new notification if it is still needed.", "",
	},
	notifyqtype.CauseGroupPaused: {
		func(s *jobState) { s.groupPausedAt = now }, "The job's group was paused at {now}.",
		"Resume or cancel the group.", "notifyq group resume -tenant acme sale",
	},
	notifyqtype.CauseFallback: {
		waitingFor(store.WaitsForFallback), "The job is the fallback for job {related}. It is sent if that job fails or is still pending at {later}.", "", "",
	},
	notifyqtype.CauseQuietHours: {
		waitingFor("category news quiet 1 acme"), "The recipient is in the quiet hours of the news category. The job is deferred until {later}.", "", "",
	},
	notifyqtype.CauseStateLost: {
		func(s *jobState) { s.Job.NextAttemptAt = time.Time{} },
		"The job's queue row or outcome was deleted outside notifyq. It may have been sent, so it is never requeued.",
		"If the recipient still needs it, schedule it again with a new idempotency key.", "",
	},
	notifyqtype.CauseUserTiming: {waitingFor("category news user 1 acme"), "The user has chosen quiet hours. The job is deferred until {later}.", "", ""},
	notifyqtype.CauseCategoryLimit: {
		waitingFor("category news limit 1 acme"), "The recipient has reached a limit of the news category. The job is deferred until {later}.", "", "",
	},
	notifyqtype.CauseSnoozed: {waitingFor(store.WaitsForSnooze), "The Prepare hook snoozed the job until {later}.", "", ""},
	notifyqtype.CauseAwaitingReport: {
		waitingFor(store.WaitsForReport),
		"An attempt may have sent the notification. To avoid a duplicate, the retry waits for a delivery report until {later}.", "", "",
	},
	notifyqtype.CauseDigestWindow: {
		func(s *jobState) { s.Job.NextAttemptAt, s.Job.Digest.Window = later, time.Hour },
		"The job is waiting to be included in a digest. The window ends no later than {later}.", "", "",
	},
	notifyqtype.CauseRateLimited: {
		func(s *jobState) { s.Job.NextAttemptAt, s.SlotAt = later, later },
		"The recipient has reached the rate limit. The job is deferred until {later}.", "", "",
	},
	notifyqtype.CauseRetry: {
		func(s *jobState) { s.Job.NextAttemptAt, s.Job.AttemptCount = later, 1 },
		"1 of 3 attempts failed. The next attempt is at {later}.", "See its last error.", "",
	},
	notifyqtype.CauseNotDue: {waitingFor(""), "The job is scheduled for {later}.", "", ""},
	notifyqtype.CauseSent: {
		endedAs(notifyqtype.StatusSent, ""), "The provider accepted the notification at {now}. This does not confirm that it reached the recipient.",
		"Search the provider's logs for the provider ID or the job ID.", "",
	},
	notifyqtype.CauseFailed: {
		endedAs(notifyqtype.StatusFailed, "refused"), "The provider permanently rejected the job at {now}.",
		"If the recipient or payload is wrong, schedule a corrected notification. Otherwise, fix the error and redrive it.", "notifyq redrive {job}",
	},
	notifyqtype.CauseDeadLettered: {
		endedAs(notifyqtype.StatusDeadLettered, "exhausted"), "The job was dead-lettered at {now} after 3 attempts.",
		"To retry the job, redrive it.", "notifyq redrive {job}",
	},
	notifyqtype.CauseCancelled: {
		func(s *jobState) {
			s.Job.Status = notifyqtype.StatusCancelled
			s.Job.Reason = "secret reason"
			s.What = "cancel"
		},
		"The job was cancelled at {now}.", "", "",
	},
	notifyqtype.CauseSuppressed: {
		endedAs(notifyqtype.StatusCancelled, notifyqtype.ReasonSuppressed), "The job was cancelled at {now} because its recipient was on the suppression list (stop).",
		"Remove the suppression only if the recipient asks for these notifications again.", "",
	},
	notifyqtype.CauseAddressSuppressed: {
		func(s *jobState) { s.stop.Reason = notifyqtype.SuppressionManual },
		"The address is on the suppression list (manual). The job will be cancelled unless the entry is removed.",
		"If the address should receive notifications, remove its entry.", "",
	},
	notifyqtype.CauseAddressRefused: {
		func(s *jobState) {
			s.stop.Reason = notifyqtype.SuppressionBounce
			s.stop.Redrivable = true
		},
		"The address is suppressed, because a provider has refused it (bounce). The job will fail unless the entry is removed.",
		"If the address works again, remove its entry.", "",
	},
	notifyqtype.CauseDigested: {
		func(s *jobState) {
			s.Job.Status = notifyqtype.StatusCancelled
			s.Job.DigestID = relatedID
			s.related = &store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, ID: relatedID}}
		},
		"The job was included in digest {related} at {now} and is not sent separately. The digest has not been sent yet.",
		"Check the digest's status.", "notifyq explain {related}",
	},
	notifyqtype.CauseDelivered: {reportedAs("delivered"), "The notification was delivered at {now}.", "", ""},
	notifyqtype.CauseDropped: {
		reportedAs("dropped"), "The provider discarded the notification at {now}.", "See the job's delivery reports for details.", "notifyq history {job}",
	},
	notifyqtype.CauseBounced: {reportedAs("bounced"), "The notification bounced at {now}.", "See the job's delivery reports for details.", "notifyq history {job}"},
	notifyqtype.CauseComplained: {
		reportedAs("complained"), "The recipient reported the notification as spam at {now}.",
		"See the job's delivery reports for details.", "notifyq history {job}",
	},
}

// operatorCauses are the causes that only an operator can resolve.
var operatorCauses = map[notifyqtype.CauseCode]causeCase{
	notifyqtype.CauseDelivering: {
		func(s *jobState) { s.Job.Status = notifyqtype.StatusProcessing }, "A worker claimed the job at {now} and is processing it.",
		"If this takes too long, check the worker's logs.", "",
	},
	notifyqtype.CauseWorkerGone: {
		func(s *jobState) { s.Job.Status, s.Workers[0].Alive = notifyqtype.StatusProcessing, false },
		"A worker claimed the job at {now} and is now offline. Another worker will recover the job after its lease expires at {later}.",
		"No running worker is registered for the SMS channel. Start one.", "",
	},
	notifyqtype.CauseDatabaseCopied: {
		func(s *jobState) { s.Job.WaitsFor = store.WaitsForCopy },
		"The job came with a copy of the database, and waits for an operator's decision.", decideCopy.Do, "notifyq copy release",
	},
	notifyqtype.CauseTenantPaused: {
		func(s *jobState) { s.limits.PausedAt = now }, "The tenant was paused at {now}.",
		"Resume the tenant when the pause is no longer needed.", "notifyq limits resume acme",
	},
	notifyqtype.CauseChannelPaused: {
		func(s *jobState) { s.PausedAt = now }, "The SMS channel was paused at {now}.",
		"Resume the channel when the pause is no longer needed.", "notifyq resume SMS",
	},
	notifyqtype.CauseNoWorker: {
		func(s *jobState) { s.Workers[0].Draining = true }, "No running worker is registered for the SMS channel.",
		"Check the channel name, or start a worker with a provider for this channel.", "",
	},
	notifyqtype.CauseProviderLeftAlone: {
		heldBy(store.Scope{Kind: store.ScopeProvider}, true),
		"The SMS provider is failing. The circuit is open for all SMS jobs. The next probe is expected at {later}.",
		"Check the referenced job's last error and the provider's status page.", "",
	},
	notifyqtype.CauseCircuitOpen: {
		heldBy(store.Scope{Kind: store.ScopeTenant, Tenant: "acme"}, true),
		`The circuit is open for SMS jobs of tenant "acme". The next probe is expected at {later}.`, "Check the referenced job's last error.", "",
	},
	notifyqtype.CauseThrottled: {
		heldBy(store.Scope{Kind: store.ScopeProvider}, false), "The rate is lowered for all SMS jobs.",
		"The rate recovers automatically. If this persists, ask the provider for a higher limit.", "",
	},
	notifyqtype.CauseTenantRate: {
		func(s *jobState) { s.limits.Rate, s.delay.RateUntil = 0.5, later },
		"The tenant's send rate is limited to 0.5 per second. The job waits until about {later}.", "To send the job sooner, raise the tenant's rate limit.", "",
	},
	notifyqtype.CauseTenantQuota: {
		func(s *jobState) {
			s.delay.Quota = &tenant.Period{Name: "daily", Limit: 5, Sent: 4, Reserved: 1, End: later}
		},
		"The tenant has used its daily SMS quota of 5. The quota includes 1 job in flight or with an unknown outcome. The job waits until {later}.",
		"To send the job sooner, raise the tenant's quota.", "",
	},
	notifyqtype.CauseChannelBudget: {
		func(s *jobState) {
			s.budget = tenant.Delay{QuotaChannel: "SMS", Quota: &tenant.Period{Limit: 5, Sent: 5, End: later}}
		},
		"The SMS channel has used its daily budget. The job waits at least until {later}.", "To send the job sooner, raise the channel's budget.", "",
	},
	notifyqtype.CauseBehind: {
		func(s *jobState) { s.Ahead = 2 },
		"The job is due and queued behind 2 others in its channel, counting higher priorities and its tenant's earlier jobs. Tenants take turns, and held jobs are skipped.",
		"If this takes too long, add workers or increase their concurrency.", "",
	},
	notifyqtype.CauseNext: {
		func(*jobState) {}, "The job is due and first among its tenant's jobs. A worker with free capacity will claim it on the tenant's next turn.",
		"If it stays pending, the channel's workers are busy or stuck. Check their logs or start another worker.", "",
	},
	notifyqtype.CausePolicyUnusable: {
		waitingFor("category news unusable 1 acme"), "The worker could not apply the policy of the news category. The job is deferred until {later}.",
		"Search the workers' logs for policy.unusable. A worker may lack time zone data or the URL for unsubscribe links.", "",
	},
	notifyqtype.CauseUnresolved: {
		func(s *jobState) { s.Job.User = "ann" }, "No running worker of the SMS channel has the Resolve hook, which jobs with a user need.",
		"Set WorkerConfig.Resolve, or start the workers with USERS=true.", "",
	},
	notifyqtype.CauseUnrendered: {
		waitingFor(store.WaitsForTemplate), "A worker's Prepare hook did not render the job's template. The next try is at {later}.",
		"Give every worker of the channel the same templates. Look for job.unrendered in their logs.", "",
	},
	notifyqtype.CauseNoPolicy: {
		waitingFor(store.WaitsForPolicy), "The worker could not read the rules that apply to this job, and tries again every second.",
		"Look for worker.gate_failed in the worker's log.", "",
	},
	notifyqtype.CauseEventWaiting: {
		withEvent(time.Time{}, ""), "The job's event is pending and has not been published yet.", "If it stays pending, check that a relay is running.", "",
	},
	notifyqtype.CauseEventParked: {
		withEvent(now, "exhausted"), "The job's event was parked at {now} after 2 failures.",
		"Redrive the event once its destination has recovered.", "notifyq events redrive {related}",
	},
	notifyqtype.CauseReceiverDisabled: {
		withEvent(now, string(notifyqtype.ParkedDisabled)), "The job's event is parked because its webhook endpoint is disabled.",
		"Enable the endpoint once it has recovered.", "notifyq enable secret-endpoint",
	},
}

// explain returns the cause with the given code, as an operator or as the job's tenant sees it.
func (c causeCase) explain(t *testing.T, code notifyqtype.CauseCode, forTenant bool) notifyqtype.Cause {
	t.Helper()
	s := dueJob()
	s.ForTenant = forTenant
	c.change(s)
	causes := s.explain()
	i := slices.IndexFunc(causes, func(c notifyqtype.Cause) bool { return c.Code == code })
	require.GreaterOrEqual(t, i, 0, "%s is not among %v", code, causes)
	return causes[i]
}

func TestEveryCauseForOperatorsAndTenants(t *testing.T) {
	t.Parallel()
	for code := range causeTable {
		t.Run(string(code), func(t *testing.T) {
			t.Parallel()
			c, own := ownCauses[code]
			if !own {
				require.Contains(t, slices.Collect(maps.Keys(operatorCauses)), code, "the code has no test case")
				c = operatorCauses[code]
			}
			text, advice := placeholders.Replace(c.text), Advice{Do: c.do, Command: placeholders.Replace(c.command)}
			got := c.explain(t, code, false)
			require.Equal(t, text, got.Text)
			require.Equal(t, advice, Advice{Do: got.Do, Command: got.Command})

			switch {
			case code == notifyqtype.CauseEventParked, code == notifyqtype.CauseReceiverDisabled: // waiting would not help
				advice = Advice{Do: "This affects neither the notification nor your own webhook endpoints. " +
					"If you rely on the event, ask your notifyq operator to publish it again."}
			case !own:
				advice = Advice{Do: "If this takes too long, contact your notifyq operator."}
			}
			got = c.explain(t, code, true)
			require.Equal(t, text, got.Text)
			require.Equal(t, advice, Advice{Do: got.Do, Command: got.Command})
			require.NotContains(t, fmt.Sprint(got), "secret")
			require.NotContains(t, fmt.Sprint(got), otherID.String())
		})
	}
}

func TestTenantSeesWhichDigestHasItsJob(t *testing.T) {
	t.Parallel()
	require.Equal(t, relatedID, ownCauses[notifyqtype.CauseDigested].explain(t, notifyqtype.CauseDigested, true).JobID)
}

func TestCommandQuotesItsName(t *testing.T) {
	t.Parallel()
	require.Equal(t, "notifyq group resume -tenant 'a b' -- -sale", resumeGroup("a b", "-sale").Command)
	require.Equal(t, "notifyq group resume -no-tenant 'spring sale'", resumeGroup("", "spring sale").Command)
}

func TestUsersJobWarnsThatARedriveMayCancelIt(t *testing.T) {
	t.Parallel()
	s := dueJob()
	endedAs(notifyqtype.StatusFailed, notifyqtype.ReasonSuppressed)(s)
	s.Job.User = "ann"
	s.stop.Reason = notifyqtype.SuppressionComplaint

	require.Contains(t, s.explain()[0].Do, "cancels it for good")
}
