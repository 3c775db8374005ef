// Package binaries builds notifyq-api, notifyq-worker and notifyq for tests and benchmarks.
//
// If NOTIFYQ_TEST_BINARIES names a directory, tests use the binaries in it instead. CI sets it to build them only once.
package binaries

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// Build writes the binaries to dir, which must be the absolute path of an existing directory. They have the race
// detector if the calling program has it.
func Build(ctx context.Context, dir string) error { return build(ctx, dir, raceEnabled) }

func build(ctx context.Context, dir string, race bool) error {
	// Nested modules lack the binaries' dependencies, so the build runs in the main module.
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/notifyq/notifyq").Output()
	if err != nil {
		return fmt.Errorf("find the notifyq module: %w", err)
	}

	// Omitting debug information shortens the link step. Stack traces do not need it.
	cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-ldflags=-w", fmt.Sprint("-race=", race), "-o", dir,
		"./cmd/notifyq-api", "./cmd/notifyq-worker", "./cmd/notifyq")
	cmd.Dir = strings.TrimSpace(string(root))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the binaries: %w\n%s", err, out)
	}
	return nil
}

// Dir returns a directory that holds the binaries until the test ends. They have the race detector if the test has it.
// Overlapping tests share one build, so call Dir before t.Parallel.
func Dir(t testing.TB) string {
	t.Helper()
	if raceEnabled {
		return withRace.acquire(t)
	}
	return withoutRace.acquire(t)
}

// DirWithoutRace is like Dir, but never enables the race detector, which multiplies memory use.
func DirWithoutRace(t testing.TB) string {
	t.Helper()
	return withoutRace.acquire(t)
}

var withRace, withoutRace = sharedBuild{race: true}, sharedBuild{}

// sharedBuild is a reference-counted temporary directory of binaries.
type sharedBuild struct {
	race bool

	mu    sync.Mutex
	users int
	dir   string
	err   error
}

func (b *sharedBuild) acquire(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("NOTIFYQ_TEST_BINARIES"); dir != "" {
		return dir
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.users++
	if b.users == 1 {
		b.dir, b.err = os.MkdirTemp("", "notifyq-binaries-")
		if b.err == nil {
			b.err = build(t.Context(), b.dir, b.race)
		}
	}

	t.Cleanup(b.release)
	if b.err != nil {
		t.Fatal(b.err)
	}
	return b.dir
}

func (b *sharedBuild) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users--
	if b.users == 0 {
		_ = os.RemoveAll(b.dir)
	}
}
