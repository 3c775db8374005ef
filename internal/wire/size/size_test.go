package size_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/size"
)

func TestCheckAtEachLimit(t *testing.T) {
	t.Parallel()
	blocks := func(s string) string { return `{"text":"a","slack":{"blocks":[` + s + `]}}` }
	mode := func(mode, text string) string {
		return `{"text":"` + text + `","telegram":{"parse_mode":"` + mode + `"}}`
	}
	const text, divider = `{"type":"plain_text","text":"@"}`, `{"type":"divider"}`
	for _, c := range []struct {
		format        size.Format
		payload, unit string // @ is replaced by repetitions of the unit
		most          int
		field         string
	}{
		{size.SMS, `{"text":"@"}`, "中", 1600, "text"},
		{size.SMS, `{"text":null,"body":"@"}`, "😀", 800, "body"},
		{size.Inbox, `{"title":"@","url":"","other":"abc"}`, "<", size.InboxBytes - len(`{"title":""}`), "body"},
		{size.Slack, `{"text":"@"}`, "😀", 40_000, "text"},
		{size.Slack, `{"text":"a","slack":{"text":"@"}}`, "a", 40_000, "slack.text"},
		{size.Slack, blocks("@" + divider), divider + ",", 49, "slack.blocks"},
		{size.Slack, blocks(divider + `,{"type":"section","text":` + text + `}`), "&amp;", 600, "slack.blocks[1].text.text"},
		{size.Slack, blocks(`{"type":"section","fields":[` + text + `]}`), "ü", 2000, "slack.blocks[0].fields[0].text"},
		{size.Slack, blocks(`{"type":"header","text":` + text + `}`), "a", 150, "slack.blocks[0].text.text"},
		{size.Slack, blocks(`{"type":"context","elements":[` + text + `]}`), "a", 3000, "slack.blocks[0].elements[0].text"},
		{size.Slack, blocks(`{"type":"image","alt_text":"@"}`), "a", 2000, "slack.blocks[0].alt_text"},
		{size.Slack, blocks(`{"type":"markdown","text":"@"},{"type":"markdown","text":"@"}`), "a", 6000, "slack.blocks"},
		{size.Slack, blocks(`{"accessory":{"type":"button","text":` + text + `}}`), "a", 75, "slack.blocks[0].accessory.text.text"},
		{size.Slack, blocks(`{"accessory":{"type":"button","confirm":{"deny":` + text + `}}}`), "a", 30, "slack.blocks[0].accessory.confirm.deny.text"},
		{size.Slack, `{"slack":{"attachments":[{"blocks":[{"type":"header","text":` + text + `}]}]}}`, "a", 150, "slack.attachments[0].blocks[0].text.text"},
		{size.Telegram, `{"text":"@"}`, "😀", 2048, "text"},
		{size.Telegram, `{"text":"@"}`, "<br>", 1024, "text"},
		{size.Telegram, `{"text":"a","telegram":{"text":"@"}}`, "a", 4096, "telegram.text"},
		{size.Telegram, mode("HTML", "<b>@</b>"), "&amp;", 4096, "text"},
		{size.Telegram, mode("html", "@"), "<code>a</code>", 32768 / 14, "text"},
		{size.Telegram, mode("MarkdownV2", "*@*"), `\\.`, 4096, "text"},
		{size.Telegram, mode("Markdown", "[@](https://a.example)"), "~", 4096, "text"},
	} {
		with := func(n int) []byte { return []byte(strings.ReplaceAll(c.payload, "@", strings.Repeat(c.unit, n))) }
		require.Empty(t, size.Check(c.format, with(c.most)), c.payload)
		broken := size.Check(c.format, with(c.most+1))
		require.Len(t, broken, 1, c.payload)
		require.Equal(t, c.field, broken[0].Field)
		require.Equal(t, strings.HasPrefix(c.unit, divider), broken[0].Texts == nil, c.payload)
		require.Nil(t, size.Check("email", with(c.most+1)))
	}
}

func TestExcessHasTheTextsThatCount(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 4000)
	require.Equal(t, []size.Excess{{Field: "body", Rule: "must keep the push message within 3993 bytes", Texts: []string{"b", "d", "t", long}}},
		size.Check(size.Push, []byte(`{"title":"t","body":"b","data":{"k":"d"},"apns":{"k":"fits"},"webpush":{"k":"`+long+`"},"digest":"x"}`)))
	require.Equal(t, []size.Excess{{Field: "slack.blocks[0].value", Rule: "must be at most 2000 characters"}},
		size.Check(size.Slack, []byte(`{"slack":{"blocks":[{"type":"button","value":"`+long+`"}]}}`)))
}

func TestTelegramText(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"", "<b>*a*</b>", "<b>*a*</b>"},
		{"HTML", `<b>a</b> &amp;lt; &#39;&nbsp; <a href="https://a.example?a&amp;b"><i>b</i></a>`, "a &lt; '&nbsp; b (https://a.example?a&b)"},
		{"MarkdownV2", "*a* __b__ ||c|| \\*\\\\ `*_\\`` ```\n~``` [_d_\\]](https://a.example/a_b\\))", "a b c *\\ *_` \n~ d] (https://a.example/a_b))"},
		{"Markdown", "*a_b* \\_ \\. ~c~ `*` [d](https://a.example/a_b)", "a_b _ \\. ~c~ * d (https://a.example/a_b)"},
	} {
		require.Equal(t, c[2], size.TelegramText(c[1], c[0], true))
	}
}

func TestSegments(t *testing.T) {
	t.Parallel()
	r := strings.Repeat
	for text, want := range map[string]int{
		"": 0, r("ü", 160): 1, r("a", 161): 2, r("a", 306): 2, r("a", 307): 3, r("€", 80): 1, r("€", 81): 2, r("a", 152) + "€" + r("a", 152): 3,
		r("a", 69) + "…": 1, r("a", 70) + "…": 2, r("中", 134): 2, r("中", 135): 3, r("😀", 35): 1, r("😀", 67): 3, "`" + r("€", 69): 1,
	} {
		require.Equal(t, want, size.Segments(text), text)
	}
	require.True(t, size.IsGSM("Grüße {5 €}..."))
	require.False(t, size.IsGSM("a…b"))
}

func FuzzCheck(f *testing.F) {
	for _, s := range []string{"", "null", "[]", `{"text":[],"body":{},"data":1,"telegram":{"parse_mode":1}}`, `{"slack":{"blocks":[{"type":{}},[],"a"]}}`, "[a](`<a href="} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		for _, format := range []size.Format{size.SMS, size.Push, size.Inbox, size.Slack, size.Telegram} {
			for _, excess := range size.Check(format, payload) {
				require.NotEmpty(t, excess.Field)
			}
		}
		for _, mode := range []string{"HTML", "Markdown", "MarkdownV2"} {
			require.LessOrEqual(t, len([]rune(size.TelegramText(strings.ToValidUTF8(string(payload), "?"), mode, false))), len(payload))
		}
	})
}
