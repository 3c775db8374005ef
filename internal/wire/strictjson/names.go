package strictjson

import (
	"bytes"
	"hash/maphash"
	"unicode/utf16"
	"unicode/utf8"
)

// nameSet holds the member names of one object, as the offsets of their contents in the input. Up to fewNames, which covers
// nearly every object, it uses a linear search and does not allocate. Beyond that, a hash table keeps the total time linear.
// A map of strings would take six times the size of the input.
type nameSet struct {
	few   [fewNames]struct{ at, hash uint32 }
	count int
	many  []uint32 // open addressing; 0 is a free slot
}

const fewNames = 16

var nameSeed = maphash.MakeSeed()

// isName reports whether the validated string whose content starts raw is name. It stops at the first difference.
func isName(raw, name []byte) bool {
	for raw[0] != '"' {
		next := raw[:1]
		size := 1
		if raw[0] == '\\' {
			var r rune
			r, size = unescape(raw)
			next = utf8.AppendRune(make([]byte, 0, utf8.UTFMax), r)
		}

		if !bytes.HasPrefix(name, next) {
			return false
		}
		name = name[len(next):]
		raw = raw[size:]
	}

	return len(name) == 0
}

// add reports whether name, the unescaped content at b[at], is new.
func (s *nameSet) add(b []byte, at uint32, name []byte) bool {
	hash := uint32(maphash.Bytes(nameSeed, name))
	s.count++

	if s.count <= fewNames {
		for _, known := range s.few[:s.count-1] {
			if known.hash == hash && isName(b[known.at:], name) {
				return false
			}
		}

		s.few[s.count-1].at = at
		s.few[s.count-1].hash = hash
		return true
	}

	if 4*s.count > 3*len(s.many) { // more than three quarters full
		s.grow(b)
	}

	i := s.slot(hash)
	for ; s.many[i] != 0; i = s.slot(i + 1) {
		if isName(b[s.many[i]:], name) {
			return false
		}
	}

	s.many[i] = at
	return true
}

func (s *nameSet) slot(hash uint32) uint32 { return hash & uint32(len(s.many)-1) }

func (s *nameSet) grow(b []byte) {
	old := s.many
	s.many = make([]uint32, max(2*len(old), 4*fewNames))
	if old == nil {
		for _, known := range s.few {
			s.place(known.at, known.hash)
		}
	}

	var name []byte
	for _, at := range old {
		if at != 0 {
			name = appendUnescaped(name[:0], b[at:closingQuote(b, int(at)-1)])
			s.place(at, uint32(maphash.Bytes(nameSeed, name)))
		}
	}
}

func (s *nameSet) place(at, hash uint32) {
	i := s.slot(hash)
	for s.many[i] != 0 {
		i = s.slot(i + 1)
	}
	s.many[i] = at
}

// appendUnescaped appends the unescaped content of a validated string.
func appendUnescaped(dst, raw []byte) []byte {
	for len(raw) > 0 {
		plainUntil := bytes.IndexByte(raw, '\\')
		if plainUntil < 0 {
			return append(dst, raw...)
		}

		dst = append(dst, raw[:plainUntil]...)
		r, size := unescape(raw[plainUntil:])
		dst = utf8.AppendRune(dst, r)
		raw = raw[plainUntil+size:]
	}

	return dst
}

// unescape decodes the validated escape at the start of raw, and returns the character and the escape's length.
func unescape(raw []byte) (rune, int) {
	switch raw[1] {
	case 'b':
		return '\b', 2
	case 'f':
		return '\f', 2
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	case 'u':
		unit := hexUnit(raw[2:])
		if utf16.IsSurrogate(unit) {
			return utf16.DecodeRune(unit, hexUnit(raw[8:])), 12
		}
		return unit, 6
	default:
		return rune(raw[1]), 2 // a quote, a slash or a backslash
	}
}

func hexUnit(raw []byte) rune {
	return hexDigit(raw[0])<<12 | hexDigit(raw[1])<<8 | hexDigit(raw[2])<<4 | hexDigit(raw[3])
}
