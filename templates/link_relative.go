package templates

// This file resolves a mail's relative links, such as /comments/981, against the brand's URL.

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"html"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/maillink"
)

const relativeLinkRule = `which leads nowhere in a mail; start it with https://, or with "/" if ` + brand.FileName + ` has a "url"`

// unknownSite stands for the URL that Config.Brand may return. Its top-level domain is reserved.
const unknownSite = "https://brand.invalid"

func relativeLinks(page string) []string { return maillink.Relative(page, noLink, unfilledLink) }

// rawMark surrounds the HTML that a template prints without escaping, such as a user's comment. Users cannot guess it.
var rawMark = rand.Text()

func markRaw(page string) string {
	if !strings.Contains(page, "=") { // it has no link
		return page
	}
	return rawMark + page + rawMark
}

// withoutRaw returns what the part "html" has printed outside the marks.
func withoutRaw(printed string) string {
	var own strings.Builder
	for i, piece := range strings.Split(printed, rawMark) {
		if i%2 == 0 {
			own.WriteString(piece)
		}
	}
	return own.String()
}

// A finishedPage is the part "html" as it is sent.
type finishedPage struct {
	printed string
	text    string
	links   maillink.Resolved
	broken  []string // the template's own links that remain relative
}

// finishPage remembers its result, because TextFromHTML and the part "html" both need it.
func (j *job) finishPage(f *file, v *view, printed string) string {
	printed = strings.TrimSpace(printed)
	if j.finished.printed == printed {
		return j.finished.text
	}

	j.finished = finishedPage{printed: printed, text: finishHTML(printed)}
	isInbox := strings.EqualFold(string(j.channel), "INBOX") // the page that shows an item is the base of its links
	if !f.isMail || isInbox {
		return j.finished.text
	}

	page, links, complete := maillink.Resolve(j.finished.text, j.site, noLink, unfilledLink)
	j.finished.text = page
	j.finished.links = links
	if complete {
		return page
	}

	// A link in a user's comment must not stop the mail.
	own := relativeLinks(finishHTML(withoutRaw(printed)))
	j.finished.broken = slices.DeleteFunc(own, func(link string) bool { return links[link] != link })

	// The note quotes no link, which may be secret.
	if len(j.finished.broken) > 0 && !v.keepsHTML && !j.hasRelativeLink() {
		text := "the digest has a relative link, "
		if !f.isCombined() {
			text = j.placeOfLink(f, j.finished.broken...) + ": has a relative link, "
		}
		j.addNote(note{text: text + relativeLinkRule, refused: true, ofRelativeLink: true})
	}
	return page
}

// linkInSource matches a URL attribute or an action's string, up to its end or up to its first action.
var linkInSource = lazyregexp.New(`(?i)(?:\b(?:href|src|background)\s*=\s*["']?|\s")([^"'\s>{]+)(\{\{)?`)

// placeOfLink returns the line of a file or its layout that starts one of the links. If variables start them, it returns f.path.
func (l *library) placeOfLink(f *file, links ...string) string {
	names := []string{f.path}
	for _, tree := range l.layouts[l.layoutKeyOf(fileKey(f.path))] {
		names = append(names, tree.ParseName)
	}

	for _, name := range slices.Compact(names) {
		for i, line := range strings.Split(l.sources[name], "\n") {
			for _, match := range linkInSource().FindAllStringSubmatch(line, -1) {
				start := html.UnescapeString(match[1])
				continues := match[2] != ""
				isLink := func(link string) bool { return link == start || (continues && strings.HasPrefix(link, start)) }
				if slices.ContainsFunc(links, isLink) {
					return fmt.Sprintf("%s:%d", name, i+1)
				}
			}
		}
	}
	return f.path
}

// site returns the base of relative links, or "". If a worker's brand has no URL, the file's applies, because scheduling has
// accepted the job with that.
func (j *job) site() string {
	if j.findBrand == nil {
		return j.fileSite
	}

	b, _ := j.findBrand() // its warning is only for a template that reads the brand
	if b.URL == unknownSite {
		return ""
	}
	return cmp.Or(b.URL, j.fileSite)
}

func (j *job) hasRelativeLink() bool {
	return slices.ContainsFunc(j.notes, func(n note) bool { return n.ofRelativeLink })
}

// resolveText gives a mail's text the links that its HTML has got.
func (j *job) resolveText(m members) {
	if len(j.finished.links) == 0 {
		return
	}

	for _, part := range []string{"text", "body"} {
		if text := stringOf(m[part]); text != "" {
			m[part] = quote(j.finished.links.InText(text))
		}
	}
}
