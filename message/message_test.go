package message

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func emailWith(members string) []byte { return []byte(`{"subject":"s","text":"t",` + members + `}`) }

func requireField(t *testing.T, field string, err error) {
	t.Helper()
	var invalid *notifyq.InvalidError
	require.ErrorAs(t, err, &invalid)
	require.Equal(t, "Payload."+field, invalid.Field)
	require.NotContains(t, err.Error(), "canary")
}

func TestStoredSendersExtendTheConfiguredList(t *testing.T) {
	t.Parallel()
	configured, err := NewSenders(map[string][]string{"acme": {"old.example"}})
	require.NoError(t, err)
	allows := func(s *Senders, tenant string, stored []string, domain string) bool {
		return s.With(tenant, stored).Check(tenant, []byte(`{"from":"a@`+domain+`"}`)) == nil
	}
	require.True(t, allows(configured, "acme", []string{"new.example"}, "new.example"))
	require.True(t, allows(configured, "acme", []string{}, "old.example"))
	require.False(t, allows(configured, "acme", nil, "new.example"), "With does not change its receiver")
	require.False(t, allows(configured, "other", []string{"new.example"}, "old.example"))
	require.False(t, allows(nil, "acme", []string{}, "new.example"), "an empty list refuses every sender")
}

func TestAddressForms(t *testing.T) {
	t.Parallel()
	a, b := Address{Email: "a@x.test"}, Address{Email: "b@x.test"}
	for value, want := range map[string][]Address{
		`null`: nil, `""`: nil, `" "`: nil, `[]`: nil,
		`" a@x.test\n"`:                                 {a},
		`"<a@x.test>; b@x.test;"`:                       {a, b},
		`["a@x.test",{"email":"b@x.test","name":null}]`: {a, b},
		`{"name":"Ann","address":"a@bücher.test"}`:      {{"Ann", "a@xn--bcher-kva.test"}},
		`"Acme, Inc. <a@x.test>, b@x.test"`:             {{"Acme, Inc.", a.Email}, b},
		`"Ann @ Shop, UK <a@x.test>"`:                   {{"Ann @ Shop, UK", a.Email}},
		`"\"c@x.test, \\\"C\\\"\" <a@x.test>"`:          {{`c@x.test, "C"`, a.Email}},
		`"=?utf-8?q?J=C3=BCrgen?= <a@x.test>"`:          {{"Jürgen", a.Email}},
	} {
		e, err := ParseEmail(emailWith(`"cc":` + value + `,"bcc":` + value + `,"reply_to":` + value))
		require.NoError(t, err, value)
		require.Equal(t, [][]Address{want, want, want}, [][]Address{e.Cc, e.Bcc, e.ReplyTo}, value)
	}
}

func TestContentForms(t *testing.T) {
	t.Parallel()
	for _, content := range []string{
		`"+/8="`, `"+/8"`, `"-_8"`, `"\u002B\/8="`, `"+/\r\n8=\n"`, `"data:image/png;base64,+/8="`, `[251, 255]`, `{"type":"Buffer","data":[251,255]}`,
		`"\\xfbff"`,
	} {
		e, err := ParseEmail(emailWith(`"attachments":[{"color":"good","text":"for Slack"},
			{"filename":"a","contentType":"text/csv;charset=\"utf-8\"","cid":"<logo>","contentDisposition":"inline","path":null,"content":` + content + `}]`))
		require.NoError(t, err, content)
		require.Equal(t, []Attachment{{Name: "a", Type: "text/csv; charset=utf-8", ContentID: "logo", Content: []byte{251, 255}}}, e.Attachments)
	}
}

func TestSubjectLosesItsFinalLineBreak(t *testing.T) {
	t.Parallel()
	e, err := ParseEmail([]byte(`{"subject":"Invoice\r\n","text":"t"}`))
	require.NoError(t, err)
	require.Equal(t, "Invoice", e.Subject)
	_, err = ParseEmail([]byte(`{"subject":"Invoice\u0000Bcc: canary\n","text":"t"}`))
	requireField(t, "subject", err)
}

