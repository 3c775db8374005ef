package integration

import (
	"flag"
	"testing"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// quick are the tests that a plain go test runs. They cover each feature once. Use -run to select any other.
// CI fails if one does not exist.
var quick = []string{
	// Scheduling
	"TestScheduleReturnsTheStoredJob",
	"TestScheduleTxIsSeenOnlyAfterCommit",
	"TestScheduleTxLeavesNothingAfterRollback",
	"TestScheduleManyReturnsResultsInRequestOrder",
	"TestScheduleSQLTxLeavesTheSessionAsItWas",
	"TestScheduleInSQLMatchesTheLibrary",
	"TestIdenticalConcurrentSchedulesCreateOneJob",
	"TestWhatCountsAsTheSameRequest",
	"TestPastedFormsAreOneRecipient",
	"TestContentIsStoredOnceAndDeliveredByteForByte",
	// Delivery
	"TestTenWorkersDeliverEachJobOnce",
	"TestNoJobIsDeliveredOrHeldBeforeItIsDue",
	"TestHigherPriorityGoesFirst",
	"TestAllowedRecipientsApplyToTheFinalMessage",
	"TestScheduledJobsAreHandedToAWorkerOfTheProcess",
	"TestJobOfAnotherProcessStartsWithoutWaitingForAPoll",
	"TestEachJobOfABatchGetsItsOwnResult",
	"TestPrepareRendersClaimedAndHandedOffJobs",
	"TestResolveMovesAJobBeforeSuppression",
	"TestTraceContextOfTheCallerReachesTheProvider",
	// Failures
	"TestTransientFailureIsTriedAgainAfterABackoff",
	"TestJobIsDeadLetteredAfterItsLastAttempt",
	"TestJobsExpireWhereverTheyWait",
	"TestCrashAfterAcceptanceResendsUnderTheSameKey",
	"TestLateWorkerCannotOverwriteTheNewOwner",
	"TestPolicyDecidesHowAmbiguousOutcomeIsHandled",
	"TestJobChangesProviderOnlyIfItWasNotAccepted",
	"TestShutdownFinishesRunningJobsAndReleasesTheRest",
	"TestStoreFollowsTheModelOfStatesAndFences",
	// Limits
	"TestRateLimitHoldsOverTenWorkers",
	"TestCategoryLimitIsExactAcrossWorkers",
	"TestCategoryQuietHoursOverridesAndEssential",
	"TestReserveKeepsARecipientsSlotsForLoginCodes",
	"TestQuotaIsKeptForTheJobsOfACrashedWorker",
	"TestBudgetChangesReachARunningWorker",
	"TestBacklogAndHorizonHoldOnEveryPath",
	// Groups, digests and fallbacks
	"TestPausedGroupWaitsUntilItIsResumed",
	"TestReplaceCancelsOnlyEarlierCallsOfItsGroup",
	"TestUsersNeverShareADigest",
	"TestFallbackFollowsThePrimaryOutcome",
	// Reports, consent and personal data
	"TestReportSettlesAWaitingRetry",
	"TestReportEventsAreWrittenOnce",
	"TestSuppressionCoversItsScope",
	"TestLatestOfStopAndStartWins",
	"TestErasureLeavesNoPersonalData",
	"TestSensitivePayloadIsErasedWithoutAWorker",
	"TestLogsContainNoPersonalData",
	"TestRetentionArchivesRemovedRowsAsJSONLines",
	// Tenants and users
	"TestAnotherTenantsJobsAreNotFound",
	"TestPausedTenantIsSkippedAndResumesInOrder",
	"TestUsageSurvivesCompactionErasureAndRetention",
	"TestTenantWebhookReceivesOnlyItsTenantsMatchingEvents",
	"TestJobsAreListedFoundAndCancelledByUser",
	// Events
	"TestEveryFinalStatusWritesOneEventWithTheSpecifiedBody",
	"TestEveryRequestGetsOneEvent",
	"TestPublishTxStoresTheEventWithTheTransaction",
	"TestWorkerWithAPublisherPublishesJobOutcomes",
	"TestEventIsParkedAfterItsAttemptsAndRedrivenUnderItsID",
	"TestGoneReceiverIsDisabledAndMissesNothing",
	"TestVerifyWebhookVector",
	"ExampleVerifyWebhook",
	// Operations
	"TestCancelEndsAPendingJobOnce",
	"TestRedriveStartsAJobOver",
	"TestBackgroundRedriveTakesAllJobsThatHadEnded",
	"TestPauseAffectsOnlyItsChannel",
	"TestListByCreationTime",
	"TestStatsCountEveryStatus",
	"TestOperationsReportWhoDidWhatToAJob",
	"TestExplainReportsWhatDelaysAJob",
	"TestHealthReportsFailingJobsAndEvents",
	"TestRoleWithTheGrantsRunsEverything",
	"TestLibraryHasFewDependenciesOtherThanPgx",
}

func TestMain(m *testing.M) {
	if !level.Release() { // which keeps rapid's hundred random sequences; flags override both
		_ = flag.Set("rapid.checks", "20")
		_ = flag.Set("rapid.seed", "1")
	}
	dbtest.AtOnce(10)
	dbtest.ExcludeOnCitus(notOnCitus)
	level.Only(quick)
	dbtest.Main(m)
}
