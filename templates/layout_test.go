package templates_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

type mailParts struct{ Subject, Text, HTML string }

func sendMail(t *testing.T, set *templates.Set, d notifyq.Delivery) mailParts {
	t.Helper()
	var m mailParts
	require.NoError(t, json.Unmarshal([]byte(send(t, set, d)), &m))
	return m
}

func TestALayoutReadsTheSubject(t *testing.T) {
	t.Parallel()
	sources := []string{
		"layout.tmpl", `«html:<h1>{{.Subject}}</h1>{{template "content" .}}»«text:mailto://a?s={{.Subject}} {{template "content" .}}»`,
		"t/email.tmpl", `«subject:{{.Data.v}}»«text:t»«html:h»`,
		"list/email.tmpl", `«subject:{{len .Items}} items»«html:h»`,
	}
	set := load(t, sources...)
	one := payload("t", "", `{"v":"a&<b>"}`)
	list := payload("list", "", `{}`, `"subject":"kept"`)

	m := sendMail(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: one})
	require.Equal(t, mailParts{Subject: "a&<b>", Text: "mailto://a?s=a%26%3Cb%3E t", HTML: "<h1>a&amp;&lt;b&gt;</h1>h"}, m)
	require.Equal(t, "<h1>kept</h1>h", sendMail(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: list}).HTML)
	require.Equal(t, "<h1>2 items</h1>h", sendMail(t, set, *digest("EMAIL", list, list)).HTML)
	require.Contains(t, sendMail(t, set, *digest("EMAIL", one, one)).HTML, "<h1>2 new notifications</h1><h2>a&amp;")

	set = load(t, append(sources, "digest/email.tmpl", `«subject:News»«html:{{range .Items}}{{.Subject}};{{end}}»`)...)
	require.Equal(t, "<h1>News</h1>a&amp;&lt;b&gt;;a&amp;&lt;b&gt;;", sendMail(t, set, *digest("EMAIL", one, one)).HTML)
}

func TestADigestsDerivedTextHasTheLayoutsFooter(t *testing.T) {
	t.Parallel()
	const (
		page   = `«html:<p>Top</p>{{template "content" .}}<p>Acme {{with .UnsubscribeURL}}<a href="{{.}}">Stop</a>{{end}}</p>»`
		framed = "Top\n\ns\n\nBody\n\n---\n\no\n\nOwn\n\nAcme Stop (" + optOut + ")"
	)
	for _, c := range []struct{ layout, text, want string }{
		{page, `«text:{{.TextFromHTML}}»`, framed},
		{page + `«autotext:on»`, ``, framed},
		{page + `«autotext:on»«text:{{template "content" .}} -- {{.UnsubscribeURL}}»`, ``, "s\n\nBody\n\n---\n\no\n\nOwn -- " + optOut},
		{page, `«text:Body»`, "s\n\nBody\n\n---\n\no\n\nOwn"},
		{page, ``, ""},
	} {
		set := load(t,
			"layout.tmpl", c.layout,
			"t/email.tmpl", `«subject:s»«html:<p>Body</p>»`+c.text,
			"own/email.tmpl", `«subject:o»«text:Own»«html:<p>Other</p>»`,
		)
		d := digest("EMAIL", payload("t", "", `{}`), payload("own", "", `{}`))
		require.Equal(t, c.want, sendMail(t, set, *d).Text, c)
	}

	set := load(t, "layout.tmpl", page+`«autotext:on»`, "t/email.tmpl", `«subject:s»<p>Body</p>`)
	d := digest("EMAIL", payload("t", "", `{}`), []byte(`{"subject":"o","html":"<p>Own</p>"}`))
	require.Equal(t, framed, sendMail(t, set, *d).Text, "a plain item without a text")

	set = load(t, "layout.tmpl", `«autotext:true»`, "t/email.tmpl", `«subject:s»<p>Body</p>`)
	require.Contains(t, findingsOf(set), `"autotext" adds no text part`)
}

