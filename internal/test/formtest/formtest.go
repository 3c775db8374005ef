// Package formtest fills in and submits a handler's HTML forms as a browser does.
package formtest

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"
)

// Page is a response. Its forms can be submitted any number of times, like those of a tab that stays open.
type Page struct {
	Status     int
	Body       string
	Redirected bool

	// RefuseCookies applies to the requests from this page and its successors.
	RefuseCookies bool

	t       testing.TB
	handler http.Handler
	url     *url.URL
	root    *html.Node
}

// Open gets a page.
func Open(t testing.TB, handler http.Handler, link string) *Page {
	t.Helper()
	blank := &Page{t: t, handler: handler}
	return blank.load(httptest.NewRequestWithContext(t.Context(), http.MethodGet, link, nil))
}

// Reload gets the page's URL again.
func (p *Page) Reload() *Page { return Open(p.t, p.handler, p.url.String()) }

func (p *Page) load(r *http.Request) *Page {
	p.t.Helper()
	link := *r.URL // the handler may change it
	w := httptest.NewRecorder()
	p.handler.ServeHTTP(w, r)
	if w.Code == http.StatusSeeOther {
		return p.follow(&link, w.Header())
	}

	root, err := html.Parse(strings.NewReader(w.Body.String()))
	if err != nil {
		p.t.Fatal(err)
	}

	return &Page{
		Status:        w.Code,
		Body:          html.UnescapeString(w.Body.String()),
		RefuseCookies: p.RefuseCookies,
		t:             p.t,
		handler:       p.handler,
		url:           &link,
		root:          root,
	}
}

func (p *Page) follow(from *url.URL, header http.Header) *Page {
	p.t.Helper()
	to, err := from.Parse(header.Get("Location"))
	if err != nil {
		p.t.Fatal(err)
	}

	r := httptest.NewRequestWithContext(p.t.Context(), http.MethodGet, to.String(), nil)
	if cookie, err := http.ParseSetCookie(header.Get("Set-Cookie")); err == nil && !p.RefuseCookies {
		r.AddCookie(cookie)
	}

	next := p.load(r)
	next.Redirected = true
	return next
}

func attribute(n *html.Node, key string) (string, bool) {
	for _, a := range n.Attr {
		if a.Key == key {
			return a.Val, true
		}
	}
	return "", false
}

func has(n *html.Node, key, value string) bool {
	found, ok := attribute(n, key)
	return ok && found == value
}

func setFlag(n *html.Node, key string, on bool) {
	n.Attr = slices.DeleteFunc(n.Attr, func(a html.Attribute) bool { return a.Key == key })
	if on {
		n.Attr = append(n.Attr, html.Attribute{Key: key})
	}
}

func (p *Page) find(what string, matches func(*html.Node) bool) *html.Node {
	p.t.Helper()
	for n := range p.root.Descendants() {
		if matches(n) {
			return n
		}
	}

	p.t.Fatalf("the page has no %s:\n%s", what, p.Body)
	return nil
}

func (p *Page) checkbox(valueOrName string) *html.Node {
	p.t.Helper()
	return p.find("checkbox "+valueOrName, func(n *html.Node) bool {
		return has(n, "type", "checkbox") && (has(n, "value", valueOrName) || has(n, "name", valueOrName))
	})
}

// IsTicked returns the state of a checkbox.
func (p *Page) IsTicked(valueOrName string) bool {
	p.t.Helper()
	return has(p.checkbox(valueOrName), "checked", "")
}

// Tick changes a checkbox.
func (p *Page) Tick(valueOrName string, on bool) *Page {
	p.t.Helper()
	setFlag(p.checkbox(valueOrName), "checked", on)
	return p
}

// Type changes the text of an input.
func (p *Page) Type(name, text string) *Page {
	p.t.Helper()
	input := p.find("input "+name, func(n *html.Node) bool { return has(n, "name", name) })
	setFlag(input, "value", false)
	input.Attr = append(input.Attr, html.Attribute{Key: "value", Val: text})
	return p
}

// Choose selects an option.
func (p *Page) Choose(value string) *Page {
	p.t.Helper()
	chosen := p.find("option "+value, func(n *html.Node) bool { return n.Data == "option" && has(n, "value", value) })
	for option := range chosen.Parent.ChildNodes() {
		setFlag(option, "selected", option == chosen)
	}
	return p
}

// Press submits a form with the button that has the label, and follows a redirect.
func (p *Page) Press(label string) *Page {
	p.t.Helper()
	button := p.find("button "+label, func(n *html.Node) bool {
		return n.Data == "button" && n.FirstChild != nil && n.FirstChild.Data == label
	})

	form := button
	for form.Data != "form" {
		form = form.Parent
	}

	body := strings.NewReader(entries(form, button).Encode())
	r := httptest.NewRequestWithContext(p.t.Context(), http.MethodPost, p.url.String(), body)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return p.load(r)
}

func entries(form, button *html.Node) url.Values {
	values := url.Values{}
	for n := range form.Descendants() {
		name, named := attribute(n, "name")
		value, hasValue := attribute(n, "value")
		switch {
		case n.Data == "option" && has(n, "selected", ""):
			name, _ = attribute(n.Parent, "name")
			values.Add(name, value)
		case !named, has(n, "disabled", ""), has(n, "type", "submit"):
		case has(n, "type", "checkbox"):
			if !hasValue {
				value = "on"
			}
			if has(n, "checked", "") {
				values.Add(name, value)
			}
		case n.Data == "input", n == button:
			values.Add(name, value)
		}
	}
	return values
}
