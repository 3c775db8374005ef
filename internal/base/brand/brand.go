// Package brand validates the name, link, logo, color and footer that mails and pages show, and finds those of a tenant.
package brand

import (
	"context"
	"net"
	"net/url"
	"strings"
	"unicode"

	"golang.org/x/net/idna"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/textrule"
)

const (
	maxNameBytes   = 200
	maxFooterBytes = 1000
	maxURLBytes    = 2000
)

var (
	// validHost admits nothing that has a meaning in a Content-Security-Policy.
	validHost = lazyregexp.New(`^[\w-]+(\.[\w-]+)*\.?$`)

	// directionMarks are ordinary in right-to-left text. Unlike overrides, they cannot reorder the text that follows.
	directionMarks = strings.NewReplacer("\u200e", "   ", "\u200f", "   ", "\u061c", "  ")
	footerSpaces   = strings.NewReplacer("\n", " ", "\t", " ")
)

// Brand has the fields of templates.Brand. Each one is valid or empty, if it comes from this package.
type Brand struct {
	Name    string
	URL     string
	LogoURL string
	Color   string // such as #1a56db
	Footer  string // plain text, which may have line breaks
}

// LogoOrigin returns the origin of the logo for a Content-Security-Policy, such as https://cdn.example.com, or "".
func (b Brand) LogoOrigin() string { return originOf(b.LogoURL) }

// Origin is like LogoOrigin, for URL.
func (b Brand) Origin() string { return originOf(b.URL) }

// originOf returns "" unless link uses HTTPS, or HTTP on loopback, and has no credentials.
func originOf(link string) string {
	u, err := url.Parse(link)
	if err != nil {
		return ""
	}
	if u.User != nil {
		return ""
	}

	host := strings.ToLower(u.Hostname())
	ip := net.ParseIP(host)
	isLoopback := host == "localhost" || ip.IsLoopback()
	if u.Scheme != "https" && (u.Scheme != "http" || !isLoopback) {
		return ""
	}
	if ip != nil {
		return u.Scheme + "://" + u.Host
	}

	if !validHost.MatchString(host) {
		host, err = idna.Lookup.ToASCII(host)
	}
	if err != nil {
		return ""
	}
	if !validHost.MatchString(host) {
		return ""
	}

	if port := u.Port(); port != "" {
		host += ":" + port
	}
	return u.Scheme + "://" + host
}

// A field is one of a brand's five values.
type field struct {
	member string // in the file
	name   string // in Go
	value  *string
	rule   func(string) string
}

func (b *Brand) fields() []field {
	return []field{
		{"name", "Name", &b.Name, nameRule},
		{"url", "URL", &b.URL, urlRule},
		{"logoUrl", "LogoURL", &b.LogoURL, urlRule},
		{"color", "Color", &b.Color, colorRule},
		{"footer", "Footer", &b.Footer, footerRule},
	}
}

// set stores a value, or empties the field and returns the rule that the value breaks.
func (f field) set(value string) (rule string) {
	value = strings.TrimSpace(strings.ReplaceAll(value, "\r\n", "\n"))
	if f.name == "Color" {
		value = fullColor(value)
	}

	*f.value = ""
	if value == "" {
		return ""
	}
	if rule := f.rule(value); rule != "" {
		return rule
	}

	*f.value = strings.Clone(value) // a cache must not keep a larger string alive
	return ""
}

// cleaned returns b without its invalid fields, and the rules that they break.
func (b Brand) cleaned() (Brand, []string) {
	var problems []string
	for _, f := range b.fields() {
		if rule := f.set(*f.value); rule != "" {
			problems = append(problems, f.name+" "+rule)
		}
	}
	return b, problems
}

// Check returns b in its normal form, or the Go name of its first invalid field and the rule that it breaks.
func (b Brand) Check() (_ Brand, field, rule string) {
	for _, f := range b.fields() {
		if rule := f.set(*f.value); rule != "" {
			return Brand{}, f.name, rule
		}
	}
	return b, "", ""
}

func nameRule(name string) string { return textrule.Text(directionMarks.Replace(name), maxNameBytes) }

func footerRule(footer string) string {
	return textrule.Text(footerSpaces.Replace(directionMarks.Replace(footer)), maxFooterBytes)
}

func colorRule(color string) string {
	if !validColor.MatchString(color) {
		return "must have six or three hexadecimal digits, such as #1a56db or #f60"
	}
	return ""
}

func urlRule(link string) string {
	if rule := textrule.Text(link, maxURLBytes); rule != "" {
		return rule
	}
	if originOf(link) == "" || strings.ContainsFunc(link, unicode.IsSpace) {
		return "must be an https:// URL, or an http:// URL on loopback, without credentials or spaces"
	}
	return ""
}

// Source is embedded in templates.Set. It exports no field or method, so it is invisible to users.
type Source struct {
	find func(ctx context.Context, tenant string) Brand
}

// NewSource returns a Source for [Of].
func NewSource(find func(ctx context.Context, tenant string) Brand) Source { return Source{find: find} }

func (s *Source) brandSource() *Source { return s }

// Of returns a tenant's brand from a *templates.Set, which must not be nil. It may wait a second for the application's function,
// so the caller must not hold a database connection. It never fails: the brand is then the tenant's last one, or empty.
func Of(ctx context.Context, set interface{ brandSource() *Source }, tenant string) Brand {
	return set.brandSource().find(ctx, tenant)
}