func TestDictKeepsTheRulesOfVariables(t *testing.T) {
	t.Parallel()
	const call = `{{template "x" dict "v" .Data.v "stop" .UnsubscribeURL}}«x:{{.v}}{{if .absent}}!{{end}}{{with .stop}}{{.}}{{end}}»`
	set := load(t, "t/slack.tmpl", call, "t/sms.tmpl", call, "t/email.tmpl", "«subject:s»<p>"+call, "j/push.tmpl", `«json:{{dict "title" "a"}}»`)
	render := func(name string, channel notifyq.Channel, data string) (string, error) {
		rendered, err := set.Render(notifyq.Notification{Channel: channel, Payload: payload(name, "", data)})
		return string(rendered), err
	}

	for channel, want := range map[notifyq.Channel]string{"SLACK": `&lt;!here&gt;"`, "EMAIL": `<p>&lt;!here&gt;"`} {
		got, err := render("t", channel, `{"v":"<!here>"}`)
		require.NoError(t, err)
		require.Contains(t, got, want)
	}

	got, err := render("t", "SMS", `{"v":"`+strings.Repeat("word ", 400)+`"}`)
	require.NoError(t, err)
	require.Contains(t, got, `..."`)

	_, err = render("t", "SMS", `{}`)
	require.ErrorContains(t, err, ".Data.v is missing")
	_, err = render("t", "EMAIL", `{"v":null}`)
	require.ErrorContains(t, err, ".v is null or missing")
	_, err = render("j", "PUSH", `{}`)
	require.ErrorContains(t, err, "cannot be printed")

	set, err = templates.New(templates.Config{FS: files("t/sms.tmpl", `{{dict "a"}}`), Funcs: map[string]any{"dict": strings.ToUpper}})
	require.NoError(t, err)
	require.JSONEq(t, `{"text":"A"}`, send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", `{}`)}))
	require.Empty(t, findingsOf(set))
}

func TestCheckUnderstandsDict(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		`"label" "a" "brand" .Brand`:  ``,
		`"label" "a"`:                 ``,
		`"label"`:                     `ERROR .* needs pairs`,
		`1 "a"`:                       `ERROR .* needs pairs`,
		`"label" "a" "label" "b"`:     `ERROR .* has a name twice`,
		`"brand" .Brand`:              `ERROR t/sms.tmpl:1:\d+: dict lacks "label", which "b" prints`,
		`"label" "a" "brnad" .Brand`:  `WARN .* did you mean "brand"\?`,
		`"label" "a" "brand" .User`:   `ERROR .* has no field Color`,
		`"label" (number) "brand" ""`: `ERROR .* needs a number`,
	} {
		got := findingsOf(load(t,
			"layout.tmpl", `«b:{{.label}}{{if .brand.Color}}!{{end}}»`,
			"t/sms.tmpl", `{{template "b" dict "label" "reached"}}{{if false}}{{template "b" dict `+args+`}}{{end}}`,
		))
		if want == "" {
			require.Empty(t, got, args)
		} else {
			require.Regexp(t, want, got, args)
		}
	}
}

func TestAnEmbeddedDirectorysErrorNamesFSSub(t *testing.T) {
	t.Parallel()
	n := notifyq.Notification{Channel: "SMS", Payload: payload("t", "", `{}`)}
	_, err := load(t, "web/mail/t/sms.tmpl", "a", "web/mail/u/sms.tmpl", "a").Render(n)
	require.ErrorContains(t, err, `fs.Sub(files, "web/mail")`)

	_, err = load(t, "billing/t/sms.tmpl", "a", "u/sms.tmpl", "a").Render(n)
	require.ErrorContains(t, err, "does not exist")
	require.NotContains(t, err.Error(), "fs.Sub")
}

func TestNamedZonesAndRoundedMoney(t *testing.T) {
	t.Parallel()
	const data = `{"at":"2030-07-01T09:00:00Z","day":"2030-07-01","zone":"Europe/London"}`
	for source, want := range map[string]string{
		`{{.Date "15:04 MST" (inZone "Europe/London" .Data.at)}}, {{.Date "15:04 MST" .Data.at}}`: "10:00 BST, 05:00 EDT",
		`{{.Data.at | inZone .Data.zone | .Date "15:04"}}`:                                        "10:00",
		`{{.Date "Jan 2" (inZone "Pacific/Honolulu" .Data.day)}}`:                                 "Jul 1",
	} {
		set := load(t, "t/sms.tmpl", source, "t/sample.json", data)
		got := send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", data), TimeZone: "America/New_York"})
		require.JSONEq(t, `{"text":"`+want+`"}`, got)
		require.Empty(t, findingsOf(set))
	}
	require.Contains(t, findingsOf(load(t, "t/sms.tmpl", `a{{if false}}{{.Date "time" (inZone "London" .Data.at)}}{{end}}`)), "IANA")

	set := load(t, "t/sms.tmpl", `{{money "USD" .Data.v}}`)
	for value, want := range map[string]string{
		`1998.9999999999998`:   "$19.99",
		`"1998.9999999999998"`: "$19.99",
		`-110.00000000000001`:  "-$1.10",
		`-0.0000001`:           "$0.00",
	} {
		got, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", `{"v":`+value+`}`)})
		require.JSONEq(t, `{"text":"`+want+`"}`, got)
		require.Empty(t, warning)
	}
	for _, value := range []string{`19.99`, `1998.99999`, `"20.00"`} {
		_, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: payload("t", "", `{"v":`+value+`}`)})
		require.ErrorContains(t, err, "whole number of minor units", value)
	}
}

func TestItemsPrintedAsJSONHaveTheirSubjects(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:Hello»«text:t»`, "digest/email.tmpl", `«subject:News»«text:t»«json:{"items":{{.Items}} }»`)
	one := payload("t", "", `{}`)
	require.Contains(t, send(t, set, *digest("EMAIL", one, one)), `"Subject":"Hello"`)
}

func TestADictInAScriptIsAnError(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:s»«html:<script type="application/ld+json">{{dict "a" 1}}</script>»`)
	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: payload("t", "", `{}`)})
	require.ErrorContains(t, err, "cannot be printed")
}
