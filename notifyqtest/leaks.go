package notifyqtest

import (
	"context"
	"crypto/rand"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

// leakTimeout is how long goroutines may take to end after a test. Servers and closed connections need a moment.
const leakTimeout = 10 * time.Second

// withoutLeaks runs f and returns the stacks of the goroutines it leaked. It finds them by an inherited profiler
// label, so parallel tests do not interfere.
func withoutLeaks(f func()) string { return leaksWithin(leakTimeout, f) }

func leaksWithin(timeout time.Duration, f func()) string {
	mark := rand.Text()
	pprof.Do(context.Background(), pprof.Labels("notifyqtest", mark), func(context.Context) { f() })

	deadline := time.Now().Add(timeout)
	for {
		left := goroutinesOf(mark)
		if left == "" || time.Now().After(deadline) {
			return left
		}
		time.Sleep(pollEvery)
	}
}

// goroutinesOf returns the goroutine profile entries with the given label.
func goroutinesOf(mark string) string {
	var profile strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
		return err.Error()
	}

	var found []string
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, mark) {
			found = append(found, stack)
		}
	}

	return strings.Join(found, "\n\n")
}

// runCheck runs a check as a subtest. A failed check can leave blocked calls behind, so leaks are reported only if it passed.
func runCheck(t *testing.T, name string, check func(*testing.T) error) {
	passed := false
	left := withoutLeaks(func() {
		passed = t.Run(name, func(t *testing.T) {
			if err := check(t); err != nil {
				t.Error(err)
			}
		})
	})

	if passed && left != "" {
		t.Errorf("%s: leaked goroutines:\n%s", name, left)
	}
}
