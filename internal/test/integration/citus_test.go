package integration

// notOnCitus lists the tests that cannot pass on a distributed schema, by reason.
var notOnCitus = map[string][]string{
	"transaction settings do not reach the nodes": {
		"TestLockedEventHoldsUpNoOther", "TestLockedJobHoldsUpNoOther", "TestCommitsKeepWhatIsAskedOfThem",
	},
	"a node takes its snapshot when the transaction first reaches it": {
		"TestScheduleTxAtRepeatableReadShows40001", "TestReplacementWithAnOldSnapshotFailsToSerialize",
	},
	"workers use heartbeats instead of session locks": {"TestWorkerIsKnownByItsConnection"},
	"the test reads the statistics or snapshots of the coordinator": {
		"TestStatsTellOfAHeldSnapshot", "TestHeldSnapshotDoesNotMakeClaimsWalkTheDead",
	},
	"the test's own DDL is not supported": {
		"TestOperatorsGoOnAfterSequencesWereLost", "TestDocumentedTriggerWorksForARoleWithoutGrants",
	},
}
