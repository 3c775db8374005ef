package optout

import (
	"crypto/rand"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// HTML templates and editors percent-encode the braces in an href.
var placeholders = [...]string{"{{" + placeholderName + "}}", "{{ " + placeholderName + " }}", "%7B%7B" + placeholderName + "%7D%7D", "%7b%7b" + placeholderName + "%7d%7d"}

const beforeDestination = `\][(:][ \t]*\r?\n?[ \t]*`

var (
	// Editors put a scheme before a link that has none, and a slash after what they take for a host name.
	opening   = lazyregexp.New(`((?i:https?://)?)(?:\{|%7[bB]){2}(?: |%20|\+)*$`)
	closing   = lazyregexp.New(`^(?: |%20|\+)*(?:\}|%7[dD]){2}`)
	emptyPath = lazyregexp.New(`^/["']`)

	// urlStart matches a word that has reached a URL's path, query or fragment, like example.com/ or mailto:ann?.
	urlStart = lazyregexp.New(`//|[.:].*[/\\?#]`)

	// These match the destination of a Markdown link, image or reference. Matches cannot overlap, so one includes any that it opens.
	bareDestination  = lazyregexp.New(beforeDestination + `((?:` + beforeDestination + `|\S)+)`)
	angleDestination = lazyregexp.New(beforeDestination + `<((?:` + beforeDestination + `|\\.|[^>\n])*)>`)

	conditional = lazyregexp.New(`(?i)^\s*\[\s*if\b`)

	// These end a URL in a page's text. In plain text, they may be inside a Markdown link.
	wideSpaces = strings.NewReplacer("\u00a0", " ", "\u3000", " ")
)

// A placeholder is the range of a string that the link replaces.
type placeholder struct {
	start, end int
	usual      bool // it has one of the spellings in placeholders; any other counts only as a whole href
	fillable   bool
	wholeHref  bool
}

// findAll returns every placeholder, wherever it is. It searches for the name first, which is much faster than one pattern.
func findAll(text string) []placeholder {
	const maxOpening = 64

	var found []placeholder
	for done := 0; ; {
		i := strings.Index(text[done:], placeholderName)
		if i < 0 {
			return found
		}

		from := done + max(i-maxOpening, 0)
		before := opening().FindStringSubmatchIndex(text[from : done+i])
		done += i + len(placeholderName)
		after := closing().FindString(text[done:])
		if before == nil || after == "" {
			continue
		}

		start := from + before[0]
		braces := from + before[3]
		done += len(after)
		usual := slices.Contains(placeholders[:], text[braces:done])
		if start < braces && emptyPath.MatchString(text[done:]) {
			done++
		}
		found = append(found, placeholder{start: start, end: done, usual: usual})
	}
}

// findInText returns the placeholders that continue no URL.
func findInText(text string) []placeholder {
	return find(text, func(f *finder, marked string) {
		f.readText(marked)
		if strings.Contains(marked, "]") {
			f.readDestinations(bareDestination(), marked)
			f.readDestinations(angleDestination(), marked)
		}
	})
}

// findInHTML returns the placeholders that start an href, and those in the page's text that continue no URL.
func findInHTML(page string) []placeholder { return find(page, (*finder).readHTML) }

// A finder reads a string in which each placeholder is replaced by its index between two marks. The tokenizer has no offsets for
// attributes, so the index tells which placeholder it has found.
type finder struct {
	mark string // random, so that a user cannot write it
	all  []placeholder
}

func find(text string, read func(*finder, string)) []placeholder {
	all := findAll(text)
	if all == nil {
		return nil
	}

	f := finder{mark: "{" + rand.Text(), all: all}
	read(&f, replaceEach(text, all, func(i int) string { return f.mark + strconv.Itoa(i) + f.mark }))
	return slices.DeleteFunc(all, func(p placeholder) bool { return !p.fillable })
}

// cut splits marked text at its first placeholder. p is nil if there is none.
func (f *finder) cut(text string) (before string, p *placeholder, after string) {
	before, rest, _ := strings.Cut(text, f.mark)
	index, after, _ := strings.Cut(rest, f.mark)
	i, err := strconv.Atoi(index)
	if err != nil {
		return text, nil, ""
	}
	return before, &f.all[i], after
}

func (f *finder) readText(text string) {
	inURL := false
	for {
		word, p, rest := f.cut(text)
		if p == nil {
			return
		}

		// Quotes and parentheses end no URL, because programs that make links of text may include them.
		if i := strings.LastIndexAny(word, " \t\r\n<>"); i >= 0 {
			word = word[i+1:]
			inURL = false
		}

		inURL = inURL || urlStart.MatchString(word)
		p.fillable = p.usual && !inURL
		text = rest
	}
}

// readDestinations finds the URLs that only Markdown has, such as those with spaces or entities. Chat services show text as Markdown.
func (f *finder) readDestinations(pattern *regexp.Regexp, text string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		inURL := false
		for before, p, rest := f.cut(match[1]); p != nil; before, p, rest = f.cut(rest) {
			inURL = inURL || urlStart.MatchString(html.UnescapeString(before))
			p.fillable = p.fillable && !inURL
		}
	}
}

func (f *finder) readHTML(page string) {
	inCode := false
	tokenizer := html.NewTokenizer(strings.NewReader(page))
	for kind := tokenizer.Next(); kind != html.ErrorToken; kind = tokenizer.Next() {
		switch {
		case kind == html.StartTagToken || kind == html.SelfClosingTagToken:
			name, _ := tokenizer.TagName()
			inCode = string(name) == "style" || string(name) == "script"
			if !inCode {
				tokenizer.NextIsNotRawText() // a mail client reads the tags in a noscript, for example
			}
			f.readAttributes(tokenizer)
		case kind == html.EndTagToken:
			inCode = false
		case kind == html.TextToken && !inCode:
			f.readText(wideSpaces.Replace(string(tokenizer.Text())))
		case kind == html.CommentToken:
			f.readComment(string(tokenizer.Raw()))
		}
	}
}

func (f *finder) readAttributes(tokenizer *html.Tokenizer) {
	for more := true; more; {
		var name, value []byte
		name, value, more = tokenizer.TagAttr()
		if string(name) != "href" {
			continue
		}

		before, p, after := f.cut(strings.TrimSpace(string(value)))
		if p != nil && before == "" {
			p.wholeHref = after == ""
			p.fillable = p.usual || p.wholeHref
		}
	}
}

// readComment reads a comment that Outlook shows, such as its version of a button. The recursion ends, because the content is
// cut at any comment of its own.
func (f *finder) readComment(comment string) {
	content, isComment := strings.CutPrefix(comment, "<!--")
	if isComment && conditional.MatchString(content) {
		content, _, _ = strings.Cut(content, "<!--")
		f.readHTML(content)
	}
}

func replace(text string, found []placeholder, link string) string {
	return replaceEach(text, found, func(int) string { return link })
}

func replaceEach(text string, found []placeholder, with func(i int) string) string {
	var replaced strings.Builder
	replaced.Grow(len(text))

	done := 0
	for i, p := range found {
		replaced.WriteString(text[done:p.start])
		replaced.WriteString(with(i))
		done = p.end
	}

	replaced.WriteString(text[done:])
	return replaced.String()
}
