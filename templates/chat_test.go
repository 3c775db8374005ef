package templates_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/core"
)

const (
	toDiscord    = `"subscription":{"url":"https://discord.com/api/webhooks/1/a"}`
	toTeams      = `"subscription":{"url":"https://a.logic.azure.com/workflows/1"}`
	toSlack      = `"subscription":{"url":"https://hooks.slack.com/services/a"}`
	toGoogle     = `"subscription":{"url":"https://chat.googleapis.com/v1/spaces/a/messages"}`
	toMattermost = `"subscription":{"url":"https://chat.example/hooks/a"}`
	toRocket     = `"subscription":{"url":"https://chat.example/hooks/0123456789abcdef01234567/0123456789abcdef0123456789abcdef0123456789abcdef"}`
)

// chatText expands § to a variable, · to the word joiner and ´ to a backtick.
var chatText = strings.NewReplacer("§", "{{.Data.v}}", "·", "\u2060", "´", "`").Replace

type chatCase struct{ hook, source, value, want string }

// checkChats renders each case as the part "text", and as a string in the part "json".
func checkChats(t *testing.T, markup string, all []chatCase) {
	t.Helper()
	for _, c := range all {
		inJSON := `«json:{"text":"` + strings.ReplaceAll(c.source, "\n", `\n`) + `"}»`
		for _, source := range []string{c.source, inJSON} {
			set := load(t, "t/chat.tmpl", "«markup:"+markup+"»"+chatText(source))
			got := scheduleAndDeliver(t, set, "CHAT", variables{"v": chatText(c.value)}, c.hook)
			assert.Equal(t, chatText(c.want), got.Text, "%s with %s", source, c.hook)
		}
	}
}

func TestEachChatGetsItsMarkdownEscapes(t *testing.T) {
	t.Parallel()
	checkChats(t, "markdown", []chatCase{
		{toDiscord, "[§](u) [§]", "sign-in (v2.1)", `[sign-in (v2.1)](u) [sign\-in \(v2\.1\)]`},
		{toDiscord, "[§](u)", "a](b)\n[<@1>\\", `[a］(b) ［<·@1>\·](u)`},
		{toDiscord, "[´§´](u)", "a]", "[´a］´](u)"},
		{toDiscord, "@here §", "@here", `@here \@·here`},
		{toDiscord, "<@§>", "12", "<@12>"},
		{toDiscord, "´´´\n§\n´´´", "´´´[a](https://b)", "´´´\n´·´·´[a]·(https://b)\n´´´"},
		{toDiscord, "´´´§´´´", "a\nb", "´´´\na\nb´´´"},

		{toTeams, "[§](u) §", "sign-in (v2.1)", `[sign-in (v2.1\)](u) sign-in (v2.1\)`},
		{toTeams, "§", "Thanks, *Ann*!\r\n- a\n\nb", "Thanks, \\*Ann\\*!\n\n·- a\n\nb"},
		{toTeams, "§", `C:\a \[a](b) <at>`, `C:\a \·\[a\](b\) <·at>`},
		{toTeams, "´§´", "a_b *c* [d](e)", `´a_b \*c\* [d]·(e)´`},
		{toTeams, "[a](§)", "https://a.example/~b(c)", "[a](https://a.example/~b%28c%29)"},

		{toMattermost, "@here §", "@channel\na@all", "@here \\@·channel\na\\@·all"},
		{toMattermost, "@§", "ann.lee", "@ann.lee"},
		{toMattermost, "@§", "all", "@·all"},
		{toMattermost, "[§](u)", "http://a/@ann", `[http\:\/\/a\/\@·ann](u)`},
		{toMattermost, "§", "<a|b>", `&lt;a\|b\>`},
		{toMattermost, "<§>", "https://a.example|b", "<https://a.example%7Cb>"},
		{toMattermost, "´§´", "@Override f[0](x)", "´@Override f[0](x)´"},

		{toRocket, "§", "sign-in *a* b_c [b](c) @all", `sign-in \*a\* b_c [b]·(c) @·all`},
		{toGoogle, "§", "sign-in > <users/all>", "sign-in > <·users/all>"},
		{toSlack, "§", "sign-in <!here>", "sign-in &lt;!here&gt;"},
	})
}

func TestEachChatGetsItsSlackEscapes(t *testing.T) {
	t.Parallel()
	checkChats(t, "slack", []chatCase{
		{toSlack, "<!here> §", "<!here> [a](b)", "<!here> &lt;!here&gt; [a](b)"},

		{toMattermost, "@here <!here> §", "@channel\n[a](b) <!all>", "@here <!here> @·channel\n[a]·(b) &lt;!all&gt;"},
		{toMattermost, "@§ {{raw ´@ben´}}", "ann", "@ann @ben"},
		{toMattermost, "§§", "all @", "all @·all @·"},
		{toMattermost, "[a]§", "(b)", "[a]·(b)"},
		{toMattermost, "<u|§>", "[bug] a|b\n@ann", "<u|[bug] a｜b @·ann>"},
		{toMattermost, "<u|§>", "a](b)", "<u|a］·(b)>"},
		{toMattermost, "<§|a>", "https://a.example/)@all", "<https://a.example/%29%40all|a>"},
		{toMattermost, "§", "[ https://a.example/@ann", "[ https://a.example/%40ann"},

		{toGoogle, "<users/all> §", "a > b & <https://c|d>", "<users/all> a > b & <·https://c|d>"},
		{toGoogle, "<u|§>", "a > b", "<u|a ＞ b>"},
		{toRocket, "§", "#a@ann.lee", "#a@·ann.lee"},
		{toRocket, "§", "a > b @all", "a > b @·all"},
		{toDiscord, "§", "a & [b](c)", "a & [b]·(c)"},
		{toTeams, "§", "a &\n[b](c)", "a &\n\n\\[b\\](c\\)"},
	})
}

