package templates_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq"
)

func TestTextAfterALinkStaysText(t *testing.T) {
	t.Parallel()
	const link = "https://a.example/x"
	for _, c := range []struct{ source, a, b, want string }{
		{`{{.Data.a}} {{.Data.b}}`, link + " is down", "Zoë L", link + " is down Zoë L"},
		{`{{.Data.a}}{{" "}}{{.Data.b}}`, link, "Zoë L", link + " Zoë L"},
		{link + `{{" "}}{{.Data.b}}`, "", "Zoë L", link + " Zoë L"},
		{`{{.Data.a}}{{printf " (%s)" .Data.b}}`, link, "Zoë L", link + " (Zoë L)"},
		{`{{.Data.a}}:{{.Data.b}},{{.Data.b}}`, link, "a/b c", link + ":a/b c,a/b c"},
		{`({{.Data.a}}){{.Data.b}}`, link, "Zoë L", "(" + link + ")Zoë L"},
		{`{{.Data.a}}/{{.Data.b}}`, "see " + link, "Zoë L", "see " + link + "/Zoë L"},
		{`{{.Data.a}}{{.Data.b}}`, "見て" + link, "落ちた", "見て" + link + "落ちた"},
		{`{{.Data.a}}{{.Data.b}}`, "type https://", link, "type https://" + link},
		{`{{.Data.a}}{{.Data.b}}`, link, "/a b", link + "/a%20b"},
		{`{{.Data.a}}:80/{{.Data.b}}`, "https://a.example", "a b", "https://a.example:80/a%20b"},
		{`{{.Data.a}}:{{8080}}/?q={{.Data.b}}`, "https://a.example", "a&b", "https://a.example:8080/?q=a%26b"},
		{`{{.Data.a}}?q={{.Data.b}},{{.Data.b}}`, link, " &", link + "?q=%20%26,%20%26"},
	} {
		set := load(t, "t/inbox.tmpl", "«title:"+c.source+"»«body:"+c.source+"»")
		got := scheduleAndDeliver(t, set, "INBOX", variables{"a": c.a, "b": c.b})
		assert.Equal(t, []string{c.want, c.want}, []string{got.Title, got.Body}, c.source)
	}
	set := load(t, "t/slack.tmpl", `«json:{"text":"{{.Data.a}}{{" "}}{{.Data.b}}"}»`)
	assert.Equal(t, link+" @\u2060here now", scheduleAndDeliver(t, set, "SLACK", variables{"a": link, "b": "@here now"}).Text)
}

func TestShortenedTextKeepsTheWordsAfterItsLink(t *testing.T) {
	t.Parallel()
	link := "https://a.example/" + strings.Repeat("x", 5000)
	for value, want := range map[string]string{
		link + " is down":                   "… is down",
		"(" + link + ") is down since noon": "… is down s…",
		link + "\n" + link + " are down":    "… are down",
		"https://a.example/status\tis down": "…\tis down",
		"https://a.example/status。落ちています":   "…。落ちています",
		"www.a.io is down":                  "www.a.io is…",
		"https://a.example/status " + link:  "…",
	} {
		got := scheduleAndDeliver(t, load(t, "t/push.tmpl", "{{truncate 12 .Data.v}}"), "PUSH", variables{"v": value})
		assert.Equal(t, want, got.Text)
	}
	data := variables{"v": link + " is down"}
	assert.Equal(t, "... is down", scheduleAndDeliver(t, load(t, "t/sms.tmpl", "{{.Data.v}}"), "SMS", data).Text)
	assert.Contains(t, string(scheduleAndDeliver(t, load(t, "t/email.tmpl", "«subject:{{.Data.v}}»"), "EMAIL", data).payload), `"… is down"`)

	for channel, source := range map[string]string{"slack": "<{{.Data.v}}|a b> is down", "telegram": `<a href="{{.Data.v}}">a b</a> is down`} {
		set := load(t, "t/"+channel+".tmpl", source, "digest/"+channel+".tmpl", "{{range .Items}}{{truncate 12 .Text}};{{end}}")
		item := payloadOf(t, variables{"v": link})
		assert.Equal(t, "… is down;… is down;", deliver(t, set, digest(notifyq.Channel(channel), item, item)).Text)
	}
}

func TestAListAfterALinkIsShortened(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.url}}{{range .Data.list}} {{.}}{{end}}")
	got := scheduleAndDeliver(t, set, "SMS", variables{"url": issueURL, "list": strings.Fields(strings.Repeat("word ", 400))})
	assert.Len(t, got.Text, 1600)
}