func TestTabsAndLineBreaksBecomeSpaces(t *testing.T) {
	t.Parallel()
	want := Address{Name: "Ann Lee", Email: "a@x.test"}
	for _, space := range []string{`\t`, `\n`, `\r`, `\r\n`, `\u000b`, `\f`, `\u0085`, `\u2028`, `\u2029`, ` `} {
		payload := `{"subject":"Ann_Lee","text":"a\tb\nc","from":"Ann_Lee <a@x.test>","replyTo":"\"Ann_Lee\" <a@x.test>",` +
			`"cc":{"name":"Ann_Lee","email":"a@x.test"},"attachments":[{"name":"Ann_Lee","content":"eA=="}]}`
		e, err := ParseEmail([]byte(strings.ReplaceAll(payload, "_", space)))
		require.NoError(t, err, space)
		require.Equal(t, "Ann Lee", e.Subject)
		require.Equal(t, "Ann Lee", e.Attachments[0].Name)
		require.Equal(t, []Address{want, want, want}, []Address{e.From, e.ReplyTo[0], e.Cc[0]})
		require.Equal(t, "a\tb\nc", e.Text)
	}

	for _, address := range []string{`Ann <a\tb@x.test>`, `a@x.test\nb@x.test`, `b@x.test\nAnn <a@x.test>`} {
		_, err := ParseEmail(emailWith(`"cc":"` + address + `"`))
		requireField(t, "cc", err)
	}
}

func TestInvalidEmailNamesTheField(t *testing.T) {
	t.Parallel()
	many := `"` + strings.Repeat("a@x.test,", 25) + `"`
	file := func(members string) string { return `"attachments":[{"name":"a",` + members + `}]` }
	for field, cases := range map[string][]string{
		"from":           {`"from":"canary"`, `"from":"a@x.test, b@x.test"`, `"from":"ü@x.test"`, `"from":"=?utf-8?q?a=0D=0Ab?= <a@x.test>"`},
		"cc":             {`"cc":"canary@example,com"`, `"cc":"a@x.test b@x.test"`, `"cc":"a@x.test <b@x.test>"`, `"cc":7`},
		"cc[1]":          {`"cc":["a@x.test",null]`, `"cc":["a@x.test",{"email":"b@x.test","name":"canary\u0000Bcc: c"}]`},
		"bcc":            {`"cc":` + many + `,"bcc":` + many},
		"replyTo":        {`"replyTo":` + many},
		"reply_to":       {`"replyTo":"a@x.test","reply_to":"b@x.test"`},
		"attachments[0]": {file(`"path":"/canary"`), `"attachments":[{"url":"canary","text":"x"}]`, `"attachments":[null]`},
		"attachments[0].content": {
			file(`"content":null`), file(`"content":""`), file(`"content":{}`), file(`"content":"canary text"`), file(`"content":[256]`),
			file(`"content":[1,null]`), file(`"content":"\\x"`), file(`"content":"\\xfbf"`), file(`"content":{"$contentRef":"canary"}`),
		},
		"attachments[0].encoding": {file(`"content":"cafe","encoding":"hex"`)},
		"attachments[0].type":     {file(`"content":"eA==","type":"text/csv;\r\n canary=1"`), file(`"content":"eA==","type":"text/csv; canary"`)},
	} {
		for _, members := range cases {
			t.Log(members)
			_, err := ParseEmail(emailWith(members))
			requireField(t, field, err)
		}
	}
	_, err := Email{Subject: "s", HTML: "canary\xe9"}.Payload()
	requireField(t, "html", err)
}

