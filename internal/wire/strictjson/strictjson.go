// Package strictjson validates JSON. It rejects input that parsers interpret differently (duplicate member names, lone
// surrogates, invalid UTF-8, trailing data) or that the database cannot store (U+0000), so every reader sees the same
// value. It also produces the canonical form for request fingerprints.
//
// Check never modifies its input, so number literals are preserved.
package strictjson

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"unicode/utf8"
)

// Limits bound what Check accepts.
type Limits struct {
	// MaxBytes limits the input length, including surrounding white space. Zero means 2 GiB, which is also the most
	// that Check supports.
	MaxBytes int

	// MaxDepth is how deep values may be nested. The root is depth 1, whether scalar, array or object, and each array
	// or object inside another adds one: 1, [] and [1] have depth 1, [[]] has depth 2. Zero means DefaultMaxDepth.
	// Above 10,000 encoding/json refuses what Check accepts.
	MaxDepth int
}

// DefaultMaxDepth is the depth limit of a payload. A body that contains payloads must add its own levels.
const DefaultMaxDepth = 64

// Values of Error.Rule that do not depend on Limits.
const (
	RuleEmpty     = "must not be empty"
	RuleSyntax    = "must be valid JSON"
	RuleTrailing  = "must be a single JSON value with nothing after it"
	RuleBOM       = "must not begin with a byte order mark"
	RuleUTF8      = "must be valid UTF-8"
	RuleSurrogate = "must not contain lone surrogates"
	RuleNUL       = "must not contain U+0000"
	RuleDuplicate = "must not contain duplicate member names"
	RuleNumber    = "must not contain numbers outside a double's range"
)

// Error describes the first rule that the input violates. It contains no input, not even member names, because either
// may be personal data.
type Error struct {
	// Rule is a sentence without its subject, the same for every input that breaks it.
	Rule string

	// Offset is the zero-based byte offset at which the violation was detected, or the input's length if it is truncated.
	Offset int
}

func (e *Error) Error() string {
	return fmt.Sprintf("strictjson: %s (at byte %d)", e.Rule, e.Offset)
}

// Check reports whether b is exactly one JSON value (RFC 8259) in valid UTF-8, perhaps with white space around it,
// within the limits, and without lone surrogates, U+0000 in a string or name, duplicate member names in one object
// (compared after unescaping), and numbers that a double can't hold: 1e400 is refused, while 1e-400, which rounds to
// zero, and digits beyond a double's precision are not. Every error is an *Error.
//
// It takes linear time, and allocates only for objects of more than 16 members, more than 8 levels and names with escapes.
func Check(b []byte, limits Limits) error {
	if most := cmp.Or(limits.MaxBytes, math.MaxInt32); len(b) > most {
		return &Error{Rule: "must be at most " + strconv.Itoa(most) + " bytes", Offset: most}
	}
	if bytes.HasPrefix(b, []byte("\xef\xbb\xbf")) {
		return &Error{Rule: RuleBOM}
	}

	c := checker{input: b, maxDepth: limits.MaxDepth}
	if c.maxDepth == 0 {
		c.maxDepth = DefaultMaxDepth
	}

	c.skipSpace()
	if c.pos == len(b) {
		return c.fail(RuleEmpty, c.pos)
	}

	if err := c.readValue(); err != nil {
		return err
	}

	c.skipSpace()
	if c.pos < len(b) {
		return c.fail(RuleTrailing, c.pos)
	}
	return nil
}

// Valid is json.Valid, but much faster for long strings.
func Valid(b []byte) bool { return Check(b, Limits{}) == nil || json.Valid(b) }

// checker scans the input once. Its methods start at pos and advance it past what they read.
type checker struct {
	input    []byte
	pos      int
	maxDepth int
}

func (c *checker) fail(rule string, at int) error {
	if rule == RuleSyntax || rule == RuleTrailing {
		if r, size := utf8.DecodeRune(c.input[at:]); r == utf8.RuneError && size == 1 {
			rule = RuleUTF8 // such as UTF-16
		}
	}
	return &Error{Rule: rule, Offset: at}
}

// peek returns the next byte. At the end it returns 0, which is never valid between tokens.
func (c *checker) peek() byte {
	if c.pos < len(c.input) {
		return c.input[c.pos]
	}
	return 0
}

func (c *checker) skipSpace() {
	for c.pos < len(c.input) && isSpace(c.input[c.pos]) {
		c.pos++
	}
}

func isSpace(b byte) bool {
	return b == ' ' || b == '\n' || b == '\t' || b == '\r'
}

// container is an array or object that has begun.
type container struct {
	end   byte
	names nameSet
}

