// Package starter has the files that "notifyq templates init" writes: a layout, a brand, three templates and their categories.
//
// Applications own their copies, so a change here reaches only new ones.
package starter

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

//go:embed templates
var files embed.FS

// FS is the templates directory.
var FS, _ = fs.Sub(files, "templates") // it fails only for an invalid path

// maxDepth is how deep package templates reads.
const maxDepth = 8

// Write copies the files to dir, which it creates if necessary, and returns their names in FS. It overwrites nothing. After an
// error, it removes what it has created.
func Write(dir string) ([]string, error) {
	if name := findTemplate(dir); name != "" {
		return nil, fmt.Errorf("%s already has templates, such as %s, and a new layout would change them; choose another directory", dir, name)
	}

	w := &writer{}
	names, err := w.copyTo(dir)
	if err != nil {
		return nil, errors.Join(err, w.undo())
	}
	return names, nil
}

// findTemplate returns the name of a template in dir, or "". Like package templates, it follows symbolic links, skips hidden
// files and ignores case.
func findTemplate(dir string) string {
	pattern := "[^.]*.[tT][mM][pP][lL]"
	for range maxDepth {
		found, _ := fs.Glob(os.DirFS(dir), pattern) // it fails only for an invalid pattern
		if len(found) > 0 {
			return found[0]
		}

		pattern = "[^.]*/" + pattern
	}
	return ""
}

// writer remembers the files and directories that it has created.
type writer struct {
	created []string
}

func (w *writer) copyTo(dir string) (names []string, err error) {
	err = fs.WalkDir(FS, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		target := filepath.Join(dir, filepath.FromSlash(name))
		if entry.IsDir() {
			return w.makeDir(target)
		}

		names = append(names, name)
		return w.copyFile(name, target)
	})
	return names, err
}

// makeDir is os.MkdirAll, which does not say what it has created.
func (w *writer) makeDir(dir string) error {
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory", dir)
	}
	if err == nil {
		return nil
	}

	if parent := filepath.Dir(dir); parent != dir {
		if err := w.makeDir(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}

	w.created = append(w.created, dir)
	return nil
}

func (w *writer) copyFile(name, target string) error {
	data, err := fs.ReadFile(FS, name)
	if err != nil {
		return err
	}

	f, err := os.OpenFile(target, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists; move it away, or choose another directory", target)
	}
	if err != nil {
		return err
	}
	w.created = append(w.created, target)

	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

func (w *writer) undo() error {
	var errs []error
	for _, path := range slices.Backward(w.created) {
		errs = append(errs, os.Remove(path))
	}
	return errors.Join(errs...)
}
