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

// policy is the console's content security policy without scripts.
const policy = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// page is the sign-in form or an error page.
type page struct {
	Status  int
	Title   string
	Text    string
	Form    bool   // show the form
	Invalid bool   // mark the submitted key as invalid
	To      string // the page to return to after sign-in
	Root    string // relative URL of the console's root
}

var (
	invalidFormPage = page{
		Status: http.StatusBadRequest,
		Title:  "Invalid form data",
		Text:   "Go back and submit the form again.",
	}
	crossOriginPage = page{
		Status: http.StatusForbidden,
		Title:  "Cross-origin request blocked",
		Text:   "If you submitted this form, a proxy may be rewriting the Host header. Configure it to forward the header.",
	}
	unknownHostPage = page{
		Status: http.StatusForbidden,
		Title:  "Host not allowed",
		Text:   "Without API keys, the server accepts requests only for a loopback address or a host name without a dot.",
	}
	overQuotaPage = page{
		Status: http.StatusTooManyRequests,
		Title:  "Too many concurrent requests for your API key",
		Text:   "The limit is shared by every client that uses this key. Try again in a moment, or sign in with your own key.",
	}
	stillSignedInPage = page{
		Status: http.StatusServiceUnavailable,
		Title:  "You are still signed in",
		Text:   "The sign-out could not be recorded. Reload this page to try again.",
	}
	busyPage        = page{Status: http.StatusServiceUnavailable, Title: "The server is busy", Text: "Try again in a moment."}
	unavailablePage = page{
		Status: http.StatusServiceUnavailable,
		Title:  "The database is unavailable",
		Text:   "Your access cannot be verified right now. Try again in a moment.",
	}
)

func (h *handler) renderPage(w http.ResponseWriter, r *http.Request, p page) {
	p.Root = rootURL(r)
	var body bytes.Buffer
	if err := pageTemplate.Execute(&body, p); err != nil {
		panic(err) // the template is static and its data cannot fail to render
	}

	header := w.Header()
	header.Set("Content-Type", "text/html; charset=utf-8")
	header.Set("Content-Security-Policy", policy)
	header.Set("Referrer-Policy", "same-origin")

	if p.Status == http.StatusServiceUnavailable || p.Status == http.StatusTooManyRequests {
		header.Set("Retry-After", "5")
	}

	w.WriteHeader(p.Status)
	if r.Method != http.MethodHead {
		_, _ = body.WriteTo(w) // fails only if the client has disconnected
	}
}

// rootURL returns the relative URL of the console's root.
func rootURL(r *http.Request) string {
	depth := strings.Count(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return "./" + strings.Repeat("../", depth)
}

// atRoot reports whether the page is directly below the console's root.
func atRoot(r *http.Request) bool { return rootURL(r) == "./" }

// redirect redirects to a console page.
func redirect(w http.ResponseWriter, r *http.Request, to string) {
	w.Header().Set("Location", rootURL(r)+to) // http.Redirect would lose the mount prefix
	w.WriteHeader(http.StatusSeeOther)
}

// formURL returns the URL of a sign-in form that returns to the given page.
func formURL(to string) string { return "signin?to=" + url.QueryEscape(to) }

func formURLFor(r *http.Request) string {
	if to := requestedPage(r); to != "" {
		return formURL(to)
	}
	return "signin"
}

// requestedPage returns the request's URL relative to the console's root.
func requestedPage(r *http.Request) string {
	to := url.URL{Path: strings.TrimPrefix(r.URL.Path, "/"), RawQuery: r.URL.RawQuery}
	return to.EscapedPath() + querySuffix(&to)
}

// safeReturnURL prevents open redirects: it returns to if that is a console URL, and otherwise "", the overview. Callers
// prefix the result with "./", so it cannot name another host.
func safeReturnURL(to string) string {
	u, err := url.Parse("/" + to)
	if err != nil {
		return ""
	}

	clean := u.Path == "/" || strings.TrimSuffix(u.Path, "/") == path.Clean(u.Path)
	if u.Host != "" || !clean || strings.ContainsFunc(u.Path, isControlOrBackslash) {
		return ""
	}

	return strings.TrimPrefix(u.EscapedPath(), "/") + querySuffix(u)
}

func isControlOrBackslash(r rune) bool {
	return r < ' ' || r == 0x7f || r == '\\'
}

func querySuffix(u *url.URL) string {
	if u.RawQuery == "" {
		return ""
	}
	return "?" + u.RawQuery
}
