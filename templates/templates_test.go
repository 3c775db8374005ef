package templates_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
)

const optOut = "https://example.com/u/secret"

// files alternates between paths and contents. In a content, «name:text» is a definition.
func files(pairs ...string) fstest.MapFS {
	fsys := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		source := pairs[i+1]
		for strings.Contains(source, "«") {
			before, rest, _ := strings.Cut(source, "«")
			name, rest, _ := strings.Cut(rest, ":")
			source = before + `{{define "` + name + `"}}` + strings.Replace(rest, "»", "{{end}}", 1)
		}
		fsys[pairs[i]] = &fstest.MapFile{Data: []byte(source)}
	}
	return fsys
}

func load(t testing.TB, pairs ...string) *templates.Set {
	t.Helper()
	set, err := templates.New(templates.Config{FS: files(pairs...), Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	return set
}

// payload returns a templated payload with further members.
func payload(name, locale, data string, kept ...string) json.RawMessage {
	reference := fmt.Sprintf(`"$notifyqTemplate":{"name":%q,"locale":%q,"data":%s}`, name, locale, data)
	return json.RawMessage("{" + strings.Join(append(kept, reference), ",") + "}")
}

// userPayload returns a payload of the template "t", as package users builds it.
func userPayload(locale, data, id, name string) json.RawMessage {
	return content.WithTemplate([]byte(`{}`), fmt.Appendf(nil, `{"name":"t","locale":%q,"data":%s}`, locale, data), content.User{ID: id, Name: name})
}

// send returns the payload that a provider would get.
func send(t testing.TB, set *templates.Set, d notifyq.Delivery) string {
	t.Helper()
	require.NoError(t, set.Prepare(t.Context(), &d))
	if d.UnsubscribeURL != "" {
		d.Payload = optout.Fill(d.Payload, d.UnsubscribeURL)
	}
	return string(d.Payload)
}

func TestUsersTextStaysText(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ channel, source, value, want string }{
		{
			"email", `«subject:Re: {{.Data.v}}»«text:{{.Data.v}}»«html:<b>{{.Data.v}}</b>»`, "<i>&\r\nBcc: x",
			`{"subject":"Re: <i>& Bcc: x","text":"<i>&\r\nBcc: x","html":"<b>&lt;i&gt;&amp;\r\nBcc: x</b>"}`,
		},
		{"email", `«html:<a href="{{.Data.v}}">»`, "javascript:x", `{"html":"<a href=\"#\">"}`},
		{"email", `«html:{{raw .Data.v}} {{.Data.v | urlquery}}»`, "<i>", `{"html":"<i> %3Ci%3E"}`},
		{"email", `«subject:{{.Data.v}}»`, strings.Repeat("é", 600), `{"subject":"` + strings.Repeat("é", 498) + `…"}`},
		{"email", `«subject:s»«json:{"headers":{"X-A":"{{.Data.v}}"}}»`, "a\r\nb", `{"subject":"s","headers":{"X-A":"a b"}}`},
		{"sms", `{{.Data.v}} https://a.example/?q={{.Data.v}}&r={{urlquery .Data.v}}`, "a&b c", `{"text":"a&b c https://a.example/?q=a%26b%20c&r=a%26b%20c"}`},
		{"sms", `{{template "x" .Data.v}}«x:{{.}}»`, "\x01t<", `{"text":"\u0001t<"}`},
		{"slack", `*{{.Data.v}}*`, "<!channel> & co", `{"text":"*&lt;!channel&gt; &amp; co*"}`},
		{"slack", `<{{.Data.v}}|{{.Data.v}}>`, "https://a.example/|x>", `{"text":"<https://a.example/%7Cx%3E|https://a.example/|x&gt;>"}`},
		{
			"chat", `«markup:slack»«json:{"slack":{"text":{{.Data.v}},"url":"{{.Data.v}}"}}»`, `https://a.example/?a&b"`,
			`{"slack":{"text":"https://a.example/?a&amp;b\"","url":"https://a.example/?a&b%22"}}`,
		},
		{
			"slack", `«json:{"slack":{"text":"{{.Data.v}}","value":"{{.Data.v}}"}}»`, "@here _@ops_ a@x.test https://x.test/@a",
			`{"slack":{"text":"@\u2060here _@\u2060ops_ a@x.test https://x.test/@a","value":"@here _@ops_ a@x.test https://x.test/@a"}}`,
		},
		{"slack", `«json:{"slack":{"text":"@here @{{.Data.v}}"}}»`, "channel", `{"slack":{"text":"@here @\u2060channel"}}`},
		{"telegram", `<b>{{.Data.v}}</b>`, `<a href="x">`, `{"text":"<b>&lt;a href=&quot;x&quot;&gt;</b>","telegram":{"parse_mode":"HTML"}}`},
		{"teams", `«markup:markdown»**{{.Data.v}}**`, "[a](b)", `{"text":"**\\[a\\]\\(b\\)**"}`},
		{
			"push", `«title:{{.Data.v}}»«json:{"data":{"a":"\"{{.Data.v}}"},"ttl":{{len .Data.v}}}»`, "\",\n\"x\":\"",
			`{"title":"\", \"x\":\"","data":{"a":"\"\",\n\"x\":\""},"ttl":8}`,
		},
		{"push", `«url:/issues/{{.Data.v}}»«json:{"data":{"id":"7"}}»`, "a b", `{"data":{"url":"/issues/a%20b","id":"7"}}`},
		{"inbox", `«url:/issues/{{.Data.v}}?from={{.Data.v}}»{{.Data.v}}`, "a b/c", `{"url":"/issues/a%20b/c?from=a%20b%2Fc","body":"a b/c"}`},
		{"inbox", `«url:{{.Data.v}}»`, " java\nscript:x", `{"url":"%20java%0Ascript:x"}`},
		{
			"email", `«text:{{.Data.v}} {{.UnsubscribeURL}}»«html:<img src="https://a.example/?{{.Data.v}}">»«json:{"_a":{{.Data}}}»`, "{{unsubscribe_url}}",
			`{"text":"{{unsubscribe_url}} ` + optOut + `","html":"<img src=\"https://a.example/?%7b%7bunsubscribe_url%7d%7d\">","_a":{"v":"{{unsubscribe_url}}"}}`,
		},
		{"sms", `{{.Data.v}}`, `{"$contentRef":"a","$notifyqTemplate":{}}`, `{"text":"{\"$contentRef\":\"a\",\"$notifyqTemplate\":{}}"}`},
	} {
		p, err := templates.Payload("t", "", map[string]string{"v": c.value})
		require.NoError(t, err)
		d := notifyq.Delivery{Channel: notifyq.Channel(strings.ToUpper(c.channel)), Payload: p, UnsubscribeURL: optOut}
		require.JSONEq(t, c.want, send(t, load(t, "t/"+c.channel+".tmpl", c.source), d), c.source)
	}
}

func TestFunctionsAndExactNumbers(t *testing.T) {
	t.Parallel()
	const data = `{"big":123456789012345678901234567890,"id":9007199254740993,"price":19.90,"zero":0,"at":"2030-01-31T23:30:00Z","day":"2030-01-31","s":"Grüße"}`
	for source, want := range map[string]string{
		`{{.Data.big}} {{.Data.id}} {{.Data.price}}`:                                     "123456789012345678901234567890 9007199254740993 19.90",
		`{{gt .Data.price 9}} {{eq .Data.price 19.9}} {{lt .Data.id 9007199254740994}}`:  "true true true",
		`{{eq .Data.s "a" "Grüße"}} {{eq .Data.zero "0"}} {{not .Data.zero}}`:            "true true true",
		`{{decimal 2 .Data.zero}} {{decimal 1 "2.25"}} {{plural .Data.zero "a" "b"}}`:    "0.00 2.3 b",
		`{{.Date "Jan 2 15:04" .Data.at}}, {{.Date "Jan 2" .Data.day}}`:                  "Feb 1 08:30, Jan 31",
		`{{truncate 4 .Data.s}} {{or (index .Data "x") "none"}} {{range 2}}{{.}}{{end}}`: "G... none 01",
		`{{$a := .Data.s}}{{$a}} {{.User.ID}} {{.User.Name}} {{.Locale}} {{.Template}}`:  "Grüße u1 Ann de-CH t",
		`a{{with .UnsubscribeURL}}hidden{{end}}`:                                         "a",
	} {
		p := userPayload("de-CH", data, "u1", "Ann")
		got := send(t, load(t, "t/sms.tmpl", source), notifyq.Delivery{Channel: "SMS", Payload: p, TimeZone: "Asia/Tokyo"})
		require.Equal(t, `{"text":"`+want+`"}`, got)
	}
}

func TestTheUsersIDDefaultsToTheJobs(t *testing.T) {
	t.Parallel()
	p, err := templates.Payload("t", "", nil)
	require.NoError(t, err)
	got := send(t, load(t, "t/sms.tmpl", `/users/{{.User.ID}}`), notifyq.Delivery{Channel: "SMS", User: "u7", Payload: p})
	require.JSONEq(t, `{"text":"/users/u7"}`, got)
}

func TestNumbersOfOtherEncoders(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{if .Data.v}}{{.Data.v}}{{else}}none{{end}}`)
	for v, want := range map[string]string{
		"0.0": "none", "-0.00": "none", "0E-10": "none", "0.01": "0.01", "1.0E7": "10000000", "-1.25e-07": "-0.000000125",
		"1.50e1": "15.0", "1e300": "1" + strings.Repeat("0", 300), "1e-9999": "1e-9999",
	} {
		require.Equal(t, `{"text":"`+want+`"}`, send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", `{"v":`+v+`}`)}))
	}
}

func TestTimesOfOtherEncoders(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{.Date "15:04" .Data.v}}`)
	for _, v := range []string{"2030-01-31 08:00:00Z", "2030-01-31T09:00:00+0100", "2030-01-31 09:00:00.123456+01"} {
		require.JSONEq(t, `{"text":"08:00"}`, send(t, set, notifyq.Delivery{Channel: "SMS", TimeZone: "UTC", Payload: payload("t", "", `{"v":"`+v+`"}`)}))
	}
}

