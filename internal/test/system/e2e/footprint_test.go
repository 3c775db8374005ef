package e2e_test

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A process at rest holds its own memory and pages of its program file. The kernel's cache decides how many of those pages are
// resident, so the test limits the file's size instead.
const (
	maxOwnMemory   = 21 << 20
	maxProgramFile = 64 << 20
)

// Uses the default settings. Startup time is logged but not asserted, because the machine may be busy.
func TestSystemIdleMemoryUse(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the memory of a process is read from /proc")
	}
	begin(t)
	folder := binaries.DirWithoutRace(t)
	db := dbtest.New(t)
	var processes []*process
	defer func() { requireEndOf(t, processes) }()
	for _, name := range []string{"notifyq-api", "notifyq-worker"} {
		begun := time.Now()
		p := launchFile(t, filepath.Join(folder, name), []string{
			"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=0", "PROVIDER=mock", "API_KEYS=none",
		})
		processes = append(processes, p)
		p.listens()
		until(t, name+" is ready", func() bool { return statusOf(t, p.base()+"/readyz") == http.StatusOK })
		ready := time.Since(begun)
		for range 10 { // and has been scraped
			require.Equal(t, http.StatusOK, statusOf(t, p.base()+"/metrics"))
		}
		held := memoryOf(t, p, "VmRSS")
		t.Logf("%s: ready after %d ms, %.1f MB resident, of which %d MB are its program file",
			name, ready.Milliseconds(), float64(held)/(1<<20), memoryOf(t, p, "RssFile")>>20)
		require.Less(t, memoryOf(t, p, "RssAnon"), maxOwnMemory, name)

		program, err := os.Stat(filepath.Join(folder, name))
		require.NoError(t, err)
		require.Less(t, program.Size(), int64(maxProgramFile), name)
	}
}

// memoryOf returns a process's current (VmRSS) and peak (VmHWM) resident memory in bytes.
func memoryOf(t *testing.T, p *process, which string) int {
	t.Helper()
	status, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(p.cmd.Process.Pid), "status"))
	require.NoError(t, err)
	found := regexp.MustCompile(`(?m)^` + which + `:\s+(\d+) kB$`).FindSubmatch(status)
	require.NotNil(t, found)
	kilobytes, err := strconv.Atoi(string(found[1]))
	require.NoError(t, err)
	return kilobytes << 10
}
