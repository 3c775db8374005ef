package templates_test

import (
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/templates"
)

// firstMistake returns the error of loading, or else the first error or warning of the check.
func firstMistake(fsys fs.FS) string {
	set, err := templates.New(templates.Config{FS: fsys, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return strings.TrimPrefix(err.Error(), "templates: ")
	}

	for _, found := range set.Check() {
		if found.Severity > slog.LevelInfo {
			return found.Message
		}
	}
	return ""
}

func TestAMistakeHasItsFileAndLine(t *testing.T) {
	t.Parallel()
	const (
		mail   = "t/email.tmpl"
		layout = `«html:<body class="page">{{template "content" .}}<!--[if mso]><br><![endif]--></body>»`
	)
	page := func(line string) string {
		return "«subject:s»\n«html:<p>Hi</p>\n" + line + "\n<p class=\"note\">Bye</p>»\n"
	}

	for _, c := range []struct{ file, source, want string }{
		{mail, page(`<a href="{{.Data.url}}>Open</a>`), `3: the attribute href has no closing quote`},
		{mail, page(`<a href='{{.Data.url}}>Open</a>`), `3: the attribute href has no closing quote`},
		{mail, page("<a\nhref=\"{{.Data.url}} class=\"a\">Open</a>"), `4: the attribute href has no closing quote`},
		{mail, page(`<a href={{.Data.url}}">Open</a>`), `3: the attribute href has no opening quote`},
		{mail, page(`<a href=https://a.example/?a=b>Open</a>`), `3: the value of the attribute href must be in quotes`},
		{mail, page(`<a href"{{.Data.url}}">Open</a>`), `3: the tag <a has a quote outside a value; write name="value"`},
		{mail, page(`<img alt="a > b"`), `3: the tag <img has no closing >`},
		{mail, page(`<b>a</b`), `3: the tag </b has no closing >`},
		{mail, page(`<!-- a`), `3: the comment has no closing -->`},
		{mail, page(`<!--[if mso]>{{.Data.a}}`), `3: the comment has no closing -->`},
		{mail, page(`<style>p { color: red }`), `3: <style> has no closing </style>`},
		{mail, page("<style>p {}\n<style>a {}</style>"), `3: <style> has no closing </style> before the next <style>`},
		{mail, page("<!--[if !mso]><!-- --><!--[if !mso]><!-->\n<!-- a\n<!-- b -->"), `4: the comment has no closing --> before the next <!--`},
		{mail, page(`<SCRIPT>{{.Data.a}}`), `3: <script> has no closing </script>`},
		{mail, page("{{if .Data.a}}\n<a href=\"{{end}}\">"), `4: the attribute href has no closing quote in one branch of {{if .Data.a}}`},
		{mail, page("{{if .Data.a}}a{{else}}\n<b{{end}}>"), `4: the tag <b has no closing > in one branch of {{if .Data.a}}`},
		{mail, page(`{{range .Data.a}}<!--{{end}}-->`), `3: the comment has no closing --> in one branch of {{range .Data.a}}`},
		{mail, page(`<a {{if .Data.a}}href="{{else}}title="{{end}}">`), `3: the branches of this action must end in the same tag, attribute or string`},
		{mail, page(`<a href="{{if .Data.a}}/a?{{else}}/b{{end}}{{.Data.b}}">`), `3: this value is before the "?" of its URL in one branch, and after it in another`},
		{mail, page(`{{.Data.a | html | print}}`), `3: html and urlquery are not needed, because values are escaped; remove the call`},
		{mail, page(`<p style="content: '\{{.Data.a}}'">`), `3: a backslash in a style or script must not come directly before an action`},
		{mail, "«subject:s»\n<p>Hi</p>\n<a href=\"a>", `3: the attribute href has no closing quote; if the mail is plain text, put it inside {{define "text"}}`},
		{mail, page(`<a href="/posts/{{.User.ID}}">a</a>`), `3: has the relative link "/posts/ann", which leads nowhere in a mail; ` +
			`start it with https://, or with "/" if notifyq-brand.json has a "url"`},
		{"t/email.de.tmpl", page(`<!-- a`), `3: the comment has no closing -->`},
		{"layout.tmpl", "«html:\n<td {{template \"content\" .}}>»", `2: the tag <td has no closing >`},

		{mail, page("") + "\nBye", `6: has text outside its definitions`},
		{mail, page("") + "{{/* a */}}\n{{.Data.a}}", `6: has text outside its definitions`},
		{"layout.tmpl", layout + "\n\n</html>", `3: a layout must have its text inside {{define "html"}} or {{define "text"}}`},
		{mail, page("{{.Data.a"), `3: {{ has no closing }}`},
		{mail, page(`<a href="{{.Data.a}">`), `3: {{ has no closing }}`},
		{mail, page(`{{default "a .Data.a}}`), `3: a string in this action has no closing quote`},
		{mail, page(`{{/* a }}`), `3: {{/* has no closing */}}`},
		{mail, page(`{{if .Data.a}}`), `3: {{if .Data.a}} has no {{end}}, or {{define "html"}} on line 2 has none`},
		{mail, "\n{{define \"subject\"}}s\n\n«text:t»", `2: {{define "subject"}} has no {{end}}`},
		{"t/sms.tmpl", "a\n{{with .Data.a}}\nb\n", `2: {{with .Data.a}} has no {{end}}`},
		{"t/chat.tmpl", "a\n«markup:md»", `2: must say how to escape variables, as in {{define "markup"}}slack{{end}}; use plain, slack, telegram or markdown`},
		{"t/push.tmpl", "a\n«json:[]»", `2: "json" must be a JSON object`},

		{"notifyq-brand.json", "{\n\"name\": \"a\",\n\"color\": 1\n}", `3: "color" must be a string`},
		{"notifyq-brand.json", "{\"tenants\": {\n\"a\": {},\n\"b\": {\n\"url\": 1}}}", `4: "tenants.b.url" must be a string`},
		{"messages.de.json", "{\n\"digest\": {\n\"titel\": \"a\"}}", `3: "digest.titel" is not a key of the catalogue`},
		{"messages.de.json", "{\n\n\"button.undo\": 1}", `3: "button.undo" must be a text, or an object of plural forms`},
		{"t/sample.json", "{\n\"a\": 1,\n\"b\": x}", `3: must be valid JSON: invalid character 'x' looking for beginning of value`},
	} {
		want := "^" + regexp.QuoteMeta(c.file+":"+strings.Replace(c.want, ":", "COLUMN:", 1)) + "$"
		want = strings.Replace(want, "COLUMN", `(:\d+)?`, 1)

		fromWindows := "\uFEFF" + strings.ReplaceAll(c.source, "\n", "\r\n")
		for _, source := range []string{c.source, fromWindows} {
			assert.Regexp(t, want, firstMistake(files(mail, page(""), "layout.tmpl", layout, c.file, source)), source)
		}
	}
}

func TestSchedulingNamesTheLineOfARelativeLink(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", "«subject:s»«html:Hi»", "layout.tmpl", "«html:{{template \"content\" .}}\n<img src=\"logo.png\">»")
	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: payload("t", "", "{}")})
	require.ErrorContains(t, err, "layout.tmpl:2: has a relative link")
}

