package app

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// dirArchive appends jobs to one JSON Lines file per process and UTC day.
type dirArchive struct {
	dir    string
	suffix string // lets workers share the directory
	now    func() time.Time
}

// newDirArchive creates dir if necessary, and checks that it is writable.
func newDirArchive(dir string, now func() time.Time) (notifyq.Archive, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	probe, err := os.CreateTemp(dir, ".probe")
	if err != nil {
		return nil, err
	}

	if err := errors.Join(probe.Close(), os.Remove(probe.Name())); err != nil {
		return nil, err
	}

	archive := dirArchive{dir: dir, suffix: rand.Text()[:10], now: now}
	return archive.write, nil
}

// write opens the file for each batch, so that jobs never go to a file that was deleted earlier.
func (a dirArchive) write(ctx context.Context, tx pgx.Tx, jobs []notifyq.ArchivedJob) (err error) {
	name := filepath.Join(a.dir, "jobs-"+a.now().UTC().Format(time.DateOnly)+"-"+a.suffix+".jsonl")
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	before, err := file.Stat()
	if err != nil {
		return err
	}

	if err := notifyq.JSONLines(file)(ctx, tx, jobs); err != nil {
		return errors.Join(err, os.Truncate(name, before.Size())) // a full disk must not leave a partial line
	}

	return syncDir(a.dir)
}

// syncDir makes a new file's name durable. Windows cannot sync directories.
func syncDir(name string) error {
	if runtime.GOOS == "windows" {
		return nil
	}

	dir, err := os.Open(name)
	if err != nil {
		return err
	}

	return errors.Join(dir.Sync(), dir.Close())
}
