package integration

// notOnCitus lists the tests that cannot pass on a distributed schema, by reason.
var notOnCitus = map[string][]string{
	"transaction settings do not reach the nodes": {
		"TestLockedEventHoldsUpNoOther", "TestLockedJobHoldsUpNoOther", "TestCommitsKeepWhatIsAskedOfThem",
		"TestKeysOfOpenTransactionsHoldUpNoOtherCall",
	},
	"a node takes its snapshot when the transaction first reaches it": {
		"TestScheduleTxAtRepeatableReadShows40001", "TestReplacementWithAnOldSnapshotFailsToSerialize",
	},
	"workers use heartbeats instead of session locks": {
		"TestWorkerIsKnownByItsConnection", "TestHealthDatesFrozenAndKilledWorkers", "TestIdleWorkerSendsHeartbeatsWithoutWriting",
	},
	"DateStyle must be ISO":               {"TestEveryCallersTransactionIsServedAlike"},
	"errors do not name their constraint": {"TestNoErrorAndNoLogHoldsWhatIsPersonal", "TestNoErrorAndNoLogHoldsWhatIsInAnEvent"},
	"the ctid fast path is off": {
		"TestRecordFindsRowsThatAreNotWhereTheirClaimsLeftThem", "TestRecordCountsCTIDHitsSeparately",
		"TestRecordByCTIDIsFencedByTheToken", "TestRecordReportsAFailureOfItsSecondStatement",
	},
	"the test reads the statistics or lock waits of the wrong server": {
		"TestStatsReportAHeldSnapshot", "TestHeldSnapshotDoesNotMakeClaimsWalkTheDead", "TestErasureReadsEachJobAFewTimes",
		"TestContentLoadThatBlocksAndFailsUsesNoAttempt", "TestTransactionEndsWithItsLastCaller",
		"TestStoppingWorkerGivesBackWhatIsBeingHandedOver",
	},
	"the test's own SQL is not supported": {
		"TestOperatorsGoOnAfterSequencesWereLost", "TestDocumentedTriggerWorksForARoleWithoutGrants",
		"TestInfiniteTimestampIsIgnoredByRedrives",
	},
}
