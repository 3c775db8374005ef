package notifyqtest_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	"TestRunDueCompletesAllJobsInOrder",
	"TestRunDuePublishesOutcomeEvents",
	"TestAdvanceCoversEveryTimeColumn",
	"TestNewSchemaIsSeparateAndDropped",
	"TestDigestWindowStartsWithItsFirstItem",
	"TestReferenceProvider",
	"TestReferencePublisher",
}
