// Package spreadsheet reads CSV as spreadsheets and editors save it, and escapes cells that they would evaluate.
package spreadsheet

import (
	"bufio"
	"errors"
	"io"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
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
	switch start := string(peeked); {
	case start == "PK\x03\x04", start == "\xd0\xcf\x11\xe0", strings.HasPrefix(start, "\x1f\x8b"):
		return nil, &SyntaxError{1, "must be text; save the workbook as CSV, or extract the archive"}
	case start == "\xff\xfe\x00\x00", start == "\x00\x00\xfe\xff":
		return utf32.UTF32(utf32.LittleEndian, utf32.UseBOM).NewDecoder().Reader(in), nil
	case strings.HasPrefix(start, "\xfe\xff"), start[0] == 0:
		return unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewDecoder().Reader(in), nil
	case strings.HasPrefix(start, "\xff\xfe"), start[1] == 0:
		return unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(in), nil
	}
	return in, nil
}
