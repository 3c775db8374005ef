// Package level decides at run time which tests run and how much they repeat, so that one build serves every check:
//
//	go test ./...                                    # the quick tests
//	go test -run . ./...                             # every test
//	NOTIFYQ_TEST_LEVEL=release go test -run . ./...  # every test, with all seeds and versions
//
// A test is quick unless its name starts with TestSystem, or its package omits it with [Only]. The -run flag can select any test.
package level

import (
	"flag"
	"os"
	"strings"
)

// Select leaves out the system tests, unless -run is set. Call it in TestMain before m.Run. dbtest.Main calls it.
func Select() {
	if !chosen() {
		skip := "^TestSystem"
		if own := flag.Lookup("test.skip").Value.String(); own != "" {
			skip += "|" + own
		}
		set("test.skip", skip)
	}
}

// Only runs just the named tests and the examples, unless -run is set. It is for a package with many database tests.
// Keep the list in quick_test.go, where CI reads it.
func Only(tests []string) {
	if !chosen() {
		set("test.run", "^(Example.*|"+strings.Join(tests, "|")+")$")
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

func chosen() bool {
	if !flag.Parsed() {
		flag.Parse()
	}
	return flag.Lookup("test.run").Value.String() != ""
}

func set(name, value string) {
	if err := flag.Set(name, value); err != nil {
		panic(err)
	}
}
