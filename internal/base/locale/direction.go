package locale

import (
	"strings"
	"unicode"
)

// The values of HTML's attribute dir.
const (
	LeftToRight = "ltr"
	RightToLeft = "rtl"
)

// rightToLeft has the scripts of living languages that are written from the right, by ISO 15924 code.
var rightToLeft = map[string]*unicode.RangeTable{
	"Adlm": unicode.Adlam,
	"Arab": unicode.Arabic,
	"Hebr": unicode.Hebrew,
	"Mand": unicode.Mandaic,
	"Nkoo": unicode.Nko,
	"Rohg": unicode.Hanifi_Rohingya,
	"Syrc": unicode.Syriac,
	"Thaa": unicode.Thaana,
}

func scriptOf(tag string) string {
	t, _ := Parse(tag)
	script, _ := t.Script()
	return script.String()
}

// Direction returns the direction in which a language is written.
func Direction(tag string) string {
	if rightToLeft[scriptOf(tag)] != nil {
		return RightToLeft
	}
	return LeftToRight
}

// Guess returns the direction of most of a text's words, or else that of the likely language. It also returns that language if the
// text is in its right-to-left script. HTML's dir="auto" would go by the first word, which is often a brand or a name.
func Guess(text, likely string) (dir, tag string) {
	lead := 0 // of the right-to-left words over the others
	ownScript := rightToLeft[scriptOf(likely)]
	for word := range strings.FieldsSeq(text) {
		i := strings.IndexFunc(word, unicode.IsLetter)
		if i < 0 || strings.ContainsAny(word, "/@") { // links and addresses are Latin in every language
			continue
		}

		if !hasRightToLeftScript(word) {
			lead--
			continue
		}

		lead++
		if ownScript != nil && hasScript(word, ownScript) {
			tag = likely
		}
	}

	switch {
	case lead > 0:
		return RightToLeft, tag
	case lead < 0:
		return LeftToRight, ""
	}

	return Direction(likely), tag
}

func hasRightToLeftScript(word string) bool {
	for _, script := range rightToLeft {
		if hasScript(word, script) {
			return true
		}
	}
	return false
}

func hasScript(word string, script *unicode.RangeTable) bool {
	return strings.ContainsFunc(word, func(r rune) bool { return unicode.Is(script, r) })
}

// MayBeRightToLeft is a fast test for text that has a right-to-left letter.
func MayBeRightToLeft(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool {
		return (0x590 <= r && r < 0x900) || // Hebrew to Arabic Extended-A
			(0xfb1d <= r && r < 0xfe00) || // Hebrew and Arabic presentation forms
			(0xfe70 <= r && r < 0xfeff) || // Arabic Presentation Forms-B
			(0x10d00 <= r && r < 0x10d40) || // Hanifi Rohingya
			(0x1e900 <= r && r < 0x1e960) // Adlam
	})
}
