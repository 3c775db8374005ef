// Package linkpage has what the preference and unsubscribe pages share: the sender's brand, their forms, and the headers of a page
// whose link is its credential.
package linkpage

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"html/template"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/templates"
)

//go:embed brand.html
var brandSource string

//go:embed form.html
var formSource string

// Parse parses a page, and panics on an error. The page can call the templates "style", "header" and "footer" with a [Sender],
// and "own" and "buttons" without an argument.
func Parse(source string) *template.Template {
	page := template.Must(template.New("").Parse(source))
	template.Must(page.New("brand").Parse(brandSource))
	template.Must(page.New("form").Parse(formSource))
	return page
}

// Sender is who a page comes from. The zero value shows nobody, which is right for an invalid link.
type Sender struct{ brand.Brand }

// Senders finds the senders of pages. Both fields may be nil.
type Senders struct {
	Name      func(ctx context.Context, tenant string) string
	Templates *templates.Set
}

// For returns the sender for a valid link of a tenant. It may wait for the application's function, so the caller must not hold
// a database connection.
func (s Senders) For(ctx context.Context, tenant string, form Form) Sender {
	var sender Sender
	if s.Templates != nil && !form.IsOneClick() {
		sender.Brand = brand.Of(ctx, s.Templates, tenant)
	}
	if s.Name != nil {
		sender.Name = cmp.Or(s.Name(ctx, tenant), sender.Name)
	}
	return sender
}

// BlockedNote says why a suppression stops notifications, and what the reader can do.
func BlockedNote(words locale.Page, reason notifyq.SuppressionReason) string {
	switch reason {
	case notifyq.SuppressionStop:
		return words.Text("note.stop")
	case notifyq.SuppressionComplaint:
		return words.Text("note.complaint")
	case notifyq.SuppressionBounce, notifyq.SuppressionInvalid:
		return words.Text("note.bounce")
	case notifyq.SuppressionUnsubscribe:
		return words.Text("note.unsubscribe")
	default:
		return words.Text("note.blocked")
	}
}

// WriteHeader starts the response. It returns the nonce for the page's style element.
func WriteHeader(w http.ResponseWriter, status int, sender Sender) (nonce string) {
	images := "data:"
	if origin := sender.LogoOrigin(); origin != "" {
		images += " " + origin
	}

	nonce = rand.Text()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy",
		"default-src 'none'; style-src 'nonce-"+nonce+"'; img-src "+images+"; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("Cross-Origin-Opener-Policy", "unsafe-none") // a stricter value blocks links from sandboxed webmail frames
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Robots-Tag", "noindex")
	h.Set("Referrer-Policy", "no-referrer") // the hosts of the brand's logo and link must not learn the page's address
	h.Set("Cache-Control", "no-store")
	h.Add("Vary", "Accept-Language")

	if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
		h.Set("Retry-After", "60")
	}

	w.WriteHeader(status)
	return nonce
}
