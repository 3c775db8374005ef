//go:build unix

package dbtest

import (
	"context"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestContainerProgramRunsUntilItIsStopped(t *testing.T) {
	t.Parallel()
	removed := filepath.Join(t.TempDir(), "removed")
	ctx, cancel := context.WithCancel(t.Context())
	url, stop, err := startProgram(ctx, exec.Command("sh", "-c", `echo pulling; echo postgres://server; cat; touch "$0"`, removed))
	cancel()
	require.NoError(t, err)
	require.Equal(t, "postgres://server", url)
	require.NoFileExists(t, removed)
	require.NoError(t, stop())
	require.FileExists(t, removed)
}

func TestContainerProgramReportsWhyItFailed(t *testing.T) {
	t.Parallel()
	_, _, err := startProgram(t.Context(), exec.Command("sh", "-c", "echo no engine >&2; exit 1"))
	require.ErrorContains(t, err, "no engine")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, err = startProgram(ctx, exec.Command("cat"))
	require.ErrorIs(t, err, context.Canceled)
}