func TestFilesSavedOnWindows(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "other", "t/SMS.DE.TMPL", "\uFEFFa\r\nb\r\n")
	require.JSONEq(t, `{"text":"a\nb"}`, send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "de", "{}")}))
}

func TestLocalesChannelsAndLayouts(t *testing.T) {
	t.Parallel()
	set, err := templates.New(templates.Config{Locale: "fr", FS: files(
		"layout.tmpl", `«text:[{{template "content" .}}{{block "foot" .}}.{{end}}]»«sign:Acme»`,
		"layout.de.tmpl", `«text:({{template "content" .}})»`,
		"a/email.de-CH.tmpl", "«subject:s»«text:\n ch \n»", "a/email.de.tmpl", "«subject:s»«text:de»",
		"a/email.fr.tmpl", "«subject:s»«text:fr»«foot:!»", "a/email.tmpl", "«subject:s»«text:none»",
		"a/push.tmpl", `push {{template "sign"}}`, "a/push.web.tmpl", "web", "a/sample.json", "{", "a/.#sms.tmpl", "{{",
		"b/c/EMAIL.tmpl", "«subject:s»«text:bare»", "b/layout.tmpl", "",
	)})
	require.NoError(t, err)
	for _, c := range [][4]string{
		{"a", "EMAIL", "de-CH", "(ch)"},
		{"a", "EMAIL", "DE_ch", "(ch)"},
		{"a", "EMAIL.news", "de-AT", "(de)"},
		{"a", "EMAIL", "it", "[fr!]"},
		{"a", "PUSH.ios", "de", "push Acme"},
		{"a", "PUSH.web", "de", "web"},
		{"b/c", "EMAIL", "de", "bare"},
	} {
		require.Contains(t, send(t, set, notifyq.Delivery{Channel: notifyq.Channel(c[1]), Payload: payload(c[0], c[2], "null")}), `"text":"`+c[3]+`"`, c)
	}
}

