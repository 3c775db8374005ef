package templates_test

import (
	"encoding/json"
	"fmt"
	"html"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/twilio"
	"github.com/notifyq/notifyq/templates"
)

type variables = map[string]any

// delivered is what a provider gets, and the job's warning.
type delivered struct {
	Subject, Title, Text, Body, HTML, URL string
	Data                                  map[string]string
	Slack                                 struct {
		Blocks []struct {
			Type string
			Text struct{ Text string }
		}
	}
	Telegram json.RawMessage

	payload json.RawMessage
	warning string
}

func deliver(t testing.TB, set *templates.Set, d *notifyq.Delivery) (got delivered) {
	t.Helper()
	var warnings content.Warnings
	require.NoError(t, set.Prepare(warnings.In(t.Context()), d))
	require.NoError(t, json.Unmarshal(d.Payload, &got))
	got.payload, got.warning = d.Payload, warnings.String()
	return got
}

// scheduleAndDeliver sends the template "t" with the variables, which scheduling must accept.
func scheduleAndDeliver(t testing.TB, set *templates.Set, channel notifyq.Channel, data variables, kept ...string) delivered {
	t.Helper()
	p := payloadOf(t, data, kept...)
	checked, err := set.Render(notifyq.Notification{Channel: channel, Payload: p})
	require.NoError(t, err)
	got := deliver(t, set, &notifyq.Delivery{Channel: channel, Payload: p})
	require.JSONEq(t, string(checked), string(got.payload))
	return got
}

func payloadOf(t testing.TB, data variables, kept ...string) json.RawMessage {
	t.Helper()
	encoded, err := json.Marshal(data)
	require.NoError(t, err)
	return payload("t", "", string(encoded), kept...)
}

const issueURL = "https://tracker.example/issues/7?comment=981"

func TestALongSMSKeepsTheTemplatesTextAndItsLink(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.author}}: {{.Data.v}} {{.Data.url}} Reply STOP")
	data := variables{"author": "Ben", "v": strings.Repeat("a", 1700), "url": issueURL}
	got := scheduleAndDeliver(t, set, "SMS", data)
	require.Regexp(t, `^Ben: a+\.\.\. \Q`+issueURL+`\E Reply STOP$`, got.Text)
	require.Len(t, got.Text, 1600, "no more is cut than necessary")
	require.True(t, size.IsGSM(got.Text))
	require.NoError(t, twilio.Check(got.payload))
	require.Equal(t, "the message was shortened, because text must be at most 1600 characters", got.warning)

	data["v"] = strings.Repeat("a", 1600-len("Ben:  "+issueURL+" Reply STOP"))
	got = scheduleAndDeliver(t, set, "SMS", data)
	require.Contains(t, got.Text, data["v"])
	require.Empty(t, got.warning)

	data["v"] = "https://a.example/" + strings.Repeat("a", 1700)
	require.Equal(t, "Ben: ... "+issueURL+" Reply STOP", scheduleAndDeliver(t, set, "SMS", data).Text, "half a link is useless")
}

func TestTheLongestVariablesAreShortened(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.a}}|{{.Data.b}}|{{.Data.c}}")
	got := scheduleAndDeliver(t, set, "SMS", variables{"a": strings.Repeat("a", 5000), "b": strings.Repeat("b", 398), "c": strings.Repeat("c", 900)})
	require.Equal(t, strings.Repeat("a", 597)+"...|"+strings.Repeat("b", 398)+"|"+strings.Repeat("c", 597)+"...", got.Text)
}

func TestALongListIsShortened(t *testing.T) {
	t.Parallel()
	const list = `{{range .Data.v}}{{.}}x tea` + "\n{{end}}"
	data := variables{"v": slices.Repeat([]int{12}, 1000)}
	got := scheduleAndDeliver(t, load(t, "t/sms.tmpl", "Order:\n"+list+"Reply STOP"), "SMS", data)
	require.Regexp(t, `^Order:\n(12x tea\n){190,}.*\.\.\.\nReply STOP$`, got.Text)
	section := `«text:t»«json:{"slack":{"blocks":[{"type":"section","text":{"type":"mrkdwn","text":"` + strings.ReplaceAll(list, "\n", `\n`) + `Thanks"}}]}}»`
	got = scheduleAndDeliver(t, load(t, "t/slack.tmpl", section), "SLACK", data)
	require.Regexp(t, `^(12x tea\n){370,}.*…\nThanks$`, got.Slack.Blocks[0].Text.Text)
	require.Empty(t, size.Check(size.Slack, got.payload))
}

