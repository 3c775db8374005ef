package store

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// notOnCitus lists the tests that cannot pass on a distributed schema, by reason.
var notOnCitus = map[string][]string{
	"transaction settings do not reach the nodes":  {"TestRecordingTimesOutOnLockedRow"},
	"the ctid fast path is off":                    {"TestHintsCanBeForced"},
	"the test reads the waits of the wrong server": {"TestEnablingEndpointWaitsForConcurrentHold"},
	"statements have no generic plans":             {"TestGrantsAreExactlyWhatStatementsNeed"},
}

func TestMain(m *testing.M) {
	dbtest.ExcludeOnCitus(notOnCitus)
	dbtest.Main(m)
}
