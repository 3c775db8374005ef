package templates_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	summaries "github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/templates"
)

const summary = `{"subject":"default","text":"default","digest":{}}`

func digest(channel notifyq.Channel, payloads ...[]byte) *notifyq.Delivery {
	d := &notifyq.Delivery{Channel: channel, Payload: []byte(summary), UnsubscribeURL: optOut}
	for _, p := range payloads {
		d.Items = append(d.Items, notifyq.DigestItem{Payload: p})
	}
	return d
}

func TestDigestsKeepEveryItem(t *testing.T) {
	t.Parallel()
	sources := []string{
		"layout.tmpl", `«html:<body>{{template "content" .}}</body>»`,
		"list/email.tmpl", `«subject:{{len .Items}} on {{.Data.v}}»«text:{{range .Items}}{{.Data.v}};{{end}}»`,
		"one/email.tmpl", `«subject:{{.Data.v}}»«text:t {{.Data.v}}»«html:<i>{{.Data.v}}</i>»`,
	}
	const file = `"attachments":[{"name":"a.pdf","content":"YQ=="}]`
	invoice := []byte(`{"subject":"Invoice","html":"<a href=\"{{unsubscribe_url}}\">9</a>","cc":"c@example.com",` + file + `}`)
	invoiceHTML := `<a href=\"` + optOut + `\">9</a>`
	ticket := func(image string) []byte {
		return []byte(`{"subject":"s","html":"<img src=cid:qr>","attachments":[{"name":"qr.png","cid":"qr","content":"` + image + `"}]}`)
	}
	item := func(name, v string, kept ...string) []byte { return payload(name, "", `{"v":"`+v+`"}`, kept...) }
	for name, c := range map[string]struct {
		items [][]byte
		want  string
	}{
		"a template with .Items": {
			[][]byte{item("list", "a", file), item("list", "b", file, `"from":"f@example.com","cc":"c@example.com"`)},
			`{"subject":"2 on b","text":"a;b;","from":"f@example.com",` + file + `}`,
		},
		"one item":       {[][]byte{item("one", "a")}, `{"subject":"a","text":"t a","html":"<body><i>a</i></body>"}`},
		"one plain item": {[][]byte{invoice}, `{"subject":"Invoice","html":"` + invoiceHTML + `","cc":"c@example.com",` + file + `}`},
		"a template without .Items": {
			[][]byte{item("one", "<"), item("one", "{{unsubscribe_url}}")},
			`{"subject":"2 new notifications","text":"<\n\nt <\n\n---\n\n{{unsubscribe_url}}\n\nt {{unsubscribe_url}}",
			"html":"<body><h2>&lt;</h2><i>&lt;</i><hr><h2>{{unsubscribe_url}}</h2><i>{{unsubscribe_url}}</i></body>"}`,
		},
		"mixed items": {
			[][]byte{invoice, item("list", "<")},
			`{"subject":"2 new notifications",` + file + `,"html":"<body><h2>Invoice</h2>` + invoiceHTML +
				`<hr><h2>1 on &lt;</h2><p style=\"white-space:pre-wrap\">&lt;;</p></body>"}`,
		},
		"plain items with rival images": {[][]byte{ticket("YQ=="), ticket("Yg==")}, summary},
		"items for another hook":        {[][]byte{[]byte(`{"author":"Ben"}`), []byte(`7`)}, summary},
	} {
		require.JSONEq(t, c.want, send(t, load(t, sources...), *digest("EMAIL", c.items...)), name)
	}

	own := load(t, append(sources, "digest/email.de.tmpl", `«subject:Neu»«html:{{range .Items}}{{.Subject}}{{.HTML}}{{end}}»`)...)
	require.JSONEq(t, `{"subject":"Neu","html":"<body>&lt;<i>&lt;</i>Invoice`+invoiceHTML+`</body>",`+file+`}`,
		send(t, own, *digest("EMAIL", payload("one", "de", `{"v":"<"}`), invoice)))
	require.ErrorContains(t, own.Prepare(t.Context(), digest("EMAIL", invoice, item("new", ""))), `"new" does not exist`)

	broken := load(t, append(sources, "digest/email.tmpl", `«subject:{{range .Items}}{{truncate 9 .Text}}{{.Data.title}}{{end}}»`)...)
	n := notifyq.Notification{Channel: "EMAIL", Payload: item("one", "a")}
	_, err := broken.Render(n)
	require.NoError(t, err)
	n.Digest = &notifyq.Digest{}
	_, err = broken.Render(n)
	require.ErrorContains(t, err, ".Data.title is missing")

	rendered := digest("EMAIL", invoice)
	rendered.Payload = []byte(`{"text":"from an earlier hook"}`)
	require.Equal(t, string(rendered.Payload), send(t, own, *rendered))
}