func TestAPushFitsWithItsOtherMembers(t *testing.T) {
	t.Parallel()
	set := load(t, "t/push.tmpl", `«title:{{.Data.author}}»«body:{{.Data.v}}»«url:{{.Data.url}}»«json:{"data":{"token":{{.Data.token}}}}»`)
	data := variables{"author": "李明", "v": strings.Repeat("好", 1400), "url": issueURL, "token": strings.Repeat("k", 1500)}
	for _, kept := range []string{`"ttl":1`, `"data":{"own":"` + strings.Repeat("o", 1000) + `"}`} {
		got := scheduleAndDeliver(t, set, "PUSH.ios", data, kept)
		require.Regexp(t, `^好{300,}…$`, got.Body)
		require.Equal(t, []string{"李明", issueURL, data["token"].(string)}, []string{got.Title, got.Data["url"], got.Data["token"]})
		require.NoError(t, fcm.Check(got.payload))
		require.NoError(t, apns.Check(got.payload))
	}
}

func TestTelegramCountsWithoutMarkup(t *testing.T) {
	t.Parallel()
	set := load(t, "t/telegram.tmpl", `<b>{{.Data.v}}</b> <a href="{{.Data.url}}">Open</a>`)
	got := scheduleAndDeliver(t, set, "TELEGRAM", variables{"v": strings.Repeat("&", 4500), "url": issueURL})
	require.Equal(t, "<b>"+strings.Repeat("&amp;", 4090)+`…</b> <a href="`+issueURL+`">Open</a>`, got.Text)

	set = load(t, "t/telegram.tmpl", `{{raw .Data.v}}`)
	got = scheduleAndDeliver(t, set, "TELEGRAM", variables{"v": "<i>" + strings.Repeat("a", 4500) + "</i>"})
	require.Regexp(t, `^<i>a{1000}a{1000}a+(…</i>|</i>…)$`, got.Text)
}

func TestEachSlackFieldHasItsOwnLimit(t *testing.T) {
	t.Parallel()
	set := load(t, "t/slack.tmpl", `«text:{{.Data.v}}.»«json:{"slack":{"blocks":[
		{"type":"header","text":{"type":"plain_text","text":"Re: {{.Data.v}}"}},
		{"type":"section","text":{"type":"mrkdwn","text":"{{truncate 2900 .Data.v}} <{{.Data.url}}|Open>"}}]}}»`)
	got := scheduleAndDeliver(t, set, "SLACK", variables{"v": strings.Repeat("a<", 2000), "url": issueURL})
	require.Empty(t, size.Check(size.Slack, got.payload))
	require.Equal(t, strings.Repeat("a&lt;", 2000)+".", got.Text)
	require.InDelta(t, 148, utf8.RuneCountInString(got.Slack.Blocks[0].Text.Text), 2)
	require.Regexp(t, `^(a&lt;){580,}a?… <\Q`+issueURL+`\E\|Open>$`, got.Slack.Blocks[1].Text.Text)
}

func TestSlackMessagesHaveAtMostFiftyBlocks(t *testing.T) {
	t.Parallel()
	source := func(list, value string) string {
		return `«text:{{len ` + list + `}} comments»«json:{"slack":{"blocks":[{{range ` + list + `}}
			{"type":"section","text":{"type":"mrkdwn","text":"{{` + value + `}}"}},{"type":"divider"},{{end}}
			{"type":"context","elements":[{"type":"mrkdwn","text":"Bye"}]}]}}»`
	}
	var items [][]byte
	var texts []string
	for i := range 60 {
		texts = append(texts, fmt.Sprint("comment ", i))
		items = append(items, payloadOf(t, variables{"v": texts[i]}))
	}
	set := load(t, "t/slack.tmpl", source(".Items", ".Data.v"))
	require.Len(t, deliver(t, set, digest("SLACK", items[:24]...)).Slack.Blocks, 49)

	got := deliver(t, set, digest("SLACK", items[:26]...))
	require.Len(t, got.Slack.Blocks, 27, "only the dividers are lost")
	require.Equal(t, "comment 25", got.Slack.Blocks[25].Text.Text)
	require.Contains(t, got.warning, "slack.blocks")

	got = deliver(t, set, digest("SLACK", items...))
	require.Empty(t, got.Slack.Blocks)
	require.Equal(t, strings.Join(texts, "\n"), got.Text)

	got = scheduleAndDeliver(t, load(t, "t/slack.tmpl", source(".Data.v", ".")), "SLACK", variables{"v": texts})
	require.Len(t, got.Slack.Blocks, 50)
	require.Equal(t, []string{"comment 47", "…", "context"}, []string{got.Slack.Blocks[47].Text.Text, got.Slack.Blocks[48].Text.Text, got.Slack.Blocks[49].Type})
}