func TestOtherMembersAreKept(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:s»«text:t»«json:{"headers":{"X-A":"a"}}»`)
	p := payload("t", "", "{}", `"from":"a@example.com","subject":null,"headers":{"X-B":"{{unsubscribe_url}}"},"attachments":[{"name":"a","content":"YQ=="}]`)
	require.JSONEq(t, `{"subject":"s","text":"t","from":"a@example.com","headers":{"X-A":"a","X-B":"`+optOut+`"},"attachments":[{"name":"a","content":"YQ=="}]}`,
		send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p, UnsubscribeURL: optOut}))
	require.Equal(t, `[1, 2]`, send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: []byte(`[1, 2]`)}))
}

func TestBrokenFilesAreRefusedAtStartup(t *testing.T) {
	t.Parallel()
	for want, pairs := range map[string][]string{
		`t/sms.tmpl:2: function "nope" not defined`: {"t/sms.tmpl", "\n{{nope}}"},
		`t/email.tmpl:2:.*"subjet" is never used`:   {"t/email.tmpl", "«text:t»\n«subjet:s»"},
		`t/sms.tmpl:1:.*"x" is not defined`:         {"t/sms.tmpl", `{{if .Data}}{{template "x"}}{{end}}`},
		`t/email.tmpl:2:.*one branch`:               {"t/email.tmpl", "«html:\n{{if .Data}}<a href=\"{{end}}»"},
		`t/email.tmpl:1:.*text outside`:             {"t/email.tmpl", "a«text:t»"},
		`t/chat.tmpl: must say how to escape`:       {"t/chat.tmpl", "t"},
		`t/sms.tmpl: must define one of`:            {"t/sms.tmpl", ""},
		`t/sms.tmpl:2: must be UTF-8`:               {"t/sms.tmpl", "Hallo\nGr\xfc\xdfe"},
		`t/sms.tmpl:1: .*NUL`:                       {"t/sms.tmpl", "\x00"},
		`layout.tmpl:1:.*must contain.*content`:     {"t/sms.tmpl", "t", "layout.tmpl", "«html:a»"},
		`layout.tmpl:1:0: a layout must`:            {"t/sms.tmpl", "t", "layout.tmpl", "<html>"},
		`sms.tmpl: must be in a directory`:          {"sms.tmpl", "t"},
		`same channel and locale`:                   {"t/sms.tmpl", "t", "t/SMS.tmpl", "t"},
		`found no templates`:                        {"t/sms.txt", "t"},
	} {
		_, err := templates.New(templates.Config{FS: files(pairs...)})
		require.Error(t, err, want)
		require.Regexp(t, want, err.Error())
	}
	_, err := templates.New(templates.Config{FS: files("t/sms.tmpl", "t"), Funcs: map[string]any{"f": 1}})
	require.ErrorContains(t, err, "invalid Funcs")
}

func TestSeveralWrongDefinitionsAlwaysCauseTheSameError(t *testing.T) {
	t.Parallel()

	for want, source := range map[string]string{
		`"c" is never used`:  `«text:t»«b:x»«c:x»«a:x»`,
		`"c" is not defined`: `«html:{{template "a"}}»«text:{{template "c"}}»«subject:{{template "b"}}»`,
	} {
		// Repeat, because the order of a map varies.
		for range 50 {
			_, err := templates.New(templates.Config{FS: files("t/email.tmpl", source)})
			require.ErrorContains(t, err, want)
		}
	}
}

func TestErrorsNameTheMistakeButNoValue(t *testing.T) {
	t.Parallel()
	const data = `{"s":"canary","null":null,"n":1000000000000,"list":["canary"],"js":"JavaScript:canary","all":"!canary","key":"$contentRef"}`
	for _, c := range [][3]string{
		{"sms", "\n{{.Data.a.b}}", `t/sms.tmpl:2:\d+: .Data.a.b is missing`},
		{"sms", "{{.Data.null.b}}", `.Data.null.b is missing`},
		{"sms", "{{.Data.null}}", `t/sms.tmpl:1:2: .Data.null is null`},
		{"email", `«html:{{index .Data "a"}}»`, `t/email.tmpl:1:\d+: index .Data "a" is null or missing`},
		{"sms", "{{.Data.list}}", `.Data.list is a list`},
		{"sms", "{{.Nope}}", `can't evaluate field Nope`},
		{"sms", "{{range .Data.s}}{{end}}", `t/sms.tmpl:1:\d+: `},
		{"sms", "{{range .Data.n}}{{end}}", `.Data.n must be a list`},
		{"sms", `{{.Date "2" .Data.s}}`, `needs a time`},
		{"sms", `{{printf "%.2f" .Data.s}}`, `use decimal`},
		{"sms", `{{if false}}a{{end}}`, `is empty`},
		{"sms", `{{range 11}}{{printf "%1000000s" "a"}}{{end}}`, `at most 10 MiB`},
		{"sms", `{{if .UnsubscribeURL}}{{.Data.a}}{{end}}t`, `.Data.a is missing`},
		{"sms", `{{if gt (len .Items) 1}}{{.Data.a}}{{end}}t`, `.Data.a is missing`},
		{"inbox", `«url:{{.Data.js}}»`, `must not be a javascript:`},
		{"inbox", `«url:{{.UnsubscribeURL}}»`, `which an inbox item does not have`},
		{"slack", `<{{.Data.all}}|a>`, `must be a URL`},
		{"push", `«json:{"a":{{.Data.s}}»`, `"json" must be valid JSON`},
		{"push", `«json:{"a":{ {{.Data.key}}:"b"}}»`, `must not contain \$contentRef`},
		{"email", `«json:{"from":{{.Data.s}}}»`, `must not set from`},
	} {
		n := notifyq.Notification{Channel: notifyq.Channel(c[0]), Payload: payload("t", "", data), Digest: &notifyq.Digest{}}
		_, err := load(t, "t/"+c[0]+".tmpl", c[1]).Render(n)
		require.ErrorIs(t, err, notifyq.ErrInvalid, c[1])
		require.Regexp(t, c[2], err.Error())
		require.NotContains(t, err.Error(), "canary")
	}
}