// mutations damage the first match in a line. Outlook's comments are left alone, because their HTML is not read.
var mutations = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`^([^!]*?\w="(?:[^"{]|{{[^"}]*}})*)"`), "$1"},
	{regexp.MustCompile(`^([^!]*?\w=)"([^" ]+")`), "$1$2"},
	{regexp.MustCompile(`^([^!]*?</?[a-z][^<>]*)>`), "$1"},
	{regexp.MustCompile(`^(<(?:p|h1|tr)\b)`), "<textarea>$1"},
	{regexp.MustCompile(`^([^*]*?)}}`), "$1"},
	{regexp.MustCompile(`^([^*]*?{{[^}"]*"\w+)"`), "$1"},
}

func TestAMistakeInAnyLineOfTheRealTemplatesIsFoundThere(t *testing.T) {
	t.Parallel()
	refused := 0
	try := func(dir fs.FS, name string) {
		layout, err := fs.ReadFile(dir, "layout.tmpl")
		require.NoError(t, err)
		source, err := fs.ReadFile(dir, name)
		require.NoError(t, err)

		lines := strings.Split(string(source), "\n")
		for i, line := range lines {
			for _, m := range mutations {
				lines[i] = m.pattern.ReplaceAllString(line, m.replacement)
				if lines[i] == line {
					continue
				}

				fsys := files("t/email.tmpl", `«subject:s»«html:{{template "quote" .}}{{template "button" .}}»`)
				fsys["layout.tmpl"] = &fstest.MapFile{Data: layout}
				fsys[name] = &fstest.MapFile{Data: []byte(strings.Join(lines, "\n"))}

				// Some mutations leave valid HTML.
				if _, err := templates.New(templates.Config{FS: fsys}); err != nil {
					refused++
					assert.Regexp(t, fmt.Sprintf(`^templates: %s:%d:[^\n]{1,100}$`, name, i+1), err.Error(), lines[i])
				}
			}
			lines[i] = line
		}
	}

	try(starter.FS, "layout.tmpl")
	for _, dir := range []fs.FS{starter.FS, os.DirFS("../examples/tracker/templates")} {
		names, err := fs.Glob(dir, path.Join("*", "*.tmpl"))
		require.NoError(t, err)
		for _, name := range names {
			try(dir, name)
		}
	}
	require.Greater(t, refused, 200)
}