func TestOneLongItemCostsADigestNoOther(t *testing.T) {
	t.Parallel()
	for channel, format := range map[string]size.Format{"sms": size.SMS, "push": size.Push, "telegram": size.Telegram} {
		set := load(t, "t/"+channel+".tmpl", "{{.Data.v}} {{.Data.url}}")
		long, short := payloadOf(t, variables{"v": strings.Repeat("a", 9000), "url": issueURL}), payloadOf(t, variables{"v": "b", "url": issueURL})
		got := deliver(t, set, digest(notifyq.Channel(channel), long, []byte(`{"text":"`+strings.Repeat("c", 1500)+`"}`), short))
		require.Empty(t, size.Check(format, got.payload))
		require.Regexp(t, `^a{700,}(…|\.\.\.) \Q`+issueURL+`\E\nc{700,}(\.\.\.)?\nb \Q`+issueURL+`\E$`, got.Text)
		require.Contains(t, got.warning, "shortened")
		require.Empty(t, size.Check(format, deliver(t, set, digest(notifyq.Channel(channel), long)).payload))
	}
}

func TestWhatCannotBeShortenedIsRefusedOnlyAtScheduling(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 1700)
	for want, c := range map[string]struct {
		source    string
		sensitive bool
	}{
		"a sensitive message is never shortened": {"{{.Data.v}}", true},
		"shortening its variables is not enough": {long, false},
	} {
		set, p := load(t, "t/sms.tmpl", c.source), payloadOf(t, variables{"v": long})
		_, _ = set.Render(notifyq.Notification{Channel: "SMS", Payload: p}) // its result must not be reused
		_, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: p, Sensitive: c.sensitive})
		require.ErrorIs(t, err, notifyq.ErrInvalid)
		require.ErrorContains(t, err, "t/sms.tmpl: text must be at most 1600 characters, and "+want)
		require.Equal(t, long, deliver(t, set, &notifyq.Delivery{Channel: "SMS", Payload: p, Sensitive: c.sensitive}).Text)
	}
}

func TestWhichLimitsApply(t *testing.T) {
	t.Parallel()
	const text = `«text:{{.Data.v}}»`
	const discord = `"subscription":{"url":"https://discord.com/api/webhooks/1/a"}`
	for _, c := range []struct {
		channel, source, kept string
		want                  int
	}{
		{"EMAIL", text, `"subject":"s"`, 50_000},
		{"WHATSAPP", `«markup:plain»` + text, `"a":1`, 50_000},
		{"WHATSAPP", `«markup:plain»«limits:sms»` + text, `"a":1`, 1600},
		{"SMS", `«limits:none»` + text, `"a":1`, 50_000},
		{"SMS", `«limits:{{.Data.v}}»«text:{{template "limits" .}}»`, `"a":1`, 1600},
		{"TEAM", `«markup:slack»` + text, `"a":1`, 40_000},
		{"CHAT", `«markup:plain»` + text, `"a":1`, 4096},
		{"BOT", `«markup:markdown»` + text, `"telegram":{"parse_mode":"MarkdownV2"}`, 4096},
		{"SLACK", text, discord, 2000},
		{"SMS", text, discord, 1600}, // a fallback can share its primary's payload
		{"SMS", text, `"subscription":{"url":"https://shop.example/billing"}`, 1600},
		{"PUSH", text, `"subscription":{"url":"https://shop.example/billing"}`, 3918},
		{"CHAT", `«markup:plain»«limits:sms»` + text, discord, 1600},
	} {
		set := load(t, "t/"+c.channel+".tmpl", c.source)
		got := scheduleAndDeliver(t, set, notifyq.Channel(c.channel), variables{"v": strings.Repeat("a", 50_000)}, c.kept)
		require.Equal(t, c.want, utf8.RuneCountInString(got.Text), c.source)
	}
	_, err := templates.New(templates.Config{FS: files("t/sms.tmpl", "«limits:twilio»t")})
	require.ErrorContains(t, err, `"limits" must be sms`)
}