func TestVariablesCanBeOneString(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.a}}")
	render := func(value string) ([]byte, error) {
		return set.Render(notifyq.Notification{Channel: "sms", Payload: []byte(`{"$notifyqTemplate":{"name":"t","dataJSON":` + value + `}}`)})
	}
	rendered, err := render(`" {\"a\":\"hello\"}"`)
	require.NoError(t, err)
	require.Contains(t, string(rendered), "hello")
	for _, value := range []string{`{"a":1}`, `""`, `"[]"`, `"{\"a\":"`} {
		_, err = render(value)
		require.ErrorContains(t, err, "dataJSON", value)
	}
}

// validate renders n as a client does when it schedules.
func validate(cfg *notifyq.ClientConfig, n notifyq.Notification) error {
	_, err := core.Of(cfg).Render(n, cfg.Payloads[n.Channel], nil)
	return err
}

func TestValidatorsSeeTheRenderedPayload(t *testing.T) {
	t.Parallel()
	cfg := notifyq.ClientConfig{Payloads: map[notifyq.Channel]func(json.RawMessage) error{"EMAIL": smtp.Check}}
	load(t, "t/email.tmpl", "«subject:{{.Data.s}}»«text:t»", "id/email.tmpl", "«subject:{{.User.ID}}»«text:t»").Attach(&cfg)
	check := func(p json.RawMessage) error {
		return validate(&cfg, notifyq.Notification{Channel: "EMAIL", User: "u1", Payload: p})
	}
	require.NoError(t, check(payload("t", "", `{"s":"s"}`)))
	require.NoError(t, check(payload("id", "", "{}")))
	require.ErrorContains(t, check(payload("t", "", `{"s":""}`)), "Payload.subject: is required")
	require.ErrorContains(t, check(payload("t", "", `{"s":"s"}`, `"cc":"nobody"`)), "cc")
	require.ErrorContains(t, check(payload("x", "", "{}")), `the template "x" does not exist`)
	require.ErrorContains(t, validate(&cfg, notifyq.Notification{Channel: "SMS", Payload: payload("t", "", "{}")}), `"t" has no file sms.tmpl`)
}

