// Package maillink finds the links that lead nowhere in a mail, because a mail has no base URL.
package maillink

import (
	"slices"
	"strings"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const spaces = " \t\n\f\r"

// attributes are those with one URL that mail clients open or load.
var attributes = []string{"href", "src", "background"}

// usualStarts begin most of the links that work in a mail.
var usualStarts = []string{"https:", "http:", "mailto:", "tel:", "sms:", "cid:", "data:", "#"}

// placeholderStarts are the bytes after which vendorPlaceholder needs nothing more.
const placeholderStarts = "{%<*[$@|"

var (
	hasScheme = lazyregexp.New(`^[a-zA-Z][a-zA-Z0-9+.-]*:`)

	// vendorPlaceholder matches the start of {{url}}, %url%, <%url%>, *|URL|*, [url], ${url}, -url- and the like. A variable's
	// delimiters are percent-encoded, which the pattern's % also covers.
	vendorPlaceholder = lazyregexp.New(`^(?:[{%<*\[$@|]|[-_=:~!+]\S*[-_=:~!+]$)`)
)

// Relative returns the relative links and images of an HTML page. It omits fragments, vendors' placeholders, and links that start
// with one of the caller's own placeholders.
func Relative(page string, placeholders ...string) []string {
	if !mayHaveRelative(page, placeholders) {
		return nil
	}

	var links []string
	tokenizer := html.NewTokenizer(strings.NewReader(page))
	for tokenizer.Next() != html.ErrorToken {
		for _, a := range tokenizer.Token().Attr {
			if slices.Contains(attributes, a.Key) && isRelative(a.Val, placeholders) {
				links = append(links, a.Val)
			}
		}
	}
	return links
}

// mayHaveRelative spares most pages the tokenizer, because a worker checks every mail that it renders.
func mayHaveRelative(page string, placeholders []string) bool {
	for {
		before, after, found := strings.Cut(page, "=")
		if !found {
			return false
		}

		page = after
		if endsInAttribute(before) && mayStartRelative(strings.TrimLeft(after, spaces), placeholders) {
			return true
		}
	}
}

// endsInAttribute is false for the parameter in ?src=mail.
func endsInAttribute(text string) bool {
	text = strings.TrimSpace(text)
	for _, name := range attributes {
		start := len(text) - len(name)
		if start >= 0 && strings.EqualFold(text[start:], name) {
			return start == 0 || strings.IndexByte(spaces+`"'/`, text[start-1]) >= 0
		}
	}
	return false
}

// mayStartRelative reads the text after an attribute's "=".
func mayStartRelative(value string, placeholders []string) bool {
	if strings.HasPrefix(value, `""`) || strings.HasPrefix(value, `''`) {
		return false
	}
	if value != "" && (value[0] == '"' || value[0] == '\'') {
		value = value[1:]
	}

	if value == "" || strings.IndexByte(placeholderStarts, value[0]) >= 0 {
		return false
	}
	return !hasAnyPrefix(value, usualStarts) && !hasAnyPrefix(value, placeholders) && !hasScheme.MatchString(value)
}

func isRelative(link string, placeholders []string) bool {
	link = strings.TrimSpace(link)
	if link == "" || link[0] == '#' {
		return false
	}
	return !hasScheme.MatchString(link) && !vendorPlaceholder.MatchString(link) && !hasAnyPrefix(link, placeholders)
}

func hasAnyPrefix(s string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s, prefix) })
}
