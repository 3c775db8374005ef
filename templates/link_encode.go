package templates

// This file encodes a value in a link's query if it is certain that nobody has done so. "ann+shop@example.com" is an address, because
// an encoder would have replaced its "@". But "Ann+Lee" may be the encoded form of "Ann Lee", and so only gets a warning.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// unencodedForms match the whole of a value.
var unencodedForms = lazyregexp.New(`^(?:` + strings.Join([]string{
	`[^\s@&=:/?#]+@[\pL\pN-]+(?:\.[\pL\pN-]+)+`,                     // an email address
	`\+\d[\d ().-]{5,}`,                                             // a phone number
	`(?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)`, // padded base64
	`\d{4}-\d\d-\d\dT[\d:.]+\+\d\d:?\d\d`,                           // a time with its offset
	`[^=&+]+(?:&[^=&+]+)+`,                                          // an "&" that starts no parameter, as in R&D
}, "|") + `)$`)

func isCertainlyUnencoded(value string) bool {
	return len(value) <= maxLinkBytes && !hasEscape(value) && unencodedForms.MatchString(value)
}

// An escape replaces one byte of a link, which may take several in its markup.
type escape struct {
	width int
	of    byte
}

// escapes are keyed by their offsets in a text.
type escapes map[int]escape

// add adds the escapes that a value at p needs. It reports false, and adds none, unless all of the value is there.
func (e escapes) add(p queryPlace, value string) bool {
	harmless := p.harmlessBytes(value)
	needed := escapes{}
	at := 0
	for i := range len(value) {
		if at >= len(p.text) {
			return false
		}

		c, width := shownByte(p.text[at:])
		if decoded, ok := escapeAt(p.text[at+width-1:]); ok && decoded == value[i] {
			at += width + 2
			continue
		}
		if lowerByte(c) != lowerByte(value[i]) {
			return false
		}

		if harms(value[i:], harmless) {
			needed[p.offset+at] = escape{width: width, of: c}
		}
		at += width
	}

	maps.Copy(e, needed)
	return true
}

func (e escapes) apply(text string) string {
	var encoded strings.Builder
	copied := 0
	for _, at := range slices.Sorted(maps.Keys(e)) {
		if at < copied { // two values have read the same bytes differently
			continue
		}

		fmt.Fprintf(&encoded, "%s%%%02X", text[copied:at], e[at].of)
		copied = at + e[at].width
	}
	return encoded.String() + text[copied:]
}
