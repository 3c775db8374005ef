package httpapi_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	// Requests
	"TestJobLifecycleOverHTTP",
	"TestSameRequestIsReplayedAndDifferentOneConflicts",
	"TestEveryNotificationFieldIsStoredAndCompared",
	"TestInvalidNotificationsAreRejected",
	"TestBodiesThatAreNotStrictJSONAreRefused",
	"TestBatchItemThatIsNotStrictJSONFailsAlone",
	"TestFindJobByIdempotencyKey",
	"TestTenantLimitsOverHTTP",
	"TestUnknownRoutesAndMethodsReturnProblemDetails",
	"TestSQLStateDeterminesStatus",

	// Access
	"TestOnlyKnownKeysAreAccepted",
	"TestAuthenticationFailsClosed",
	"TestEmbeddedHandlerIsolatesTenants",
	"TestAuditLogRecordsActorAndReason",
	"TestAccessTableCoversEveryRoute",
	"TestOnlyTheRevealScopeCanReturnAPayload",

	// The OpenAPI document and the reference
	"TestDocumentAndRoutesAgree",
	"TestDocumentedExamplesAreAccepted",
	"TestEveryDocumentedMemberIsDecoded",
	"TestReferenceMatchesErrorCodes",
}
