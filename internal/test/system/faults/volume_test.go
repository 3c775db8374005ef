//go:build linux

package main

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// volume is a small, separate file system.
type volume struct {
	folder string // for the server
	filler string
}

const volumeSize = "size=8m"

// newVolume mounts a volume, and skips the test if that is not permitted.
func newVolume(t *testing.T, s *system) *volume {
	t.Helper()
	root, err := os.MkdirTemp("", "notifyq-volume-")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.Remove(root) })
	if err := syscall.Mount("tmpfs", root, "tmpfs", 0, volumeSize); err != nil {
		t.Skip("needs a file system of its own: ", err)
	}
	t.Cleanup(func() {
		s.close() // the server has files there
		require.NoError(t, syscall.Unmount(root, 0))
	})
	v := &volume{folder: filepath.Join(root, "tables"), filler: filepath.Join(root, "filler")}
	require.NoError(t, os.Chmod(root, 0o755))
	require.NoError(t, os.Mkdir(v.folder, 0o700))
	var data string
	require.NoError(t, s.server.admin.QueryRow(t.Context(), `show data_directory`).Scan(&data))
	info, err := os.Stat(data)
	require.NoError(t, err)
	owner := info.Sys().(*syscall.Stat_t)
	require.NoError(t, os.Chown(v.folder, int(owner.Uid), int(owner.Gid)))
	return v
}

// fill uses up all free space.
func (v *volume) fill(t *testing.T) {
	t.Helper()
	file, err := os.Create(v.filler)
	require.NoError(t, err)
	defer file.Close()
	for size := 1 << 20; size > 0; size /= 2 {
		for err = nil; err == nil; _, err = file.Write(make([]byte, size)) {
		}
		require.ErrorIs(t, err, syscall.ENOSPC)
	}
}

func (v *volume) empty(t *testing.T) {
	t.Helper()
	require.NoError(t, os.Remove(v.filler))
}

func isDiskFull(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "53100"
}