func TestAttachmentIsRenamedOnlyWhenParsed(t *testing.T) {
	t.Parallel()
	payloadWith := func(name string) (json.RawMessage, error) {
		return Email{Subject: "s", Text: "t", Attachments: []Attachment{{Name: name, Content: []byte("x")}}}.Payload()
	}

	for given, want := range map[string]string{
		"ISO 27001:2022.pdf":     "ISO 27001_2022.pdf",
		`..\..\Zoë/"a"<b>?|.txt`: ".._.._Zoë__a__b___.txt",
		"a:\r\nBcc: b":           "a_ Bcc_ b",
		"=?utf-8?q?a=0D=0Ab?=":   "=_utf-8_q_a=0D=0Ab_=",
		"a*b; 100% (final) .pdf": "a*b; 100% (final) .pdf",
		strings.Repeat(":", 200): strings.Repeat("_", 200),
	} {
		payload, err := payloadWith(given)
		require.NoError(t, err, given)

		// The payload is part of the fingerprint, so two names must not become one request.
		var stored Email
		require.NoError(t, json.Unmarshal(payload, &stored))
		require.Equal(t, given, stored.Attachments[0].Name)

		parsed, err := ParseEmail(payload)
		require.NoError(t, err, given)
		require.Equal(t, want, parsed.Attachments[0].Name)
	}

	for _, name := range []string{"", "canary:\x1bBcc: a", "canary\x7f", "canary\x00", "canary\u009b", strings.Repeat(":", 201)} {
		_, err := payloadWith(name)
		requireField(t, "attachments[0].name", err)
	}
}

func TestAnyNameAppliesOnlyToTheConfiguredAddress(t *testing.T) {
	t.Parallel()
	configured := Address{Name: "Shop", Email: "noreply@shop.example"}
	lists, err := NewSenders(map[string][]string{"listed": {"listed.example"}})
	require.NoError(t, err)
	for _, without := range []*Senders{nil, new(Senders), lists} {
		with := without.WithAnyName().With("acme", nil)
		from, warning, err := with.Choose("acme", Address{Name: "Jon", Email: "NoReply@shop.example"}, configured)
		require.NoError(t, err)
		require.Empty(t, warning)
		require.Equal(t, Address{Name: "Jon", Email: configured.Email}, from)

		from, warning, _ = with.Choose("acme", Address{Name: "Jon", Email: "jon@shop.example"}, configured)
		require.Equal(t, configured, from)
		require.NotEmpty(t, warning)

		from, warning, _ = without.Choose("acme", Address{Name: "Jon", Email: configured.Email}, configured)
		require.Equal(t, configured, from)
		require.Contains(t, warning, "WithAnyName")
	}
	_, _, err = lists.WithAnyName().Choose("listed", Address{Name: "Jon", Email: configured.Email}, configured)
	require.Error(t, err, "it is not a sender list")
}

