package devdb

import (
	"encoding/binary"
	"log/slog"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestServerExitsWhenOwnerIsKilled(t *testing.T) {
	t.Parallel()
	dir := publicDir(t)
	owner := startOwner(t, dir)
	pid := serverPID(t, dir)
	removeStale(dir, slog.Default())
	if len(entries(t, dir)) != 1 || !processRuns(pid) {
		t.Fatal("the folder of a living owner was taken for stale")
	}
	if err := owner.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = owner.Wait() // it was killed
	waitUntil(t, "the server has ended", func() bool { return !processRuns(pid) })

	s := start(t, Config{Dir: dir})
	if found := entries(t, dir); len(found) != 1 {
		t.Errorf("the next start left the stale folder: %v", found)
	}
	connect(t, s.URL())
}

// The server may be killed externally, for example by the OOM killer.
func TestServerThatWasKilledStartsAgain(t *testing.T) {
	t.Parallel()
	dir := publicDir(t)
	s := start(t, Config{Dir: dir})
	for range 3 {
		pid := serverPID(t, dir)
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		waitUntil(t, "the server has ended", func() bool { return !processRuns(pid) })
		if err := s.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		connect(t, s.URL())
	}
}

// Ctrl-C signals the whole process group, and clients must drain before the server stops.
func TestServerHasAProcessGroupOfItsOwn(t *testing.T) {
	t.Parallel()
	dir := publicDir(t)
	start(t, Config{Dir: dir})
	pid := serverPID(t, dir)
	group, err := syscall.Getpgid(pid)
	if err != nil || group != pid {
		t.Errorf("process group %d, %v; want %d", group, err, pid)
	}
}

// Windows cannot remove an open file. The test is not parallel, because a process that another test starts would briefly
// share the file.
func TestLockIsClosedBeforeItIsRemoved(t *testing.T) {
	f, err := newFolder(t.TempDir(), nil)
	require.NoError(t, err)
	watch, err := syscall.InotifyInit1(syscall.IN_CLOEXEC | syscall.IN_NONBLOCK)
	require.NoError(t, err)
	defer func() { _ = syscall.Close(watch) }()
	_, err = syscall.InotifyAddWatch(watch, f.path, syscall.IN_CLOSE_WRITE|syscall.IN_DELETE)
	require.NoError(t, err)

	require.NoError(t, f.remove())
	events := make([]byte, 4096)
	_, err = syscall.Read(watch, events)
	require.NoError(t, err)
	var first syscall.InotifyEvent
	_, err = binary.Decode(events, binary.NativeEndian, &first)
	require.NoError(t, err)
	require.EqualValues(t, syscall.IN_CLOSE_WRITE, first.Mask)
}