func TestAddressesAndLinksStayUsableInEveryChat(t *testing.T) {
	t.Parallel()
	const text = "Ask ann.lee+a@b.example or see https://a.example/@ann/b_c?d=1 now"
	for _, hook := range []string{toDiscord, toTeams, toSlack, toGoogle, toRocket, toMattermost} {
		for _, markup := range []string{"markdown", "slack"} {
			checkChats(t, markup, []chatCase{{hook, "[a](b)\n§", text, "[a](b)\n" + text}})
		}
	}
}

func TestOnlyTheMarkupOfACardIsEscaped(t *testing.T) {
	t.Parallel()
	const value = "@a_.>"
	// P stands for plain text, and M for markup.
	for _, c := range []struct{ hook, card, escaped string }{
		{toDiscord, `{"embeds":[{"timestamp":"P","fields":[{"value":"M"}]}],"components":[{"label":"P"},{"content":"M"}]}`, `\\@a\\_\\.\\>`},
		{toTeams, `{"body":[{"text":"M"},{"facts":[{"title":"M"}]},{"inlines":[{"text":"P"}]}],"actions":[{"title":"P"}]}`, `@a\\_.>`},
		{toMattermost, `{"channel":"P","attachments":[{"title_link":"P","fields":[{"value":"M"}]}]}`, `\\@·a\\_\\.\\>`},
		{toGoogle, `{"cardsV2":[{"text":"M"}]}`, `@·a_.&gt;`},
	} {
		source := strings.NewReplacer("P", "§", "M", "§").Replace(c.card)
		set := load(t, "t/chat.tmpl", chatText(`«markup:markdown»«json:{"chatwebhook":`+source+`}»`))
		got := scheduleAndDeliver(t, set, "CHAT", variables{"v": value}, c.hook)

		want := strings.NewReplacer("P", value, "M", chatText(c.escaped)).Replace(c.card)
		assert.JSONEq(t, `{"chatwebhook":`+want+`,`+c.hook+`}`, string(got.payload))
	}
}

func TestADigestIsEscapedForItsChat(t *testing.T) {
	t.Parallel()
	const linked = "«markup:markdown»{{range .Items}}[{{.Subject}}](u) {{.Text}};{{end}}"
	for _, c := range []chatCase{
		{toTeams, "", "a.b", "a.b: @ops a.b\n\na.b: @ops a.b"},
		{toMattermost, "", "@all", "\\@·all: @ops \\@·all\n\\@·all: @ops \\@·all"},
		{toMattermost, "«markup:slack»{{range .Items}}{{.Subject}} {{.Text}};{{end}}", "@all", strings.Repeat(`@·all @ops \@·all;`, 2)},
		{toDiscord, linked, "a.]", strings.Repeat(`[a.］](u) @ops a\.\];`, 2)},
		{toTeams, linked, "a.]", strings.Repeat(`[a.\]](u) @ops a.\];`, 2)},
	} {
		sources := []string{"t/chat.tmpl", chatText("«markup:markdown»«title:§»«text:@ops §»")}
		if c.source != "" {
			sources = append(sources, "digest/chat.tmpl", c.source)
		}

		item := payloadOf(t, variables{"v": c.value}, c.hook)
		got := deliver(t, load(t, sources...), digest("CHAT", item, item))
		assert.Equal(t, chatText(c.want), got.Text, c)
	}
}

func TestShortenedTextMentionsNobody(t *testing.T) {
	t.Parallel()
	text := strings.Repeat("@all [a](b) words-to-fill-the-message ", 120)
	for _, source := range []string{"«markup:slack»§", "«markup:markdown»{{range .Data.list}}{{.}} {{end}}"} {
		set := load(t, "t/chat.tmpl", chatText(source))
		got := scheduleAndDeliver(t, set, "CHAT", variables{"v": text, "list": strings.Fields(text)}, toMattermost)
		assert.Contains(t, got.Text, "…")
		assert.NotRegexp(t, `@a|\]\(`, got.Text)
		assert.LessOrEqual(t, len([]rune(got.Text)), 4096)
	}
}

func TestRenderAndRevealShowWhatEachChatGets(t *testing.T) {
	t.Parallel()
	set := load(t, "t/chat.tmpl", chatText("«markup:slack»§"))
	data := variables{"v": "@all >"}
	for _, hook := range []string{toSlack, toMattermost, toGoogle} { // a cached result must not serve the next chat
		sent := scheduleAndDeliver(t, set, "CHAT", data, hook)
		revealed, _, err := core.Of(set).Display(t.Context(), &core.TemplateJob{Channel: "CHAT", Payload: payloadOf(t, data, hook)})
		require.NoError(t, err)
		assert.JSONEq(t, string(sent.payload), string(revealed))
	}
}

func TestThePreviewTakesTheChatFromTheFileName(t *testing.T) {
	t.Parallel()
	set := load(t, "t/teams.tmpl", chatText("«markup:markdown»§"), "t/sample.json", `{"v":"v2.1"}`)
	_, shown, err := core.Of(set).Preview("t/teams.tmpl", false)
	require.NoError(t, err)
	assert.JSONEq(t, `{"text":"v2.1"}`, string(shown))
}
