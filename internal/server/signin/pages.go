package signin

import (
	"bytes"
	_ "embed"
	"html/template"
	"net/http"
	"net/url"
	"path"
	"strings"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("page").Parse(pageText))

// policy is the console's own, without a script.
const policy = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// page is what people get who do not see the console.
type page struct {
	Status      int
	Title, Text string
	Form, Wrong bool   // asks for a key; that was given was none
	To          string // where they go then
	Root        string // leads to the console's own
}

var (
	unreadable = page{Status: http.StatusBadRequest, Title: "The form can't be read", Text: "Go back and send it again."}
	foreign    = page{
		Status: http.StatusForbidden, Title: "This was asked for by another site's page",
		Text: "If it was you, a proxy may change the Host header: let it pass that on.",
	}
	unknownHost = page{
		Status: http.StatusForbidden, Title: "This address is not served",
		Text: "Without API keys the server answers only by an address of the loopback, or by a name without a dot.",
	}
	yours = page{
		Status: http.StatusTooManyRequests, Title: "Too much is under way for your API key",
		Text: "Whatever else uses it counts, too. Try again in a moment, or sign in with a key of your own.",
	}
	busy = page{Status: http.StatusServiceUnavailable, Title: "Too much is under way at once", Text: "Try again in a moment."}
	away = page{
		Status: http.StatusServiceUnavailable, Title: "The database does not answer",
		Text: "It is needed to tell who may look here. Try again in a moment.",
	}
)

func (h *handler) show(w http.ResponseWriter, r *http.Request, p page) {
	p.Root = root(r)
	var body bytes.Buffer
	if err := pageTemplate.Execute(&body, p); err != nil {
		panic(err) // it is made of strings
	}
	head := w.Header()
	head.Set("Content-Type", "text/html; charset=utf-8")
	head.Set("Content-Security-Policy", policy)
	head.Set("Referrer-Policy", "same-origin")
	if p.Status == http.StatusServiceUnavailable || p.Status == http.StatusTooManyRequests {
		head.Set("Retry-After", "5")
	}
	w.WriteHeader(p.Status)
	if r.Method != http.MethodHead {
		_, _ = body.WriteTo(w) // who no longer listens can't be told
	}
}

// root leads from a page to the console's own root.
func root(r *http.Request) string {
	return "./" + strings.Repeat("../", strings.Count(strings.TrimPrefix(r.URL.Path, "/"), "/"))
}

// atRoot tells that a page is a child of the root, and no deeper.
func atRoot(r *http.Request) bool { return root(r) == "./" }

// lead sends people to a page of the console.
func lead(w http.ResponseWriter, r *http.Request, to string) {
	w.Header().Set("Location", root(r)+to) // http.Redirect would take the path for the host's
	w.WriteHeader(http.StatusSeeOther)
}

// form is the form's address, for who wants to go on to a page.
func form(to string) string { return "signin?to=" + url.QueryEscape(to) }

func formFor(r *http.Request) string {
	if to := asked(r); to != "" {
		return form(to)
	}
	return "signin"
}

// asked is the page of a request, as within takes it.
func asked(r *http.Request) string {
	to := url.URL{Path: strings.TrimPrefix(r.URL.Path, "/"), RawQuery: r.URL.RawQuery}
	return to.EscapedPath() + query(&to)
}

// within is an address as far as it leads to a page of the console, and else its overview. It is only ever used behind "./", so that it names
// no other host.
func within(to string) string {
	u, err := url.Parse("/" + to)
	if err != nil || u.Host != "" || u.Path != "/" && strings.TrimSuffix(u.Path, "/") != path.Clean(u.Path) ||
		strings.ContainsFunc(u.Path, func(c rune) bool { return c < ' ' || c == '\\' || c == 0x7f }) {
		return ""
	}
	return strings.TrimPrefix(u.EscapedPath(), "/") + query(u)
}

func query(u *url.URL) string {
	if u.RawQuery == "" {
		return ""
	}
	return "?" + u.RawQuery
}