// readValue reads one value, without white space around it. It does not recurse, because a few kilobytes of nested objects would
// leave the goroutine of their connection with a stack of a megabyte.
func (c *checker) readValue() error {
	open := make([]container, 0, 8)
	for {
		// Read a scalar, or enter an array or object.
		more := false // an element follows
		if end, isContainer := closerOf(c.peek()); isContainer {
			if len(open) >= c.maxDepth {
				return c.tooDeep()
			}
			more = c.enterContainer(end)
			if more {
				open = append(open, container{end: end})
			}
		} else if err := c.readScalar(); err != nil {
			return err
		}

		// Leave the containers that end here.
		for !more {
			if len(open) == 0 {
				return nil
			}

			var err error
			more, err = c.readSeparator(open[len(open)-1].end)
			if err != nil {
				return err
			}
			if !more {
				open = open[:len(open)-1]
			}
		}

		// In an object, a name precedes the next value.
		if inner := &open[len(open)-1]; inner.end == '}' {
			if err := c.readName(&inner.names); err != nil {
				return err
			}
		}
	}
}

// closerOf returns the byte that ends an array or object, if b begins one.
func closerOf(b byte) (byte, bool) {
	switch b {
	case '{':
		return '}', true
	case '[':
		return ']', true
	default:
		return 0, false
	}
}

// enterContainer enters an array or object, and reports whether it has elements. Otherwise it also reads the end byte.
func (c *checker) enterContainer(end byte) bool {
	c.pos++
	c.skipSpace()

	if c.peek() != end {
		return true
	}

	c.pos++
	return false
}

func (c *checker) readScalar() error {
	switch c.peek() {
	case '"':
		_, err := c.readString()
		return err
	case 't':
		return c.readKeyword("true")
	case 'f':
		return c.readKeyword("false")
	case 'n':
		return c.readKeyword("null")
	default:
		return c.readNumber()
	}
}

func (c *checker) readKeyword(word string) error {
	for i := range len(word) {
		if c.peek() != word[i] {
			return c.fail(RuleSyntax, c.pos)
		}
		c.pos++
	}
	return nil
}

// readName reads a member's name, which it puts into names, and the colon.
func (c *checker) readName(names *nameSet) error {
	start := c.pos
	if c.peek() != '"' {
		return c.fail(RuleSyntax, start)
	}

	escaped, err := c.readString()
	if err != nil {
		return err
	}

	name := c.input[start+1 : c.pos-1]
	if escaped {
		name = appendUnescaped(nil, name)
	}

	if !names.add(c.input, uint32(start+1), name) {
		return c.fail(RuleDuplicate, start)
	}

	c.skipSpace()
	if c.peek() != ':' {
		return c.fail(RuleSyntax, c.pos)
	}

	c.pos++
	c.skipSpace()
	return nil
}

func (c *checker) tooDeep() error {
	return c.fail("must be nested at most "+strconv.Itoa(c.maxDepth)+" deep", c.pos)
}

// readSeparator reads the comma or the end byte that follows an element.
func (c *checker) readSeparator(end byte) (more bool, err error) {
	c.skipSpace()
	switch c.peek() {
	case ',':
		c.pos++
		c.skipSpace()
		return true, nil
	case end:
		c.pos++
		return false, nil
	default:
		return false, c.fail(RuleSyntax, c.pos)
	}
}

// readNumber reads a number and refuses one that a double can't hold. It counts instead of converting, since only numbers
// within a factor of ten of the largest double need the conversion.
func (c *checker) readNumber() error {
	start := c.pos
	if c.peek() == '-' {
		c.pos++
	}

	whole := c.readDigits()
	if len(whole) == 0 {
		return c.fail(RuleSyntax, c.pos)
	}
	if whole[0] == '0' && len(whole) > 1 {
		return c.fail(RuleSyntax, c.pos-len(whole)+1)
	}

	var fraction []byte
	if c.peek() == '.' {
		c.pos++
		fraction = c.readDigits()
		if len(fraction) == 0 {
			return c.fail(RuleSyntax, c.pos)
		}
	}

	exponent, err := c.readExponent()
	if err != nil {
		return err
	}
	if len(whole)+exponent <= maxDoubleExponent {
		return nil
	}
	if !inRange(whole, fraction, exponent, c.input[start:c.pos]) {
		return c.fail(RuleNumber, start)
	}

	return nil
}

func (c *checker) readDigits() []byte {
	start := c.pos
	for c.pos < len(c.input) && '0' <= c.input[c.pos] && c.input[c.pos] <= '9' {
		c.pos++
	}
	return c.input[start:c.pos]
}

// exponentCap keeps an exponent within 32 bits. Offsetting a larger exponent would take 100 MB of digits.
const exponentCap = 100_000_000

// maxDoubleExponent is that of the largest double, which is about 1.8e308.
const maxDoubleExponent = 308

func (c *checker) readExponent() (int, error) {
	if b := c.peek(); b != 'e' && b != 'E' {
		return 0, nil
	}

	c.pos++
	sign := c.peek()
	if sign == '-' || sign == '+' {
		c.pos++
	}

	digits := c.readDigits()
	if len(digits) == 0 {
		return 0, c.fail(RuleSyntax, c.pos)
	}

	exponent := 0
	for _, d := range digits {
		exponent = min(exponent*10+int(d-'0'), exponentCap)
	}

	if sign == '-' {
		exponent = -exponent
	}
	return exponent, nil
}

