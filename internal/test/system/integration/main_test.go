package integration

import (
	"flag"
	"testing"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestMain(m *testing.M) {
	if !level.Release() { // which keeps rapid's hundred random sequences; flags override both
		_ = flag.Set("rapid.checks", "20")
		_ = flag.Set("rapid.seed", "1")
	}
	dbtest.ExtendTimeouts()
	dbtest.ExcludeOnCitus(notOnCitus)
	dbtest.Main(m)
}
