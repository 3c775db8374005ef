package templates_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// Find a misspelled variable before a job does.
func ExampleSet_Check() {
	set, err := templates.New(templates.Config{FS: fstest.MapFS{ // or os.DirFS("templates")
		"shipped/sms.tmpl":    {Data: []byte(`Order {{.Data.order}} has shipped.`)},
		"shipped/sms.de.tmpl": {Data: []byte(`Bestellung {{.Data.oder}} ist unterwegs.`)},
		"shipped/sample.json": {Data: []byte(`{"order": "1001"}`)},
	}})
	if err != nil {
		panic(err)
	}
	for _, finding := range set.Check() {
		fmt.Println(finding.Severity, finding.Message)
	}
	// Output:
	// ERROR shipped/sms.de.tmpl:1:18: .Data.oder is missing from sample.json
	// INFO shipped/sms.tmpl: is 1 SMS segment in GSM-7
}

type directory map[string]string

func (d directory) load(cfg templates.Config) (*templates.Set, error) {
	fsys := fstest.MapFS{}
	for name, source := range d {
		fsys[name] = &fstest.MapFile{Data: []byte(source)}
	}
	cfg.FS = fsys
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return templates.New(cfg)
}

func htmlMail(html string) string {
	return `{{define "subject"}}Hi{{end}}{{define "html"}}` + html + `{{end}}`
}