// inRange finds the first significant digit. At 10^307 or below the number fits, at 10^309 or above it does not, and in
// between strconv decides.
func inRange(whole, fraction []byte, exponent int, literal []byte) bool {
	position := exponent + len(whole) - 1
	if whole[0] == '0' {
		zeros := len(fraction) - len(bytes.TrimLeft(fraction, "0"))
		if zeros == len(fraction) {
			return true // it is zero
		}
		position = exponent - zeros - 1
	}

	if position != maxDoubleExponent {
		return position < maxDoubleExponent
	}

	_, err := strconv.ParseFloat(string(literal), 64)
	return err == nil
}

// readString reads a quoted string and reports whether it contains escapes.
func (c *checker) readString() (escaped bool, err error) {
	c.pos++
	for c.pos < len(c.input) {
		if c.skipPlain() {
			escaped = true
		}

		b := c.input[c.pos]
		switch {
		case b >= ' ' && b < utf8.RuneSelf && b != '"' && b != '\\':
			c.pos++
		case b == '"':
			c.pos++
			return escaped, nil
		case b == '\\':
			escaped = true
			if err := c.readEscape(); err != nil {
				return false, err
			}
		case b == 0:
			return false, c.fail(RuleNUL, c.pos)
		case b < ' ':
			return false, c.fail(RuleSyntax, c.pos)
		default:
			r, size := utf8.DecodeRune(c.input[c.pos:])
			if r == utf8.RuneError && size == 1 {
				return false, c.fail(RuleUTF8, c.pos)
			}
			c.pos += size
		}
	}

	return false, c.fail(RuleSyntax, c.pos)
}

// skipPlain advances over the ASCII text of a string, eight bytes at a time, and reports whether it passed an escape. It
// leaves rare escapes and the end of the input to its caller.
func (c *checker) skipPlain() (escaped bool) {
	b := c.input
	i := c.pos
	for i+10 <= len(b) {
		special := specialBytes(binary.LittleEndian.Uint64(b[i:]))
		if special == 0 {
			i += 8
			continue
		}

		i += bits.TrailingZeros64(special) / 8

		// Only the frequent escapes \" and \n are handled here.
		if b[i] != '\\' || (b[i+1] != '"' && b[i+1] != 'n') {
			break
		}

		i += 2
		escaped = true
	}

	c.pos = i
	return escaped
}

// specialBytes sets the high bit of the first of eight bytes that is not ASCII or needs an escape.
func specialBytes(w uint64) uint64 {
	const (
		ones     = 0x0101010101010101
		highBits = 0x8080808080808080
	)

	// A subtraction sets the high bit of a byte that is too small. Its borrow can only mark later bytes.
	controls := w - ones*' '
	quotes := (w ^ ones*'"') - ones
	backslashes := (w ^ ones*'\\') - ones
	return (w | controls | quotes | backslashes) & highBits
}

// The ranges of UTF-16 surrogates.
const (
	firstHighSurrogate = 0xd800
	firstLowSurrogate  = 0xdc00
	lastLowSurrogate   = 0xdfff
)

// readEscape reads one escape, or a surrogate pair.
func (c *checker) readEscape() error {
	start := c.pos
	c.pos++

	switch c.peek() {
	case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		c.pos++
		return nil
	case 'u':
		c.pos++
	default:
		return c.fail(RuleSyntax, c.pos)
	}

	unit, err := c.readHex()
	if err != nil {
		return err
	}

	switch {
	case unit == 0:
		return c.fail(RuleNUL, start)
	case unit < firstHighSurrogate || unit > lastLowSurrogate:
		return nil
	case unit >= firstLowSurrogate || !bytes.HasPrefix(c.input[c.pos:], []byte(`\u`)):
		return c.fail(RuleSurrogate, start)
	}

	c.pos += len(`\u`)
	low, err := c.readHex()
	if err != nil {
		return err
	}
	if low < firstLowSurrogate || low > lastLowSurrogate {
		return c.fail(RuleSurrogate, start)
	}
	return nil
}

// readHex reads the four digits of a \u escape.
func (c *checker) readHex() (rune, error) {
	var unit rune
	for range 4 {
		digit := hexDigit(c.peek())
		if digit < 0 {
			return 0, c.fail(RuleSyntax, c.pos)
		}
		unit = unit<<4 | digit
		c.pos++
	}
	return unit, nil
}

// hexDigit is the value of a hexadecimal digit, or -1.
func hexDigit(b byte) rune {
	switch {
	case '0' <= b && b <= '9':
		return rune(b - '0')
	case 'a' <= b && b <= 'f':
		return rune(b-'a') + 10
	case 'A' <= b && b <= 'F':
		return rune(b-'A') + 10
	default:
		return -1
	}
}
