// Package maillink finds and resolves the links that lead nowhere in a mail, because a mail has no base URL.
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

// ignoredElements are removed by mail clients, so their URLs do not matter.
var ignoredElements = []string{"link", "script", "base"}

// usualStarts begin most of the links that work in a mail.
var usualStarts = []string{"https:", "http:", "mailto:", "tel:", "sms:", "cid:", "data:", "#"}

// quotes open an attribute's value.
var quotes = []string{`"`, `'`}

// placeholderStarts are the bytes after which vendorPlaceholder needs nothing more.
const placeholderStarts = "{%<*[$@|"

var (
	hasScheme = lazyregexp.New(`^[a-zA-Z][a-zA-Z0-9+.-]*:`)

	// vendorPlaceholder matches the start of {{url}}, %url%, <%url%>, *|URL|*, [url], ${url}, -url- and the like. A variable's
	// delimiters are percent-encoded, which the pattern's % also covers.
	vendorPlaceholder = lazyregexp.New(`^(?:[{%<*\[$@|]|[-_=:~!+]\S*[-_=:~!+](?:$|[/?#])|:\w|\(\()`)

	// capitalName matches the start of CONFIRM_URL or BASE_URL/orders, which a Prepare hook or a vendor replaces.
	capitalName = lazyregexp.New(`^[A-Z][A-Z0-9_]{2,}(?:$|[/?#])`)

	// attribute captures a name, and a value without its quotes in one of three groups.
	attribute = lazyregexp.New(`([^\s"'<>/=]+)\s*=\s*(?:"([^"]*)"|'([^']*)'|([^\s>]*))`)

	conditional = lazyregexp.New(`(?i)^<!--\s*\[\s*if\b`)
	ownBase     = lazyregexp.New(`(?i)<base\s[^>]*href\s*=\s*["']?https?://`)
)

// Relative returns the relative links and images of an HTML page. It omits fragments, vendors' placeholders, and links that start
// with one of the caller's own placeholders.
func Relative(page string, placeholders ...string) []string {
	if !needsReading(page, placeholders) {
		return nil
	}

	var links []string
	editor{
		placeholders: placeholders,
		link: func(link string) string {
			links = append(links, link)
			return link
		},
	}.edit(page)
	return links
}

func needsReading(page string, placeholders []string) bool {
	return mayHaveRelative(page, placeholders) && !ownBase.MatchString(page)
}

// An editor replaces the relative links of a page, and keeps every other byte.
type editor struct {
	placeholders []string
	link         func(string) string // gets and returns a link without HTML's escapes
	text         func(string) string // gets and returns the HTML between two tags; it may be nil
}

func (e editor) edit(page string) string {
	var edited strings.Builder
	read := 0
	inCode := false

	tokenizer := html.NewTokenizer(strings.NewReader(page))
	for kind := tokenizer.Next(); kind != html.ErrorToken; kind = tokenizer.Next() {
		raw := page[read : read+len(tokenizer.Raw())]
		read += len(raw)

		element := ""
		switch {
		case kind == html.StartTagToken || kind == html.SelfClosingTagToken:
			name, _ := tokenizer.TagName()
			element = string(name)
			if !slices.Contains(ignoredElements, element) {
				raw = e.editTag(raw)
			}
		case kind == html.CommentToken && conditional.MatchString(raw):
			raw = e.editConditional(raw)
		case kind == html.TextToken && e.text != nil && !inCode:
			raw = e.text(raw)
		}

		inCode = element == "style" || element == "script"
		edited.WriteString(raw)
	}
	return edited.String() + page[read:]
}

// editConditional edits a comment that Outlook reads, such as its version of a button. No piece has a comment of its own, which
// limits the recursion.
func (e editor) editConditional(comment string) string {
	pieces := strings.Split(comment, "<!--")
	for i, piece := range pieces {
		pieces[i] = e.edit(piece)
	}
	return strings.Join(pieces, "<!--")
}

func (e editor) editTag(tag string) string {
	if !mayHaveRelative(tag, e.placeholders) {
		return tag
	}

	// Go backwards, so that an edit moves no offset that is still needed.
	for _, match := range slices.Backward(attribute().FindAllStringSubmatchIndex(tag, -1)) {
		name := strings.ToLower(tag[match[2]:match[3]])
		start := max(match[4], match[6], match[8]) // a group that did not match has -1
		end := max(match[5], match[7], match[9])

		link := strings.TrimSpace(html.UnescapeString(tag[start:end]))
		isColour := name == "background" && !strings.ContainsAny(link, "/.")
		if !slices.Contains(attributes, name) || isColour || !isRelative(link, e.placeholders) {
			continue
		}

		if replaced := e.link(link); replaced != link {
			tag = tag[:start] + html.EscapeString(replaced) + tag[end:]
		}
	}
	return tag
}

// mayHaveRelative spares most pages the tokenizer, because every mail is checked.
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

// endsInAttribute is false for the parameter in ?src=mail, and for data-src.
func endsInAttribute(text string) bool {
	for text != "" && text[len(text)-1] <= ' ' {
		text = text[:len(text)-1]
	}

	const lowerCase = 0x20
	for _, name := range attributes {
		start := len(text) - len(name)
		if start >= 0 && text[start]|lowerCase == name[0] && strings.EqualFold(text[start:], name) {
			return start == 0 || strings.IndexByte("?&;-_", text[start-1]) < 0
		}
	}
	return false
}

// mayStartRelative reads the text after an attribute's "=".
func mayStartRelative(value string, placeholders []string) bool {
	for _, quote := range quotes {
		if rest, ok := strings.CutPrefix(value, quote); ok {
			if strings.HasPrefix(rest, quote) {
				return false
			}
			value = rest
			break
		}
	}

	if value == "" || strings.IndexByte(placeholderStarts, value[0]) >= 0 {
		return false
	}
	return !hasAnyPrefix(value, usualStarts) && !hasAnyPrefix(value, placeholders) && !hasScheme.MatchString(value)
}

func isRelative(link string, placeholders []string) bool {
	if link == "" || link[0] == '#' {
		return false
	}

	isPlaceholder := vendorPlaceholder.MatchString(link) || capitalName.MatchString(link) || hasAnyPrefix(link, placeholders)
	return !isPlaceholder && !hasScheme.MatchString(link)
}

func hasAnyPrefix(s string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s, prefix) })
}
