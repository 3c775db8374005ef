package webhook

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }
