package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

// An endpoint's secret and headers come from files, because other users can see a command line. No error quotes such a file.

const maxSecretFileBytes = 64 << 10

// readSecretFile reads a text file, or stdin for "-".
func (s *session) readSecretFile(path string) (string, error) {
	from := s.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return "", withoutPath(err)
		}
		defer file.Close()
		from = file
	}

	text, err := io.ReadAll(io.LimitReader(from, maxSecretFileBytes+1))
	if err != nil {
		return "", withoutPath(err)
	}
	if len(text) > maxSecretFileBytes {
		return "", fmt.Errorf("must be at most %d KiB", maxSecretFileBytes>>10)
	}

	text, err = textfile.Decode(text)
	return string(text), err
}

// withoutPath drops the file's name, which may be a secret that was given in its place.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot be read: %w", pathErr.Err)
	}
	return err
}

// readSecret returns "" without -secret-file. It removes only final line breaks, because the exact text is the key.
func (c *webhookCall) readSecret() (string, error) {
	if c.secretFile == "" {
		return "", nil
	}

	text, err := c.readSecretFile(c.secretFile)
	if err != nil {
		return "", usageError("-secret-file %s", err)
	}

	secret := strings.TrimRight(text, "\r\n")
	if secret == "" { // the API would generate a secret that the receiver does not know
		return "", usageError("-secret-file is empty")
	}
	return secret, nil
}

// readHeaders returns nil without -headers-file.
func (c *webhookCall) readHeaders() (map[string]string, error) {
	if c.headersFile == "" {
		return nil, nil
	}

	text, err := c.readSecretFile(c.headersFile)
	if err != nil {
		return nil, usageError("-headers-file %s", err)
	}

	headers, err := parseHeaders(text)
	if err != nil {
		return nil, usageError("-headers-file %s", err)
	}
	return headers, nil
}

// parseHeaders reads lines such as "Authorization: Bearer abc", and skips blank ones. The API checks the names and values.
func parseHeaders(text string) (map[string]string, error) {
	headers := map[string]string{}
	seen := map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.Trim(line, " \t\r")
		if line == "" {
			continue
		}

		name, value, found := strings.Cut(line, ":")
		if !found || name == "" {
			return nil, fmt.Errorf("must have the form Name: value in line %d", i+1)
		}

		canonical := http.CanonicalHeaderKey(name)
		if seen[canonical] {
			return nil, fmt.Errorf("repeats a header in line %d", i+1)
		}

		seen[canonical] = true
		headers[name] = strings.TrimLeft(value, " \t")
	}
	return headers, nil
}