func TestShortDigestsFitTheirChannel(t *testing.T) {
	t.Parallel()
	set := load(t, "t/push.tmpl", "«title:T»«body:{{.Data.v}}»", "t/telegram.tmpl", "<b>{{.Data.v}}</b>")
	long := strings.Repeat("a", 100)
	item := payload("t", "", `{"v":"`+long+`"}`, `"subscription":{"endpoint":"https://push.example"}`)
	got := send(t, set, *digest("PUSH.web", slices.Repeat([][]byte{item}, 50)...))
	push, err := message.ParsePush([]byte(got))
	require.NoError(t, err)
	require.Equal(t, strings.Repeat("T: "+long+"\n", 36)+"and 14 more", push.Body)
	require.NotEmpty(t, push.Subscription)
	var all struct {
		Digest struct{ Items []notifyq.DigestItem }
	}
	require.NoError(t, json.Unmarshal([]byte(got), &all))
	require.Len(t, all.Digest.Items, 50)
	require.NotContains(t, got, "$notifyqTemplate")

	got = send(t, set, *digest("TELEGRAM", payload("t", "", `{"v":"<"}`), []byte(`{"text":"<i>"}`)))
	require.Contains(t, got, `"telegram":{"parse_mode":"HTML"},"text":"<b>&lt;</b>\n&lt;i&gt;"`)
}

func TestADigestThatItsTemplateMakesTooLongBecomesAList(t *testing.T) {
	t.Parallel()
	const list = `{{range .Items}}{{.Data.v}};{{end}}`
	item := payload("t", "", `{"v":"<`+strings.Repeat("a", 599)+`"}`)
	for _, channel := range []string{"sms", "push", "telegram"} {
		for _, set := range []*templates.Set{
			load(t, "t/"+channel+".tmpl", list), load(t, "t/"+channel+".tmpl", "{{.Data.v}}", "digest/"+channel+".tmpl", list),
		} {
			require.NotContains(t, send(t, set, *digest(notifyq.Channel(channel), item, item)), `"digest"`)
			got := send(t, set, *digest(notifyq.Channel(channel), slices.Repeat([][]byte{item}, 9)...))
			require.Regexp(t, `^\{("telegram":.*)?"text":"((<|&lt;)a{100,}(…|\.\.\.);){9}"\}$`, got, "its variables are shortened first")
			got = send(t, set, *digest(notifyq.Channel(channel), slices.Repeat([][]byte{item}, 50)...))
			require.Regexp(t, `and \d+ more`, got)
			require.NotContains(t, got, "&amp;")
		}
	}
}

func TestAMailDigestThatIsTooLargeShowsExcerpts(t *testing.T) {
	t.Parallel()
	const layout, single = `«html:<body>{{template "content" .}}</body>»`, `«subject:{{.Data.n}}»«text:{{.Data.v}}»«html:{{.Data.v}}»`
	const list = `«subject:{{.Data.n}}»«text:{{range .Items}}{{.Data.v}}{{end}}»«html:{{range .Items}}{{.Data.v}}{{end}}»`
	var items [][]byte
	for n := range 1000 { // 2 MB of variables, which escaping enlarges
		items = append(items, payload("t", "", `{"n":"item `+strconv.Itoa(n)+`","v":"`+strings.Repeat("&", 2000)+`"}`))
	}
	for name, sources := range map[string][]string{
		"the built-in mail":      {"t/email.tmpl", single},
		"a template with .Items": {"t/email.tmpl", list},
		"the digest file":        {"t/email.tmpl", single, "digest/email.tmpl", list},
	} {
		var got struct{ Subject, Text, HTML string }
		sent := send(t, load(t, append(sources, "layout.tmpl", layout)...), *digest("EMAIL", items...))
		require.NoError(t, json.Unmarshal([]byte(sent), &got), name)
		require.Equal(t, "1000 new notifications", got.Subject, name)
		require.Equal(t, 1000, strings.Count(got.Text, "\n\n"+strings.Repeat("&", 497)+"…"), name)
		require.Equal(t, 1000, strings.Count(got.HTML, "<h2>item "), name)
		require.True(t, strings.HasPrefix(got.HTML, `<body><h2>item 0</h2><p style="white-space:pre-wrap">&amp;`), name)
	}
}