func TestCheckFindings(t *testing.T) {
	t.Parallel()
	const gsm = `^INFO a/sms.tmpl: is 1 SMS segment in GSM-7$`
	for name, c := range map[string]struct {
		files  directory
		sample string
		want   []string
	}{
		"clean": {directory{"a/email.tmpl": htmlMail(`{{.Data.x}}{{.User.Name}}{{with .UnsubscribeURL}}{{.}}{{end}}`)}, "\uFEFF{\r\n\"x\": 1}\r\n", nil},
		"every missing variable of every file": {
			directory{"a/email.tmpl": htmlMail(`{{range .Data.l}}{{end}}{{decimal 2 .Data.n}}{{$.Data.s}}`), "a/push.fil.tmpl": "\n{{.Data.y}}"},
			`{}`,
			[]string{`^ERROR a/email.tmpl:1:\d+: .Data.l is missing from sample.json$`, `ERROR .*Data.n is missing`, `ERROR .*Data.s is missing`, `^ERROR a/push.fil.tmpl:2:\d+: .Data.y is`},
		},
		"a missing variable that is also misused": {
			directory{"a/push.tmpl": `{{.Data.x}}{{.Data.x "a"}}`},
			`{}`,
			[]string{`^ERROR .*x is missing from sample.json$`, `^ERROR .*gives arguments to one of the job's variables`},
		},
		"in the layout": {
			directory{"a/email.tmpl": htmlMail("x"), "layout.tmpl": `{{define "html"}}{{.Data.x}}{{template "content" .}}{{end}}`},
			`{}`,
			[]string{`^ERROR a/email.tmpl: layout.tmpl:1:\d+: .Data.x is missing`},
		},
		"only with a link":    {directory{"a/push.tmpl": `x{{if .UnsubscribeURL}}{{.Data.x}}{{end}}`}, `{}`, []string{`ERROR .*x is missing`}},
		"only without a link": {directory{"a/push.tmpl": `x{{if not .UnsubscribeURL}}{{.Data.x}}{{end}}`}, `{}`, []string{`ERROR .*x is missing`}},
		"only in a digest":    {directory{"a/push.tmpl": `x{{if gt (len .Items) 1}}{{.Data.x}}{{end}}`}, `{}`, []string{`ERROR .*x is missing in a digest$`}},
		"the digest file": {
			directory{"a/push.tmpl": `x`, "digest/push.tmpl": `{{.Data.x}}`, "digest/sample.json": `{}`},
			`{}`,
			[]string{`^WARN a/push.tmpl: cannot be an item of a digest: digest/push.tmpl:1`, `^ERROR digest/push.tmpl:1:\d+: .Data.x is missing`},
		},
		"a long digest": {directory{"a/push.tmpl": `{{range .Items}}{{.Data.x}}{{end}}`}, `{"x":"` + strings.Repeat("word ", 600) + `"}`, nil},
		"a condition": {
			directory{"a/push.tmpl": `x{{if .Data.ntoe}}{{end}}{{if .Data.null}}{{end}}{{range .Data.l}}{{with .some}}{{end}}{{end}}`},
			`{"note":1,"null":null,"l":[{},{"some":1}]}`,
			[]string{`^WARN a/push.tmpl:1:\d+: .Data.ntoe is optional and not in sample.json`},
		},
		"a condition in HTML": {directory{"a/email.tmpl": htmlMail(`x{{if .Data.x}}{{end}}`)}, `{"x":false}`, nil},
		"an object":           {directory{"a/email.tmpl": htmlMail(`{{.Data.x}}`)}, `{"x":{"a":1}}`, []string{`^ERROR a/email.tmpl:1:\d+: .Data.x is a list or an object`}},
		"shortened":           {directory{"a/push.tmpl": `{{.Data.x}}`}, `{"x":"` + strings.Repeat("word ", 1000) + `"}`, []string{`^WARN a/push.tmpl: the message was shortened`}},
		"too long":            {directory{"a/push.tmpl": strings.Repeat("word ", 1000)}, `{}`, []string{`^ERROR a/push.tmpl: .*shortening its variables is not enough`}},
		"an inbox link":       {directory{"a/inbox.tmpl": `{{.UnsubscribeURL}}`}, `{}`, []string{`^ERROR .*which an inbox item does not have`}},
		"a required link":     {directory{"a/email.tmpl": htmlMail(`{{.UnsubscribeURL}}`)}, `{}`, []string{`^INFO .*need a category`}},
		"no subject":          {directory{"a/email.tmpl": `Hello`}, `{}`, []string{`^ERROR a/email.tmpl: .*would refuse it: .*subject is required`}},
		"clipped":             {directory{"a/email.tmpl": htmlMail(strings.Repeat("x", 102_001))}, `{}`, []string{`^WARN .*102001 bytes of HTML, and Gmail clips`}},
		"not clipped":         {directory{"a/email.tmpl": htmlMail(strings.Repeat("x", 102_000))}, `{}`, nil},
		"encoded actions": {
			directory{"a/email.tmpl": htmlMail("<a href=\"%7b%7B.Data.url%7D%7D\">\n&#123;&#123;\n<img src='&#123;&#123;.Data.url}}'>")},
			`{}`,
			[]string{`^ERROR a/email.tmpl:1: has a link whose action is encoded`, `^ERROR a/email.tmpl:3: `},
		},
		"a scheme": {directory{"a/email.tmpl": htmlMail(`<a href="{{.Data.x}}">x</a>`)}, `{"x":"shop://orders/7"}`, []string{`^WARN a/email.tmpl.*scheme`}},
		"segments": {directory{"a/sms.tmpl": strings.Repeat("x", 161)}, `{}`, []string{`^INFO a/sms.tmpl: is 2 SMS segments in GSM-7$`}},
		"an emoji": {directory{"a/sms.tmpl": strings.Repeat("x", 70) + "👍"}, `{}`, []string{`^WARN .*2 SMS segments in UCS-2, because GSM-7 lacks 👍 \(U\+1F44D\)$`}},
		"Cyrillic": {directory{"a/sms.tmpl": "«" + strings.Repeat("я", 70)}, `{}`, []string{`^INFO .*2 SMS segments in UCS-2.*lacks я `}},
		"no words": {
			directory{"a/email.pl.tmpl": htmlMail("x"), "a/email.cs.tmpl": htmlMail("{{len .Items}}"), "a/email.de.tmpl": htmlMail("x")},
			`{}`,
			[]string{`^WARN a/email.pl.tmpl: has an English title in a digest; add messages.pl.json$`},
		},
		"own words":      {directory{"a/email.pl.tmpl": htmlMail("x"), "messages.pl.json": `{"digest.title":"Nowe: {count}"}`}, `{}`, nil},
		"a load warning": {directory{"a/sms.tmpl": "x", "messages.de.json": `{"a":"b"}`}, `{}`, []string{gsm, `^WARN messages.de.json:1: "a" is not a key`}},
		"broken words":   {directory{"a/sms.tmpl": "x", "messages.de.json": `[]`}, `{}`, []string{gsm, `^ERROR messages.de.json: must be a JSON object`}},
		"no sample":      {directory{"a/sms.tmpl": "x"}, "", []string{`^INFO a/sms.tmpl: .*a/sample.json does not exist$`, gsm}},
		"broken sample":  {directory{"a/sms.tmpl": "x", "a/push.tmpl": "x"}, "{\n\"x\": 1,\n}", []string{`^ERROR a/sample.json:3: `}},
		"a list":         {directory{"a/sms.tmpl": "x"}, "[]", []string{`^ERROR a/sample.json: must be a JSON object`}},
		"UTF-16":         {directory{"a/sms.tmpl": "{{.Data.x}}"}, "\xff\xfe{\x00\"\x00x\x00\"\x00:\x001\x00}\x00", []string{`^INFO .* in GSM-7$`}},
		"Windows-1252":   {directory{"a/sms.tmpl": "x"}, "{\n\"x\":\"\xe4\"}", []string{`^ERROR a/sample.json:2: must be saved as UTF-8`}},
		"the parent":     {directory{"templates/a/push.tmpl": "x", "templates/a/sample.json": "{}"}, "", []string{`^WARN templates: .*parent`}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.sample != "" {
				c.files["a/sample.json"] = c.sample
			}
			set, err := c.files.load(templates.Config{})
			require.NoError(t, err)
			findings := set.Check()
			require.Len(t, findings, len(c.want))
			for i, f := range findings {
				require.Regexp(t, c.want[i], f.Severity.String()+" "+f.Message)
				require.True(t, strings.HasPrefix(f.Message, f.File+":"), f)
			}
		})
	}
}

