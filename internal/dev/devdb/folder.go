package devdb

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"
)

const (
	folderPattern = "notifyq-devdb-*"
	lockName      = "lock"
)

// folder is a cluster's temporary directory. The owning process holds a file lock in it until it exits. Unlike a PID, the
// lock is never reused by another process, and it can be checked from another container.
type folder struct {
	path    string
	lock    *os.File
	account *account
}

func newFolder(parent string, who *account) (*folder, error) {
	path, err := os.MkdirTemp(parent, folderPattern)
	if err != nil {
		return nil, err
	}

	path, err = filepath.Abs(path)
	if err != nil {
		return nil, err
	}

	f := &folder{path: serverPath(path), account: who}
	f.lock, err = lockFolder(path)
	if err != nil {
		return nil, errors.Join(err, f.remove())
	}

	if err := who.own(path); err != nil {
		return nil, errors.Join(err, f.remove())
	}
	return f, nil
}

// write makes a file that only the server's user can read.
func (f *folder) write(name, text string) error {
	path := filepath.Join(f.path, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return err
	}
	return f.account.own(path)
}

// remove closes the lock first, because Windows cannot remove an open file.
func (f *folder) remove() error {
	var closeErr error
	if f.lock != nil {
		closeErr = f.lock.Close()
		f.lock = nil
	}

	removeErr := retryWhileInUse(func() error { return os.RemoveAll(f.path) })
	return errors.Join(closeErr, removeErr)
}

// retryWhileInUse retries a change to a directory for 5 s. Exiting server processes may still be writing there. On
// Windows, any open file blocks the change, and virus scanners open new files.
func retryWhileInUse(change func() error) error {
	for range 100 {
		if change() == nil {
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return change()
}

// removeStale removes the folders that killed owners left behind. A server that still runs in one ends by itself within
// a minute, when it notices that its postmaster.pid is gone.
func removeStale(parent string, log *slog.Logger) {
	if parent == "" {
		parent = os.TempDir()
	}

	folders, err := filepath.Glob(filepath.Join(parent, folderPattern))
	if err != nil { // a parent with glob characters in its name
		log.Warn("could not look for stale data directories", "error", err)
		return
	}

	for _, path := range folders {
		if !folderIsStale(path) {
			continue
		}
		if err := os.RemoveAll(path); err != nil {
			log.Warn("could not remove a stale data directory", "error", fmt.Errorf("%s: %w", path, err))
		}
	}
}
