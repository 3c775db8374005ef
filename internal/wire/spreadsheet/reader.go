package spreadsheet

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

const maxRowBytes = 64 << 10

// SyntaxError describes malformed input. It never contains the input.
type SyntaxError struct {
	Line int
	Rule string
}

func (e *SyntaxError) Error() string { return fmt.Sprintf("line %d %s", e.Line, e.Rule) }

// Reader reads rows. It exists because encoding/csv has no size limit, does not end lines at a carriage return, and accepts
// cells such as ="007" only in a mode where an unclosed quote silently swallows the remaining rows.
type Reader struct {
	// Line is the line on which the latest row starts.
	Line int

	in        *bufio.Reader
	delimiter byte
	lines     int // line breaks read so far
	rowBytes  int // of the current row
	afterCR   bool
}

// NewReader reads UTF-8. A cell that is not valid UTF-8 is read as Windows-1252.
func NewReader(r io.Reader, delimiter byte) *Reader {
	return &Reader{in: bufio.NewReader(r), delimiter: delimiter}
}

// Read returns the next row that is not blank, or io.EOF.
func (r *Reader) Read() ([]string, error) {
	for {
		row, err := r.readRow()
		if errors.Is(err, io.EOF) && !Blank(row) { // the last row needs no line break
			return row, nil
		}
		if err != nil {
			return nil, err
		}
		if !Blank(row) {
			return row, nil
		}
	}
}

// readRow reads one row. With an error, it returns the cells that it has read.
func (r *Reader) readRow() ([]string, error) {
	r.Line = r.lines + 1
	r.rowBytes = 0

	var row []string
	for {
		cell, more, err := r.readCell()
		row = append(row, toUTF8(cell))
		if !more {
			return row, err
		}
	}
}

func toUTF8(cell []byte) string {
	if utf8.Valid(cell) {
		return string(cell)
	}

	decoded, _ := charmap.Windows1252.NewDecoder().Bytes(cell) // accepts every byte
	return string(decoded)
}

// Blank reports whether cells contain only whitespace or a DOS end-of-file mark.
func Blank(cells []string) bool {
	return !slices.ContainsFunc(cells, func(cell string) bool { return cell != "\x1a" && strings.TrimSpace(cell) != "" })
}

// readCell reads one cell, and reports whether the row has another.
func (r *Reader) readCell() (text []byte, more bool, err error) {
	var quoted, closed bool
	firstLine := r.lines

	for {
		c, err := r.nextByte()
		if quoted && errors.Is(err, io.EOF) {
			return nil, false, r.unclosedQuoteError()
		}
		if err != nil {
			return text, false, err
		}

		switch {
		case quoted && c == '"':
			quoted = false
			closed = true
		case quoted:
			text = append(text, c)
		case c == r.delimiter, c == '\n':
			return text, c != '\n', nil
		case c == '"' && closed: // a doubled quote
			text = append(text, c)
			quoted = true
		case c == '"' && len(bytes.TrimSpace(text)) == 0:
			text = nil
			quoted = true
		case r.lines > firstLine && c != ' ': // the supposed closing quote opens a cell of a later row
			return nil, false, r.unclosedQuoteError()
		default:
			text = append(text, c)
			text = bytes.TrimPrefix(text, []byte(BOM)) // joined files have one in each header
			closed = false
		}
	}
}

func (r *Reader) unclosedQuoteError() error {
	return &SyntaxError{Line: r.Line, Rule: "must close every quoted cell"}
}

// nextByte returns one byte, and '\n' for any line break.
func (r *Reader) nextByte() (byte, error) {
	c, err := r.in.ReadByte()
	if r.afterCR && c == '\n' {
		c, err = r.in.ReadByte()
	}

	r.afterCR = c == '\r'
	if r.afterCR || c == '\n' {
		c = '\n'
		r.lines++
	}

	r.rowBytes++
	if r.rowBytes > maxRowBytes {
		return 0, &SyntaxError{Line: r.Line, Rule: "must be at most 64 KiB and close every quoted cell"}
	}
	return c, err
}