func TestCacheRendersOnceAndMissesNoBranch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the cache expires with the clock
		renders := 0
		set, err := templates.New(templates.Config{Funcs: map[string]any{"count": func() int { renders++; return 1 }}, FS: files(
			"t/sms.tmpl", `{{count}}{{if .Data.late}}{{.Data.fee}}{{end}}`,
			"t/push.tmpl", `{{.Date "15" .Data.at}} {{if .User.Name}}{{.User.Name}}{{else}}{{.Data.greeting}}{{end}}`,
		)})
		require.NoError(t, err)
		render := func(channel notifyq.Channel, data, name, zone string) (string, error) {
			p, err := set.Render(notifyq.Notification{Channel: channel, Payload: userPayload("", data, "id", name), TimeZone: zone})
			return string(p), err
		}
		for i := range 1000 {
			_, err := render("SMS", `{"late":false}`, fmt.Sprint("user ", i), "")
			require.NoError(t, err)
		}
		require.Equal(t, 1, renders)
		_, err = render("SMS", `{"late":true}`, "", "")
		require.ErrorContains(t, err, ".Data.fee is missing")

		const data = `{"at":"2030-01-01T00:00:00Z"}`
		for _, c := range [][3]string{{"Ann", "", "00 Ann"}, {"Ben", "", "00 Ben"}, {"Ben", "Asia/Tokyo", "09 Ben"}} {
			got, err := render("PUSH", data, c[0], c[1])
			require.NoError(t, err)
			require.Contains(t, got, c[2])
		}
		_, err = render("PUSH", data, "", "")
		require.ErrorContains(t, err, ".Data.greeting is missing")
	})
}

