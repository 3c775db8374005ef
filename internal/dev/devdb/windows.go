//go:build windows

package devdb

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"unicode"
)

// account is the user that the server runs as: here always that of this process.
type account struct{}

func serverAccount() (*account, error) { return nil, nil }

func (a *account) own(string) error { return nil }

// processAttributes gives the server its own process group, which keeps Ctrl-C from stopping it before its clients have
// drained.
func processAttributes(*account) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// askToEnd is not needed, because pg_ctl starts and stops the server.
func askToEnd(*exec.Cmd, shutdown) error { return errors.ErrUnsupported }

// killGroup kills a process and its children. initdb does its work in a child with fewer rights.
func killGroup(cmd *exec.Cmd) error {
	taskkill := exec.CommandContext(context.Background(), "taskkill", "/F", "/T", "/PID", strconv.Itoa(cmd.Process.Pid))
	if err := taskkill.Run(); err != nil {
		return cmd.Process.Kill()
	}
	return nil
}

// serverPath returns the short (8.3) form of a path that is not ASCII, such as one under C:\Users\José. PostgreSQL reads
// paths in the system's code page, and initdb then rejects them as invalid UTF-8.
func serverPath(path string) string {
	if !strings.ContainsFunc(path, func(r rune) bool { return r > unicode.MaxASCII }) {
		return path
	}

	long, err := syscall.UTF16PtrFromString(path)
	if err != nil {
		return path
	}

	var short [syscall.MAX_PATH]uint16
	n, err := syscall.GetShortPathName(long, &short[0], syscall.MAX_PATH)
	if err != nil {
		return path
	}
	if n >= syscall.MAX_PATH {
		return path
	}

	return syscall.UTF16ToString(short[:])
}

// lockFolder keeps the lock file open, which is what folderIsStale detects.
func lockFolder(path string) (*os.File, error) { return os.Create(filepath.Join(path, lockName)) }

// lockDir does not lock on this system, so concurrent processes each download, and the first to finish is kept.
func lockDir(context.Context, string) (unlock func(), err error) { return func() {}, nil }

// folderIsStale reports whether a folder's owner has exited. Opening a file without sharing fails while it is open elsewhere.
func folderIsStale(path string) bool {
	name, err := syscall.UTF16PtrFromString(filepath.Join(path, lockName))
	if err != nil {
		return false
	}

	const noSharing = 0
	lock, err := syscall.CreateFile(name, syscall.GENERIC_READ, noSharing, nil, syscall.OPEN_EXISTING, syscall.FILE_ATTRIBUTE_NORMAL, 0)
	return err == nil && syscall.CloseHandle(lock) == nil
}

func endLeftovers(string) {} // they are waited for
