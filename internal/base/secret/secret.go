// Package secret reads credentials in the forms that editors, shells and secret stores produce.
package secret

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode"
	"unicode/utf16"
)

const maxFileBytes = 1 << 20

var quotePairs = []struct{ left, right string }{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}}

// Clean removes a byte order mark, surrounding whitespace and one pair of surrounding quotes.
func Clean(text string) string {
	text = Trim(text)
	for _, quotes := range quotePairs {
		if rest, ok := strings.CutPrefix(text, quotes.left); ok {
			if inner, ok := strings.CutSuffix(rest, quotes.right); ok {
				return trim(inner)
			}
		}
	}
	return text
}

// Trim is like Clean, but keeps quotes.
func Trim(text string) string { return trim(decode(text)) }

func trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}

// decode converts UTF-16 with a byte order mark, which Windows PowerShell writes by default.
func decode(text string) string {
	var order binary.ByteOrder
	switch {
	case strings.HasPrefix(text, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(text, "\xfe\xff"):
		order = binary.BigEndian
	}

	if order == nil || len(text)%2 != 0 {
		return text
	}

	units := make([]uint16, len(text)/2)
	for i := range units {
		units[i] = order.Uint16([]byte(text[2*i : 2*i+2]))
	}

	return string(utf16.Decode(units))
}

// ReadFile returns the cleaned contents of a file. Its errors omit the path, which may be a misplaced secret.
func ReadFile(path string) (string, error) {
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

	text := Clean(string(contents))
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
