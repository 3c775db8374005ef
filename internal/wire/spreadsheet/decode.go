// Package spreadsheet reads CSV as spreadsheets and editors save it, and escapes cells that they would evaluate.
package spreadsheet

import (
	"bufio"
	"errors"
	"io"
	"strings"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

// Decode converts UTF-16 and UTF-32 to UTF-8, and rejects formats that are commonly mistaken for CSV.
func Decode(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	peeked, err := in.Peek(4)
	if errors.Is(err, io.EOF) {
		return in, nil
	} else if err != nil {
		return nil, err
	}

	start := string(peeked)
	if start == "PK\x03\x04" || start == "\xd0\xcf\x11\xe0" || strings.HasPrefix(start, "\x1f\x8b") {
		return nil, &SyntaxError{1, "must be text; save the workbook as CSV, or extract the archive"}
	}

	return textfile.Decode(in, start), nil
}