func TestReload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fsys := files("t/sms.tmpl", "old")
		set, err := templates.New(templates.Config{FS: fsys, Reload: true})
		require.NoError(t, err)
		for _, c := range [][2]string{{"old", "old"}, {"{{", "t/sms.tmpl:1"}, {"old", "old"}, {"new", "new"}} {
			fsys["t/sms.tmpl"].Data = []byte(c[0])
			time.Sleep(time.Second)
			got, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: payload("t", "", "{}")})
			require.Contains(t, fmt.Sprint(string(got), err), c[1])
		}
	})
}

func TestPrepareLogsWhyItCannotRender(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	set, err := templates.New(templates.Config{FS: files("t/sms.tmpl", "t"), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	d := notifyq.Delivery{Channel: "SMS", Payload: payload("new", "", "{}")}
	require.ErrorContains(t, set.Prepare(t.Context(), &d), `"new" does not exist`)
	require.ErrorIs(t, set.Prepare(t.Context(), &d), content.ErrUnrendered)
	require.Equal(t, 1, strings.Count(log.String(), "\n"))
	require.Regexp(t, `template.render_failed.*new.* does not exist`, log.String())
}

func TestAMissingUnsubscribeLinkStopsOnlyOptionalMail(t *testing.T) {
	t.Parallel()
	p := payload("t", "", "{}")
	for _, sources := range [][]string{
		{"t/email.tmpl", `«subject:s»«text:https://a.example/?u={{.UnsubscribeURL}}»`},
		{"t/email.tmpl", `«subject:s»«text:t»«json:{"headers":{"X-A":"{{.UnsubscribeURL}}"}}»`},
		{"t/email.tmpl", `«subject:s»«html:t»`, "layout.tmpl", `«html:{{template "content" .}}<a href="{{.UnsubscribeURL}}">x</a>»`},
	} {
		set := load(t, sources...)
		_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
		require.NoError(t, err, "the policy at send time decides")
		require.Contains(t, send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p, UnsubscribeURL: optOut}), "example")
		for _, d := range []*notifyq.Delivery{{Channel: "EMAIL", Payload: p}, digest("EMAIL", p)} {
			d.UnsubscribeURL, d.Category = "", "news"
			err := set.Prepare(t.Context(), d)
			require.ErrorIs(t, err, content.ErrUnrendered, sources)
			require.ErrorContains(t, err, `"news" has no unsubscribe links`)
		}
		for _, d := range []notifyq.Delivery{{Essential: true}, {Sensitive: true}} {
			d.Channel, d.Payload = "EMAIL", p
			require.NoError(t, set.Prepare(t.Context(), &d))
			require.Regexp(t, `\?u="|"X-A":""|href=\\"\\"`, string(d.Payload))
		}
		var cfg notifyq.ClientConfig
		set.Attach(&cfg)
		require.ErrorContains(t, validate(&cfg, notifyq.Notification{Channel: "EMAIL", Payload: p}), "a job without a category")
		require.NoError(t, validate(&cfg, notifyq.Notification{Channel: "EMAIL", Payload: p, Category: "news"}))
		require.NoError(t, validate(&cfg, notifyq.Notification{Channel: "EMAIL", Payload: p, Sensitive: true}))
	}
}

