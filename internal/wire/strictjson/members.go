package strictjson

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// Members iterates over the names and values of a JSON object. The values are slices of object, without surrounding
// white space. It yields nothing for other JSON values, and may panic on invalid JSON.
func Members(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		rest, ok := bytes.CutPrefix(skipSeparators(object), []byte("{"))
		if !ok {
			return
		}

		rest = skipSeparators(rest)
		for rest[0] != '}' {
			var quoted, value []byte
			quoted, rest = cutValue(rest)
			value, rest = cutValue(rest)
			if !yield(string(Unquote(quoted)), value) {
				return
			}
		}
	}
}

// Member returns the value of one of the [Members], or nil.
func Member(object []byte, name string) []byte {
	for member, value := range Members(object) {
		if member == name {
			return value
		}
	}
	return nil
}

// Elements is like [Members] for a JSON array.
func Elements(array []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		rest, ok := bytes.CutPrefix(skipSeparators(array), []byte("["))
		if !ok {
			return
		}

		rest = skipSeparators(rest)
		for i := 0; rest[0] != ']'; i++ {
			var value []byte
			value, rest = cutValue(rest)
			if !yield(i, value) {
				return
			}
		}
	}
}

// LongerThan reports whether a valid JSON value is an array of more than n elements. It does not allocate.
func LongerThan(value []byte, n int) bool {
	for i := range Elements(value) {
		if i == n {
			return true
		}
	}
	return false
}

// Unquote returns the content of a valid JSON string. If it has no escapes, the result is a slice of quoted.
func Unquote(quoted []byte) []byte {
	content := quoted[1 : len(quoted)-1]
	switch {
	case bytes.IndexByte(content, '\\') < 0:
		return content
	case mayHaveSurrogate(content):
		var s string
		_ = json.Unmarshal(quoted, &s) // unlike appendUnescaped, it handles lone surrogates
		return []byte(s)
	default:
		return appendUnescaped(make([]byte, 0, len(content)), content)
	}
}

// UnquoteString is like [Unquote], but saves the copy that a conversion would make.
func UnquoteString(quoted []byte) string {
	rest := quoted[1 : len(quoted)-1]
	if mayHaveSurrogate(rest) {
		return string(Unquote(quoted))
	}

	var text strings.Builder
	text.Grow(len(rest))
	for {
		at := bytes.IndexByte(rest, '\\')
		if at < 0 {
			text.Write(rest)
			return text.String()
		}

		r, size := unescape(rest[at:])
		text.Write(rest[:at])
		text.WriteRune(r)
		rest = rest[at+size:]
	}
}

// mayHaveSurrogate searches only once if there is no \u, as in most HTML.
func mayHaveSurrogate(content []byte) bool {
	first := bytes.Index(content, []byte(`\u`))
	if first < 0 {
		return false
	}
	return bytes.Contains(content[first:], []byte(`\ud`)) || bytes.Contains(content[first:], []byte(`\uD`))
}

// Quote returns the same JSON string as encoding/json without HTML escaping, but reads eight bytes at a time. It writes each
// invalid byte as \ufffd, which encoding/json leaves unescaped from Go 1.27 on.
func Quote(s string) []byte {
	out := append(make([]byte, 0, len(s)+len(s)/16+8), '"')
	copied := 0
	for i := 0; i < len(s); {
		if s[i] < utf8.RuneSelf {
			i += plainPrefix(s[i:])
		}

		r, size := utf8.DecodeRuneInString(s[i:])
		invalid := r == utf8.RuneError && size == 1
		if invalid || needsEscape(r) {
			out = append(out, s[copied:i]...)
			out = appendEscape(out, r)
			copied = i + size
		}

		i += size
	}

	out = append(out, s[copied:]...)
	return append(out, '"')
}

// plainPrefix counts leading ASCII bytes that need no escape. It leaves up to eight at the end of s, and at least one.
func plainPrefix(s string) int {
	n := 0
	for ; n+8 < len(s); n += 8 {
		if special := specialBytes(binary.LittleEndian.Uint64([]byte(s[n : n+8]))); special != 0 {
			return n + bits.TrailingZeros64(special)/8
		}
	}
	return n
}

func needsEscape(r rune) bool {
	return r < ' ' || r == '"' || r == '\\' || r == '\u2028' || r == '\u2029'
}

func appendEscape(out []byte, r rune) []byte {
	switch {
	case r == '"' || r == '\\':
		return append(out, '\\', byte(r))
	case r < ' ' && shortEscapes[r] != 0:
		return append(out, '\\', shortEscapes[r])
	default:
		return fmt.Appendf(out, `\u%04x`, r)
	}
}

func skipSeparators(b []byte) []byte {
	for len(b) > 0 && (b[0] == ',' || b[0] == ':' || isSpace(b[0])) {
		b = b[1:]
	}
	return b
}

// cutValue splits off the value at the start of b, which is inside an object or array.
func cutValue(b []byte) (value, rest []byte) {
	end := 0

	// A number or keyword ends at the next delimiter, and skips the loop below.
	if b[0] != '"' && b[0] != '{' && b[0] != '[' {
		end = bytes.IndexAny(b, ",]} \t\r\n")
	}

	for depth := 0; end == 0 || depth > 0; end++ {
		switch b[end] {
		case '"':
			end = closingQuote(b, end)
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
	}

	return b[:end:end], skipSeparators(b[end:])
}

// closingQuote returns the index of the quote that ends the string starting at b[i].
func closingQuote(b []byte, i int) int {
	for {
		i += 1 + bytes.IndexByte(b[i+1:], '"')
		escaped := false
		for k := i - 1; b[k] == '\\'; k-- { // the opening quote ends the loop
			escaped = !escaped
		}

		if !escaped {
			return i
		}
	}
}

// WithMember returns a copy of a valid JSON object with a further member.
func WithMember(object []byte, name string, value []byte) []byte {
	clone := make([]byte, 0, len(object)+len(name)+len(value)+len(`,"":`))
	clone = append(clone, object...)
	return AppendMember(clone, name, value)
}

// AppendMember is like WithMember but overwrites object.
func AppendMember(object []byte, name string, value []byte) []byte {
	object = bytes.TrimRight(object[:bytes.LastIndexByte(object, '}')], " \t\r\n")
	if object[len(object)-1] != '{' {
		object = append(object, ',')
	}
	quoted, _ := json.Marshal(name) // a string cannot fail
	object = append(object, quoted...)
	object = append(object, ':')
	object = append(object, value...)
	return append(object, '}')
}