func TestTheExcerptOfAnItemWithoutTextComesFromItsHTML(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:s»«html:<style>`+strings.Repeat("p{}"+strings.Repeat(" ", 397), 100)+`</style><p>{{.Data.v}}</p><p>end</p>»`)
	items := slices.Repeat([][]byte{payload("t", "", `{"v":"<b>news"}`)}, 300)
	var got struct{ HTML string }
	require.NoError(t, json.Unmarshal([]byte(send(t, set, *digest("EMAIL", items...))), &got))
	require.Equal(t, 300, strings.Count(got.HTML, `">&lt;b&gt;news end</p>`))
}

func TestNoTemplateHoldsBackPlainItems(t *testing.T) {
	t.Parallel()
	sources := []string{"layout.tmpl", `«text:{{.Data.shop}}: {{template "content" .}}»`, "t/email.tmpl", "«subject:s»«text:t»"}
	plain := []byte(`{"subject":"a","text":"b"}`)
	for _, set := range []*templates.Set{
		load(t, sources...), load(t, append(sources, "digest/email.tmpl", "«subject:{{.Data.shop}}»«text:t»")...),
	} {
		require.JSONEq(t, `{"subject":"2 new notifications","text":"a\n\nb\n\n---\n\na\n\nb"}`, send(t, set, *digest("EMAIL", plain, plain)))
	}
	require.Contains(t, send(t, load(t, sources...), *digest("EMAIL", payload("t", "", `{"shop":"Acme"}`), plain)), `"text":"Acme: s`)
}

func TestAMissingLinkHoldsBackNoPlainItem(t *testing.T) {
	t.Parallel()
	plain, linked := []byte(`{"subject":"a","text":"b"}`), []byte(`{"subject":"a","text":"b {{unsubscribe_url}}"}`)
	const guarded = `«text:{{template "content" .}}{{with .UnsubscribeURL}} {{.}}{{end}}»`
	for name, c := range map[string]struct {
		path, source string
		items        [][]byte
		want         string
	}{
		"the layout prints it": {
			"layout.tmpl", `«text:{{template "content" .}} {{.UnsubscribeURL}}»`, [][]byte{plain, plain}, "a\n\nb\n\n---\n\na\n\nb",
		},
		"the digest file prints it": {
			"digest/email.tmpl", `«subject:s»«text:{{.UnsubscribeURL}}»`, [][]byte{plain, plain}, "a\n\nb\n\n---\n\na\n\nb",
		},
		"only a plain item has a placeholder": {
			"layout.tmpl", guarded, [][]byte{payload("t", "", "{}"), linked}, "s\n\nt\n\n---\n\na\n\nb {{unsubscribe_url}}",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := digest("EMAIL", c.items...)
			d.UnsubscribeURL = ""
			var got struct{ Text string }
			require.NoError(t, json.Unmarshal([]byte(send(t, load(t, c.path, c.source, "t/email.tmpl", "«subject:s»«text:t»"), *d)), &got))
			require.Equal(t, c.want, got.Text)
		})
	}
}

func TestADigestIsInTheLanguageOfItsItems(t *testing.T) {
	t.Parallel()
	set := load(t, "layout.de.tmpl", `«text:{{template "content" .}} Gruß»`, "messages.fr.json", `{"digest.title": "{count} nouveautés"}`,
		"t/email.tmpl", "«subject:s»t", "t/email.de.tmpl", "«subject:s»t", "t/email.fr.tmpl", "«subject:s»t", "t/sms.de.tmpl", strings.Repeat("a", 900))
	for locale, want := range map[string]string{"de-AT": "3 neue Benachrichtigungen", "fr": "3 nouveautés", "es": "3 new notifications"} {
		got := deliver(t, set, digest("EMAIL", slices.Repeat([][]byte{payload("t", locale, "{}")}, 3)...))
		require.Equal(t, want, got.Subject)
		require.Equal(t, locale == "de-AT", strings.HasSuffix(got.Text, "Gruß"))
	}
	require.Regexp(t, `^a+\nund 2 weitere$`, deliver(t, set, digest("SMS", slices.Repeat([][]byte{payload("t", "de", "{}")}, 3)...)).Text)
}

func TestTheDefaultSummaryIsInTheDefaultLanguage(t *testing.T) {
	t.Parallel()
	item := []byte(`{"text":"` + strings.Repeat("a", 150) + ` {{unsubscribe_url}}"}`)
	stored, err := summaries.Rewrite("SMS", "", slices.Repeat([]summaries.Item{{Payload: item}}, 5))
	require.NoError(t, err)
	in := func(locale string) *notifyq.Delivery {
		set, err := templates.New(templates.Config{Locale: locale, FS: files("messages.it.json", "{}")})
		require.NoError(t, err)
		d := digest("SMS", slices.Repeat([][]byte{item}, 5)...)
		d.Payload = stored
		d.Payload = []byte(send(t, set, *d))
		return d
	}
	require.Equal(t, string(optout.Fill(stored, optOut)), string(in("").Payload), "the catalogue has the same English words")
	require.Regexp(t, `"text":"(- a+\\n){3}und 2 weitere\\nAb\pL+: `+optOut+`","title":"5 neue Benachrichtigungen"`, string(in("de").Payload))
}

