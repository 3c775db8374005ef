package strictjson

import (
	"bytes"
	"slices"
)

// AppendCanonical appends the canonical form of b, which Check must have accepted; anything else may panic. Two values
// have the same canonical form if and only if they are the same JSON up to the order of members, white space and the
// spelling of escapes:
//
//   - members are sorted by the bytes of their unescaped names;
//   - there is no white space between tokens;
//   - strings escape only what must be: the quote, the backslash, and control characters in their shortest way;
//   - numbers stay as they were written, so that 1.0 differs from 1 and 1e2 from 100.
//
// Check accepts the canonical form with the same depth limit. Sorting copies a member once per enclosing object, so
// for a fixed depth the time is linear, apart from sorting the names.
func AppendCanonical(dst, b []byte) []byte {
	c := canonizer{in: b, out: dst}
	c.copyValue()
	return c.out
}

// AppendNormal is like AppendCanonical, but its result is the same before and after b has been stored as jsonb. So 1e2 equals
// 100, and 1.0 still differs from 1.
func AppendNormal(dst, b []byte) []byte {
	c := canonizer{in: b, out: dst, normalNumbers: true}
	c.copyValue()
	return c.out
}

type canonizer struct {
	in  []byte
	pos int
	out []byte

	normalNumbers bool

	// scratch holds the members of an object while they are put in order.
	scratch []byte
}

// peekToken skips white space and returns the next byte.
func (c *canonizer) peekToken() byte {
	for isSpace(c.in[c.pos]) {
		c.pos++
	}
	return c.in[c.pos]
}

func (c *canonizer) copyValue() {
	switch c.peekToken() {
	case '{':
		c.copyObject()
	case '[':
		c.copyArray()
	case '"':
		c.copyString()
	default:
		c.copyLiteral()
	}
}

// copyLiteral copies a number or keyword, up to the next delimiter.
func (c *canonizer) copyLiteral() {
	start := c.pos
	for c.pos < len(c.in) && !endsLiteral(c.in[c.pos]) {
		c.pos++
	}

	literal := c.in[start:c.pos]
	if c.normalNumbers && literal[0] <= '9' { // a keyword starts with a letter
		c.out = append(c.out, normalNumber(string(literal))...)
		return
	}
	c.out = append(c.out, literal...)
}

func endsLiteral(b byte) bool { return isSpace(b) || b == ',' || b == ']' || b == '}' }

func (c *canonizer) copyArray() {
	c.pos++
	c.out = append(c.out, '[')
	for c.peekToken() != ']' {
		if c.in[c.pos] == ',' {
			c.pos++
			c.out = append(c.out, ',')
		}
		c.copyValue()
	}

	c.pos++
	c.out = append(c.out, ']')
}

// member is one member of an object: its unescaped name, and where it begins and ends in the output.
type member struct {
	name  []byte
	start int
	end   int
}

func compareMembers(a, b member) int { return bytes.Compare(a.name, b.name) }

func (c *canonizer) copyObject() {
	c.pos++
	c.out = append(c.out, '{')
	var few [fewNames]member
	members := few[:0]

	for c.peekToken() != '}' {
		if c.in[c.pos] == ',' {
			c.pos++
			c.peekToken()
			c.out = append(c.out, ',')
		}
		members = append(members, c.copyMember())
	}

	c.pos++
	if !slices.IsSortedFunc(members, compareMembers) {
		c.sort(members)
	}

	c.out = append(c.out, '}')
}

func (c *canonizer) copyMember() member {
	start := len(c.out)
	name := c.copyString()
	c.peekToken()
	c.pos++
	c.out = append(c.out, ':')
	c.copyValue()
	return member{name: name, start: start, end: len(c.out)}
}

// sort rewrites the members at the end of the output in the order of their names.
func (c *canonizer) sort(members []member) {
	start := members[0].start
	c.scratch = append(c.scratch[:0], c.out[start:]...)
	c.out = c.out[:start]
	slices.SortFunc(members, compareMembers)

	for i, m := range members {
		if i > 0 {
			c.out = append(c.out, ',')
		}
		c.out = append(c.out, c.scratch[m.start-start:m.end-start]...)
	}
}

// copyString copies a string and returns its unescaped content, which aliases the input if there are no escapes.
func (c *canonizer) copyString() []byte {
	end := closingQuote(c.in, c.pos)
	content := c.in[c.pos+1 : end]
	c.pos = end + 1
	if bytes.IndexByte(content, '\\') >= 0 {
		content = appendUnescaped(make([]byte, 0, len(content)), content)
		c.out = appendQuoted(c.out, content)
		return content
	}

	c.out = append(c.out, '"')
	c.out = append(c.out, content...)
	c.out = append(c.out, '"')
	return content
}

// appendQuoted appends content as a string in canonical form.
func appendQuoted(dst, content []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for _, b := range content {
		switch {
		case b == '"' || b == '\\':
			dst = append(dst, '\\', b)
		case b >= ' ':
			dst = append(dst, b)
		case shortEscapes[b] != 0:
			dst = append(dst, '\\', shortEscapes[b])
		default:
			dst = append(dst, '\\', 'u', '0', '0', hex[b>>4], hex[b&0xf])
		}
	}

	return append(dst, '"')
}

var shortEscapes = [' ']byte{'\b': 'b', '\f': 'f', '\n': 'n', '\r': 'r', '\t': 't'}
