//go:build linux

package main

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// script starts a process that runs task as shell commands.
func script(t *testing.T, task string) *process {
	t.Helper()
	log, err := newJournal(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	p := &process{name: "script", path: "testdata/process", environ: []string{"TASK=" + task}, history: &history{}, journal: log}
	require.NoError(t, p.start(t.Context()))
	t.Cleanup(p.abandon)
	return p
}

const forever = "while :; do sleep 0.01; done"

// A planned fault must not hide that the process had already exited on its own, or that it failed without a cause.
func TestUnexpectedExitIsDetected(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(*process){
		"killed":  func(p *process) { require.NoError(t, p.kill(t.Context(), 0)) },
		"stopped": func(p *process) { require.NoError(t, p.restart(t.Context(), 0)) },
		"frozen":  func(p *process) { p.freeze(t.Context(), time.Millisecond) },
	} {
		p := script(t, "trap 'exit 1' USR1\n"+forever)
		require.NoError(t, p.life.Load().cmd.Process.Signal(syscall.SIGUSR1))
		<-p.life.Load().exited
		disturb(p)
		require.NotEmpty(t, p.problems, name)
		require.Contains(t, p.problems[0], "exited unexpectedly", name)
	}
}

func TestOnlyTheLastExitMustBeClean(t *testing.T) {
	t.Parallel()
	p := script(t, "trap 'exit 1' TERM\n"+forever)
	require.NoError(t, p.restart(t.Context(), 0))
	require.Empty(t, p.problems)
	require.Len(t, p.history.losses, 1, "what it had not written is lost")
	p.stop()
	require.Len(t, p.problems, 1)
}
