// Package e2e_test starts the real binaries, an API and workers on one database, and drives them over HTTP as callers,
// gateways, receivers and operators do. It sees nothing else of them but their logs, their exit codes and, where a promise
// is about what is stored, the tables.
package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/cli"
	"github.com/notifyq/notifyq/cmd/internal/dev"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// patience is for what other processes do. Nothing that passes waits for its end.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	// The go command keeps the result of a test for as long as its binary is the same, and knows nothing of what tests build.
	runtime.KeepAlive([]any{app.Main, dev.Run, cli.Main})
	dbtest.Main(m)
}

// begin is how every test starts. It builds the binaries for the first one. All tests are begun before the first parallel
// one goes on, so the binaries are there until the last has ended.
func begin(t *testing.T) {
	t.Helper()
	built.hold(t)
	t.Parallel()
}

// programs are the binaries in a folder of their own, for as long as somebody holds them.
type programs struct {
	mu     sync.Mutex
	users  int
	folder string
	err    error
}

var built programs

func (p *programs) hold(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users++; p.users == 1 {
		p.folder, p.err = build(t, raceEnabled)
	}
	t.Cleanup(p.release)
	if p.err != nil {
		t.Fatal(p.err)
	}
}

func (p *programs) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users--; p.users == 0 {
		_ = os.RemoveAll(p.folder)
	}
}

func (p *programs) path(name string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return filepath.Join(p.folder, name)
}

// givenBinaries is the variable that names a folder with binaries to test instead of this checkout's. With those that
// .ci/released-binaries makes, the tests of what was mended since have to fail.
const givenBinaries = "NOTIFYQ_TEST_BINARIES"

// build makes the binaries, with the race detector if the tests have it: a race then is an exit code that no test takes.
func build(t *testing.T, race bool) (folder string, err error) {
	folder, err = os.MkdirTemp("", "notifyq-e2e-")
	if err != nil {
		return "", err
	}
	if given := os.Getenv(givenBinaries); given != "" {
		return folder, os.CopyFS(folder, os.DirFS(given))
	}
	args := []string{"build", "-buildvcs=false", "-o", folder + string(filepath.Separator)}
	if race {
		args = append(args, "-race")
	}
	command := exec.CommandContext(t.Context(), "go", append(args, "../notifyq-api", "../notifyq-worker", "../notifyq")...)
	if out, err := command.CombinedOutput(); err != nil {
		return folder, errors.New("build: " + err.Error() + "\n" + string(out))
	}
	return folder, nil
}

// withoutRace is a folder with binaries that lack the race detector, which takes several times the memory.
func withoutRace(t *testing.T) string {
	t.Helper()
	if !raceEnabled {
		return filepath.Dir(built.path("x"))
	}
	folder, err := build(t, false)
	t.Cleanup(func() { _ = os.RemoveAll(folder) })
	require.NoError(t, err)
	return folder
}

// until waits for another process to have done something.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("waited in vain: " + what)
		}
	}
}
