package templates

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"text/template"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/size"
)

func formatted(t *testing.T, f formats, action string, value any) (string, error) {
	t.Helper()
	parsed, err := template.New("").Funcs(f.functions()).Parse("{{" + action + "}}")
	require.NoError(t, err)
	var out strings.Builder
	err = parsed.Execute(&out, value)
	return out.String(), err
}

func TestFormatsFollowTheLanguage(t *testing.T) {
	const polish = `plural . "plik" "pliki" "plików" "pliku"`
	for _, c := range []struct {
		language, action string
		value            any
		want             string // ~ is a no-break space
	}{
		{"", `number .`, 1234567, "1,234,567"},
		{"de", `number .`, json.Number("1234.125"), "1.234,125"},
		{"de", `. | number 2`, "-1234567.505", "-1.234.567,51"},
		{"de", `. | number`, 0.1, "0,1"},
		{"", `number 2 .`, -0.001, "0.00"},
		{"", `number 30 .`, 1, "1." + strings.Repeat("0", 30)},
		{"nl", `number .`, -1234, "-1.234"},
		{"he", `number .`, 1234, "1,234"},
		{"de-formal", `number .`, 1234, "1.234"},
		{"pirate", `number .`, 1234, "1,234"},
		{"", `money "EUR" .`, 123456750, "€1,234,567.50"},
		{"de", `. | money "eur"`, "123456750", "1.234.567,50~€"},
		{"de-ch", `money "CHF" .`, 123456750, "CHF~1'234'567.50"},
		{"fr", `money "EUR" .`, -123450, "-1\u202f234,50~€"},
		{"en-in", `money "INR" .`, 123456750, "₹12,34,567.50"},
		{"", `money "JPY" .`, 1234, "¥1,234"},
		{"", `money "KWD" .`, 1234, "KWD~1.234"},
		{"", `money "HUF" .`, 100, "HUF~1.00"},
		{"", `money "USD" .`, json.Number("-900719925474099312345"), "-$9,007,199,254,740,993,123.45"},
		{"", `money "USD" .`, json.Number("5.0"), "$0.05"},
		{"pl", polish, 1, "plik"},
		{"pl", polish, 22, "pliki"},
		{"pl", polish, 12, "plików"},
		{"pl", polish, 1.5, "pliku"},
		{"pl", `plural . "a" "b" "c"`, 1.5, "c"},
		{"pl", `plural . "a" "b"`, 2, "b"},
		{"ru", `plural . "a" "b"`, 21, "a"},
		{"ar", `plural . "a" "b"`, 0, "b"},
		{"ar", `plural . "a" "b"`, 1, "a"},
		{"ar", `plural . "a" "b" "c" "d" "e" "f"`, 11, "e"},
		{"fr", `plural . "a" "b"`, 0, "a"},
		{"fr", `plural . "a" "b" "c"`, 2, "c"},
		{"fr", `plural . "a" "b" "c"`, 2000000, "b"},
		{"ja", `plural . "a" "b"`, 1, "a"},
		{"ja", `plural . "a" "b"`, 2, "b"},
		{"ja", `plural . "a"`, 2, "a"},
		{"", `plural . "a" "b"`, json.Number("1.0"), "a"},
		{"en-gb", `plural . "a" "b"`, -1, "b"},
		{"tlh", `plural . "a" "b"`, 1, "a"},
	} {
		got, err := formatted(t, formats{language: c.language}, c.action, c.value)
		assert.NoError(t, err, c)
		assert.Equal(t, strings.ReplaceAll(c.want, "~", "\u00a0"), got, c)
	}
}

func TestFormatsRefuseBadValuesWithoutShowingThem(t *testing.T) {
	for action, want := range map[string]string{
		`number .`:             "needs a number",
		`number`:               "needs a number",
		`number 31 1`:          "0 to 30 places",
		`number . 1`:           "0 to 30 places",
		`number 1e39`:          "at most 39 digits",
		`money . 1`:            "ISO 4217",
		`money "" 1`:           "ISO 4217",
		`money "EUR" 12.5`:     "whole number of minor units",
		`money "EUR" .`:        "whole number of minor units",
		`plural . "a" "b"`:     "needs a number",
		`plural 1 "a" "b" "c"`: "the language en has one, other",
	} {
		_, err := formatted(t, formats{}, action, "canary")
		var p problem
		require.ErrorAs(t, err, &p, action)
		assert.Contains(t, string(p), want)
		assert.NotContains(t, strings.ToLower(err.Error()), "canary")
	}
}

