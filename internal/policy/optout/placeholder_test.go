package optout

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/html"
)

func payloadOf(t *testing.T, member, value string) []byte {
	t.Helper()
	payload, err := json.Marshal(map[string]string{member: value})
	require.NoError(t, err)
	return payload
}

func fillMember(t *testing.T, member, value string) string {
	t.Helper()
	var filled map[string]string
	require.NoError(t, json.Unmarshal(Fill(payloadOf(t, member, value), "LINK"), &filled))
	return filled[member]
}

func TestOtherSpellingsCountOnlyAsAWholeHref(t *testing.T) {
	t.Parallel()
	for _, spelling := range []string{"%7b%7b%20unsubscribe_url%20%7d%7d", "{{%20unsubscribe_url}}", "%7B%7B+unsubscribe_url+%7D%7D", "{{  unsubscribe_url }}"} {
		for _, link := range []string{`<a href="_">`, "<a\nHREF = '_'>", `<a href="_"><a href="_">`} {
			assert.Equal(t, strings.ReplaceAll(link, "_", "LINK"), fillMember(t, "html", strings.ReplaceAll(link, "_", spelling)))
		}
		for _, other := range []string{`<img src="https://x.test/?_">`, `<a href="https://x.test/?_">`, `<a href="_.x.test">`, `<a data-href="_">`, "_"} {
			text := strings.ReplaceAll(other, "_", spelling)
			assert.Equal(t, text, fillMember(t, "html", text))
		}
	}
}

func FuzzEscapedTextGetsNoLink(f *testing.F) {
	for _, seed := range append(placeholders[:], `<a href="%7b%7b%20unsubscribe_url%20%7d%7d">`, "{{unsubscribe_unsubscribe_urlurl}}") {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, member := range []string{"text", "html"} {
			require.False(t, HasPlaceholder(payloadOf(t, member, Escape(text))))
			fillMember(t, member, text) // the result is valid JSON
		}
	})
}

func TestSchemeBeforeAPlaceholderIsRemoved(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"http://", "https://", "HTTP://", `http:\/\/`, `https:\u002F\u002f`} {
		for _, spelling := range append(placeholders[:], "%7B%7B%20unsubscribe_url%20%7D%7D") {
			payload := []byte(`{"html":"<a href=\"` + scheme + spelling + `\">"}`)
			before := string(payload)
			assert.Equal(t, `{"html":"<a href=\"LINK\">"}`, string(Fill(payload, "LINK")))
			assert.True(t, HasPlaceholder(payload))
			assert.Equal(t, before, string(payload))
		}
	}
	assert.Equal(t, "Stop:\nLINK or LINK", fillMember(t, "text", "Stop:\nhttp://{{unsubscribe_url}} or https://{{unsubscribe_url}}"))
	assert.Equal(t, `<a href="LINK"><a href='LINK'>`, fillMember(t, "html", `<a href="http://{{unsubscribe_url}}/"><a href='http://%7B%7Bunsubscribe_url%7D%7D/'>`))
	for _, text := range []string{Escape(`<a href="http://{{unsubscribe_url}}">`), `<a href="http://{{%20unsubscribe_url}}.x.test">`} {
		assert.Equal(t, text, fillMember(t, "html", text))
	}
}

