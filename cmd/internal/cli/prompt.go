package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// prompt reads a line from stdin. It reads in a goroutine so that a signal can interrupt it.
func (s *session) prompt(ctx context.Context, text string) (string, error) {
	_, _ = fmt.Fprint(s.Stderr, plain(text))
	type reply struct {
		line string
		err  error
	}
	done := make(chan reply, 1)
	go func() {
		line, err := readLine(s.Stdin)
		done <- reply{line, err}
	}()
	select {
	case <-ctx.Done():
		_, _ = fmt.Fprintln(s.Stderr)
		return "", errors.New("nothing was changed")
	case a := <-done:
		return strings.TrimSpace(a.line), a.err
	}
}

// readLine reads without buffering, because another prompt may follow.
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
