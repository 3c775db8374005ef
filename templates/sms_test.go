package templates_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/size"
)

func TestAnSMSIsStraightenedIfThatKeepsItInGSM(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "{{.Data.v}}")
	for value, want := range map[string]string{
		"O’Neil " + strings.Repeat("x", 137):        "O'Neil " + strings.Repeat("x", 137),
		"„Grüße“ – 10\u202fkm,\u00a0−5… co\u00adop": `"Grüße" - 10 km, -5... coop`,
		"It’s at “https://a.example/b”.":            `It's at "https://a.example/b".`,
		"It’s https://a.example/b\u00a0now":         "It's https://a.example/b now",
	} {
		assert.Equal(t, want, scheduleAndDeliver(t, set, "SMS.eu", variables{"v": value}).Text)
	}
	for _, value := range []string{
		"O’Neil in Łódź", "O’Neil 👍", "Hawaiʻi’s", // they need UCS-2 anyway
		"https://a.example/O’Neil", "https://a.example/1–2 it’s", "https://a.example/“b”", "https://a.example/b—now", "o’neil@a.example",
		"10.0.0.1/a–b", "shop.example?q=a–b", "shop.example#a–b", "in–münchen.example",
		"see—shop.example", "shop\u200b.example", "\u200b",
		strings.Repeat("…", 60),         // it would cost more
		"…" + strings.Repeat("x", 1599), // it would not fit
	} {
		got := scheduleAndDeliver(t, set, "SMS", variables{"v": value})
		assert.Equal(t, value, got.Text)
		assert.Empty(t, got.warning)
	}
}

func TestOnlyATemplatesSMSIsStraightened(t *testing.T) {
	t.Parallel()
	set := load(t, "t/sms.tmpl", "It’s {{.Data.v}}", "t/push.tmpl", "It’s {{.Data.v}}")
	p := payload("t", "", `{"v":"a"}`)
	for _, d := range []*notifyq.Delivery{
		{Channel: "PUSH", Payload: p},
		{Channel: "SMS", Payload: p, Sensitive: true},
		{Channel: "SMS", Payload: []byte(`{"text":"It’s a"}`)},
		{Channel: "SMS", Payload: payload("t", "", `{"v":"b"}`, `"text":"It’s a"`)},
	} {
		assert.Equal(t, "It’s a", deliver(t, set, d).Text)
	}
	assert.Equal(t, "It's a", deliver(t, set, digest("SMS", p)).Text)
	assert.Equal(t, "It's a\nIt's a", deliver(t, set, digest("SMS", p, p)).Text)
	own := load(t, "t/sms.tmpl", "It’s {{.Data.v}}", "digest/sms.tmpl", "{{range .Items}}• {{.Text}} {{end}}")
	assert.Equal(t, "* It's a * It's a", deliver(t, own, digest("SMS", p, p)).Text)

	revealed, _, err := core.Of(set).Display(t.Context(), &core.TemplateJob{Channel: "SMS", Payload: p})
	require.NoError(t, err)
	assert.JSONEq(t, `{"text":"It's a"}`, string(revealed))
	findings := load(t, "t/sms.tmpl", "It’s "+strings.Repeat("x", 139)).Check()
	assert.Equal(t, "t/sms.tmpl: is 1 SMS segment in GSM-7", findings[len(findings)-1].Message)
}

func TestAShortenedSMSLeavesRoomForStraightening(t *testing.T) {
	t.Parallel()
	got := scheduleAndDeliver(t, load(t, "t/sms.tmpl", "{{.Data.v}} END"), "SMS", variables{"v": strings.Repeat("Well… it’s late. ", 200)})
	assert.True(t, size.IsGSM(got.Text))
	assert.InDelta(t, 1598, len(got.Text), 2)
	assert.True(t, strings.HasSuffix(got.Text, "... END"))

	// The template's own text fits only as it is.
	own := strings.Repeat("Well… ", 250)
	got = scheduleAndDeliver(t, load(t, "t/sms.tmpl", own+"{{.Data.v}}"), "SMS", variables{"v": strings.Repeat("x", 200)})
	assert.True(t, strings.HasPrefix(got.Text, own))
	assert.Empty(t, size.Check(size.SMS, got.payload))
}
