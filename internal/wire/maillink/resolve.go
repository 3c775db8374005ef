package maillink

import (
	"net/url"
	"strings"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// word matches what may be a link in text or Markdown, without the punctuation that ends a sentence.
var word = lazyregexp.New(`[^\s"'<>()\[\]]*[^\s"'<>()\[\].,;:!?]`)

// Resolved maps relative links to their absolute forms.
type Resolved map[string]string

// Resolve makes a page's relative links absolute, also where its text repeats them. site returns the base URL or "", and is called only
// if there is such a link. complete is false if one remains. For placeholders, see [Relative].
func Resolve(page string, site func() string, placeholders ...string) (result string, links Resolved, complete bool) {
	relative := Relative(page, placeholders...)
	if relative == nil {
		return page, nil, true
	}

	base, err := url.Parse(site())
	if err != nil {
		base = &url.URL{}
	}

	links = Resolved{}
	complete = true
	for _, link := range relative {
		links[link] = absolute(base, link)
		complete = complete && links[link] != link
	}

	e := editor{
		placeholders: placeholders,
		link:         func(link string) string { return links[link] },
		text:         links.inHTML,
	}
	return e.edit(page), links, complete
}

// absolute returns link itself if its meaning is not certain. "www.example.com/a" and "ann@example.com" lack only their schemes.
func absolute(base *url.URL, link string) string {
	if strings.HasPrefix(link, "//") {
		return "https:" + link
	}
	if base.Host == "" {
		return link
	}
	if link[0] == '/' {
		return base.Scheme + "://" + base.Host + link
	}

	first, _, hasPath := strings.Cut(link, "/")
	isPath := hasPath && (first == "." || first == ".." || !strings.ContainsAny(first, ".@"))
	if !isPath && link[0] != '?' {
		return link
	}

	resolved, err := base.Parse(link)
	if err != nil {
		return link
	}
	return resolved.String()
}

// InText resolves the words of a text that equal a link. Any other path may be no link at all, like /etc/hosts.
func (r Resolved) InText(text string) string {
	return word().ReplaceAllStringFunc(text, r.ofWord)
}

func (r Resolved) inHTML(text string) string {
	if !strings.Contains(text, "/") {
		return text
	}

	return word().ReplaceAllStringFunc(text, func(escaped string) string {
		shown := html.UnescapeString(escaped)
		if resolved := r.ofWord(shown); resolved != shown {
			return html.EscapeString(resolved)
		}
		return escaped
	})
}

// ofWord leaves the separator in "Home / Settings" alone, even if the page links to "/".
func (r Resolved) ofWord(word string) string {
	if resolved := r[word]; resolved != "" && len(word) > 1 && strings.Contains(word, "/") {
		return resolved
	}
	return word
}