func TestTruncate(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"sms", "Can you look at this?", "Can you l..."},
		{"push", "Can you look at this?", "Can you loo…"},
		{"push", "See https://a.example/b", "See …"},
		{"push", "https://a.example/b", "https://a.e…"},
		{"push", "Our family👩‍👩‍👧", "Our family…"},
	} {
		got := scheduleAndDeliver(t, load(t, "t/"+c[0]+".tmpl", "{{truncate 12 .Data.v}}"), notifyq.Channel(c[0]), variables{"v": c[1]})
		require.Equal(t, c[2], got.Text)
	}
}

func FuzzFit(f *testing.F) {
	f.Add("a <b> & https://a.example/c ", "👩‍👩‍👧\"\\", uint16(900))
	f.Add("https://a.example/", "[", uint16(3000))
	f.Add("Well… ", "it’s\u200b", uint16(150))
	const text = `{{.Data.a}} {{.Data.b}} {{range .Data.list}}{{.}} {{end}}END`
	set := load(f, "t/sms.tmpl", text, "t/push.tmpl", text, "t/telegram.tmpl", text,
		"t/slack.tmpl", `«text:`+text+`»«json:{"slack":{"blocks":[{"type":"section","text":{"type":"mrkdwn","text":"`+text+`"}}]}}»`)
	f.Fuzz(func(t *testing.T, a, b string, repeat uint16) {
		if strings.Contains(a+b, "\x00") {
			return // no payload may have it
		}
		n := min(int(repeat), 6000/(len(a)+len(b)+1))
		p := payloadOf(t, variables{"a": strings.Repeat(a, n), "b": strings.Repeat(b, n), "list": slices.Repeat([]string{b}, n%50)})
		for _, format := range []size.Format{size.SMS, size.Push, size.Telegram, size.Slack} {
			rendered, err := set.Render(notifyq.Notification{Channel: notifyq.Channel(format), Payload: p})
			require.NoError(t, err)
			require.Empty(t, size.Check(format, rendered))
			require.Contains(t, string(rendered), `END"`)
		}
	})
}

func BenchmarkFit(b *testing.B) {
	const source = "{{.User.Name}}: {{.Data.v}} {{.Data.url}}"
	set := load(b, "t/sms.tmpl", source, "t/push.tmpl", source, "t/telegram.tmpl", source)
	for _, c := range [][3]string{
		{"short", "SMS", "Can you look?"},
		{"long", "SMS", strings.Repeat("Can you look? ", 130)},
		{"long", "PUSH", strings.Repeat("你能看看吗？", 240)},
		{"long", "TELEGRAM", strings.Repeat("Can't you look? ", 300)},
	} {
		p := payloadOf(b, variables{"v": c[2], "url": issueURL})
		b.Run(c[0]+c[1], func(b *testing.B) {
			for b.Loop() {
				require.NoError(b, set.Prepare(b.Context(), &notifyq.Delivery{Channel: notifyq.Channel(c[1]), Payload: p}))
			}
		})
	}
}

func TestSchedulingSearchesOnceForManyUsers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the cache expires with the clock
		renders := 0
		set, err := templates.New(templates.Config{
			Funcs: map[string]any{"count": func() int { renders++; return 1 }}, FS: files("t/sms.tmpl", `{{count}}{{.User.Name}}: {{.Data.v}}`),
		})
		require.NoError(t, err)
		for i := range 200 {
			p := userPayload("", `{"v":"`+strings.Repeat("a", 1700)+`"}`, "id", strconv.Itoa(i))
			rendered, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: p})
			require.NoError(t, err)
			require.Regexp(t, `^\{"text":"1`+strconv.Itoa(i)+`: a+\.\.\."\}$`, string(rendered))
			require.Len(t, rendered, len(`{"text":""}`)+1600)
		}
		require.Less(t, renders, 500)

		renders = 0
		for i := range 200 {
			p := userPayload("", `{"v":"`+strings.Repeat("a", 1700)+`"}`, "id", strconv.Itoa(i))
			_, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: p, Digest: &notifyq.Digest{}})
			require.NoError(t, err)
		}
		require.Less(t, renders, 1100, "the digest that is tried is not shortened")
	})
}

