package templates_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// ticks lets a raw string contain backticks, written as ´.
func ticks(s string) string { return strings.ReplaceAll(s, "´", "`") }

func TestMarkdownCodeAndLinks(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"´@´ @", "/home", `´/home´ \/home`},
		{"´@´", "a´b", "´´a´b´´"},
		{"´@´", "´´", "´´´ ´´ ´´´"},
		{"´´ @ ´´", "a.b", "´´a.b´´"},
		{"´@´", " a ", "´  a  ´"},
		{"´@´", "a\r\n\n# b", "´a  # b´"},
		{"a ´@´ b", "", "a ´ ´ b"},
		{`´C:\@´`, `*\`, `´C:\*\´`},
		{`\´@\´`, "*", `\´\*\´`},
		{"it´s @\n\n´@´", "*", "it´s \\*\n\n´*´"},
		{"- it´s @\n- ´@´", "*", "- it´s \\*\n- ´*´"},
		{"´´ ´@´", "´", `\´\´ ´´ ´ ´´`},
		{`\é @`, "´", `\é \´`},
		{"| ´@´ |", "a|b", `| ´a\|b´ |`},
		{"a | b\n--|--\n´@´ | c", "|*a*", "a | b\n--|--\n´\\|*a*´ | c"},
		{"@", "https://,@all https://a.example/@all", `https\:\/\/\,\@all https\:\/\/a\.example\/\@all`},
		{"<div>\n´@´", "<i>", "<div>\n´\\<i\\>´"},
		{"´´´\n@\n´´´\n@", "a.b\n\nc", "´´´\na.b\n\nc\n´´´\na\\.b\n\nc"},
		{"´´´sh\n@\n´´´", "´´´\n*a*", "´´´´sh\n´´´\n*a*\n´´´´"},
		{"~~~\n@\n~~~", "~~~~", "~~~~~\n~~~~\n~~~~~"},
		{"´´´\n@´´´ @", "*", "´´´\n*\n´´´\n \\*"},
		{"´´´@\na\n´´´", "c++´\nb", "´´´c++ b\na\n´´´"},
		{"> 1. ´´´\n>    @\n>    ´´´", "a\r*b*", "> 1. ´´´\n>    a\n>    *b*\n>    ´´´"},
		{"<@>", "https://a.example/a_b*", "<https://a.example/a_b*>"},
		{"<@>", "ann@a.example", "<ann@a.example>"},
		{"<@>", "javascript:a", `<javascript\:a>`},
		{"[a](@)", "https://a.example/a b)", `[a](https\:\/\/a\.example\/a%20b\))`},
		{"[a](@)", "javascript:a", `[a](javascript%3Aa)`},
		{"[a](https://a.example),@", "b c", "[a](https://a.example),b c"},
		{"´f[0](@)´", "a b", "´f[0](a b)´"},
		{"https://a.example/@", "a_b-c/*d*", "https://a.example/a%5Fb-c/%2Ad%2A"},
		{"https://a.example/@", "a_b-c.d", "https://a.example/a_b-c.d"},
		{"@", "https://a.example/a_b is down.", `https://a.example/a_b is down\.`},
		{"@", "https://a.example/*a*", `https\:\/\/a\.example\/\*a\*`},
		{"@?q={{`a=b`}}", "https://a.example/", "https://a.example/?q=a%3Db"},
	} {
		source := strings.ReplaceAll(ticks(c[0]), "@", "{{.Data.v}}")
		quoted, err := json.Marshal(source)
		require.NoError(t, err)
		for _, part := range []string{source, `«json:{"text":` + string(quoted) + `}»`} {
			got := scheduleAndDeliver(t, load(t, "t/teams.tmpl", "«markup:markdown»"+part), "TEAMS", variables{"v": ticks(c[1])})
			assert.Equal(t, ticks(c[2]), got.Text, part)
		}
	}
}

