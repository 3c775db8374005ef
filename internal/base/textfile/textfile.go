// Package textfile reads text and JSON files as editors save them.
package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"unicode/utf8"
)

// Object returns the JSON object in a file, as UTF-8 with the file's lines. Its errors start with name and a colon.
func Object(name string, file []byte) ([]byte, error) {
	text, err := Decode(file)
	if err != nil {
		return nil, At(name, text, len(text), err.Error())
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
