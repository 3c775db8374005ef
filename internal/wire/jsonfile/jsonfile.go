// Package jsonfile reads JSON files as editors save them.
package jsonfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

// Object returns the JSON object in a file, as UTF-8 with the file's lines. Its errors start with name and a colon.
func Object(name string, file []byte) ([]byte, error) {
	text, err := decode(file)
	if err != nil {
		return nil, fmt.Errorf("%s: must be a text file", name)
	}
	fail := func(offset int, rule string) ([]byte, error) { return nil, At(name, text, offset, rule) }
	if !utf8.Valid(text) { // the bytes do not tell Windows-1252 from the code pages of other languages
		return fail(bytes.IndexRune(text, utf8.RuneError), "must be saved as UTF-8, not in a code page such as Windows-1252")
	}
	if isGarbled(text) {
		return fail(bytes.IndexFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }),
			"has garbled text, such as Ã¤ for ä, because its UTF-8 was once read as Windows-1252")
	}
	if broken, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		return fail(max(int(broken.Offset)-1, 0), "must be valid JSON: "+broken.Error())
	}
	if bytes.TrimSpace(text)[0] != '{' {
		return nil, fmt.Errorf("%s: must be a JSON object", name)
	}
	return text, nil
}

// At returns an error that names the line of an offset in text.
func At(name string, text []byte, offset int, rule string) error {
	return fmt.Errorf("%s:%d: %s", name, bytes.Count(text[:offset], []byte("\n"))+1, rule)
}

func decode(file []byte) ([]byte, error) {
	r, err := spreadsheet.Decode(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	return bytes.TrimLeft(text, "\uFEFF"), err
}

// isGarbled reports whether all of text is UTF-8 that was read as Windows-1252 or Latin-1.
func isGarbled(text []byte) bool {
	var original []byte
	for _, r := range string(text) {
		b, ok := charmap.Windows1252.EncodeRune(r)
		if r <= 0xff {
			b, ok = byte(r), true
		}
		if !ok {
			return false
		}
		original = append(original, b)
	}
	// Real text can give a rare character by chance, as "ß…" does, but neither several nor a Latin letter or a quote.
	common, rare := 0, map[rune]bool{}
	for _, r := range string(original) {
		switch {
		case r < utf8.RuneSelf:
		case r < 0x180, 0x2010 <= r && r <= '€':
			common++
		default:
			rare[r] = true
		}
	}
	return utf8.Valid(original) && (common > 0 || len(rare) > 1)
}
