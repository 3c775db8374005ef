package api_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	"TestEveryRouteRequiresItsScope",
	"TestOtherTenantsNeitherSeeNorChangeAUser",
	"TestExamplesAndResponsesMatchTheDocument",
	"TestNoticeReportsEachUserAndReplays",
	"TestErrorsNameTheMemberAndStoreNothing",
}
