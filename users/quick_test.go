package users_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	// Users and notices
	"TestPutReplacesAUser",
	"TestWritesJoinTheCallersTransaction",
	"TestInvalidUsersAndDevicesAreRefused",
	"TestNotifyReachesEveryChannelAndDevice",
	"TestNotifyStoresAllOrNothing",
	"TestNotifyWithoutTemplates",
	"TestInvalidNoticesAreRefused",
	"TestAReplayIgnoresWhatHasChanged",
	"TestRetractTakesANoticeBackForGood",
	"TestAWebhookIsADeviceWithADerivedName",
	"TestFingerprintDoesNotDependOnTheUnicodeVersion",

	// Preferences and timing
	"TestAChoiceOverridesTheDefaultUnlessTheCategoryIsEssential",
	"TestTheAPIThePageAndOneClickChangeOneRecord",
	"TestTheLinkFormatDoesNotChange",
	"TestADailyDigestComesAtTheCategorysHour",
	"TestAChosenDigestOfOneNoticeIsThatNotice",

	// Inbox
	"TestAnItemAppearsWhenItsTransactionCommits",
	"TestEachStateImpliesTheEarlierOnes",
	"TestAScheduledItemAppearsWhenItIsDue",
	"TestATokenOpensOnlyItsUsersInbox",
	"TestAStreamFollowsItsInboxUntilTheUserIsErased",
	"TestComponentIsOneModuleUnder10KB",

	// Setup and support
	"TestOpenRefusesWhatCannotWork",
	"TestAnAppSendsWorkingLinksAndIsMeasured",
	"TestExplainSaysWhyAUserGotNothing",
	"TestThePairsCoverEveryWrite",
}