func TestMarkdownLeavesOtherPartsAsTyped(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«markup:markdown»«subject:{{.Data.v}}»«text:{{.Data.v}}»`+
		`«json:{"title":{{.Data.v}},"cc":"{{.Data.cc}}","headers":{"X-A":{{.Data.v}}},"card":{"title":{{.Data.v}}}}»`)
	assert.JSONEq(t, `{"subject":"my-app v1.2","title":"my-app v1.2","text":"my\\-app v1\\.2","cc":"a@b.example",`+
		`"headers":{"X-A":"my-app v1.2"},"card":{"title":"my\\-app v1\\.2"}}`,
		string(scheduleAndDeliver(t, set, "EMAIL", variables{"v": "my-app v1.2", "cc": "a@b.example"}).payload))
}

func TestOnlyAMessagesOwnTitleIsPlain(t *testing.T) {
	t.Parallel()
	set := load(t, "t/teams.tmpl", `«markup:markdown»«json:{"title":{"text":{{.Data.v}}}}»`)
	got := send(t, set, notifyq.Delivery{Channel: "TEAMS", Payload: payloadOf(t, variables{"v": "*a*"})})
	assert.JSONEq(t, `{"title":{"text":"\\*a\\*"}}`, got)
}

func TestARawTitleKeepsItsBackslashesBesideItems(t *testing.T) {
	t.Parallel()
	set := load(t, "t/teams.tmpl", "«markup:markdown»«title:{{len .Items}} in {{raw .Data.v}}»")
	assert.Equal(t, `1 in C:\*.txt`, scheduleAndDeliver(t, set, "TEAMS", variables{"v": `C:\*.txt`}).Title)
}

func TestTheDigestMailEscapesASubjectInItsMarkdown(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", "«markup:markdown»«subject:{{.Data.v}}»«text:t»«html:h»")
	p := payloadOf(t, variables{"v": "*a*"})
	assert.JSONEq(t, `{"subject":"2 new notifications","text":"\\*a\\*\n\nt\n\n---\n\n\\*a\\*\n\nt","html":"<h2>*a*</h2>h<hr><h2>*a*</h2>h"}`,
		send(t, set, *digest("EMAIL", p, p)))
}

func TestADigestOfItemsKeepsThePayloadsParseMode(t *testing.T) {
	t.Parallel()
	set := load(t, "t/telegram.tmpl", "«markup:markdown»{{range .Items}}{{.Data.v}};{{end}}")
	p := payloadOf(t, variables{"v": "a.b"}, `"telegram":{"parse_mode":"MarkdownV2","reply_markup":{}}`)
	assert.JSONEq(t, `{"text":"a\\.b;a\\.b;","telegram":{"parse_mode":"MarkdownV2"}}`, send(t, set, *digest("TELEGRAM", p, p)))
}

func TestTelegramKeepsItsEscapesInCode(t *testing.T) {
	t.Parallel()
	const mode = `"telegram":{"parse_mode":"MarkdownV2"}`
	for _, c := range [][3]string{
		{"telegram", "", `"a":1`},
		{"bot", "«limits:telegram»", `"a":1`},
		{"chat", "«json:{" + mode + "}»", `"a":1`},
		{"bot", "«subject:s»", mode},
	} {
		set := load(t, "t/"+c[0]+".tmpl", "«markup:markdown»«title:{{.Data.v}}»«text:`{{.Data.v}}`»"+c[1])
		scheduleAndDeliver(t, set, notifyq.Channel(c[0]), variables{"v": "/a`"}) // it must not be reused
		got := scheduleAndDeliver(t, set, notifyq.Channel(c[0]), variables{"v": "/a`"}, c[2])
		assert.Equal(t, []string{"/a`", "`\\/a\\``"}, []string{got.Title, got.Text}, c)
	}
}

func TestMarkdownInDigests(t *testing.T) {
	t.Parallel()
	const item, block = "«markup:markdown»«title:{{.Data.v}}»«text:```\n{{.Data.v}}\n```»", "```\n*a*\n```"
	p := payloadOf(t, variables{"v": "*a*"})
	for source, want := range map[string]string{
		"": `\*a\*:` + "\n" + block,
		"{{range .Items}}{{.Subject}} `{{.Subject}}` {{.Text}}.{{end}}": "\\*a\\* `*a*` \n" + block + "\n.",
		"{{range .Items}}{{truncate 9 .Text}}{{end}}":                   "…",
	} {
		sources := []string{"t/chat.tmpl", item}
		if source != "" {
			sources = append(sources, "digest/chat.tmpl", "«markup:markdown»«title:{{.Data.v}} {{(index .Items 0).Subject}}»"+source)
		}
		got := deliver(t, load(t, sources...), digest("CHAT", p, p))
		if source == "" {
			assert.Equal(t, want+"\n"+want, got.Text)
		} else {
			assert.Equal(t, []string{"*a* *a*", want + want}, []string{got.Title, got.Text})
		}
	}
}

func TestShortenedCodeStaysInItsBlock(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"{{.Data.v}}", "{{range .Data.list}}{{.}}\n{{end}}"} {
		set := load(t, "t/chat.tmpl", "«markup:markdown»```\n"+source+"\n```\nEND")
		got := scheduleAndDeliver(t, set, "CHAT", variables{"v": strings.Repeat("a.```\n", 900), "list": strings.Fields(strings.Repeat("a.``` ", 900))})
		assert.Regexp(t, ticks("^´´´´\n(a\\.´´´\n){400,}[a.´]*…\n+´´´´\nEND$"), got.Text)
	}
}

func FuzzMarkdown(f *testing.F) {
	for _, v := range []string{"", "`", "```\n*a*", " a\r\n\n", `\`, "https://a.example/`"} {
		f.Add("> ```\n@", v)
	}
	set := load(f, "t/teams.tmpl", "«markup:markdown»«title:a `{{.Data.v}}` b»«text:a `{{.Data.v}}` b»«body:```\n{{.Data.v}}\n```»")
	f.Fuzz(func(t *testing.T, source, v string) {
		v, source = strings.ToValidUTF8(v, ""), strings.ToValidUTF8(source, "")
		if strings.Contains(v, "\x00") || strings.ContainsAny(source, "\x00{«") {
			return
		}
		got := scheduleAndDeliver(t, set, "TEAMS", variables{"v": v})
		for _, code := range []string{got.Text[len("a ") : len(got.Text)-len(" b")], got.Body} {
			delimiter := code[:len(code)-len(strings.TrimLeft(code, "`"))]
			content, closed := strings.CutSuffix(code[len(delimiter):], delimiter)
			require.True(t, closed, code)
			require.NotContains(t, content, delimiter)
		}
		require.NotContains(t, got.Text, "\n")
		other := load(t, "t/teams.tmpl", "«markup:markdown»a\n"+strings.ReplaceAll(source, "@", "{{.Data.v}}"))
		require.NotContains(t, scheduleAndDeliver(t, other, "TEAMS", variables{"v": v}).Text, "\x00")
	})
}
