package templates

import (
	"iter"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const relativeLinkRule = "which leads nowhere in a mail; start it with https://"

// linkAttributes are those with one URL that mail clients open or load.
var linkAttributes = []string{"href", "src", "background"}

// vendorPlaceholder matches the start of {{url}}, %url%, <%url%>, *|URL|*, [url], ${url}, -url- and the like. A variable's
// delimiters are percent-encoded, which the pattern's % also covers.
var vendorPlaceholder = lazyregexp.New(`^(?:[{%<*\[$@|]|[-_=:~!+]\S*[-_=:~!+]$)`)

// completeBrand stands for what Config.Brand may return.
var completeBrand = brand.Brand{
	Name:    "Example",
	URL:     "https://example.com",
	LogoURL: "https://example.com/logo.png",
	Color:   "#1a56db",
	Footer:  "Example",
}

// relativeLinks yields the links and images of a message's HTML that need a base URL, which a mail does not have.
func (m members) relativeLinks() iter.Seq[string] {
	return func(yield func(string) bool) {
		page := stringOf(m["html"])
		if !mayHaveRelativeLink(page) {
			return
		}

		for t := range tokens(page) {
			for _, a := range t.Attr {
				if slices.Contains(linkAttributes, a.Key) && isRelative(a.Val) && !yield(a.Val) {
					return
				}
			}
		}
	}
}

func (m members) hasRelativeLink() bool {
	for range m.relativeLinks() {
		return true
	}
	return false
}

// mayHaveRelativeLink spares most pages the tokenizer, because scheduling may run inside the caller's transaction.
func mayHaveRelativeLink(page string) bool {
	for {
		before, after, found := strings.Cut(page, "=")
		if !found {
			return false
		}
		page = after

		before = strings.TrimRight(before, spaces)
		endsWith := func(name string) bool { return strings.EqualFold(before[max(len(before)-len(name), 0):], name) }
		value := strings.TrimLeft(after, spaces+`"'`)
		if slices.ContainsFunc(linkAttributes, endsWith) && !strings.HasPrefix(value, "https://") && !strings.HasPrefix(value, noLink) {
			return true
		}
	}
}

// isRelative is false for an empty link, a fragment and a placeholder.
func isRelative(link string) bool {
	link = strings.TrimSpace(link)
	if link == "" || link[0] == '#' || vendorPlaceholder.MatchString(link) {
		return false
	}
	if strings.HasPrefix(link, noLink) || strings.HasPrefix(link, unfilledLink) {
		return false
	}

	scheme, _, found := strings.Cut(link, ":")
	return !found || !validScheme.MatchString(scheme)
}

// linkWarning returns the warning for a job that has a relative link at scheduling, or "". It quotes no link, which may be secret.
func (j *job) linkWarning(f *file, v *view, alone, digest members) string {
	if !alone.hasRelativeLink() && !digest.hasRelativeLink() {
		return ""
	}

	// In {{.Brand.URL}}/settings, the function may supply what the file lacks.
	if j.hasBrandFunc {
		original := *j
		j.findBrand = fixedBrand(completeBrand)
		d, err := j.runFile(f, f.parts, v, lengths{})
		*j = original // the trial must leave no note

		if err == nil && alone.hasRelativeLink() && !d.hasRelativeLink() {
			return ""
		}
	}
	return "The template " + f.path + " has a relative link, " + relativeLinkRule + "."
}
