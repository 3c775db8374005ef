package size_test

import (
	"encoding/xml"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/size"
)

// cuts returns the distinct results for every n that shortens s, without their ellipsis.
func cuts(t *testing.T, s string, m size.Markup) (all []string) {
	t.Helper()
	length := utf8.RuneCountInString(s)
	for n := range length {
		cut, ok := strings.CutSuffix(size.Cut(s, n, m, "…"), "…")
		require.True(t, ok)
		require.Less(t, utf8.RuneCountInString(cut), max(n, 1))
		all = append(all, cut)
	}
	require.Equal(t, s, size.Cut(s, length, m, "…"))
	require.True(t, slices.IsSortedFunc(all, func(a, b string) int { return utf8.RuneCountInString(a) - utf8.RuneCountInString(b) }))
	return slices.Compact(all)
}

func TestCutKeepsCharactersWhole(t *testing.T) {
	t.Parallel()
	for _, c := range []string{
		"a", "中", "e\u0301\u0323", "👩\u200d👩\u200d👧", "👍🏽", "🇩🇪", "1\ufe0f\u20e3", "❤\ufe0f", "葛\U000e0100", "\u1112\u1161\u11ab", "क्षि", "น้ำ", "ｶﾞ", "\r\n",
		"🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
	} {
		require.Equal(t, []string{"", c, c + c}, cuts(t, c+c+c+" ", size.Plain), c)
	}
}

func TestCutKeepsLinksWhole(t *testing.T) {
	t.Parallel()
	for _, link := range []string{
		"https://shop.example/a?b=1&c=(2)#d", "shop://orders/7", "WWW.shop.example", "mailto:ann@example.com?subject=Hi", "tel:+12025550123",
		"ann.lee+x@mail.example.com", "jürgen@müller.example", "shop.example/x", "https://shop.example/wiki/Москва", "https://shop.example/wiki/東京タワー",
		`https\:\/\/shop\.example\/a\_b`, `ann\.lee\@my\-shop\.example`,
	} {
		require.True(t, size.IsLink(" "+link+"\n"), link)
		require.Equal(t, []string{"", "a", "a ", "a " + link + " "}, cuts(t, "a "+link+" bc", size.Plain))
		require.Equal(t, []string{"", "见", "见" + link + "。"}, cuts(t, "见"+link+"。谢谢", size.Plain))
	}
	for _, text := range []string{"", "word", "report.pdf", "@ann", "a@example.com,b@example.com", "see https://shop.example", "https://shop.example/a谢谢"} {
		require.False(t, size.IsLink(text), text)
	}
	for _, link := range []string{"https://shop.example/a", "https://shop.example/"} {
		require.Equal(t, 100, utf8.RuneCountInString(size.Cut(link+strings.Repeat("谢", 1000), 100, size.Plain, "…")))
	}
	require.Equal(t, "a …", size.Cut("a https://shop.example/"+strings.Repeat("x", 1<<20), 100, size.Plain, "…"))
}

func TestCutKeepsMarkupValid(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		markup size.Markup
		text   string
		want   []string
	}{
		{size.Plain, "<b>&a;", []string{"<", "<b", "<b>", "<b>&"}},
		{size.SlackMarkup, "&amp;<https://a.example|a b><@U1><3xx", []string{
			"&amp;", "&amp;<https://a.example|a b>", "&amp;<https://a.example|a b><@U1>", "&amp;<https://a.example|a b><@U1><", "&amp;<https://a.example|a b><@U1><3",
		}},
		{size.TelegramHTML, `<b>a<a href="x>y">&#39;b</a></b>xx`, []string{`<b>a</b>`, `<b>a<a href="x>y">&#39;</a></b>`, `<b>a<a href="x>y">&#39;b</a></b>`}},
		{size.TelegramHTML, "<b>www.a.example</b> xx", []string{"<b>www.a.example</b> "}},
		{size.Markdown, `\.\\[a\]](b\))xx`, []string{`\.`, `\.\\`, `\.\\[a\]](b\))`}},
		{size.Markdown, "*a_bc_*xx", []string{"*a*", "*a_b_*", "*a_bc_*"}},
		{size.Markdown, "||a~bc~||xx", []string{"||a||", "||a~b~||", "||a~bc~||"}},
		{size.Markdown, "__a_b_c__xx", []string{"__a__", "__a_b_c__"}},
		{size.Markdown, "`*[a*`xx", []string{"`*`", "`*[`", "`*[a`", "`*[a*`"}},
		{size.Markdown, "```\nab```xx", []string{"```\n```", "```\na```", "```\nab```"}},
		{size.Markdown, "~5xx", []string{"~", "~5"}},
	} {
		require.Equal(t, c.want, cuts(t, c.text, c.markup)[1:], c.text)
	}
}

func FuzzStraighten(f *testing.F) {
	f.Add("O’Neil… “https://a.example/b”\u00a0–")
	f.Fuzz(func(t *testing.T, s string) {
		got := size.Straighten(s)
		require.True(t, got == s || size.IsGSM(got))
		require.LessOrEqual(t, size.Segments(got), size.Segments(s))
		isMark := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
		require.Equal(t, strings.Join(strings.FieldsFunc(s, isMark), ""), strings.Join(strings.FieldsFunc(got, isMark), ""))
	})
}

func FuzzCut(f *testing.F) {
	for _, s := range []string{"", "\xff<", `<b>a &amp; <i x="1">www.a.example</i></b> b`, "*a _b_* `c` [d](e) \\", "见https://a.example/谢 🇩🇪 <@U1>"} {
		f.Add(s)
	}
	isXML := func(s string) bool {
		decoder := xml.NewDecoder(strings.NewReader("<r>" + s + "</r>"))
		for {
			if _, err := decoder.Token(); err != nil {
				return err == io.EOF //nolint:errorlint // Token returns it unwrapped
			}
		}
	}
	f.Fuzz(func(t *testing.T, s string) {
		s = s[:min(len(s), 100)]
		for _, m := range []size.Markup{size.Plain, size.SlackMarkup, size.TelegramHTML, size.Markdown} {
			for n := range len(s) {
				require.LessOrEqual(t, utf8.RuneCountInString(size.Excerpt(s, n, m, "…")), max(n, 1))
			}
			for _, cut := range cuts(t, s, m) {
				require.True(t, utf8.ValidString(cut) || !utf8.ValidString(s))
				if m == size.Plain || m == size.SlackMarkup {
					require.True(t, strings.HasPrefix(s, cut))
				}
				// Telegram has no comments, empty tags or unusual names.
				if m == size.TelegramHTML && isXML(s) && !strings.ContainsAny(s, "!?:_") && !strings.Contains(s, "/>") && len(s) == len([]rune(s)) {
					require.True(t, isXML(cut), cut)
				}
			}
		}
	})
}