func TestSchedulingRefusesAnItemWhoseDigestNeedsALink(t *testing.T) {
	t.Parallel()
	var cfg notifyq.ClientConfig
	load(t, "t/sms.tmpl", "hello", "digest/sms.tmpl", "News. Stop: {{.UnsubscribeURL}}").Attach(&cfg)
	n := notifyq.Notification{Channel: "SMS", Payload: payload("t", "", "{}")}
	require.NoError(t, validate(&cfg, n))
	n.Digest, n.Category = &notifyq.Digest{Window: time.Hour}, "news"
	require.NoError(t, validate(&cfg, n))
	n.Category = ""
	require.ErrorContains(t, validate(&cfg, n), "a job without a category")
}

func FuzzPayload(f *testing.F) {
	for _, seed := range []string{
		`{"$notifyqTemplate":{"name":"t","data":{"v":"<{{unsubscribe_url}}\n"},"user":{"name":"Ann"}}}`,
		`{"\u0024notifyqTemplate":{"name":"t","locale":"de_CH","data":{"v":1e400}},"slack":{"a":[]}}`,
		`{"$notifyqTemplate":{"name":"../t","data":[]},"$notifyqTemplate":null}`, `{"$notifyqTemplate":[]}`, `{"digest":`, ``,
	} {
		f.Add([]byte(seed))
	}
	set := load(f, "t/slack.tmpl", `{{.User.Name}}: {{.Data.v}}«json:{"slack":{"a":{{.Data.v}},"b":"{{.Data.v}}"}}»`)
	f.Fuzz(func(t *testing.T, p []byte) {
		require.True(t, content.IsTemplate(userPayload("", `{}`, string(p), string(p))))
		_ = set.Prepare(t.Context(), digest("SLACK", p, p))
		rendered, err := set.Render(notifyq.Notification{Channel: "SLACK", Payload: p})
		if err != nil {
			require.ErrorIs(t, err, notifyq.ErrInvalid)
			return
		}
		require.False(t, content.IsTemplate(rendered))
		require.Equal(t, json.Valid(p), json.Valid(rendered))
	})
}