// In these tables, ✓ is a placeholder that gets the link, and ✗ is one that stays.
var (
	textCases = []string{
		"✓", "Stop:✓.", "(✓)", "<✓|Stop>", "[Stop](✓)", "✓?lang=de", "配信停止：✓", "https://shop.example/\n✓",
		"<https://shop.example|Home>|<✓|Stop>", "<mailto:stop@shop.example?subject=stop>,<✓>", `<a href="✓">✓</a>`,
		"https://x.test/✗", `"https://x.test/✗/"`, "https://x.test/a.png?✗ ✓", "![](https://x.test/?✗)", "https://x.test/?(✗)",
		"https://x.test/?[a](✗)", `https://x.test/?"✗`, "https://x.test/?https://✗", "https://x.test/?✗✗,✗", "www.x.test?✗",
		"x.test/#✗", "//x/✗", "mailto:eve@x?body=✗", "https://x.test/?\u00a0✗", "<!-- <a b=' ✓",
		"![](<https://x.test/? ✗ ✗>) ✓", "![](https://x.test/?>✗)", `![](<https://x.test/?\> ✗>)`, "![](https&colon;&sol;&sol;x&sol;✗)",
		"[a]: <https://x.test/? ✗>", "[stop]: ✓", "[Stop](<✓>)", "[a](<b\n✓", "[Shop]: to stop, open ✓",
		"[a](b)![](<https://x.test/? ✗>)", "[a](b)![]( https://x.test/?>✗)", "[a](![](<https://x.test/?✗ ✗>)", "[a](<![](\n<https://x.test/? ✗>)",
		"items[0]:\n\n[Stop](✓)", "items[0]:\n配信停止：✓", "items[0]:\n\n<https://shop.example|Home>|<✓|Stop>", "[Stop](✓)|[Settings](✓)",
	}
	htmlCases = []string{
		"<p>Stop: ✓</p>", `<a href="✓">✓</a>`, "<A HREF=✓>", "<a href=' ✓?lang=de'>", `<a title=">" href="✓">`,
		`<a href="https://shop.example/">https://shop.example/</a><br>✓`, `<style>a{}</style>✓`, `<textarea><a href="✓">`,
		`<!--[if mso]><v:roundrect href="✓"><v:fill src="https://x.test/?✗"/></v:roundrect><![endif]-->`,
		`<!--[if !mso]><!--><a href="✓"><!--<![endif]-->`,
		`<img src="https://x.test/a.png?✗"><a href="✓">`, `<img src="https://x.test/? ✗">`, `<img src="https://x.test/?>✗">`,
		`<img src='https://x.test/? href="✗"'>`, `<img srcset="https://x.test/?✗ 2x" alt="✗">`, `<a href="https://x.test/?✗">`,
		`<a href="https://x.test/?https://✗">`, `<a href="✓" ping="https://x.test/?✗">`, `<a data-href="✗">`,
		`<p style="background:url('https://x.test/? ✗')">`, `<style>p{background:url("https://x.test/? ✗")}</style>`,
		`<noscript><img src="https://x.test/? ✗"></noscript>`, "<p>https://x.test/?✗</p>", "https&#58;&#47;&#47;x&#47;✗",
		"<!-- ✗ -->", `<img src="https://x.test/? ✗`,
	}
)

func TestOnlyPlaceholdersThatCannotLeakAreFilled(t *testing.T) {
	t.Parallel()
	for member, cases := range map[string][]string{"text": textCases, "html": htmlCases, "bodyHtml": htmlCases} {
		for _, c := range cases {
			for _, spelling := range placeholders {
				written := strings.NewReplacer("✓", spelling, "✗", spelling).Replace(c)
				want := strings.NewReplacer("✓", "LINK", "✗", spelling).Replace(c)
				assert.Equal(t, want, fillMember(t, member, written))
				assert.Equal(t, strings.Contains(c, "✗"), HasUnfilled(Fill(payloadOf(t, member, written), "LINK")), written)
			}
		}
	}
}

func TestManyPlaceholdersDoNotCostTheFooterItsLink(t *testing.T) {
	t.Parallel()
	comment := strings.Repeat(`{{unsubscribe_url}} <a href="{{unsubscribe_url}}">a</a>`, 1000)
	for _, member := range []string{"text", "html"} {
		filled := fillMember(t, member, comment+`<a href="{{unsubscribe_url}}">Stop</a>`)
		assert.True(t, strings.HasSuffix(filled, `<a href="LINK">Stop</a>`), member)
	}
}

func TestFillKeepsTheRestOfAPayload(t *testing.T) {
	t.Parallel()
	const payload = `{ "n": 1.0, "unsubscribe_url": ["\u003c", {"a": "✓ {{unsubscribe\u005furl}}"}], "html": "✓" }`
	written := strings.ReplaceAll(payload, "✓", placeholders[0])
	filled := Fill([]byte(written), "LINK")
	assert.Equal(t, strings.ReplaceAll(payload, "✓", "LINK"), string(filled))
	assert.False(t, HasUnfilled(filled))
}

