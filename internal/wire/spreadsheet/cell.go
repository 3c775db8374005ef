package spreadsheet

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// BOM is the byte order mark, without which Excel does not read a file as UTF-8.
const BOM = "\ufeff"

// Escape puts an apostrophe before text that a spreadsheet would run as a formula, convert to a number or trim. It does the
// same after each semicolon, where many locales start a new cell. text must not contain control characters.
func Escape(text string) string {
	parts := strings.Split(text, ";")
	for i, part := range parts {
		if needsEscape(part) {
			parts[i] = "'" + part
		}
	}
	return strings.Join(parts, ";")
}

func needsEscape(text string) bool {
	first, _ := utf8.DecodeRuneInString(text)
	hasSpecialStart := strings.ContainsRune(`=+-@＝＋－＠'"`+BOM, first)
	mayBeNumber := unicode.IsDigit(first) && !strings.Contains(text, "@")
	return hasSpecialStart || mayBeNumber || strings.TrimSpace(text) != text
}

// Unescape reverses Escape. It trims other cells, and unwraps ="text", which some exporters use to protect numbers.
func Unescape(cell string) string {
	parts := strings.Split(cell, ";")
	escaped := false
	for i, part := range parts {
		if rest, ok := strings.CutPrefix(part, "'"); ok && needsEscape(rest) {
			parts[i] = rest
			escaped = true
		}
	}

	if escaped {
		return strings.Join(parts, ";")
	}
	if trimmed := strings.TrimSpace(cell); trimmed != cell {
		return Unescape(trimmed)
	}
	if rest, ok := strings.CutPrefix(cell, `="`); ok {
		return strings.TrimSuffix(rest, `"`)
	}
	return cell
}
