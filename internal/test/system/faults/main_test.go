//go:build linux

package main

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	runChild()
	dbtest.Main(m)
}

// seedVariable overrides the fixed seed, to try another plan.
const seedVariable = "NOTIFYQ_FAULTS_SEED"

func seedOf(t *testing.T) uint64 {
	t.Helper()
	seed := uint64(1)
	if text := os.Getenv(seedVariable); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err)
	}
	t.Logf("%s=%d repeats the plan", seedVariable, seed)
	return seed
}

// lines writes a run's output to the test log.
type lines struct{ t *testing.T }

func (l lines) Write(text []byte) (int, error) {
	l.t.Logf("%s", text)
	return len(text), nil
}

// begin makes the test parallel. It acquires the binaries first, so that all tests share one build.
func begin(t *testing.T) {
	t.Helper()
	binaries.Dir(t)
	t.Parallel()
}

// assembled starts a system without running a fault plan. The test supplies the jobs.
func assembled(t *testing.T, cfg config) *system {
	t.Helper()
	cfg.Out = lines{t}
	cfg.Every = time.Hour
	cfg.Workers = max(cfg.Workers, 1)
	cfg.Binaries = binaries.Dir(t)
	if cfg.Jobs == 0 {
		cfg.Jobs, cfg.For = 1, time.Second
		cfg.CallTimeout = 10 * time.Minute // a call that the test holds must not time out, however slow the machine is
	}
	s := newSystem(cfg)
	t.Cleanup(func() {
		if t.Failed() && s.callers != nil {
			t.Log(s.standing(context.WithoutCancel(t.Context())))
		}
		s.leave(t.Failed())
	})
	require.NoError(t, s.assemble(t.Context()))
	if s.cfg.Jobs == 1 { // the test schedules its own jobs and controls their treatment
		s.gateway.temper.calm()
		s.receiver.temper.calm()
	}
	return s
}

const patience = 2 * time.Minute

// until polls until done returns true, and fails the test on timeout.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until " + what)
		}
	}
}
