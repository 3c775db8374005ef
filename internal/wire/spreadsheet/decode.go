// Package spreadsheet reads CSV as spreadsheets and editors save it, and escapes cells that they would evaluate.
package spreadsheet

import (
	"bufio"
	"errors"
	"io"
	"strings"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

// The first bytes of other formats.
const (
	zipMagic  = "PK\x03\x04" // also .xlsx
	xlsMagic  = "\xd0\xcf\x11\xe0"
	gzipMagic = "\x1f\x8b"
)

// Decode reads r with [textfile.NewReader], and rejects formats that are commonly mistaken for CSV.
func Decode(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	peeked, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	start := string(peeked)
	if start == zipMagic || start == xlsMagic || strings.HasPrefix(start, gzipMagic) {
		return nil, &SyntaxError{Line: 1, Rule: "must be text; save the workbook as CSV, or extract the archive"}
	}

	return textfile.NewReader(in), nil
}
