package size

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// Markup is the syntax of a text.
type Markup string

// The markups. Markdown is either of Telegram's two versions.
const (
	Plain        Markup = "plain"
	SlackMarkup  Markup = "slack"
	TelegramHTML Markup = "telegram"
	Markdown     Markup = "markdown"
)

var link = regexp.MustCompile(`(?i)(?:[a-z]+://|www\.|mailto:|[\w.+-]+@\w)[!-~]+`)

// IsLink reports whether s, without surrounding space, is one link and nothing else.
func IsLink(s string) bool {
	s = strings.TrimSpace(s)
	return s != "" && link.FindString(s) == s
}

// Cut returns s if it has at most n runes. Otherwise it returns a prefix followed by ellipsis, with at most n runes in all, or
// only ellipsis if nothing else fits.
func Cut(s string, n int, m Markup, ellipsis string) string {
	if utf8.RuneCountInString(s) <= n {
		return s
	}
	end := len(string([]rune(s)[:max(0, n-utf8.RuneCountInString(ellipsis))]))
	end = min(end, len(s))
	for _, at := range link.FindAllStringIndex(s, -1) {
		if at[0] < end && end <= at[1] {
			end = at[0]
		}
	}
	if i := strings.LastIndexAny(s[:end], "&<"); m != Plain && i >= 0 && !strings.ContainsAny(s[i:end], ";> ") {
		end = i
	}
	if m == Markdown {
		return strings.TrimRight(s[:end], `\`) + ellipsis
	}
	return s[:end] + ellipsis
}
