package devdb

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// initializeCached copies the result of an earlier initdb from the user's cache directory, because initdb takes 0.7 s
// of CPU time and a test run starts dozens of servers. If the cache is missing or damaged, it runs initdb.
func (c *cluster) initializeCached(ctx context.Context, root string) error {
	entry, err := cacheEntry(root, c.bin)
	if err != nil {
		return c.initialize(ctx)
	}

	if exists(entry) {
		err := c.restoreFromCache(ctx, entry)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return err
		}

		// The entry is damaged.
		evict(entry)
		if err := os.RemoveAll(c.dataDir()); err != nil {
			return err
		}
	}

	if err := c.initialize(ctx); err != nil {
		return err
	}

	c.saveToCache(entry)
	return nil
}

// cacheEntry returns a path that changes with the server's binary and with the arguments of initdb.
func cacheEntry(root, bin string) (string, error) {
	info, err := os.Stat(filepath.Join(bin, executable("postgres")))
	if err != nil {
		return "", err
	}

	if root == "" {
		root, err = os.UserCacheDir()
		if err != nil {
			return "", err
		}
	}

	key := sha256.Sum256(fmt.Append(nil, bin, info.Size(), info.ModTime().UnixNano(), initdbArgs()))
	entry := filepath.Join(root, "notifyq", "initdb", fmt.Sprintf("%x", key[:8]))
	if err := os.MkdirAll(filepath.Dir(entry), 0o700); err != nil {
		return "", err
	}
	return entry, nil
}

// restoreFromCache copies a cache entry to the data directory and sets this cluster's password.
func (c *cluster) restoreFromCache(ctx context.Context, entry string) error {
	if err := copyTree(entry, c.dataDir(), c.account); err != nil {
		return err
	}
	cmd := c.command(ctx, "postgres", "--single", "-F", "-D", c.dataDir(), "-c", "exit_on_error=on", "-c", "shared_buffers=2MB", "postgres")
	cmd.Stdin = strings.NewReader("alter role " + superuser + " password '" + c.password + "'\n")
	return c.run(ctx, cmd)
}

// saveToCache adds the data directory to the cache. The rename keeps other processes from seeing a partial entry. A failure
// only means that the next start runs initdb again.
func (c *cluster) saveToCache(entry string) {
	withScratch(entry, func(scratch string) {
		if err := copyTree(c.dataDir(), scratch, nil); err != nil {
			return
		}
		_ = os.Rename(scratch, entry)
	})
}

// evict removes an entry atomically, so that a concurrent copy fails instead of missing files.
func evict(entry string) {
	withScratch(entry, func(scratch string) { _ = os.Rename(entry, scratch) })
}

// withScratch calls do with an unused path on the entry's file system, and removes that path afterwards.
func withScratch(entry string, do func(scratch string)) {
	dir, err := os.MkdirTemp(filepath.Dir(entry), "tmp-")
	if err != nil {
		return
	}

	do(filepath.Join(dir, "data"))
	_ = os.RemoveAll(dir)
}

// copyTree is like os.CopyFS, with the owner and permissions that PostgreSQL requires.
func copyTree(from, to string, owner *account) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		target := filepath.Join(to, name)
		if d.IsDir() {
			err = os.Mkdir(target, 0o700)
		} else {
			err = copyFile(filepath.Join(from, name), target)
		}
		if err != nil {
			return err
		}

		return owner.own(target)
	})
}

func copyFile(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()

	target, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}
