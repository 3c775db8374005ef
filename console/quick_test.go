package console_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	// Pages
	"TestOverviewIsHealthyOnlyWithoutProblems",
	"TestActivityIsFilteredPagedAndMasked",
	"TestFailuresAreGroupedAndMasked",
	"TestSearchByIDKeyOrRecipient",
	"TestAUsersPageIsFoundMaskedAndRevealed",
	"TestNavigationMarksTheCurrentGroupAndPage",
	"TestChartHasAxesAndIncludesTheCurrentMinute",

	// Actions
	"TestChannelIsPausedAndResumedWithAReason",
	"TestGroupPagePausesResumesAndCancels",
	"TestRedriveIsCountedBeforeItIsStarted",
	"TestSuppressionsCanBeAddedFoundAndRemoved",
	"TestTenantPageEditsLimitsAndShowsUsage",

	// Access
	"TestJobPageMasksPersonalData",
	"TestMaskedRecipientHidesIdentity",
	"TestRevealRequiresAuditEntry",
	"TestOnlyOperatorsRedriveAndCancel",
	"TestTenantSeesOnlyItsOwnJobs",
}
