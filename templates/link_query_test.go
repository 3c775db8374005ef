package templates_test

import (
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/templates"
)

const (
	notEncoded  = " is not encoded in a link's query"
	plusAddress = "ann+shop@example.com"
	linkButton  = `«button:<a href="{{.url}}">Open</a>»`
)

// linkWarnings returns the warnings of scheduling, the job and the check, for a file whose sample is the job's data.
func linkWarnings(t *testing.T, channel, source string, data variables) []string {
	t.Helper()
	sample, err := json.Marshal(data)
	require.NoError(t, err)
	set := load(t, "layout.tmpl", linkButton, "t/"+channel+".tmpl", source, "t/sample.json", string(sample))

	var cfg notifyq.ClientConfig
	set.Attach(&cfg)
	n := notifyq.Notification{Channel: notifyq.Channel(strings.ToUpper(channel)), Payload: payloadOf(t, data)}
	scheduled := ""
	_, err = core.Of(&cfg).Render(n, nil, func(text string) { scheduled = text })
	require.NoError(t, err, source)

	_, sent := sendWithWarning(t, set, notifyq.Delivery{Channel: n.Channel, Payload: n.Payload})
	return []string{scheduled, sent, findingsOf(set)}
}

func TestAnUnencodedValueInAQueryIsEncodedIfThatIsCertain(t *testing.T) {
	t.Parallel()
	// Each source has the value at @.
	const joined = `(print "https://a.example/c?x=1&v=" @)`
	certain := [][2]string{
		{"q7+Zx/9wAA==", "q7%2BZx/9wAA=="},
		{"+15550100", "%2B15550100"},
		{"R&D", "R%26D"},
		{"2030-01-31T08:00:00+01:00", "%2B01"},
	}
	doubtful := []string{"Ann+Lee", "C#9"}
	for i, c := range []struct{ channel, source string }{
		{"email", `«subject:s»<a href="{{` + joined + `}}">Open</a>`},
		{"email", `«subject:s»<p>{{template "button" dict "url" ` + joined + `}}`},
		{"email", `«subject:s»<p>{{$v := @}}{{$u := printf "%s?v=%s" .Data.base $v}}{{template "button" dict "url" $u}}`},
		{"email", `«subject:s»<p>{{with @}}<img src="{{. | print $.Data.prefix}}">{{end}}`},
		{"email", `«subject:s»<a href="https://a.example/?v={{.Data.v}}">https://a.example/?v={{@}}</a>`},
		{"email", `«subject:s»<p>{{.Data.prefix}}{{@}}</p>`},
		{"email", `«subject:s»<p>https://a.example/?x=1&amp;v={{template "value" @}}</p>«value:{{.}}»`},
		{"email", `«subject:s»<a href="{{.Data.prefix}}1&amp;w={{@}}">Open</a>`},
		{"email", `«subject:s»<a href="{{print "https://a.example/#/join?v=" @}}">Open</a>`},
		{"email", `«subject:s»<a href="{{print "https://a.example/?q=from:" @}}">Open</a>`},
		{"email", `«subject:s»«text:Open {{` + joined + `}} now»`},
		{"email", `«subject:s»«markup:markdown»«text:[Open]({{` + joined + `}})»`},
		{"sms", `{{` + joined + `}}`},
		{"sms", `{{print "https://a.example/?" @}}`},
		{"sms", `{{printf "https://a.example/?v=%s" @}}`},
		{"sms", `{{printf "%s%s" .Data.prefix @}}`},
		{"sms", `{{(dict "url" ` + joined + `).url}}`},
		{"sms", `{{print "https://a.example/?name=O'Brien&plan=(old)&v=" @}}`},
		{"sms", `a.example/c?v={{@}}`},
		{"slack", `<{{` + joined + `}}|Open>`},
		{"slack", `«json:{"slack":{"blocks":[{"url":{{` + joined + `}} }]}}»a`},
		{"telegram", `<a href="{{` + joined + `}}">Open</a>`},
		{"telegram", `«markup:markdown»[Open]({{` + joined + `}})`},
		{"discord", `«markup:markdown»{{` + joined + `}}`},
		{"push", `«title:t»«url:{{` + joined + `}}»`},
		{"push", `«title:t»«json:{"data":{"link":"{{print "shop://c?v=" @}}"}}»`},
		{"inbox", `«title:t»«url:{{print "/c?v=" @}}»`},
	} {
		joins := strings.ReplaceAll(c.source, "@", ".Data.v")
		dataWith := func(value string) variables {
			return variables{"v": value, "base": "https://a.example", "prefix": "https://a.example/?v="}
		}

		set := load(t, "layout.tmpl", linkButton, "t/"+c.channel+".tmpl", joins)
		for _, value := range [][2]string{{plusAddress, "ann%2Bshop@"}, certain[i%len(certain)]} {
			sent := send(t, set, notifyq.Delivery{Channel: notifyq.Channel(c.channel), Payload: payloadOf(t, dataWith(value[0]))})
			assert.Contains(t, strings.ReplaceAll(sent, `\`, ""), value[1], joins)
			assert.Equal(t, []string{"", "", ""}, linkWarnings(t, c.channel, joins, dataWith(value[0])), "%s with %s", joins, value[0])
		}

		value := doubtful[i%len(doubtful)]
		for _, warning := range linkWarnings(t, c.channel, joins, dataWith(value)) {
			assert.Contains(t, warning, "t/"+c.channel+".tmpl: .Data.v"+notEncoded, "%s with %s", joins, value)
			assert.Equal(t, 1, strings.Count(warning, "urlquery"), warning)
			assert.NotContains(t, warning, value)
		}

		advised := strings.ReplaceAll(c.source, "@", "(urlquery .Data.v)")
		assert.Equal(t, []string{"", "", ""}, linkWarnings(t, c.channel, advised, dataWith(value)), "%s with %s", advised, value)
	}
}

func TestAValueThatMayBeEncodedKeepsItsBytes(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{print .Data.url .Data.v}}`)
	for _, c := range []struct{ url, value string }{
		{"https://a.example/?token=", "q7%2BZx%2F9w%3D%3D"},
		{"https://a.example/?q=", "Ann+Lee"},
		{"https://a.example/?q=", "from:ann+is:open"},
		{"https://a.example/?to=", "Ann+Lee%2Bshop%40example.com"},
		{"https://a.example/?a=", "1&b=2"},
		{"https://a.example/#key=", "q7+Zx/9wAA=="},
		{"https://a.example/?a=1#key=", "q7+Zx/9wAA=="},
		{"https://a.example/users/", plusAddress},
		{"https://a.example/?to=" + plusAddress + " ", plusAddress},
		{"mailto:a@example.com?cc=", plusAddress},
	} {
		assert.Equal(t, c.url+c.value, scheduleAndDeliver(t, set, "SMS", variables{"url": c.url, "v": c.value}).Text)
	}
}

func TestEveryLinkOfALongOrShortenedMessageIsEncoded(t *testing.T) {
	t.Parallel()
	const link = `{{print "https://a.example/?to=" $.Data.v}}`
	set := load(t,
		"t/email.tmpl", `«subject:s»«text:{{.TextFromHTML}}»«html:{{range 300}}<p><a href="`+link+`">Open</a>{{end}}»`,
		"t/sms.tmpl", `{{.Data.long}} `+link)
	data := variables{"v": plusAddress, "long": strings.Repeat("a", 2000)}

	assert.Equal(t, 600, strings.Count(string(scheduleAndDeliver(t, set, "EMAIL", data).payload), "ann%2Bshop@"))

	sms := scheduleAndDeliver(t, set, "SMS", data).Text
	assert.Len(t, sms, 1600)
	assert.Contains(t, sms, "?to=ann%2Bshop@example.com")
}

func TestAFunctionsSignatureIsEncoded(t *testing.T) {
	t.Parallel()
	funcs := map[string]any{"sign": func() string { return "q7+Zx9wq7aZx9wq7aZx9wA==" }}
	set, err := templates.New(templates.Config{FS: files("t/sms.tmpl", `{{print "https://a.example/?v=" sign}}`), Funcs: funcs})
	require.NoError(t, err)
	assert.Equal(t, "https://a.example/?v=q7%2BZx9wq7aZx9wq7aZx9wA==", scheduleAndDeliver(t, set, "SMS", variables{}).Text)
}

// The server's reading of the link is the oracle.
func TestAValueCausesAWarningOnlyIfTheServerWouldReadAnother(t *testing.T) {
	t.Parallel()
	const joined = `{{print "https://a.example/?v=" .Data.v "&end=1"}}`
	link := regexp.MustCompile(`https://[^\s"<>]*`)
	for _, source := range []string{`«html:<a href="` + joined + `">»`, `«html:<p>` + joined + `</p>»`, `«text:` + joined + `»`, `«url:` + joined + `»`} {
		set := load(t, "t/email.tmpl", `«subject:s»`+source)
		for c := rune(' '); c <= '¡'; c++ {
			for _, value := range []string{"a" + string(c) + "z", "Zoë" + string(c) + "=z"} {
				if c > '~' && c < '¡' {
					continue
				}

				sent, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: payloadOf(t, variables{"v": value})})
				var parts map[string]string
				require.NoError(t, json.Unmarshal([]byte(sent), &parts))

				parsed, err := url.Parse(link.FindString(html.UnescapeString(parts["html"]) + parts["text"] + parts["url"]))
				works := err == nil && parsed.Query().Get("v") == value && parsed.Query().Get("end") == "1"
				assert.Equal(t, works, warning == "", "%s with %q: %s", source, value, sent)
			}
		}
	}
}

func TestRightLinksCauseNoWarning(t *testing.T) {
	t.Parallel()
	const whole = "https://a.example/?v=" + plusAddress + "&q=C++%20guide"
	for source, data := range map[string]variables{
		`<a href="{{print .Data.url}}">{{.Data.url}}</a>`:                    {"url": whole, "v": "Ann+Shop@example.com", "q": "C++ guide"},
		`<a href="{{print "https://a.example" .Data.path}}">`:                {"path": "/?v=a+b", "v": "a+b"},
		`<a href="{{print "https://a.example/?" .Data.query}}">`:             {"query": "a=b+c&d=e", "v": "b+c"},
		`<a href="{{print "https://a.example/?a=1" .Data.more .Data.top}}">`: {"more": "&b=2", "top": "#top"},
		`<a href="{{print "https://a.example/?v=" .Data.v}}">`:               {"v": "Ann+Lee%2Bshop%40example.com"},
		`<a href="{{print "https://a.example/?w=" .Data.v}}">`:               {"v": "an attribute encodes 100% of these"},
		`<a href="{{print "https://a.example/" .Data.v}}">`:                  {"v": plusAddress},
		`<a href="{{print "mailto:a@example.com?cc=" .Data.v}}">`:            {"v": plusAddress},
		`<a href="{{print "https://a.example/?v=" (urlquery .Data.v)}}">`:    {"v": "a b", "other": "a+b"},
		`<a href="https://a.example/?plan=a+b">{{print .Data.v}}</a>`:        {"v": "a+b"},
		`<p>{{print "https://a.example/?x=" .Data.x "&b=2"}}`:                {"x": "a", "v": "a&b"},
		`<p>{{print "Ready?" .Data.v}} {{.Data.url}},{{.Data.v}}`:            {"url": "https://a.example/?a=1", "v": "Ann Lee"},
		`<a href="{{print "https://a.example/?size=" .Data.n}}">`:            {"n": 27, "label": `27"`},
		`<p>{{print .Data.comment}}`:                                         {"comment": "see https://a.example/?q=Launch plan", "v": "Launch plan"},
		`<p>{{$unused := print "https://a.example/?v=" .Data.v}}{{.Data.v}}`: {"v": plusAddress},
		`<a href="https://a.example/?v={{.Data.v}}">{{print .Data.v}}</a>`:   {"v": plusAddress},
	} {
		const searched = `«subject:{{print "About " .Template}}»` // otherwise, the source could rule out a search
		assert.Equal(t, []string{"", "", ""}, linkWarnings(t, "email", searched+source, data), source)
	}
}

func TestAWarningNamesTheUnencodedValueWithoutPersonalData(t *testing.T) {
	t.Parallel()
	funcs := map[string]any{"lower": strings.ToLower}
	const data = `{"v":"Ann+Shop","list":[{"q":"C#9"}],"u+1":"x+y","long":"Tom & Jerry go to town","at":"2030-01-31T08:00:00+01:00"}`
	for value, want := range map[string]string{
		`.User.ID`:                   ".User.ID",
		`.User.Name`:                 ".User.Name",
		`(lower .Data.v)`:            ".Data.v",
		`(truncate 18 .Data.long)`:   ".Data.long",
		`(index .Data.list 0).q`:     "a value in .Data.list",
		`(index .Data .User.ID)`:     "a value in .Data",
		`($.Date "Z07:00" .Data.at)`: "a result of .Date",
	} {
		set, err := templates.New(templates.Config{FS: files("t/sms.tmpl", `{{print "https://a.example/?v=" `+value+`}}`), Funcs: funcs})
		require.NoError(t, err)

		_, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "SMS", Payload: userPayload("", data, "u+1", "Ann Lee")})
		assert.Regexp(t, "^t/sms.tmpl: "+regexp.QuoteMeta(want+notEncoded)+"[^;]*;[^;]*$", warning, value)
	}
}