func TestOnlyAWholeHrefNeedsALink(t *testing.T) {
	t.Parallel()
	for page, want := range map[string]bool{
		`<a href="{{unsubscribe_url}}">`:                               true,
		`<a href={{ unsubscribe_url }}>`:                               true,
		`<a href="http://%7B%7Bunsubscribe_url%7D%7D/">`:               true,
		`<!--[if mso]><v:rect href="{{unsubscribe_url}}"><![endif]-->`: true,
		`<p>Write href="{{unsubscribe_url}}" in your footer</p>`:       false,
		`&lt;a href="{{unsubscribe_url}}"&gt;`:                         false,
		`<a href="{{unsubscribe_url}}?a" title="{{unsubscribe_url}}">`: false,
	} {
		assert.Equal(t, want, NeedsLink(payloadOf(t, "html", page)), page)
		assert.False(t, NeedsLink(payloadOf(t, "text", page)), page)

		digest := `{"digest":{"items":[1,{},{"payload":` + string(payloadOf(t, "html", page)) + `}]}}`
		assert.Equal(t, want, NeedsLink([]byte(digest)), page)
	}
}

func TestAMembersNameDecidesHowItIsRead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		member, text string
		filled       bool
	}{
		{"comment", "<img src=\"https://other.example/a.png?\n{{unsubscribe_url}}\">", false},
		{"stop", "{{unsubscribe_url}}", true},
		{"footer", `<a href="{{unsubscribe_url}}">Stop</a>`, true},
		{"text", "a <b and so on\n{{unsubscribe_url}}", true},
		{"subject", "{{unsubscribe_url}}", false},
		{"html", "https://shop.example/help&nbsp;|&nbsp;{{unsubscribe_url}}", true},
	} {
		assert.Equal(t, c.filled, HasPlaceholder(payloadOf(t, c.member, c.text)), c.text)
	}
}

func TestNamesAndAddressesGetNoLink(t *testing.T) {
	t.Parallel()
	for payload, filled := range map[string]bool{
		`{"replyTo":{"name":"Eve ✓","email":"eve@other.example"}}`: false,
		`{"reply_to":["Eve ✓ <eve@other.example>"]}`:               false,
		`{"digest":{"items":[{"payload":{"from":"Eve ✓"}}]}}`:      false,
		`{"attachments":[{"name":"✓ ✓.txt"}]}`:                     false,
		`{"attachments":[{"text":"✓"}]}`:                           true,
		`{"headers":{"List-Unsubscribe":"<✓>"}}`:                   true,
	} {
		assert.Equal(t, filled, HasPlaceholder([]byte(strings.ReplaceAll(payload, "✓", placeholders[0]))), payload)
	}
}

func FuzzLinkIsInNoOtherURL(f *testing.F) {
	for _, c := range append(htmlCases, textCases...) {
		f.Add(strings.NewReplacer("✓", placeholders[0], "✗", placeholders[1]).Replace(c))
	}

	// Parsers disagree about where these elements end, which is why sanitizers remove them.
	unsanitized := regexp.MustCompile(`(?i)<(svg|math|title|textarea|xmp|iframe|noembed|noframes|plaintext|select|frameset)`)

	f.Fuzz(func(t *testing.T, page string) {
		Fill([]byte(page), "LINK") // a Prepare hook may return anything
		NeedsLink([]byte(page))
		if strings.Contains(page, "LINK") || unsanitized.MatchString(page) {
			return
		}

		assert.True(t, strings.HasSuffix(fillMember(t, "text", page+"\n{{unsubscribe_url}}"), "\nLINK"))

		root, err := html.ParseWithOptions(strings.NewReader(fillMember(t, "html", page)), html.ParseOptionEnableScripting(false))
		if err != nil {
			return // the page is nested too deeply
		}
		for node := range root.Descendants() {
			for _, a := range node.Attr {
				startsHref := a.Key == "href" && strings.HasPrefix(strings.TrimSpace(a.Val), "LINK")
				assert.True(t, startsHref || !strings.Contains(a.Val, "LINK"), "%s=%q", a.Key, a.Val)
			}
		}
	})
}