func TestAListNamedItemsIsShortened(t *testing.T) {
	t.Parallel()
	lines := slices.Repeat([]string{"tea"}, 1000)
	for _, source := range []string{
		`{{range .Data.Items}}{{.}} {{end}}STOP`,
		`{{with .Data}}{{range .Items}}{{.}} {{end}}{{end}}STOP`,
		`{{$all := .Items}}{{range $all}}{{range .Data.Items}}{{.}} {{end}}STOP{{end}}`,
	} {
		got := scheduleAndDeliver(t, load(t, "t/sms.tmpl", source), "SMS", variables{"Items": lines})
		require.Regexp(t, `^(tea ){390,}\w*\.\.\. STOP$`, got.Text, source)
	}
}

func TestAListInALinkIsNotCut(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{.Data.v}} https://a.example/?{{range .Data.ids}}id={{.}}&{{end}}a`)
	got := scheduleAndDeliver(t, set, "SMS", variables{"v": strings.Repeat("a", 200), "ids": slices.Repeat([]int{1}, 305)})
	require.True(t, strings.HasSuffix(got.Text, "... https://a.example/?"+strings.Repeat("id=1&", 305)+"a"), got.Text)
}

func TestOmittingALongLinkCostsNoOtherText(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.issue}}|{{range .Data.labels}}{{.}},{{end}}|{{.Data.v}}|{{.Data.url}}")
	issue := strings.Repeat("i", 200)
	data := variables{"issue": issue, "labels": []string{"a", "b"}, "v": "https://a.example/" + strings.Repeat("a", 1700), "url": issueURL}
	require.Equal(t, issue+"|a,b,|...|"+issueURL, scheduleAndDeliver(t, set, "SMS", data).Text)
}

func TestAnyTextFitsSlacksShortFields(t *testing.T) {
	t.Parallel()
	set := load(t, "t/slack.tmpl", `«text:Re: {{.Data.v}}»«json:{"slack":{"blocks":[{"type":"header","text":{"type":"plain_text","text":"On {{.Data.v}}"}},
		{"type":"actions","elements":[{"type":"button","text":{"type":"plain_text","text":"Open {{.Data.v}}"},"url":"{{.Data.url}}"}]}]}}»`)
	for _, v := range []string{"https://a.example/" + strings.Repeat("a", 200), strings.Repeat("<>", 14), strings.Repeat("&", 200)} {
		got := scheduleAndDeliver(t, set, "SLACK", variables{"v": v, "url": issueURL})
		require.Empty(t, size.Check(size.Slack, got.payload))
		require.Equal(t, "Re: "+v, html.UnescapeString(got.Text))
		require.Contains(t, string(got.payload), issueURL)
	}
}

func TestADigestFileKeepsTheItemsClosingLinks(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.v}} {{.Data.url}}", "digest/sms.tmpl", "News:{{range .Items}}\n{{.Text}}{{end}} STOP")
	p := payloadOf(t, variables{"v": strings.Repeat("a", 1700), "url": issueURL})
	got := deliver(t, set, digest("SMS", p, p))
	line := `\na{700,}\.\.\. \Q` + issueURL + `\E`
	require.Regexp(t, `^News:`+line+line+` STOP$`, got.Text)
	require.Equal(t, "the message was shortened, because text must be at most 1600 characters", got.warning)
}

func TestAMessageFitsWithItsPlaceholdersFilled(t *testing.T) {
	t.Parallel()
	set := load(t, "t/push.tmpl", "{{.Data.v}}")
	p := payloadOf(t, variables{"v": strings.Repeat("a", 5000)}, `"data":{"stop":"{{unsubscribe_url}}"}`)
	for _, d := range []*notifyq.Delivery{{Channel: "PUSH", Payload: p}, digest("PUSH", p, p)} {
		d.UnsubscribeURL = optOut + strings.Repeat("u", 200)
		require.Empty(t, size.Check(size.Push, []byte(send(t, set, *d))))
	}
}

