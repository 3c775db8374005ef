package mailsyntax

import (
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// Mail to "first..last"@example.jp needs the quotes, but servers, vendors and lists often name it without them.

// quotedLocal matches a quoted local part with a misplaced dot.
var quotedLocal = lazyregexp.New(`"(\.[^"\s@]*|[^"\s@]*\.|[^"\s@]*\.\.[^"\s@]*)"@`)

// DropQuotes removes the quotes from each such address in text.
func DropQuotes(text string) string {
	if !strings.Contains(text, `"@`) {
		return text
	}
	return quotedLocal().ReplaceAllString(text, "$1@")
}

// AddQuotes returns a bare address with the quotes that its dots need. Other text is unchanged.
func AddQuotes(address string) string {
	local, domain, ok := strings.Cut(address, "@")
	if !ok || local == "" || !hasMisplacedDot(local) {
		return address
	}

	quoted := `"` + local + `"`
	if !isDotAtom(Unquoted(quoted)) {
		return address
	}
	return quoted + "@" + domain
}

// AppendSpellings appends a bare address to list. It appends one that needs quotes both with and without them.
func AppendSpellings(list []string, address string) []string {
	bare := DropQuotes(address)
	if quoted := AddQuotes(bare); quoted != bare {
		return append(list, quoted, bare)
	}
	return append(list, address)
}
