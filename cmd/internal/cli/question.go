package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// question reads a line from whoever is there. A signal ends it, which a read alone would not notice.
func (s *session) question(ctx context.Context, text string) (string, error) {
	_, _ = fmt.Fprint(s.Stderr, plain(text))
	type answer struct {
		line string
		err  error
	}
	done := make(chan answer, 1)
	go func() {
		line, err := readLine(s.Stdin)
		done <- answer{line, err}
	}()
	select {
	case <-ctx.Done():
		_, _ = fmt.Fprintln(s.Stderr)
		return "", errors.New("nothing was changed")
	case a := <-done:
		return strings.TrimSpace(a.line), a.err
	}
}

// readLine takes no more than the line, since another question may follow.
func readLine(from io.Reader) (string, error) {
	var line []byte
	for b := make([]byte, 1); ; {
		n, err := from.Read(b)
		switch {
		case n > 0 && b[0] == '\n', errors.Is(err, io.EOF):
			return string(line), nil
		case err != nil:
			return "", err
		}
		line = append(line, b[:n]...)
	}
}