func TestABrokenFileFailsOnlyItsOwnJobs(t *testing.T) {
	t.Parallel()
	const wrapper = `«html:<div>{{template "content" .}}</div>»«sign:Bye»`
	english := payload("t", "", "{}")
	jobs := map[string]notifyq.Delivery{
		"mail":    {Channel: "EMAIL", Payload: english},
		"german":  {Channel: "EMAIL", Payload: payload("t", "de", "{}")},
		"sms":     {Channel: "SMS", Payload: english},
		"push":    {Channel: "PUSH", Payload: english},
		"ios":     {Channel: "PUSH.ios", Payload: english},
		"digest":  *digest("EMAIL", english, payload("other", "", "{}")),
		"another": {Channel: "EMAIL", Payload: payload("other", "", "{}")},
	}

	for _, c := range []struct {
		file, source string
		failing      []string
	}{
		{"t/email.de.tmpl", "{{", []string{"german"}},
		{"t/email.de.tmpl", "«subject:s»«html:<a»", []string{"german"}},
		{"t/push.ios.tmpl", "{{", []string{"ios"}},
		{"t/SMS.tmpl", "Twice", []string{"sms"}},
		{"digest/email.tmpl", "{{", []string{"digest"}},
		{"layout.de.tmpl", "{{", []string{"german"}},
		{"t/layout.tmpl", "{{", []string{"mail", "german", "push", "digest"}},
		{"layout.tmpl", `«html:{{template "nope"}}{{template "content" .}}»«sign:Bye»`, []string{"mail", "german", "push", "digest", "another"}},
		{"layout.tmpl", `«html:<div {{template "content" .}}»«sign:Bye»`, []string{"mail", "german", "digest", "another"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			fsys := files(
				"layout.tmpl", wrapper,
				"t/email.tmpl", "«subject:s»«html:Hi»",
				"t/email.de.tmpl", "«subject:s»«html:Hallo»",
				"t/sms.tmpl", "Hi",
				"t/push.tmpl", `{{template "sign"}}`,
				"t/push.ios.tmpl", "Hi",
				"other/email.tmpl", "«subject:s»<p>Hi</p>",
			)
			cfg := templates.Config{FS: fsys, Reload: true, Logger: slog.New(slog.DiscardHandler)}
			set, err := templates.New(cfg)
			require.NoError(t, err)

			maps.Copy(fsys, files(c.file, c.source))
			time.Sleep(time.Second) // in the bubble's clock

			var failing []string
			for name, d := range jobs {
				if err := set.Prepare(t.Context(), &d); err != nil {
					failing = append(failing, name)
					assert.ErrorIs(t, err, content.ErrUnrendered)
					assert.ErrorContains(t, err, c.file)
				}
			}
			assert.ElementsMatch(t, c.failing, failing, c)
			assert.Equal(t, 1, strings.Count(findingsOf(set), "ERROR"), findingsOf(set))

			_, err = templates.New(cfg)
			assert.ErrorContains(t, err, c.file)
		})
	}
}

func TestAnItemIsAcceptedWhileOnlyItsDigestIsBroken(t *testing.T) {
	t.Parallel()
	for _, broken := range []string{"digest/email.tmpl", "layout.tmpl"} {
		cfg := templates.Config{
			FS:     files("t/email.tmpl", "«subject:s»«html:Hi»", "t/layout.tmpl", `«html:{{template "content" .}}»`, broken, "{{"),
			Logger: slog.New(slog.DiscardHandler),
		}
		core.Of(&cfg).AcceptsBroken = true
		set, err := templates.New(cfg)
		require.NoError(t, err)

		item := payload("t", "", "{}")
		_, err = set.Render(notifyq.Notification{Channel: "EMAIL", Payload: item, Digest: &notifyq.Digest{}})
		assert.NoError(t, err)

		// Otherwise, a user who has chosen a digest would get the item at once.
		_, err = core.Of(set).RenderItem(&core.TemplateItem{Channel: "EMAIL", Payload: item, InDigest: true, Chosen: true})
		assert.NoError(t, err)

		assert.ErrorIs(t, set.Prepare(t.Context(), digest("EMAIL", item, item)), content.ErrUnrendered)
	}
}

func TestAMistakeHasItsLineBesideADerivedText(t *testing.T) {
	t.Parallel()
	const page = "<p>Hi</p>\n{{.Data.a | html | print}}"
	for _, source := range []string{"«subject:s»«html:" + page + "»", "«subject:s»" + page} {
		fsys := files("layout.tmpl", "«autotext:on»", "t/email.tmpl", source, "t/sample.json", `{"a": 1}`)
		for range 30 { // the definitions are in a map
			require.Contains(t, firstMistake(fsys), "t/email.tmpl:2:2: html and urlquery are not needed")
		}
	}
}

func TestValidCommentsAndStylesHaveNoWarning(t *testing.T) {
	t.Parallel()
	for _, page := range []string{
		"<!--[if mso]>\n<table><tr><td>\n<!--<![endif]-->",
		"<!--[if mso]>\n<style>\n<!-- p {} --></style><![endif]-->",
		"<!--[if !mso]><!-- not Outlook --><p>a</p><!--<![endif]-->",
		"<!--[if !mso]><!--//--><p>a</p><!--<![endif]-->",
		"<!--\nOnly Outlook reads <!--[if mso]>.\n-->",
		"<style>\n/* Gmail drops a long <style>. */\n</style>",
		`<style>p { background: url("data:image/svg+xml,<svg><style/></svg>") }</style>`,
	} {
		assert.Empty(t, firstMistake(files("t/email.tmpl", "«subject:s»«html:<p>Hi</p>"+page+"»")), page)
	}
}