func TestDatesUseTheLanguagesNames(t *testing.T) {
	at := time.Date(2030, time.March, 5, 14, 4, 0, 0, time.UTC)
	for _, c := range [][3]string{
		{"de", "Monday, 2. January 2006, 15:04", "Dienstag, 5. März 2030, 14:04"},
		{"de", "Monat: Jan, Mon", "Monat: März, Di."},
		{"es-mx", "2 de January", "5 de marzo"},
		{"pl", "2 January", "5 marca"},
		{"pl", "January 2006", "marzec 2030"},
		{"cs", "02. January", "05. března"},
		{"ru", "January", "март"},
		{"el", "January", "Μάρτιος"},
		{"ar", "2 Jan", "5 مارس"},
		{"zh-tw", "January2日 Mon", "3月5日 週二"},
		{"sr-latn", "Monday", "utorak"},
		{"en-gb", "Mon 2 Jan", "Tue 5 Mar"},
		{"tlh", "Monday", "Tuesday"},
	} {
		assert.Equal(t, c[2], formats{language: c[0]}.date(at, c[1]), c)
	}
	for _, layout := range []string{time.RFC1123, time.RFC1123Z, time.RFC822, time.RFC850, time.ANSIC, time.UnixDate, time.RFC3339, http.TimeFormat} {
		assert.Equal(t, at.Format(layout), formats{language: "de"}.date(at, layout))
	}
}

func TestFormatsOfAnSMSStayInGSM(t *testing.T) {
	for language := range strings.FieldsSeq("en en-in de de-ch fr fr-ca es pt it ca nl sv fi nb da pl cs hu ro tr hr lt vi") {
		f := formats{language: language, gsm: true}
		got, err := formatted(t, f, `print (number 2 .) (money "EUR" .) (money "INR" .) (money "PLN" .) (money "USD" .)`, -123456789)
		require.NoError(t, err)
		for month := range 12 {
			got += f.date(time.Date(2030, time.Month(month+1), 1, 0, 0, 0, 0, time.UTC), "Monday Mon 2 January Jan")
		}
		assert.True(t, size.IsGSM(got), "%s: %s", language, got)
	}
	french, august := formats{language: "fr", gsm: true}, time.Date(2030, time.August, 5, 0, 0, 0, 0, time.UTC)
	got, err := formatted(t, french, `print (money "EUR" .) ", " (money "INR" .)`, 123450)
	require.NoError(t, err)
	assert.Equal(t, "1 234,50 €, 1 234,50 INR", got)
	got, err = formatted(t, formats{language: "pl", gsm: true}, `money "PLN" .`, 100)
	require.NoError(t, err)
	assert.Equal(t, "1,00 PLN", got)
	assert.Equal(t, "aout", french.date(august, "January"))
	assert.Equal(t, "décembre", french.date(august.AddDate(0, 4, 0), "January"))
	assert.Equal(t, "май", formats{language: "ru", gsm: true}.date(august.AddDate(0, -3, 0), "January"))
}

func TestTheLanguagesGuidesExampleRendersAsItSays(t *testing.T) {
	guide, err := os.ReadFile("../docs/guides/languages.md")
	require.NoError(t, err)
	source := strings.TrimSpace(strings.Split(string(guide), "```")[1])
	set, err := New(Config{FS: fstest.MapFS{"invoice/email.de.tmpl": {Data: []byte(source)}}})
	require.NoError(t, err)
	payload, err := Payload("invoice", "de-AT", map[string]any{"date": "2030-03-05", "count": 1200, "cents": 123456750})
	require.NoError(t, err)
	rendered, err := set.Render(notifyq.Notification{Channel: notifyq.ChannelEmail, Payload: payload})
	require.NoError(t, err)
	assert.JSONEq(t, `{"subject": "Ihre Rechnung vom 5. März 2030", "text": "1.200 Bücher: 1.234.567,50\u00a0€"}`, string(rendered))
}
