package integration

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	dbtest.AtOnce(10)
	dbtest.ExcludeOnCitus(notOnCitus)
	dbtest.Main(m)
}
