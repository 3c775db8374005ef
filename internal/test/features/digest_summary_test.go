package features

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/telegram"
	"github.com/notifyq/notifyq/providers/twilio"
)

// summary returns the payload of a digest. Its tests are here because they need the providers: in package digest, they would
// compile the root package again.
func summary(t *testing.T, channel string, payloads ...string) json.RawMessage {
	t.Helper()
	items := make([]digest.Item, len(payloads))
	for i, p := range payloads {
		items[i].Payload = []byte(p)
	}

	payload, err := digest.Rewrite(channel, "", items)
	require.NoError(t, err)
	return payload
}

func TestDefaultSummary(t *testing.T) {
	t.Parallel()
	payload := summary(t, "EMAIL", `{"subject":"Comment","text":"Looks\ngood"}`, `[1]`, `{"text":7}`,
		`{"body":"Thanks","from":"team@example.com","cc":["cc@example.com"],"subscription":{"keys":{}}}`)
	email, err := message.ParseEmail(payload)
	require.NoError(t, err)
	require.Equal(t, "4 new notifications", email.Subject)
	require.Equal(t, "- Comment: Looks good\n- Thanks\nand 2 more", email.Text)
	require.NotZero(t, email.From)
	require.Empty(t, email.Cc)
	push, err := message.ParsePush(payload)
	require.NoError(t, err)
	require.JSONEq(t, `{"keys":{}}`, string(push.Subscription))
}

func FuzzProvidersAcceptTheSummary(f *testing.F) {
	for _, text := range []string{"", " ", "a\x00\r\nb", `{"$contentRef":1}`, strings.Repeat("<", 300), strings.Repeat("😀", 500)} {
		f.Add(text, uint8(0))
		f.Add(text, uint8(150))
	}
	f.Fuzz(func(t *testing.T, text string, more uint8) {
		item, err := json.Marshal(map[string]string{"text": text})
		require.NoError(t, err)
		items := slices.Repeat([]string{string(item)}, 1+int(more))
		require.NoError(t, smtp.Check(summary(t, "EMAIL", items...)))
		short := summary(t, "OTHER", items...)
		for _, check := range []func(json.RawMessage) error{twilio.Check, apns.Check, slack.Check, telegram.Check} {
			require.NoError(t, check(short))
		}
		for _, format := range []size.Format{size.SMS, size.Push, size.Slack, size.Telegram} {
			require.Empty(t, size.Check(format, short))
		}
	})
}

func TestSummaryKeepsOneUnsubscribeLink(t *testing.T) {
	t.Parallel()
	item := func(text string) string { return `{"text":"` + text + ` {{ unsubscribe_url }}"}` }
	long := strings.Repeat("x", 150)
	for want, items := range map[string][]string{
		"- Hi {{unsubscribe_url}}":     {item("Hi")},
		"- x.test/{{unsubscribe_url}}": {`{"text":"x.test/{{unsubscribe_url}}"}`},
		"- x.test/{{unsubscribe_url}}\n- " + long + "\nUnsubscribe: {{unsubscribe_url}}": {`{"text":"x.test/{{unsubscribe_url}}"}`, item(long)},
		"- Hi\n- Bye\nUnsubscribe: {{unsubscribe_url}}":                                  {item("Hi"), item("Bye")},
		"- " + long + "\nUnsubscribe: {{unsubscribe_url}}":                               {item(long)},
		strings.Repeat("- "+long+"\n", 3) + "and 2 more\nUnsubscribe: {{unsubscribe_url}}": append(
			slices.Repeat([]string{`{"text":"` + long + `"}`}, 4), item("Hi")),
	} {
		var got struct{ Text string }
		require.NoError(t, json.Unmarshal(summary(t, "SMS", items...), &got))
		require.Equal(t, want, got.Text)
	}
}

func TestSummaryKeepsLinksCharactersAndMarkupWhole(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 145) + " "
	for item, want := range map[string]string{
		`{"text":"` + long + `https://shop.example/orders/7"}`:                                             long + "...",
		`{"text":"` + long + `👩\u200d👩\u200d👧"}`:                                                           long + "...",
		`{"text":"` + long + `<#C1|all the news>"}`:                                                        long + "...",
		`{"text":"` + long + `&lt;&lt;&amp;&amp;"}`:                                                        long + "&lt;&lt;...",
		`{"text":"https://shop.example/` + long + `is down"}`:                                              "... is down",
		`{"text":"<@U1> &amp; <https://a.example|b>"}`:                                                     "<@U1> &amp; <https://a.example|b>",
		`{"text":"<b>Can&#39;t</b> <a href='https://a.example'>pay</a>","telegram":{"parse_mode":"HTML"}}`: "Can't pay (https://a.example)",
		`{"text":"*Paid* 1\\.50","telegram":{"parse_mode":"MarkdownV2"}}`:                                  "Paid 1.50",
		`{"text":"&lt;!channel&gt;&#1;a","telegram":{"parse_mode":"HTML"}}`:                                "< !channel> a",
	} {
		var got struct{ Text string }
		require.NoError(t, json.Unmarshal(summary(t, "CHAT", item), &got))
		require.Equal(t, "- "+want, got.Text)
	}
}
