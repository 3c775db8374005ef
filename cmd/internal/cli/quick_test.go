package cli

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	// Commands
	"TestSendPassesOptions",
	"TestShowHasJobAndAttempts",
	"TestExplainPrintsMainCauseFirst",
	"TestStatusPrintsProblemsAndDetails",
	"TestCheckPrintsOneLineForMonitoring",
	"TestBulkRedriveCountsConfirmsAndFollows",
	"TestSupportCaseFromSearchToErasure",
	"TestSuppressionsAreAddedListedAndRemoved",
	"TestTemplatesCheck",
	"TestTemplatesInitPassesTheStrictCheck",

	// Rules for every command
	"TestAChangeNeedsAReason",
	"TestUnconfirmedOrUnclearCommandsChangeNothing",
	"TestErrorsSayWhatToDo",
	"TestUntrustedTextIsEscaped",
	"TestEveryCommandHasHelpWithAnExampleThatWorks",
	"TestEveryOperationExistsInEveryInterface",
	"TestReferenceMatchesCommands",
}