func TestTheNearestLanguageIsChosen(t *testing.T) {
	t.Parallel()
	var sources []string
	for _, ending := range []string{"", ".zh-CN", ".zh-TW", ".pt-BR", ".en-GB", ".de"} {
		sources = append(sources, "t/sms"+ending+".tmpl", "sms"+ending)
	}
	for _, c := range [][3]string{
		{"", "zh_Hans_CN", "sms.zh-CN"},
		{"", "zh-HK", "sms.zh-TW"},
		{"", "pt", "sms.pt-BR"},
		{"", "en-US", "sms"},
		{"", "en-gb", "sms.en-GB"},
		{"", "uk", "sms"},
		{"", "", "sms"},
		{"de-CH", "uk", "sms.de"},
		{"de-CH", "de-CH", "sms.de"},
		{"de", "en-US", "sms.en-GB"},
		{"pt-PT", "", "sms"},
		{"pt-PT", "pt-PT", "sms"},
	} {
		set, err := templates.New(templates.Config{Locale: c[0], FS: files(sources...), Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		require.Equal(t, c[2], deliver(t, set, &notifyq.Delivery{Channel: "SMS", Payload: payload("t", c[1], "{}")}).Text, c)
	}
}

func TestFormatsFollowTheFileAndNotTheReader(t *testing.T) {
	t.Parallel()
	const source = `{{money "EUR" .Data.v}}, {{.Date "January" "2030-03-01"}}`
	set := load(t, "t/push.tmpl", source, "t/push.de.tmpl", source, "t/sms.de.tmpl", source)
	for _, c := range [][3]string{{"PUSH", "de-CH", "1.234.567,50\u00a0€, März"}, {"PUSH", "fr", "€1,234,567.50, March"}, {"SMS", "de", "1.234.567,50 €, März"}} {
		require.Equal(t, c[2], deliver(t, set, &notifyq.Delivery{Channel: notifyq.Channel(c[0]), Payload: payload("t", c[1], `{"v":123456750}`)}).Text)
	}
}

func TestUnreadIsCountedOnlyIfATemplateReadsIt(t *testing.T) {
	t.Parallel()
	counts := 0
	ctx := content.WithUnread(t.Context(), func() (int, error) { counts++; return 7, nil })
	set := load(t, "t/sms.tmpl", "{{.User.Name}}.", "t/push.tmpl", `{{.User.Unread}}«json:{"apns":{"aps":{"badge":{{.User.Unread}}}}}»`)
	sms, push := notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", "{}")}, notifyq.Delivery{Channel: "PUSH", Payload: payload("t", "", "{}")}
	_, err := set.Render(notifyq.Notification{Channel: "PUSH", Payload: push.Payload})
	require.NoError(t, err)
	require.ErrorContains(t, set.Prepare(t.Context(), &push), ".User.Unread needs a job with a user")
	require.NoError(t, errors.Join(set.Prepare(ctx, &sms), set.Prepare(ctx, &push)))
	require.JSONEq(t, `{"text":"7","apns":{"aps":{"badge":7}}}`, string(push.Payload))
	require.Equal(t, 1, counts)
}

func TestFilesListsTheChannelsInTheDefaultLanguage(t *testing.T) {
	t.Parallel()
	set := load(t, "a/sms.tmpl", "t", "a/sms.de.tmpl", "t", "a/push.ios.tmpl", "t", "a/email.de.tmpl", "t", "b/sms.de.tmpl", "t", "layout.tmpl", "")
	require.Equal(t, map[string][]string{"a": {"push.ios", "sms"}, "b": nil}, core.Of(set).Files())
}
