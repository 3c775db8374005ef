package migrate_test

// quick lists the tests that a plain go test runs. Use -run to select any other.
var quick = []string{
	"TestUpMakesTheSameSchemaAsSQLAndASecondRunChangesNothing",
	"TestMigratorsStartedTogetherAllSucceedAndOneMigrates",
	"TestInstallationRefusesTheApplicationsNames",
	"TestUpToDateSchemaPassesThroughATransactionPooler",
	"TestStatusReportsAppliedMigrations",
	"TestBadOptionsAreRefused",
	"TestRoleWithGrantsWorksAndCreatesNothing",
	"TestMigrationsAreNeverEdited",
	"TestSchemaPackageKnowsEveryTable",
	"TestSchemaFileIsCurrent",
	"TestFunctionFilesMatchTheSchema",
	"TestEveryTableHasAKey",
}
