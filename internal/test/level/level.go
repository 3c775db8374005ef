// Package level decides at run time which tests run and how much they repeat, so that one build serves every check:
//
//	go test ./...                                    # skips the tests that call Slow
//	go test -run . ./...                             # every test of the module
//	NOTIFYQ_TEST_LEVEL=release go test -run . ./...  # the same, with all seeds and versions
package level

import (
	"flag"
	"os"
	"testing"
)

// Slow skips the test unless the -run flag selected it. It must be the test's first line, where CI looks for it.
func Slow(t testing.TB) {
	t.Helper()
	if flag.Lookup("test.run").Value.String() == "" {
		t.Skipf("slow test: add -run %s to run it, or -run . to run all tests", t.Name())
	}
}

// Release reports whether tests should repeat as much as a release needs. Call it inside a test: go test's result cache
// does not notice variables that are read earlier.
func Release() bool {
	switch value := os.Getenv("NOTIFYQ_TEST_LEVEL"); value {
	case "", "release":
		return value != ""
	default:
		panic(`NOTIFYQ_TEST_LEVEL must be empty or "release"`)
	}
}

// Size returns usual, or full for a release.
func Size[T any](usual, full T) T {
	if Release() {
		return full
	}
	return usual
}