func TestEveryReaderOfASharedLoopAndADigestGetsTheWarning(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:s»<p>{{range .Data.list}}<a href="{{print "https://a.example/?v=" .}}">a</a>{{end}}`)
	for i := range 4 {
		p := userPayload("", `{"list":["a","b+c"]}`, fmt.Sprint(i), "")
		_, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p})
		require.Contains(t, warning, notEncoded)
	}

	_, warning := sendWithWarning(t, set, *digest("EMAIL", payload("t", "", `{"list":["b+c"]}`), payload("t", "", `{"list":["a"]}`)))
	require.Equal(t, 1, strings.Count(warning, notEncoded), warning)
}

func TestATemplatesOwnRelativeLinkIsAWarningWhateverTheSampleHas(t *testing.T) {
	t.Parallel()
	const sample = `{"path":"/settings","root":"/","settings":1,"kind":"c","list":[{"url":"c/1"}]}`
	for element, warns := range map[string]bool{
		`<a href="/settings">`:                                                   true,
		`<a href="/other">`:                                                      true,
		`<a href="settings.html">`:                                               true,
		`<a href="/settings"><a href="{{.Data.path}}">`:                          true,
		`<a href="/go?to={{.Data.path}}">`:                                       true,
		`{{if eq .Data.path "/settings"}}<a href="/settings">{{end}}`:            true,
		`{{template "button" dict "url" "/settings"}}`:                           true,
		`{{template "button" dict "url" (print "/" .Data.settings)}}`:            true,
		`{{template "button" dict "url" .Data.path}}`:                            false,
		`{{if eq .Data.kind "c"}}<a href="{{(index .Data.list 0).url}}">{{end}}`: false,
		`{{if eq .Data.path "/settings"}}<a href="{{.Data.path}}">{{end}}`:       false,
		`{{if eq .Data.kind "c"}}<a href="cart">{{end}}`:                         true,
		`<a href="{{slice .Data.path 0 9}}">`:                                    false,
		`<a href="{{.Data.root}}a?to={{.Data.path}}">`:                           false,
		`{{range .Data.list}}<img src="{{print .url "/a.png"}}">{{end}}`:         false,
	} {
		set := load(t, "layout.tmpl", linkButton, "t/email.tmpl", "«subject:s»«html:"+element+"»", "t/sample.json", sample)
		if warns {
			assert.Regexp(t, `^WARN t/email.tmpl(:1)?: has the relative link "[^\n]*$`, findingsOf(set), element)
		} else {
			assert.Empty(t, findingsOf(set), element)
		}
	}
}

func FuzzLinkWarnings(f *testing.F) {
	f.Add("https://a.example/?v=", plusAddress)
	f.Add("?a=\\%2#b=&#43;", "%\\+")
	f.Add("mailto:?a=", strings.Repeat("+", 300)+"%41")
	set := load(f, "t/email.tmpl", `«subject:s»«text:{{print .Data.url .Data.v}}»«html:<a href="{{print .Data.url .Data.v}}">»`)

	f.Fuzz(func(t *testing.T, link, value string) {
		var warnings content.Warnings
		d := notifyq.Delivery{Channel: "EMAIL", Payload: payloadOf(t, variables{"url": link, "v": value + "canary"})}
		_ = set.Prepare(warnings.In(t.Context()), &d) // the message may be too large
		require.NotContains(t, warnings.String(), "canary")
	})
}
