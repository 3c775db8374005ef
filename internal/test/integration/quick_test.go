package integration

// quick lists the tests that a plain go test runs. Use -run to select any other.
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
	"TestDeletedNotificationsDoNotBlockLaterJobs",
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
	"TestRelaysTakeOnlyTheirTopics",
	"TestFailingEventHoldsBackOnlyItsKey",
	"TestDiscardFreesAKeyWhoseHeadFailsForever",
	"TestHealthReportsPublishersThatCompete",
	"TestEveryFinalStatusWritesOneEventWithTheSpecifiedBody",
	"TestEveryRequestGetsOneEvent",
	"TestPublishTxStoresTheEventWithTheTransaction",
	"TestPublishInSQLMatchesTheLibrary",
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
