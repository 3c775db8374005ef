package allowlist_test

import (
	"net/mail"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/allowlist"
	"github.com/notifyq/notifyq/message"
)

func check(tb testing.TB, lists map[string]string) allowlist.Check {
	tb.Helper()
	c := allowlist.Check{Lists: map[string]allowlist.List{}, Mailbox: address.SingleMailbox, WithoutTrunk: address.WithoutTrunk}
	for channel, text := range lists {
		list, err := allowlist.Parse(strings.Split(text, ","), c.Mailbox)
		require.NoError(tb, err)
		c.Lists[channel] = list
	}
	return c
}

func TestRecipients(t *testing.T) {
	t.Parallel()
	c := check(t, map[string]string{
		"": "@Shop.example, *@bücher.example,mini.example,Ann@mail.example,+1,!+1 876,+49 30 123456,+447700900*,Token,@alerts,-100123,https://push.example/a",
	})
	for channel, cases := range map[string]struct{ allowed, refused []string }{
		"EMAIL": {
			[]string{
				"a+b@SHOP.example", `"Lee, Ann" <ann@mail.example>`, "a@xn--bcher-kva.example", "a@BÜCHER.example", "a@mini.example",
				`"Ann @ Shop" <a@shop.example>`, `"Ann@Shop.example" <ann@shop.example>`,
			},
			[]string{
				"", "a@eu.shop.example", "a@myshop.example", "a@shop.example.net", "ann+x@mail.example", "a@shop.example <b@x.example>",
				"b@x.example,a@shop.example", "b @x.example, <a@shop.example>", `"b@x.example"@shop.example`, "b%x.example@shop.example",
				"a@mİni.example", "+12025550101@x.example", `"<b@x.example>" <a@shop.example>`, `"a@shop.example" <b@x.example>`, "a@shоp.example",
			},
		},
		"SMS.codes": {
			[]string{"+12025550101", "+1 (202) 555-0101", "0012025550101", "+49(0)30123456", "+447700900123"},
			[]string{"+18765550101", "0018765550101", "13812345678", "0011442079460000", "+49301234567", "+1", "+12025550101,+33123456789"},
		},
		"PUSH": {
			[]string{"Token", "@alerts", "-100123", "https://push.example/a"},
			[]string{"token", "0012025550101", "https://push.example/ab", "https://x.example/a@shop.example", "https://shop.example/"},
		},
	} {
		for _, r := range slices.Concat(cases.allowed, cases.refused) {
			assert.Equal(t, slices.Contains(cases.allowed, r), c.Refusal(channel, r, nil) == "", "%s %s", channel, r)
		}
	}
}

func TestATrunkPrefixDoesNotAvoidAnExclusion(t *testing.T) {
	t.Parallel()
	c := check(t, map[string]string{"SMS": "+49,!+49900,+1,!+1876,+7,!+77,+39,!+3989"})
	for number, allowed := range map[string]bool{
		"+49090012345": false, "0049 0900 12345": false, "+118765550101": false, "+787015550101": false,
		"+49030123456": true, "+78725550101": true, "+39089123456": true,
	} {
		assert.Equal(t, allowed, c.Refusal("SMS", number, nil) == "", number)
	}
}

var refusedPayloads = []string{
	`{"cc":"b@x.example"}`, `{"BCC":["a@shop.example; b@x.example"]}`, `{"\u0063c":{"Email":"b@x.example"}}`, `{"To":"b@x.example"}`,
	`{"cc":[{"email":"a@shop.example","address":"b@x.example"}]}`, `{"cc":"b@x.example","cc":null}`, `{"cc":{"b@x.example":"Ben"}}`,
	`{"cc":"customer-7"}`, `{"headers":{"Bcc":"b@x.example"}}`, `{"headers":{"X-SMTPAPI":" {\"to\":[\"b\\u0040x.example\"]}"}}`,
	`{"headers":{"X-SMTPAPI":""}}`, `{"cc":[[[[[[[[[[]]]]]]]]]]}`, `Bcc: b@x.example`,
}