func TestAPushDigestFitsWithTheNewestItemsMembers(t *testing.T) {
	t.Parallel()
	p := payloadOf(t, variables{"v": strings.Repeat("好", 1400), "url": issueURL})
	for _, extra := range []string{`{"data":{"comment":{{.Data.v}}}}`, `{"apns":{"aps":{"alert":{"subtitle":{{.Data.v}}}}}}`} {
		for _, own := range []string{"other", "digest"} {
			set := load(t, "t/push.tmpl", `«body:{{.Data.v}}»«url:{{.Data.url}}»«json:`+extra+`»`, own+"/push.tmpl", "{{range .Items}}{{.Text}}\n{{end}}")
			got := deliver(t, set, digest("PUSH", p, p))
			require.Empty(t, size.Check(size.Push, got.payload))
			require.Regexp(t, `^好{99,}…\n好{99,}…$`, got.Text)
			require.Equal(t, issueURL, got.Data["url"])
		}
	}
	token := strings.Repeat("k", 1500)
	set := load(t, "t/push.tmpl", `«body:{{.Data.v}}»«json:{"data":{"token":"{{.Data.token}}"}}»`)
	p = payloadOf(t, variables{"v": strings.Repeat("a", 200), "token": token})
	require.Equal(t, token, deliver(t, set, digest("PUSH", slices.Repeat([][]byte{p}, 50)...)).Data["token"], "items are omitted first")
}

func TestALongLinkOrListCostsADigestNoOtherItem(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{range .Data.v}}{{.}} {{end}}{{.Data.c}} {{.Data.url}}")
	short := payloadOf(t, variables{"v": []int{}, "c": "b", "url": issueURL})
	for _, data := range []variables{
		{"v": []int{}, "c": "https://a.example/" + strings.Repeat("a", 1700), "url": issueURL},
		{"v": slices.Repeat([]int{1}, 1000), "c": "a", "url": issueURL},
	} {
		got := deliver(t, set, digest("SMS", payloadOf(t, data), short))
		require.Regexp(t, `\.\.\. (a )?\Q`+issueURL+`\E\nb \Q`+issueURL+`\E$`, got.Text)
	}
}

func TestADigestThatCannotFitIsNotSearched(t *testing.T) {
	t.Parallel()
	renders := 0
	set, err := templates.New(templates.Config{
		Funcs: map[string]any{"count": func(n int) int { renders += n / 20; return n }},
		FS:    files("t/sms.tmpl", `{{count (len .Items)}}{{range .Items}}{{.Data.v}}{{end}}`),
	})
	require.NoError(t, err)
	deliver(t, set, digest("SMS", slices.Repeat([][]byte{payloadOf(t, variables{"v": strings.Repeat("a", 9000)})}, 20)...))
	require.Less(t, renders, 8)
}

func TestASensitiveSubjectIsNotCutAtScheduling(t *testing.T) {
	t.Parallel()
	set, p := load(t, "t/email.tmpl", "«subject:{{.Data.v}}»t"), payloadOf(t, variables{"v": strings.Repeat("a", 1001)})
	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p, Sensitive: true})
	require.ErrorContains(t, err, "subject must be at most 1000 bytes, and a sensitive message is never shortened")
	require.IsType(t, &notifyq.InvalidError{}, err)
	require.Len(t, deliver(t, set, &notifyq.Delivery{Channel: "EMAIL", Payload: p, Sensitive: true}).Subject, 1000, "it was accepted earlier")
}

func TestACutNeverSplitsAMissingLink(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", `{{truncate .Data.n (print "stop " .UnsubscribeURL)}}|{{range .Data.v}}{{.}} {{$.UnsubscribeURL}} {{end}}`)
	plain := []byte(`{"text":"` + strings.Repeat("c {{unsubscribe_url}} ", 100) + `"}`)
	for n := 8; n < 20; n++ {
		p := payloadOf(t, variables{"n": n, "v": slices.Repeat([]string{strings.Repeat("a", n)}, 200)})
		for _, d := range []*notifyq.Delivery{{Channel: "SMS", Payload: p}, digest("SMS", p, plain)} {
			d.Essential, d.UnsubscribeURL = true, ""
			require.NotRegexp(t, `[A-Z]`, deliver(t, set, d).Text)
		}
	}
}
