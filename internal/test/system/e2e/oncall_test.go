package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"
)

// terminal runs CLI commands as an on-call operator would.
type terminal struct {
	s       *system
	keyFile string
}

func (s *system) terminal(key string) terminal {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "key")
	require.NoError(s.t, os.WriteFile(file, []byte(key+"\n"), 0o600))
	return terminal{s, file}
}

// run returns notifyq's output and exit code.
func (t terminal) run(args ...string) (printed string, code int) {
	t.s.t.Helper()
	command := exec.CommandContext(t.s.t.Context(), binary(t.s.t, "notifyq"), args...)
	command.Env = []string{
		"NOTIFYQ_URL=" + t.s.api.base(), "NOTIFYQ_KEY_FILE=" + t.keyFile, "TZ=UTC",
		"GORACE=atexit_sleep_ms=0", // else each takes a second longer with the race detector
	}
	out, err := command.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		require.NoError(t.s.t, err)
	}
	return string(out), command.ProcessState.ExitCode()
}

// expect fails the test unless the first line of output matches like and the exit code is code.
func (t terminal) expect(code int, like string, args ...string) {
	t.s.t.Helper()
	printed, got := t.run(args...)
	first, _, _ := strings.Cut(printed, "\n")
	require.Regexp(t.s.t, like, first, printed)
	require.Equal(t.s.t, code, got, printed)
}

// operates runs an operator's commands for a known state: PUSH has no worker, SMS is paused, and one job was refused.
func (t terminal) operates(refused string) {
	t.s.t.Helper()
	t.expect(0, `^`+refused+` is PENDING again`, "redrive", refused, "-reason", "it is fixed")
	t.expect(2, `^NOTIFYQ CRITICAL - .*No running worker is registered for PUSH.* \| .*'EMAIL wait'=`, "check")
	t.expect(0, `^CRITICAL: No running worker is registered for `, "status")
	t.expect(0, `^SMS is active\.$`, "resume", "SMS", "-reason", "it has moved")
	t.expect(0, `^NAME +STATE +CHANNELS `, "workers")
	t.expect(0, `^default is enabled\. \d events? redriven\.$`, "enable", "default", "-reason", "it is well")
	t.s.terminal(shop).expect(1, `the key in the file .+ is limited to one tenant`, "workers")

	printed, _ := t.run("show", "Bob@Example.com")
	require.Contains(t.s.t, printed, "\nThe latest job for Bob@Example.com is addressed to bob@example.com.\n")
	t.expect(3, `NOT FOUND: no job has the recipient, user, idempotency key or provider ID nobody@example\.com$`, "explain", "nobody@example.com")
	require.NotContains(t.s.t, t.s.api.log(), "nobody@")
}
