//go:build linux

package devdb

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// packInstalledServer returns an archive of the installed server that has only the programs of the real download.
// The files keep their paths, because the server finds its libraries and data relative to its executable.
func packInstalledServer(t *testing.T) []byte {
	t.Helper()
	installed := slices.DeleteFunc(localBinaries(t.Context()), func(bin string) bool {
		_, err := os.Stat(filepath.Join(bin, "..", "conda-meta")) // a copy of conda's build still uses the original's files
		return err == nil
	})
	if len(installed) == 0 {
		t.Skip("needs installed PostgreSQL binaries to serve")
	}
	const script = `
		mkdir bin
		for program in initdb pg_ctl postgres; do ln -s "..$1/$program" bin/; done
		XZ_OPT=-0 tar -cJ --exclude=bitcode --exclude='llvmjit*' --hard-dereference bin \
			"$1/initdb" "$1/pg_ctl" "$1/postgres" "$("$1/pg_config" --sharedir)" "$("$1/pg_config" --pkglibdir)"`
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, "sh", installed[0])
	cmd.Dir, cmd.Stderr = t.TempDir(), t.Output()
	archive, err := cmd.Output()
	require.NoError(t, err)
	return archive
}

// The processes start together, like the packages of go test ./... The umask would hide root's files from the server.
func TestSystemQuickstartAndTestsRunOnADownloadedServer(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	programs := t.TempDir()
	for _, args := range [][]string{
		{"build", "-o", programs, "../../../examples/quickstart"},
		{"test", "-c", "-vet=off", "-o", programs, "../../test/dbtest"},
	} {
		out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	m, cache := newMirror(t, packInstalledServer(t)), filepath.Join(publicDir(t), "cache")
	env := []string{
		"PATH=" + programs, "HOME=" + t.TempDir(), "TMPDIR=" + publicDir(t),
		downloadVariable + "=always", mirrorVariable + "=" + m.URL, cacheVariable + "=" + cache,
	}
	var processes sync.WaitGroup
	for command, want := range map[string]string{
		"quickstart": "Done in",
		"dbtest.test -test.v -test.run EveryTestHasASchema": "--- PASS",
		"dbtest.test -test.v -test.run PrivateServer":       "--- PASS",
		"dbtest.test -test.v -test.run Standby":             "needs pg_basebackup",
	} {
		processes.Go(func() {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", "umask 077; exec "+command)
			cmd.Env = env
			out, err := cmd.CombinedOutput()
			assert.NoError(t, err, "%s: %s", command, out)
			assert.Contains(t, string(out), want)
		})
	}
	processes.Wait()
	require.EqualValues(t, 1, m.downloads.Load())

	d := downloadFrom(t, m.URL)
	d.cache = cache
	s := start(t, Config{binaries: func(context.Context) []string { return nil }, download: d.binaries, cache: t.TempDir()})
	var share string
	require.NoError(t, connect(t, s.URL()).QueryRow(t.Context(), "select setting from pg_config where name = 'SHAREDIR'").Scan(&share))
	require.True(t, strings.HasPrefix(share, cache+string(os.PathSeparator)), "the server uses the files in %s", share)
}
