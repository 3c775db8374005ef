// Package brand validates the name, link, logo, color and footer that mails and pages show, and finds those of a tenant.
package brand

import (
	"context"
	"math"
	"net"
	"net/url"
	"strconv"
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

	black = "#000000"
	white = "#ffffff"
)

var (
	validColor = lazyregexp.New(`^#[[:xdigit:]]{6}$`)
	shortColor = lazyregexp.New(`^#[[:xdigit:]]{3}$`)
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

// TextColor returns black or white, whichever has the higher WCAG contrast ratio with Color. Without a color, it is white.
func (b Brand) TextColor() string {
	color := fullColor(b.Color)
	if !validColor.MatchString(color) {
		return white
	}

	luminance := 0.2126*linear(color[1:3]) + 0.7152*linear(color[3:5]) + 0.0722*linear(color[5:7])
	if (luminance+0.05)/0.05 > 1.05/(luminance+0.05) {
		return black
	}
	return white
}

// fullColor turns #f60, f60 and ff6600 into #ff6600, because HTML's bgcolor needs that form in some mail clients.
func fullColor(color string) string {
	if color == "" {
		return ""
	}

	c := "#" + strings.TrimPrefix(color, "#")
	if shortColor.MatchString(c) {
		return string([]byte{'#', c[1], c[1], c[2], c[2], c[3], c[3]})
	}
	return c
}

// linear converts two hexadecimal digits of sRGB to an intensity from 0 to 1.
func linear(digits string) float64 {
	n, _ := strconv.ParseUint(digits, 16, 8) // the color is valid
	c := float64(n) / 255
	if c <= 0.04045 {
		return c / 12.92
	}
	return math.Pow((c+0.055)/1.055, 2.4)
}

// LogoOrigin returns the origin of the logo for a Content-Security-Policy, such as https://cdn.example.com, or "".
func (b Brand) LogoOrigin() string { return originOf(b.LogoURL) }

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
