package templates_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestAConditionMayReadAMissingVariable(t *testing.T) {
	t.Parallel()
	data := variables{"name": "Ann", "null": nil, "zero": 0, "empty": "", "order": variables{"id": 7}, "list": []variables{{"a": "x"}, {}}}
	for source, want := range map[string]string{
		`{{if .Data.note}}yes{{else if .Data.name}}no{{end}}`:                                            "no",
		`{{with .Data.note}}{{.}}{{else with .Data.a.b}}{{.}}{{else}}no{{end}}`:                          "no",
		`{{if or .Data.a.b .Data.null.b .Data.order.b}}yes{{else}}{{.Data.order.id}}{{end}}`:             "7",
		`{{if and .Data.name (not .Data.note)}}yes{{end}}{{if .Data.note | not}}!{{end}}`:                "yes!",
		`{{if eq .Data.kind "a"}}a{{else if gt .Data.n 0}}b{{else if len .Data.l}}c{{else}}no{{end}}`:    "no",
		`{{range .Data.list}}{{if .a}}{{.a}}{{else if not $.Data.b}}-{{end}}{{end}}`:                     "x-",
		`{{range .Items}}{{if .Data.note}}yes{{else}}no{{end}}{{end}}`:                                   "no",
		`{{range .Data.l}}a{{else}}none{{end}}`:                                                          "none",
		`{{$o := .Data.order}}{{with $n := $o.note}}{{$n}}{{end}}{{if (index .Data.list 1).a}}a{{end}}.`: ".",
		`{{if .User.Name}}a{{else if .UnsubscribeURL}}b{{else if .Template}}c{{end}}`:                    "c",
		`{{or .Data.note "a"}} {{default "b" .Data.a.b}} {{.Data.null | default "c"}}`:                   "a b c",
		`{{default "a" .Data.empty}} {{default 1 .Data.zero}} {{default "b" .Data.name}}`:                "a 0 Ann",
	} {
		set := load(t, "t/email.tmpl", "«text:"+source+"»«html:"+source+"»")
		got := scheduleAndDeliver(t, set, "EMAIL", data)
		require.Equal(t, []string{want, want}, []string{got.Text, got.HTML}, source)
	}
	got, err := load(t, "t/sms.tmpl", "{{if .Data.a}}a{{end}}b").Render(notifyq.Notification{Channel: "SMS", Payload: payload("t", "", "null")})
	require.NoError(t, err)
	require.JSONEq(t, `{"text":"b"}`, string(got))
}

func TestPrintingAMissingVariableIsRefused(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]string{
		`{{if not .Data.a}}{{.Data.a}}{{end}}`: ".Data.a is missing",
		`{{or .Data.a .Data.b}}`:               ".Data.b is missing",
		`{{and .Data.a "b"}}`:                  ".Data.a is missing",
		`{{default .Data.a .Data.b}}`:          ".Data.a is missing",
		`{{with print .Data.a}}{{.}}{{end}}`:   ".Data.a is missing",
		`{{len .Data.a}}`:                      ".Data.a is missing",
		`a{{range .Data.a}}{{.}}{{end}}`:       ".Data.a is missing",
		`a{{if .Dta.a}}{{end}}`:                "can't evaluate field Dta",
		`a{{if .Data.s.a}}{{end}}`:             "can't evaluate field a",
	} {
		_, err := load(t, "t/sms.tmpl", source).Render(notifyq.Notification{Channel: "SMS", Payload: payload("t", "", `{"s":"s"}`)})
		require.ErrorContains(t, err, want, source)
	}
}