func TestPayloads(t *testing.T) {
	t.Parallel()
	c := check(t, map[string]string{"": "@shop.example,+1,ann"})
	for _, p := range append(refusedPayloads, `{"cc":"`+strings.Repeat("a@shop.example,", 2000)+`b@x.example"}`) {
		why := c.Refusal("EMAIL", "a@shop.example", []byte(p))
		assert.NotEmpty(t, why, p)
		assert.NotContains(t, why, "@")
	}
	for _, p := range []string{
		`null`, `[1]`, `{"to":"Paris","cc":"","bcc":null,"replyTo":"b@x.example"}`, `{"cc":[{"name":"A @ B","email":"a@shop.example"}]}`,
		`{"cc":"Lee, Ann <a@shop.example>, b@shop.example,"}`, `{"headers":{"X-SMTPAPI":"{\"category\":\"a\"}"}}`,
	} {
		assert.Empty(t, c.Refusal("EMAIL", "a@shop.example", []byte(p)), p)
	}
	shared := []byte(`{"cc":"b@x.example","subscription":{"ENDPOINT":"https://push.example/b"}}`)
	assert.Empty(t, c.Refusal("SMS", "+12025550101", shared))
	assert.Contains(t, c.Refusal("PUSH", "ann", shared), "subscription")
	for to, allowed := range map[string]bool{
		"+49": true, "+12 °C": true, "+12025550101, +12025550102": true,
		"+33123456789": false, "0012025550101,0033123456789": false, "+12025550101 +33123456789": false,
	} {
		assert.Equal(t, allowed, c.Refusal("SMS", "+12025550101", []byte(`{"to":"`+to+`"}`)) == "", to)
	}
}

func TestEveryListThatCoversAChannelApplies(t *testing.T) {
	t.Parallel()
	c := check(t, map[string]string{"": "a,b,c", "SMS": "a,b,d", "SMS.codes": "a,c,d"})
	for channel, want := range map[string]string{"SMS.codes": "a", "SMS.news": "ab", "SMS": "ab", "SMS2": "abc"} {
		for _, r := range []string{"a", "b", "c", "d"} {
			assert.Equal(t, strings.Contains(want, r), c.Refusal(channel, r, nil) == "", "%s %s", channel, r)
		}
	}
}

func TestInvalidEntries(t *testing.T) {
	t.Parallel()
	for _, entry := range []string{
		"", " ", "*", "*.shop.example", "+", "+0", "+1 +44", "+1;+44", "-+1876", "!1876", "!a@shop.example", "@a.example @b.example", "a@",
		"@a.example,@b.example", "\ufeff+1", strings.Repeat("a", 2049),
	} {
		_, err := allowlist.Parse([]string{"+1", entry}, address.SingleMailbox)
		assert.ErrorContains(t, err, "entry 2", entry)
	}
}

// FuzzRefusal compares the check with the parsers that decide where mail goes.
func FuzzRefusal(f *testing.F) {
	for _, p := range append(refusedPayloads, `{"subject":"s","text":"t","cc":["A <a@shop.example>",{"email":"b@shop.example"}]}`) {
		f.Add("Ann <a@shop.example>", []byte(p))
	}
	c := check(f, map[string]string{"": "@shop.example"})
	f.Fuzz(func(t *testing.T, recipient string, payload []byte) {
		_, _ = allowlist.Parse([]string{recipient}, c.Mailbox)
		if c.Refusal("EMAIL", recipient, payload) != "" {
			return
		}
		parsed, _ := mail.ParseAddressList(recipient)
		e, _ := message.ParseEmail(payload)
		for _, a := range slices.Concat(e.Cc, e.Bcc) {
			parsed = append(parsed, &mail.Address{Address: a.Email})
		}
		for _, a := range parsed {
			require.Regexp(t, `@shop\.example$`, address.Canonical("EMAIL", a.Address))
		}
	})
}
