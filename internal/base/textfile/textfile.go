// Package textfile reads text and JSON files as editors save them.
package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// Decode converts UTF-16 and UTF-32 to UTF-8. start is the first four bytes of r. Without a byte order mark, the first
// character must be ASCII.
func Decode(r io.Reader, start string) io.Reader {
	if len(start) < 4 {
		return r
	}

	switch {
	case start == "\xff\xfe\x00\x00", start == "\x00\x00\xfe\xff":
		return utf32.UTF32(utf32.LittleEndian, utf32.UseBOM).NewDecoder().Reader(r)
	case strings.HasPrefix(start, "\xfe\xff"), start[0] == 0:
		return unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewDecoder().Reader(r)
	case strings.HasPrefix(start, "\xff\xfe"), start[1] == 0:
		return unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(r)
	}
	return r
}

// Object returns the JSON object in a file, as UTF-8 with the file's lines. Its errors start with name and a colon.
func Object(name string, file []byte) ([]byte, error) {
	start := string(file[:min(len(file), 4)])
	text, err := io.ReadAll(Decode(bytes.NewReader(file), start))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	text = bytes.TrimLeft(text, "\uFEFF")

	if !utf8.Valid(text) { // the bytes do not tell Windows-1252 from the code pages of other languages
		offset := bytes.IndexRune(text, utf8.RuneError)
		return nil, At(name, text, offset, "must be saved as UTF-8, not in a code page such as Windows-1252")
	}
	if isGarbled(text) {
		offset := bytes.IndexFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
		return nil, At(name, text, offset, "has garbled text, such as Ã¤ for ä, because its UTF-8 was once read as Windows-1252")
	}

	err = json.Unmarshal(text, new(json.RawMessage))
	if syntaxErr, ok := errors.AsType[*json.SyntaxError](err); ok {
		offset := max(int(syntaxErr.Offset)-1, 0)
		return nil, At(name, text, offset, "must be valid JSON: "+syntaxErr.Error())
	}
	if bytes.TrimSpace(text)[0] != '{' {
		return nil, fmt.Errorf("%s: must be a JSON object", name)
	}
	return text, nil
}

// Error is a mistake at a place in a file.
type Error struct {
	Name   string
	Line   int
	Column int
	Rule   string
}

func (e *Error) Error() string { return fmt.Sprintf("%s:%d: %s", e.Name, e.Line, e.Rule) }

// At returns an [*Error] for an offset in text.
func At(name string, text []byte, offset int, rule string) error {
	line, column := Position(text, offset)
	return &Error{Name: name, Line: line, Column: column, Rule: rule}
}

// Position returns the line and column of a byte offset. Both start at 1, and the column counts characters.
func Position(text []byte, offset int) (line, column int) {
	before := text[:offset]
	lineStart := bytes.LastIndexByte(before, '\n') + 1
	return bytes.Count(before, []byte("\n")) + 1, utf8.RuneCount(before[lineStart:]) + 1
}

// Line returns the line on which a value starts. The value must be a slice of text, as from nested calls of [Members].
func Line(text, value []byte) int {
	offset := cap(text) - cap(value)
	return bytes.Count(text[:offset], []byte("\n")) + 1
}

// Members yields the members of a valid JSON object in their order, also those whose name is repeated. Each value is a slice of
// object, for [Line].
func Members(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		d := json.NewDecoder(bytes.NewReader(object))
		if _, err := d.Token(); err != nil { // the opening brace
			return
		}

		for d.More() {
			token, _ := d.Token()
			name, _ := token.(string)

			var value json.RawMessage
			if err := d.Decode(&value); err != nil {
				return
			}

			end := int(d.InputOffset())
			if !yield(name, object[end-len(value):end]) {
				return
			}
		}
	}
}

// isGarbled reports whether all of text is UTF-8 that was read as Windows-1252 or Latin-1.
func isGarbled(text []byte) bool {
	var original []byte
	for _, r := range string(text) {
		if r <= 0xff { // Latin-1
			original = append(original, byte(r))
			continue
		}

		b, ok := charmap.Windows1252.EncodeRune(r)
		if !ok {
			return false
		}
		original = append(original, b)
	}

	// Real text can give a rare character by chance, as "ß…" does, but neither several nor a Latin letter or a quote.
	common := 0
	rare := map[rune]bool{}
	for _, r := range string(original) {
		if r < utf8.RuneSelf {
			continue
		}

		isLatin := r < 0x180
		isPunctuation := 0x2010 <= r && r <= '€'
		if isLatin || isPunctuation {
			common++
		} else {
			rare[r] = true
		}
	}

	return utf8.Valid(original) && (common > 0 || len(rare) > 1)
}
