// Package secretfile reads a credential from a file. It is separate from package secret, so that the root package does not
// import text encodings.
package secretfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/textfile"
)

const maxFileBytes = 1 << 20

// Read returns the cleaned contents of a file. Its errors omit the path, which may be a misplaced secret.
func Read(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", withoutPath(err)
	}
	defer func() { _ = file.Close() }()

	contents, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if err != nil {
		return "", withoutPath(err)
	}
	if len(contents) > maxFileBytes {
		return "", errors.New("the file is larger than 1 MiB")
	}

	contents, err = textfile.Decode(contents)
	if err != nil {
		return "", fmt.Errorf("the file %w", err)
	}

	text := secret.Clean(string(contents))
	if text == "" {
		return "", errors.New("the file is empty")
	}
	return text, nil
}

func withoutPath(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("no such file")
	case errors.Is(err, fs.ErrPermission):
		return errors.New("permission denied")
	default:
		return errors.New("cannot read the file")
	}
}
