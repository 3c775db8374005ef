// Package e2e_test runs the real binaries on one database and drives them over HTTP. Tests observe only responses,
// logs, exit codes and tables.
package e2e_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// patience limits each wait for another process. Only a failing test reaches it.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	dbtest.Main(m)
}

// begin makes the test parallel. It acquires the binaries first, so that all tests share one build.
func begin(t *testing.T) {
	t.Helper()
	binaries.Dir(t)
	t.Parallel()
}

// binary returns the path of one of this checkout's binaries.
func binary(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(binaries.Dir(t), name)
}

// until waits for a condition that depends on another process.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until " + what)
		}
	}
}