// loadWarnings loads a directory with one more file, and returns what New logs.
func loadWarnings(t *testing.T, name, defaultLocale string) string {
	const source = `{{define "markup"}}plain{{end}}{{define "subject"}}Hi{{end}}{{define "text"}}Hi{{end}}`
	files := directory{"a/email.tmpl": source, "a/push.ios.tmpl": source, "a/whatsapp.tmpl": source, "b/sms.tmpl": "Hi", "layout.tmpl": "", name: source}
	if strings.HasPrefix(name, "layout") {
		files[name] = `{{define "html"}}{{template "content" .}}{{end}}`
	}
	var log bytes.Buffer
	_, err := files.load(templates.Config{Locale: defaultLocale, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err, name)
	return log.String()
}

func TestUnusedFilesGetTheirRightName(t *testing.T) {
	t.Parallel()
	for right, names := range map[string]string{
		"a/email.de.tmpl": "a/email_de.tmpl a/email-de.tmpl a/Email_DE.TMPL a/de.email.tmpl a/de_email.tmpl a/de/email.tmpl de/a/email.tmpl " +
			"a/email.german.tmpl a/email.de.html a/emial.de.tmpl a/de.tmpl a/email/de.tmpl a/email.de.html.tmpl a/email.de.tmpl.txt",
		"a/email.pt-br.tmpl":   "a/email_pt_BR.tmpl a/email.pt.BR.tmpl a/pt-BR/email.tmpl",
		"a/email.ja.tmpl":      "a/email.jp.tmpl",
		"a/push.ios.de.tmpl":   "a/push.ios_de.tmpl",
		"a/whatsapp.de.tmpl":   "a/whatsapp_de.tmpl",
		"b/email.tmpl":         "b/emial.tmpl b/emails.tmpl b/e-mail.tmpl b/email.html b/email.tmpl.txt b/email.html.tmpl b/email.mjml b/email.tpl",
		"b/whatsapp.tmpl":      "b/whatsapp.tmpl.txt",
		"b/slack.tmpl":         "b/slakc.tmpl",
		"c/email.tmpl":         "c/email.html",
		"NAME/email.de.tmpl":   "de/email.tmpl",
		"layout.de.tmpl":       "layout_de.tmpl layout-de.tmpl layout.de.html layout.german.tmpl",
		"messages.de.json":     "messages_de.json a/messages.de.json message.de.json de.messages.json Messages.DE.json de.json",
		"messages.LOCALE.json": "messages.json",
	} {
		for name := range strings.FieldsSeq(names) {
			assert.Regexp(t, `^[^\n]*template.load_warning.*"`+name+`: is unused.*did you mean `+right+`\?"\n$`, loadWarnings(t, name, ""))
		}
	}
	require.Contains(t, loadWarnings(t, "a/email.de.tmpl", "de-CH"), "a/email.tmpl: is unused, because a/email.de.tmpl has the default language")
	require.Contains(t, loadWarnings(t, "layout.de.tmpl", "de"), "layout.tmpl: is unused")

	_, err := directory{"a/sms_de.tmpl": "Hallo"}.load(templates.Config{})
	require.ErrorContains(t, err, "did you mean a/sms.de.tmpl?")
}

// Neither a file's name nor a sample may stop a directory from loading, or from being checked.
func FuzzCheckNamesAndSamples(f *testing.F) {
	f.Add("a/email_de.html", `{"x":[1]}`)
	f.Add("de/-.messages.json", "\uFEFF{\n")
	f.Fuzz(func(t *testing.T, name, sample string) {
		if !fs.ValidPath(name) || strings.Count(name, "/") > 6 || strings.HasPrefix(name+"/", "a/sms.tmpl/") || name == "a" || name == "." ||
			strings.HasSuffix(strings.ToLower(name), ".tmpl") {
			t.Skip()
		}
		set, err := directory{name: "", "a/sms.tmpl": "{{.Data.x}}", "a/sample.json": sample}.load(templates.Config{})
		require.NoError(t, err)
		require.NotEmpty(t, set.Check()) // the segments, or a fault
	})
}

func TestDeliberateFilesGetNoWarning(t *testing.T) {
	t.Parallel()
	for name := range strings.FieldsSeq(`a/push.android.tmpl a/push.ios.de.tmpl a/news_weekly.tmpl a/email.de.tmpl a/email.zh_Hans_CN.tmpl a/email.fil.tmpl
		a/email.de-formal.tmpl a/email.bulk.tmpl a/email_bulk.tmpl a/email.sign-in.tmpl a/email2.tmpl a/gmail.tmpl a/mms.tmpl a/sns.tmpl a/sms.us.tmpl
		a/sms.cn.tmpl a/payout.tmpl a/in_app.tmpl a/telegram.a.tmpl a/chat.tmpl hr/leave/email.tmpl it/email.tmpl my-order/email.tmpl layout.de.tmpl
		a/email.mjml a/email.html a/email.tmpl.bak a/email.tmpl~ a/src/email.mjml src/a/email.mjml b/email.png b/email.ts b/email.de.json a/sample.json
		README.md a/README.md a/notes.txt a/logo.png package.json de/notes.txt`) {
		assert.Empty(t, loadWarnings(t, name, ""), name)
	}
	require.Empty(t, loadWarnings(t, "a/email.de-CH.tmpl", "de"))
	require.Empty(t, loadWarnings(t, "a/email.en.tmpl", ""))
}

func TestCheckFindsActionsInsideStrings(t *testing.T) {
	t.Parallel()
	for source, isWrong := range map[string]bool{
		`{{template "b" dict "url" "https://a.example/{{.Data.id}}"}}`:              true,
		`{{template "b" dict "url" (print "https://a.example/{{ $.Data.id }}/x")}}`: true,
		`{{range .Data.list}}{{template "b" dict "url" "{{.id}}"}}{{end}}`:          true,
		`{{$n := 1}}{{$s := "{{number $n}} {{name}}"}}{{$s}}`:                       true,
		`{{default "Hi {{.User.Name}}" .Data.id}}`:                                  true,
		`{{$s := "/{{.Data.id}}?a={{ .Data.id }}&b={{number 1}}"}}`:                 true,
		`{{$s := "{{.Data.id}}&a={{number .Data.id}}"}}`:                            true,
		`{{$s := "/?a={{urlquery .Data.id}}"}}`:                                     true,
		`{{$s := "Ready?{{.Data.id}}"}}`:                                            true,
		`{{$s := "{{if .Data.id}}a{{end}}"}}`:                                       true,

		`{{template "b" dict "url" (print "https://a.example/" .Data.id)}}`:              false,
		`{{default "{{.user}} {{.job}}" .Data.id}}`:                                      false,
		`{{template "b" dict "url" "{{unsubscribe_url}}"}}`:                              false,
		`{{default "{{contact.name}} {{1}} {{...}} {{$name}} {{ .SiteURL }}" .Data.id}}`: false,
		`{{"{{.Data.id}}"}} {{"{{.Data.id}}" | raw}} {{printf "%s" "{{.Data.id}}"}}`:     false,
	} {
		set, err := directory{
			"layout.tmpl":   `{{define "b"}}<a href="{{.url}}">Open</a>{{end}}`,
			"a/email.tmpl":  htmlMail("Hi " + source),
			"a/sample.json": `{"id": 7, "list": []}`,
		}.load(templates.Config{})
		require.NoError(t, err)

		found := slices.DeleteFunc(set.Check(), func(f templates.Finding) bool { return f.Severity == slog.LevelInfo })
		if !isWrong {
			assert.Empty(t, found, source)
			continue
		}

		require.Len(t, found, 1, source)
		_, err = set.Render(notifyq.Notification{Channel: "EMAIL", Payload: payload("a", "", `{"id": 7, "list": []}`)})
		assert.Equal(t, err != nil, found[0].Severity == slog.LevelError, source)
		assert.Contains(t, found[0].Message, "has an action inside a string")
	}
}

func TestCheckNotesLogosThatMailCannotShow(t *testing.T) {
	t.Parallel()
	set, err := directory{
		"a/email.tmpl":  htmlMail("Hi"),
		"a/sample.json": `{}`,
		"notifyq-brand.json": `{"logoUrl": "https://a.example/l.SVG?v=2", "tenants": {
			"acme": {"logoUrl": "https://a.example/l.webp"}, "bolt": {"logoUrl": "https://a.example/l.svg.png"}}}`,
	}.load(templates.Config{})
	require.NoError(t, err)

	found := set.Check()
	require.Len(t, found, 2)
	for i, want := range []string{`"logoUrl" is an SVG`, `"tenants.acme.logoUrl" is a WebP`} {
		assert.Equal(t, slog.LevelInfo, found[i].Severity)
		assert.Contains(t, found[i].Message, want)
	}
}

func TestCheckNotesAnSVGInTheSource(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]int{
		`<img alt="" src="https://a.example/logo.svg">`:                                    1,
		`<IMG alt="" SRC='https://a.example/{{.Data.id}}.SVG?v=2'>`:                        1,
		`<img alt="a.svg" src="https://a.example/logo.svg.png">`:                           0,
		`<a href="https://a.example/a.svg"><img alt="" src="https://a.example/a.png"></a>`: 0,
	} {
		set, err := directory{"a/email.tmpl": htmlMail("Hi " + source), "a/sample.json": `{"id": 7}`}.load(templates.Config{})
		require.NoError(t, err)

		found := set.Check()
		assert.Len(t, found, want, source)
		for _, f := range found {
			assert.Equal(t, slog.LevelInfo, f.Severity)
			assert.Contains(t, f.Message, "SVG")
		}
	}
}
