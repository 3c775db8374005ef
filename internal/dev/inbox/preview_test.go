package inbox

import (
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/templates"
)

func TestPreviewShowsEveryFileInASandbox(t *testing.T) {
	t.Parallel()
	dir := fstest.MapFS{}
	for name, source := range map[string]string{
		"layout.tmpl":          `{{define "html"}}{{template "content" .}}<script>alert(1)</script>{{end}}`,
		"a/email.tmpl":         `{{define "subject"}}{{len .Items}} for {{.Data.who}}{{end}}{{define "html"}}<p>Hi</p>{{end}}`,
		"a/email.de.tmpl":      `{{define "subject"}}Hallo {{.Locale}}{{end}}{{define "text"}}t{{end}}`,
		"a/push.ios.tmpl":      `Pushed to {{.User.Name}}`,
		"a/sample.json":        `{"who":"<Ben>"}`,
		"a/sms.fil.tmpl":       `{{.Locale}}ō{{if .Data.woh}}!{{end}}`,
		"b/email.html":         `<p>Hi</p>`,
		"b/sms.tmpl":           `{{.Data.code}}`,
		"digest/email.de.tmpl": `{{define "subject"}}Neu{{end}}{{define "text"}}{{range .Items}}{{.Text}}{{end}}{{end}}`,
	} {
		dir[name] = &fstest.MapFile{Data: []byte(source)}
	}
	in := &Inbox{Templates: templates.Config{FS: dir}}
	get := func(query string) string {
		w := httptest.NewRecorder()
		in.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/inbox"+query, nil))
		require.NotContains(t, w.Body.String(), "<script>alert")
		return w.Body.String()
	}
	for query, want := range map[string]string{
		"":                               `href="\?template"`,
		"?template":                      `(?s)b/sms.tmpl.*Hallo de`,
		"?template=a/email.tmpl":         `(?s)1 for &lt;Ben&gt;.*<iframe class="mail-preview" sandbox `,
		"?template=a/email.tmpl&digest":  `3 for &lt;Ben&gt;`,
		"?template=a/push.ios.tmpl":      `class="bubble".*Pushed to Ann`,
		"?template=b/sms.tmpl":           `b/sms.tmpl:1:\d+: .Data.code is missing`,
		"?template=digest/email.de.tmpl": `(?s)Neu.*The text of the item`,
		"?template=a/sms.fil.tmpl":       `(?s)sms.fil.tmpl <span class="warn">Warning.*1 SMS segment in UCS-2.*Warnings.*woh is optional.*class="bubble" dir="auto">filō`,
		"?template=b/email.html":         `(?s)email.html <span class="warn">Unused.*b/sms.tmpl <span class="bad">Error.*did you mean b/email.tmpl`,
		"?template=a/none.tmpl":          `Template not found`,
	} {
		require.Regexp(t, want, get(query))
	}
	require.Equal(t, 1, strings.Count(get("?template=b/sms.tmpl"), "is missing"))

	checked := in.checkTemplates()
	require.Same(t, checked, in.checkTemplates())
	dir["b/sample.json"] = &fstest.MapFile{Data: []byte(`{"code":"4711"}`)}
	require.Regexp(t, `(?s)1 SMS segment in GSM-7.*4711`, get("?template=b/sms.tmpl"))

	in.Templates.Locale = "fr"
	dir["b/sms.tmpl"].Data = []byte("In {{.Locale}}")
	require.Contains(t, get("?template=b/sms.tmpl"), "In fr")
	dir["b/sms.tmpl"].Data = []byte("\n{{")
	require.Contains(t, get("?template=b/sms.tmpl"), "b/sms.tmpl:2")
	require.Regexp(t, `(?s)b/sms.tmpl <span class="bad">Error.*Hallo de`, get("?template"))
}

func TestCorrectingAFileLeadsBackToTheMail(t *testing.T) {
	t.Parallel()
	const mail = `{{define "subject"}}s{{end}}{{define "text"}}t{{end}}`

	for _, c := range []struct{ file, broken, repaired, from, want string }{
		{"notifyq-brand.json", `{"color":"blue"}`, `{}`, "b/email.tmpl", "b/email.tmpl"},
		{"notifyq-brand.json", `{`, `{}`, "", "a/email.tmpl"},
		{"messages.de.json", `{"a":"b"}`, `{}`, "b/email.tmpl", "b/email.tmpl"},
		{"layout.tmpl", `{{`, ``, "b/email.tmpl", "b/email.tmpl"},
		{"b/sample.json", `{`, `{}`, "", "b/email.tmpl"},
		{"b/sms.html", `a`, "deleted", "", "b/email.tmpl"},
	} {
		dir := fstest.MapFS{
			"a/email.tmpl": {Data: []byte(mail)},
			"b/email.tmpl": {Data: []byte(mail)},
			c.file:         {Data: []byte(c.broken)},
		}
		in := &Inbox{Templates: templates.Config{FS: dir}}
		get := func(query string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			in.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/inbox"+query, nil))
			return w
		}

		link := "?template=" + c.file
		if c.from != "" {
			inList := regexp.MustCompile(`href="(\?template=` + c.file + `[^"]*)"`)
			link = html.UnescapeString(inList.FindStringSubmatch(get("?template=" + c.from).Body.String())[1])
		}
		require.Contains(t, get(link).Body.String(), "<h1>"+c.file+"</h1>")

		dir[c.file].Data = []byte(c.repaired)
		if c.repaired == "deleted" {
			delete(dir, c.file)
		}

		moved := get(link)
		require.Equal(t, http.StatusSeeOther, moved.Code, c)
		require.Contains(t, get(moved.Header().Get("Location")).Body.String(), "<h1>"+c.want+"</h1>", c)
	}
}