func TestGosNotationNeverReachesAReader(t *testing.T) {
	t.Parallel()
	p := userPayload("", `{"o":{"a":1,"b":["<",2]},"null":null}`, "u1", "Ann")
	for source, want := range map[string]string{
		`«html:<p>{{.Data.o}}</p>»`:               "<p>a: 1, b: &lt;, 2</p>",
		`«html:<a title="{{.Data.o.b}}">»`:        `<a title="&lt;, 2">`,
		`«html:{{.Data.o.b | html}}»`:             "&lt;, 2",
		`«html:{{html .Data.o.b}}»`:               "&lt;, 2",
		`«html:a{{index .Data "x" | urlquery}}»`:  "a",
		`«html:{{.User}}{{.}}{{.Items}}»`:         "Ann",
		`«text:{{.User}}{{.}}»`:                   "Ann",
		`«text:{{print .Data.o.b .Data.null}}»`:   "<, 2 ",
		`«text:{{.Data.o.b | printf "%v!"}}»`:     "<, 2!",
		`«text:{{truncate 5 (print .Data.o.b)}}»`: "<, 2",
	} {
		set := load(t, "t/email.tmpl", source)
		_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
		require.ErrorIs(t, err, notifyq.ErrInvalid, source)
		require.Regexp(t, `t/email.tmpl:1:\d+: .* is (a list or an object|null or missing)`, err.Error())

		got := deliver(t, set, &notifyq.Delivery{Channel: "EMAIL", Payload: p}) // an earlier release accepted it
		require.Equal(t, strings.TrimSpace(want), got.Text+got.HTML, source)
		require.Contains(t, got.warning, "t/email.tmpl:1:", source)
	}
	got := scheduleAndDeliver(t, load(t, "t/email.tmpl", `«html:<script type="application/ld+json">{{.Data.o}}</script>»`), "EMAIL", variables{"o": []int{1}})
	require.Equal(t, `<script type="application/ld+json">[1]</script>`, got.HTML)
}

func TestLinebreaks(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«text:{{linebreaks .Data.v}}»«html:<p>{{.Data.v | truncate 99 | linebreaks}}</p><a href="{{linebreaks .Data.url}}">»`)
	got := scheduleAndDeliver(t, set, "EMAIL", variables{"v": "a\r\n<b>\n\nc", "url": "javascript:a"})
	require.Equal(t, "a\r\n<b>\n\nc", got.Text)
	require.Contains(t, got.HTML, "<p>a<br>&lt;b&gt;<br><br>c</p>")
	require.NotContains(t, got.HTML, "javascript")
}

func TestTelegramShowsButtonsAsTyped(t *testing.T) {
	t.Parallel()
	const button = `«text:{{.Data.v}}»«json:{"telegram":{"reply_markup":{"inline_keyboard":[[{"text":"{{.Data.v}}","callback_data":{{.Data.v}}}]]},"text":{{.Data.v}}}}»`
	for markup, escaped := range map[string]string{"telegram": `Can&#39;t &lt;`, "markdown": `Can\\'t \\<`} {
		got := scheduleAndDeliver(t, load(t, "t/telegram.tmpl", "«markup:"+markup+"»"+button), "TELEGRAM", variables{"v": "Can't <"})
		require.Contains(t, string(got.Telegram), `[[{"text":"Can't <","callback_data":"Can't <"}]]`)
		require.Contains(t, string(got.Telegram), `"text":"`+escaped+`"`)
	}
}

func TestAPercentSignInALink(t *testing.T) {
	t.Parallel()
	set := load(t, "t/inbox.tmpl", `«url:/files/{{.Data.v}}»«body:https://a.example/{{.Data.v}}»«html:<a href="/files/{{.Data.v}}">»`)
	for name, want := range map[string]string{"50% off.pdf": "50%25%20off.pdf", "a%20b%2": "a%20b%252", "100%": "100%25"} {
		got := scheduleAndDeliver(t, set, "INBOX", variables{"v": name})
		require.Equal(t, []string{"/files/" + want, "https://a.example/" + want, `<a href="/files/` + want + `">`}, []string{got.URL, got.Body, got.HTML})
	}
}

func TestAConditionMayCompareGosNotation(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{if eq (print .Data.null) "<nil>"}}a{{end}}{{if ne (.Data.l | printf "%v") "[]"}}b{{end}}`+
		`{{$type := printf "%T" .Data.l}}{{if eq $type "[]interface {}"}}c{{end}}`)
	require.Equal(t, "ac", scheduleAndDeliver(t, set, "SMS", variables{"null": nil, "l": []int{}}).Text)
}

func TestPrintedSpaceEndsALink(t *testing.T) {
	t.Parallel()
	got := scheduleAndDeliver(t, load(t, "t/sms.tmpl", `{{.Data.url}}{{"\n"}}{{.Data.v}}`), "SMS", variables{"url": issueURL, "v": "a b"})
	require.Equal(t, issueURL+"\na b", got.Text)
}