func TestSenders(t *testing.T) {
	t.Parallel()
	configured := Address{"Shop", "no-reply@shop.test"}
	lists, err := NewSenders(map[string][]string{"": {"Billing@Other.test"}, "acme": {"@acme.test"}, "none": {}})
	require.NoError(t, err)
	for _, c := range []struct {
		senders            *Senders
		tenant, from, want string
	}{
		{nil, "", "billing@SHOP.test", "used"},
		{nil, "", "billing@mail.shop.test", "replaced"},
		{nil, "", "billing@myshop.test", "replaced"},
		{nil, "acme", "billing@shop.test", "replaced"},
		{nil, "acme", configured.Email, "replaced"}, // the display name differs
		{lists, "", "billing@other.test", "used"},
		{lists, "", "billing@shop.test", "refused"},
		{lists, "", "a@acme.test", "refused"},
		{lists, "acme", "a@acme.test", "used"},
		{lists, "acme", "a@sub.acme.test", "refused"},
		{lists, "acme", "billing@other.test", "refused"},
		{lists, "none", "a@acme.test", "refused"},
		{lists, "unlisted", "billing@other.test", "replaced"},
	} {
		from := Address{"Billing", c.from}
		got, warning, err := c.senders.Choose(c.tenant, from, configured)
		require.Equal(t, map[string]Address{"used": from, "replaced": configured}[c.want], got, c)
		require.Equal(t, c.want == "replaced", warning != "", c)
		require.Equal(t, c.want == "refused", err != nil, c)
		require.Equal(t, err, c.senders.Check(c.tenant, emailWith(`"from":"`+from.String()+`"`)))
		require.NoError(t, c.senders.Check(c.tenant, emailWith(`"from":null`)))
	}
	_, err = NewSenders(map[string][]string{"": {"*"}})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

// FuzzParse checks that an accepted payload survives a round trip.
func FuzzParse(f *testing.F) {
	f.Add(emailWith(`"from":"A <a@x.test>","cc":"b@x.test; \"C\" <c@x.test>","headers":{"x-a":"b"},"template":{"id":1},"ttl":60.0,"data":[]`))
	f.Add(emailWith(`"attachments":[{"name":"a","type":"text/calendar; method=REQUEST","content":{"type":"Buffer","data":[1]}}]`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		roundTrip(t, raw, ParseEmail)
		roundTrip(t, raw, ParseSMS)
		roundTrip(t, raw, ParsePush)
	})
}

func roundTrip[M interface {
	Payload() (json.RawMessage, error)
}](t *testing.T, raw []byte, parse func(json.RawMessage) (M, error)) {
	m, err := parse(raw)
	if err != nil {
		require.ErrorIs(t, err, notifyq.ErrInvalid)
		return
	}
	first, err := m.Payload()
	require.NoError(t, err)
	m, err = parse(first)
	require.NoError(t, err)
	second, err := m.Payload()
	require.NoError(t, err)
	require.Equal(t, string(first), string(second))
}

// A provider that wraps another has added the cc.
func TestALateCCDoesNotGetAnEscapedLink(t *testing.T) {
	t.Parallel()
	const link = "https://example.com/stop?user=ben&key=secret"
	for _, spelling := range []string{
		`https://example.com/stop?user=ben&amp;key=secret`,
		`https:\/\/example.com\/stop?user=ben\u0026key=secret`,
		`https://track.example/?to=https%3A%2F%2Fexample.com%2Fstop%3Fuser%3Dben%26key%3Dsecret`,
	} {
		d := notifyq.Delivery{
			Channel:        notifyq.ChannelEmail,
			Recipient:      "ben@example.com",
			UnsubscribeURL: link,
			Payload:        []byte(`{"subject":"s","html":"<a href='` + spelling + `'>Stop</a>","cc":"ann@example.com"}`),
		}
		_, err := ComposeEmail(d, Address{Email: "shop@example.com"}, nil)
		require.ErrorContains(t, err, "must not be combined with an unsubscribe link", spelling)
	}
}

func TestRepliesReachASenderThatWasReplaced(t *testing.T) {
	t.Parallel()
	configured := Address{Email: "noreply@shop.example"}
	acme := Address{Name: "Acme", Email: "help@acme.example"}
	listed, err := NewSenders(map[string][]string{"listed": {"acme.example"}})
	require.NoError(t, err)

	const fromAcme = `"from":"Acme <help@acme.example>"`
	for _, c := range []struct {
		tenant  string
		members string
		from    Address
		replyTo []Address
	}{
		{"acme", fromAcme, configured, []Address{acme}},
		{"", fromAcme, configured, []Address{acme}},
		{"acme", fromAcme + `,"replyTo":[]`, configured, []Address{acme}},
		{"acme", fromAcme + `,"replyTo":"own@acme.example"`, configured, []Address{{Email: "own@acme.example"}}},
		{"listed", fromAcme, acme, nil},
		{"acme", `"from":"Acme <NoReply@shop.example>"`, configured, nil},
		{"acme", `"from":null`, configured, nil},
	} {
		d := notifyq.Delivery{Tenant: c.tenant, Recipient: "ann@example.com", Payload: emailWith(c.members)}
		m, err := ComposeEmail(d, configured, listed)
		require.NoError(t, err)
		require.Equal(t, c.from, m.From, c)
		require.Equal(t, c.replyTo, m.ReplyTo, c)
	}
}
