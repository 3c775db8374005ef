package inbox

import (
	"bytes"
	"cmp"
	"crypto/rand"
	_ "embed"
	"html/template"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

//go:embed page.html
var pageSource string

//go:embed bell.html
var bellSource string

// Design defines the templates "design" and "brand", which all pages of -dev mode share. The first takes a page's title.
//
//go:embed design.html
var Design string

var (
	templateFuncs = template.FuncMap{"join": strings.Join, "size": fileSize}
	pageTemplate  = template.Must(template.New("inbox").Funcs(templateFuncs).Parse(pageSource + bellSource + Design))
)

// contentSecurityPolicy allows the inline styles and data: images that the mail preview needs.
const contentSecurityPolicy = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; base-uri 'none'; " +
	"form-action 'none'; frame-ancestors 'none'"

type page struct {
	Entries  []*entry
	Selected *entry // nil if the preview is empty or the message is missing
	Missing  bool
	Content  content
	Payload  string
	Warning  string // of the selected message's job
	Console  bool
	Users    bool
	Nonce    string

	HasTemplates bool
	Preview      *preview // nil on the page of messages

	NeedsKey   bool
	SampleUser string
	Bell       *bell // nil except on the bell's page
}

// bell is the state of the page that shows <notifyq-inbox>.
type bell struct {
	User string
}

// ServeHTTP serves the preview without authenticating the caller. The query parameter id selects a message, attachment
// downloads one of its files, and list returns only the list, which the page polls. The parameter template previews a
// template instead, and bell shows <notifyq-inbox>, for the user that it names or else for a sample user.
func (in *Inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p := page{
		Entries:      in.list(),
		Console:      in.Console,
		Users:        in.Users,
		Nonce:        rand.Text(),
		HasTemplates: in.Templates.FS != nil,
		NeedsKey:     r.Header.Get("Authorization") != "",
		SampleUser:   in.SampleUser,
	}

	SetHeaders(w.Header(), p.Nonce)

	query := r.URL.Query()
	id := query.Get("id")
	if i := slices.IndexFunc(p.Entries, func(e *entry) bool { return id == "" || e.Key.String() == id }); i >= 0 {
		p.Selected = p.Entries[i]
	}

	switch {
	case query.Has("template") && p.HasTemplates:
		dir := in.checkTemplates()
		if other := dir.replacementFor(query.Get("template"), query.Get("back")); other != "" {
			w.Header().Set("Location", other) // http.Redirect would drop a proxy's prefix
			w.WriteHeader(http.StatusSeeOther)
			return
		}

		p.showPreview(dir, query)
		p.render(w, "previews")
	case query.Has("bell") && p.Users:
		p.Bell = &bell{User: cmp.Or(query.Get("bell"), in.SampleUser, "u1")}
		p.render(w, "bell")
	case query.Has("list"):
		p.render(w, "list")
	case p.Selected == nil:
		p.Missing = id != ""
		p.render(w, "inbox")
	case query.Has("attachment"):
		serveAttachment(w, parseContent(p.Selected.Delivery), query.Get("attachment"))
	default:
		p.Content = parseContent(p.Selected.Delivery)
		p.Payload = truncate(string(p.Selected.Payload), maxPayloadRunes)
		if in.Warning != nil {
			p.Warning = in.Warning(r.Context(), p.Selected.Key)
		}
		p.render(w, "inbox")
	}
}

// SetHeaders protects a page that shows messages. Only scripts with the nonce may run.
func SetHeaders(h http.Header, nonce string) {
	h.Set("Content-Security-Policy", contentSecurityPolicy+"; script-src 'nonce-"+nonce+"'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-DNS-Prefetch-Control", "off")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

func (p page) render(w http.ResponseWriter, name string) {
	var body bytes.Buffer
	if err := pageTemplate.ExecuteTemplate(&body, name, p); err != nil {
		http.Error(w, "cannot render the preview: "+err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if p.Missing {
		w.WriteHeader(http.StatusNotFound)
	}

	_, _ = body.WriteTo(w)
}

// serveAttachment always responds with a download, so that an HTML or SVG file cannot run in the API's origin.
func serveAttachment(w http.ResponseWriter, c content, index string) {
	i, err := strconv.Atoi(index)
	if err != nil {
		http.Error(w, "attachment not found", http.StatusNotFound)
		return
	}
	if c.Mail == nil || i < 0 || i >= len(c.Mail.Attachments) {
		http.Error(w, "attachment not found", http.StatusNotFound)
		return
	}

	file := c.Mail.Attachments[i]
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": file.Name}))
	_, _ = w.Write(file.Content)
}
