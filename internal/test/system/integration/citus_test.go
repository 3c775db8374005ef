package integration

// notOnCitus lists the tests that cannot pass on a distributed schema, by reason.
var notOnCitus = map[string][]string{
	"transaction settings do not reach the nodes": {
		"TestLockedEventDoesNotBlockOthers", "TestLockedJobDoesNotBlockOthers", "TestCommitsAreDurableAndKeepCallerSettings",
		"TestUncommittedKeyDoesNotBlockOtherCalls", "TestManyUncommittedKeysDoNotBlockOtherCalls",
		"TestConcurrentCallsRunUnderTheirOwnTenants", "TestAnotherTenantsCallDoesNotHideAListOfSenders",
		"TestLockedKeyDelaysNoOtherRequest",
	},
	"a node takes its snapshot when the transaction first reaches it": {
		"TestScheduleTxAtRepeatableReadShows40001", "TestReplacementWithAnOldSnapshotFailsToSerialize",
	},
	"workers use heartbeats instead of session locks": {
		"TestWorkerLivenessUsesASessionLock", "TestHealthDatesFrozenAndKilledWorkers", "TestIdleWorkerSendsHeartbeatsWithoutWriting",
	},
	"the coordinator has no row estimates": {"TestHealthRemindsOfALargeHistoryWithoutRetention"},
	"DateStyle must be ISO":                {"TestSystemAllTransactionTypesBehaveTheSame"},
	"errors do not name their constraint":  {"TestErrorsAndLogsContainNoPersonalData", "TestErrorsAndLogsContainNoEventContent"},
	"the ctid fast path is off": {
		"TestRecordFindsRowsThatMovedSinceTheClaim", "TestRecordFallsBackToIDForWrongOrMissingCTID",
		"TestRecordByCTIDIsFencedByTheToken", "TestRecordReportsAFailureOfItsSecondStatement",
	},
	"the test reads the statistics or lock waits of the wrong server": {
		"TestStatsReportAHeldSnapshot", "TestSystemHeldSnapshotDoesNotMakeClaimsScanDeadRows", "TestSystemErasureReadsEachJobAFewTimes",
		"TestContentLoadThatBlocksAndFailsUsesNoAttempt", "TestGroupCommitIsAbortedWhenLastCallerCancels",
		"TestShutdownReleasesJobsDuringHandoff",
	},
	"the test's own SQL is not supported": {
		"TestOperationsWorkAfterSequencesAreReset", "TestDocumentedTriggerWorksForARoleWithoutGrants",
		"TestInfiniteTimestampIsIgnoredByRedrives", "TestSystemRoleThatOnlySchedulesSurvivesTheMigration",
		"TestReceiverSplitsABatchThatTimesOut",
	},
}