func TestATelegramListKeepsItsParseMode(t *testing.T) {
	t.Parallel()
	set := load(t, "t/telegram.tmpl", `«markup:markdown»*{{.Data.v}}*«json:{"telegram":{"parse_mode":"MarkdownV2"}}»`, "h/telegram.tmpl", "<b>h</b>")
	item := payload("t", "", `{"v":"a.<"}`)
	got := deliver(t, set, digest("TELEGRAM", item, []byte(`{"text":"b."}`)))
	require.Equal(t, "*a\\.\\<*\nb\\.", got.Text)
	require.JSONEq(t, `{"parse_mode":"MarkdownV2"}`, string(got.Telegram))
	got = deliver(t, set, digest("TELEGRAM", item, payload("h", "", "{}")))
	require.Equal(t, "a.&lt;\n<b>h</b>", got.Text)
	require.JSONEq(t, `{"parse_mode":"HTML"}`, string(got.Telegram))
}

func TestDigestItemAddsNoMention(t *testing.T) {
	t.Parallel()
	set := load(t, "t/slack.tmpl", `<@U1> {{.Data.v}}`,
		"digest/slack.tmpl", `«text:t»«json:{"slack":{"blocks":[{"type":"section","text":{"type":"mrkdwn","text":"{{range .Items}}{{.Text}} {{end}}"}}]}}»`)
	sent := send(t, set, *digest("SLACK", payload("t", "", `{"v":"@here"}`), payload("t", "", `{"v":"b"}`)))
	var found struct {
		Slack struct {
			Blocks []struct{ Text struct{ Text string } }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(sent), &found))
	require.Equal(t, "<@U1> @\u2060here <@U1> b ", found.Slack.Blocks[0].Text.Text)
}

func TestEachItemOfARightToLeftDigestHasItsDirection(t *testing.T) {
	t.Parallel()
	sources := []string{
		"t/email.tmpl", `«subject:Hi»«html:<p>Hello</p>»`, "t/email.fa.tmpl", `«subject:Acme»«html:<p>Acme Cloud</p>»`,
		"t/layout.fa.tmpl", `«html:<html dir="rtl"><body>{{template "content" .}}</body></html>»`,
	}
	persian, english := payload("t", "fa", `{}`), payload("t", "", `{}`)
	hebrew := []byte(`{"subject":"Acme: שלום לך","text":"ראו כאן https://a.example/a/b/c"}`)
	declared := []byte(`{"subject":"1","html":"<html lang=ar dir=RTL><p>2</p></html>"}`)
	inBody := []byte(`{"subject":"1","html":"<html dir=ltr><body dir=rtl>2</body></html>"}`)
	quoting := []byte(`{"subject":"A new comment","html":"<p>Dana wrote שלום</p>"}`)
	section := regexp.MustCompile(`<div ([^>]*)>(<h2>)?`)
	directions := func(set *templates.Set, items ...[]byte) (all []string) {
		for _, found := range section.FindAllStringSubmatch(deliver(t, set, digest("EMAIL", items...)).HTML, -1) {
			all = append(all, found[1]+found[2])
		}
		return all
	}
	set := load(t, sources...)
	require.Equal(t, []string{`dir="rtl" lang="fa"<h2>`, `dir="ltr"<h2>`}, directions(set, persian, english))
	require.Equal(t, []string{`dir="rtl" lang="ar"<h2>`, `dir="ltr"<h2>`, `dir="rtl"<h2>`, `dir="rtl"<h2>`}, directions(set, declared, quoting, hebrew, inBody))
	require.Empty(t, directions(set, english, quoting))

	own := load(t, append(sources, "digest/email.tmpl", `«subject:s»«html:{{range .Items}}{{.HTML}}{{end}}»`)...)
	require.Equal(t, []string{`dir="ltr"`, `dir="rtl" lang="fa"`}, directions(own, english, persian))

	for language, want := range map[string]string{"he": `dir="rtl" lang="he"<h2>`, "ar": `dir="rtl"<h2>`} {
		set, err := templates.New(templates.Config{FS: files(sources...), Locale: language})
		require.NoError(t, err)
		require.Equal(t, []string{want, `dir="ltr"<h2>`}, directions(set, hebrew, quoting))
		require.Equal(t, []string{`dir="ltr"<h2>`, `dir="ltr"<h2>`}, directions(set, quoting, quoting), "the layout may be right-to-left")
	}
}
