//go:build linux

package main

import (
	"context"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	dbtest.AtOnce(4)
	dbtest.Main(m)
}

// seedVariable repeats the plan of a run that failed.
const seedVariable = "NOTIFYQ_FAULTS_SEED"

func seedOf(t *testing.T) uint64 {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if text := os.Getenv(seedVariable); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err)
	}
	t.Logf("%s=%d repeats the plan", seedVariable, seed)
	return seed
}

// lines is the output of a run in the log of its test.
type lines struct{ t *testing.T }

func (l lines) Write(text []byte) (int, error) {
	l.t.Logf("%s", text)
	return len(text), nil
}

// programs are the binaries in a folder of their own, for as long as a test holds them. All tests that use them have begun
// before the first parallel one goes on.
type programs struct {
	mu     sync.Mutex
	users  int
	folder string
	err    error
}

var built programs

// begin is how a test of whole systems starts. They take a while, so that -short leaves them out.
func begin(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes a while")
	}
	built.hold(t)
	t.Parallel()
}

func (p *programs) hold(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users++; p.users == 1 {
		if p.folder, p.err = os.MkdirTemp("", "notifyq-faults-"); p.err == nil {
			p.err = buildBinaries(t.Context(), p.folder)
		}
	}
	t.Cleanup(p.release)
	require.NoError(t, p.err)
}

func (p *programs) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.users--; p.users == 0 {
		_ = os.RemoveAll(p.folder)
	}
}

// assembled is a system without a plan, with jobs from the test's own hand.
func assembled(t *testing.T, cfg config) *system {
	t.Helper()
	cfg.Out, cfg.Every, cfg.Workers = lines{t}, time.Hour, max(cfg.Workers, 1)
	cfg.Binaries = built.folder
	if cfg.Jobs == 0 {
		cfg.Jobs, cfg.For = 1, time.Second
	}
	s := newSystem(cfg)
	t.Cleanup(func() {
		if t.Failed() && s.callers != nil {
			t.Log(s.standing(context.WithoutCancel(t.Context())))
		}
		s.leave(t.Failed())
	})
	require.NoError(t, s.assemble(t.Context()))
	if s.cfg.Jobs == 1 { // the test schedules by hand, and says itself how its jobs are treated
		s.gateway.temper.calm()
		s.receiver.temper.calm()
	}
	return s
}

const patience = 2 * time.Minute

// until waits for other processes to have done something.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("waited in vain: " + what)
		}
	}
}
