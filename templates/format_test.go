package templates

import (
	"encoding/json"
	"net/http"
	"os"
	"slices"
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
		{"es-mx", `money "USD" .`, 4900, "USD~49.00"},
		{"es-mx", `money "MXN" .`, 4900, "$49.00"},
		{"pt-cv", `money "CVE" .`, 4950, "49$50~\u200b"},
		{"", `money "SVC" .`, 100, "SVC~1.00"},
		{"", `money "BGN" .`, 100, "BGN~1.00"},
		{"", `moneyMajor "USD" .`, "20.00", "$20.00"},
		{"", `moneyMajor "USD" .`, 1234, "$1,234.00"},
		{"", `moneyMajor "USD" .`, json.Number("0.0025"), "$0.0025"},
		{"", `moneyMajor "USD" .`, json.Number("0.30000000000000004"), "$0.30"},
		{"", `moneyMajor "JPY" .`, "1234.00", "¥1,234"},
		{"de", `moneyMajor "eur" .`, "-19.9", "-19,90~€"},
		{"de-at", `number .`, 1234567, "1~234~567"},
		{"", `number . 1.5`, "2", "1.50"},
		{"pl", polish, "22", "pliki"},
		{"", `plural . "a" "b"`, "1", "a"},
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
		`money "EUR" "19.99"`:  "use moneyMajor",
		`moneyMajor "EUR" .`:   "needs a number",
		`moneyMajor . 1`:       "ISO 4217",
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
		{"be", "January 2006", "сакавік 2030"},
		{"ko", "Monday PM 3:04", "화요일 오후 2:04"},
		{"ko", "Monday 3:04 PM", "화요일 오후 2:04"},
		{"ko", "3:04:05pm MST", "오후 2:04:00 UTC"},
		{"ko", "PM 3시 04분", "오후 2시 04분"},
		{"ko", "3 PM", "오후 2시"},
		{"ja", "3:04 PM", "午後2:04"},
		{"zh-tw", "03:04PM", "下午2:04"},
		{"tr", "3:04 PM", "ÖS 2:04"},
		{"es-mx", "3:04 PM", "2:04 p.m."},
		{"de", "3:04pm", "2:04pm"},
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

func TestTheGuidesTranslationRendersAsItSays(t *testing.T) {
	guide, err := os.ReadFile("../docs/guides/templates.md")
	require.NoError(t, err)
	_, example, found := strings.Cut(string(guide), "`invoice/email.de.tmpl`:\n\n```text\n")
	require.True(t, found)
	source, _, _ := strings.Cut(example, "\n```")
	set, err := New(Config{FS: fstest.MapFS{"invoice/email.de.tmpl": {Data: []byte(source)}}})
	require.NoError(t, err)
	payload, err := Payload("invoice", "de-AT", map[string]any{"date": "2030-03-05", "count": 1200, "cents": 123456750})
	require.NoError(t, err)
	rendered, err := set.Render(notifyq.Notification{Channel: notifyq.ChannelEmail, Payload: payload})
	require.NoError(t, err)
	assert.JSONEq(t, `{"subject": "Ihre Rechnung vom 5. März 2030", "text": "1.200 Bücher: 1.234.567,50\u00a0€"}`, string(rendered))
}

// intlActions are the columns of testdata/intl.tsv.
var intlActions = []string{
	`number 1234`, `number 2 -1234567.5`,
	`money "USD" 4900`, `money "EUR" -123456750`, `money "JPY" 12345`, `money "CHF" -123450`, `money "KWD" 1234`,
	"short date", "medium date", "long date", "full date", "time", "short datetime", "long datetime", "Monday", "January", "3:04 PM",
}

// intlDifferences lists, for each reason, the locales and columns in which we differ from Intl.
var intlDifferences = map[string][2]string{
	"Node has CLDR 48.0, whose Korean day periods are English":      {"ko", "time,short datetime,long datetime,3:04 PM"},
	"CLDR changed the Swiss French separator after 48.0":            {"fr-CH", "number,money"},
	"a Go layout stays as written if the language also writes PM":   {"bg bn da hi hr id mr", "3:04 PM"},
	"a Go layout stays as written in English":                       {"en-AU en-CA en-GB en-IE en-IN en-NZ en-SG en-ZA", "3:04 PM"},
	"Intl reorders CLDR's pattern":                                  {"am", "3:04 PM"},
	"Intl gives the form for a heading, and we that for a sentence": {"kk ky mn vi", "January"},
	"the same for weekdays":                                         {"fi lv ml mn", "Monday"},
	"Intl gives the genitive, although there is no day":             {"el", "January"},
}

func TestFormatsAgreeWithIntl(t *testing.T) {
	data, err := os.ReadFile("testdata/intl.tsv")
	require.NoError(t, err)
	rows := strings.Split(strings.TrimSpace(string(data)), "\n")[1:]
	require.Len(t, rows, 100)
	at := time.Date(2030, time.March, 5, 16, 30, 0, 0, time.UTC)
	needed := map[string]bool{}
	agreed := 0
	for _, row := range rows {
		cells := strings.Split(row, "\t")
		f := formats{language: cells[0]}
		for i, action := range intlActions {
			column, got := action, f.date(at, action)
			if function, _, _ := strings.Cut(action, " "); f.functions()[function] != nil {
				column = function
				got, err = formatted(t, f, action, nil)
				require.NoError(t, err)
			}
			if got == cells[i+1] {
				agreed++
			} else if reason := whyNotIntl(f.language, column); reason != "" {
				needed[reason] = true
			} else {
				assert.Equal(t, cells[i+1], got, "%s: %s", f.language, action)
			}
		}
	}
	assert.Len(t, needed, len(intlDifferences))
	t.Logf("%d of %d agree", agreed, len(rows)*len(intlActions))
}

func whyNotIntl(language, column string) string {
	for reason, where := range intlDifferences {
		if slices.Contains(strings.Fields(where[0]), language) && slices.Contains(strings.Split(where[1], ","), column) {
			return reason
		}
	}
	return ""
}

// textFor schedules a job, and returns the text of its message.
func textFor(t *testing.T, set *Set, channel notifyq.Channel, reader, data string) (string, error) {
	t.Helper()
	payload, err := Payload("a", reader, json.RawMessage(data))
	require.NoError(t, err)
	rendered, err := set.Render(notifyq.Notification{Channel: channel, Payload: payload})
	return strings.ReplaceAll(stringOf(membersOf(rendered)["text"]), "\u00a0", "~"), err
}

func TestForeignMoneyNeverLooksLikeTheReadersOwn(t *testing.T) {
	const source = `{{define "subject"}}s{{end}}{{template "price" .Data}}`
	set, err := New(Config{FS: fstest.MapFS{
		"layout.tmpl":        {Data: []byte(`{{define "price"}}{{print (money .code 4900)}}{{end}}`)},
		"a/email.tmpl":       {Data: []byte(source)},
		"a/email.es-MX.tmpl": {Data: []byte(source)},
		"a/email.sv.tmpl":    {Data: []byte(source)},
		"a/email.de.tmpl":    {Data: []byte(source + `{{.Data.missing}}`)},
		"a/sms.tmpl":         {Data: []byte(`{{moneyMajor .Data.code 49}}`)},
	}})
	require.NoError(t, err)
	for _, c := range [][3]string{
		{"", "USD", "$49.00"},
		{"en", "USD", "$49.00"},
		{"en-US", "USD", "$49.00"},
		{"en-GB", "USD", "$49.00"},
		{"en-AU", "USD", "USD~49.00"},
		{"en_au", "AUD", "A$49.00"},
		{"en-AU", "EUR", "€49.00"},
		{"en-CA", "USD", "US$49.00"},
		{"en-MX", "USD", "US$49.00"},
		{"fr-CA", "USD", "US$49.00"},
		{"zh", "JPY", "JP¥4,900"},
		{"ja", "JPY", "¥4,900"},
		{"es-MX", "USD", "USD~49.00"},
		{"es-MX", "MXN", "$49.00"},
		{"es-US", "MXN", "MXN~49.00"},
		{"es-AR", "MXN", "MXN~49.00"},
		{"sv-SE", "SEK", "49,00~kr"},
		{"sv-DK", "SEK", "49,00~SEK"},
	} {
		got, err := textFor(t, set, notifyq.ChannelEmail, c[0], `{"code":"`+c[1]+`"}`)
		assert.NoError(t, err, c)
		assert.Equal(t, c[2], got, c)
	}
	got, err := textFor(t, set, notifyq.ChannelSMS, "en-AU", `{"code":"USD"}`)
	require.NoError(t, err)
	assert.Equal(t, "USD 49.00", got)

	payload, err := Payload("a", "de-AU", map[string]string{"code": "USD"})
	require.NoError(t, err)
	d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: payload}
	p, err := set.prepare(t.Context(), &d, nil, job{})
	require.NoError(t, err)
	require.Error(t, p.untranslated)
	assert.Contains(t, string(d.Payload), "US$49.00")
}

func TestMoneyWithDecimalsIsFoundWhereverItIsUsed(t *testing.T) {
	set, err := New(Config{FS: fstest.MapFS{
		"layout.tmpl": {Data: []byte(`{{define "html"}}<main>{{template "content" .}}</main>{{end}}`)},
		"a/email.tmpl": {Data: []byte(`{{define "subject"}}{{$fee := .Data.fee | money "USD"}}{{slice $fee 1}}{{end}}` +
			`{{define "text"}}{{.TextFromHTML}}{{end}}{{define "html"}}{{range .Data.prices}}{{money "USD" .}}{{end}}{{end}}`)},
	}})
	require.NoError(t, err)
	payload, err := Payload("a", "en-CA", json.RawMessage(`{"fee":100.0,"prices":["200.00"]}`))
	require.NoError(t, err)
	_, err = set.Render(notifyq.Notification{Channel: notifyq.ChannelEmail, Payload: payload})
	require.ErrorContains(t, err, `money "USD" . in .Data.prices needs a whole number`)

	d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: payload}
	p, err := set.prepare(t.Context(), &d, nil, job{})
	require.NoError(t, err)
	assert.JSONEq(t, `{"subject":"S$1.00","text":"US$2.00","html":"<main>US$2.00</main>"}`, string(d.Payload))
	require.Len(t, p.notes, 2)
	assert.Contains(t, p.notes[0].text, `.Data.fee | money "USD" read a number`)
}

func TestAStyleIgnoresARegionWithoutFormats(t *testing.T) {
	day := time.Date(2030, time.March, 5, 0, 0, 0, 0, time.UTC)
	for reader, want := range map[string]string{"en-BR": "05/03/2030", "en": "05/03/2030", "en-US": "3/5/30", "en-AU": "5/3/30"} {
		assert.Equal(t, want, formats{language: "en-gb", readerLocale: reader}.date(day, "short date"), reader)
	}
}

func TestMoneyWithDecimalsIsRefusedOrWarns(t *testing.T) {
	for _, part := range []string{"text", "html"} {
		source := `{{define "subject"}}{{slice (money "USD" .Data.whole) 1}}{{end}}{{define "` + part + `"}}{{money "USD" .Data.total}}{{end}}`
		set, err := New(Config{FS: fstest.MapFS{"a/email.tmpl": {Data: []byte(source)}}})
		require.NoError(t, err)
		for _, c := range []struct {
			total, sent, warning string
			refused              bool
		}{
			{`4900`, "$49.00", "", false},
			{`"4900"`, "$49.00", "", false},
			{`4900.0`, "$49.00", "read a number with a decimal point as minor units", false},
			{`"20.00"`, "$0.20", "for major units, such as 19.99, use moneyMajor", true}, // 0.5.0 may have stored it
		} {
			data := `{"whole":100,"total":` + c.total + `}`
			_, err := textFor(t, set, notifyq.ChannelEmail, "", data)
			if c.refused {
				require.ErrorContains(t, err, `money "USD" .Data.total needs a whole number`)
				require.ErrorContains(t, err, c.warning)
			} else {
				require.NoError(t, err)
			}

			payload, err := Payload("a", "", json.RawMessage(data))
			require.NoError(t, err)
			d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: payload}
			p, err := set.prepare(t.Context(), &d, nil, job{})
			require.NoError(t, err)
			assert.JSONEq(t, `{"subject":"1.00","`+part+`":"`+c.sent+`"}`, string(d.Payload))
			if c.warning == "" {
				assert.Empty(t, p.notes)
				continue
			}
			require.Len(t, p.notes, 1)
			assert.Contains(t, p.notes[0].text, ".Data.total")
			assert.Contains(t, p.notes[0].text, c.warning)
		}
	}
}

func TestTheDefaultLanguageReplacesATranslationWithAWrongAmount(t *testing.T) {
	set, err := New(Config{FS: fstest.MapFS{
		"a/sms.tmpl":    {Data: []byte(`Pay {{moneyMajor "USD" .Data.total}}`)},
		"a/sms.de.tmpl": {Data: []byte(`Zahle {{money "USD" .Data.total}}`)},
	}})
	require.NoError(t, err)
	payload, err := Payload("a", "de", map[string]string{"total": "20.00"})
	require.NoError(t, err)
	d := notifyq.Delivery{Channel: notifyq.ChannelSMS, Payload: payload}
	p, err := set.prepare(t.Context(), &d, nil, job{})
	require.NoError(t, err)
	assert.ErrorContains(t, p.untranslated, "use moneyMajor")
	assert.JSONEq(t, `{"text":"Pay $20.00"}`, string(d.Payload))
}

func TestEveryFunctionReadsANumericString(t *testing.T) {
	const source = `{{number .Data.n}} {{decimal 1 .Data.n}} {{plural .Data.n "reply" "replies"}} {{money "USD" .Data.n}} ` +
		`{{eq .Data.n 1}} {{ne 1.0 .Data.n}} {{gt .Data.n 0}} {{lt .Data.n 1.5}} {{eq .Data.n 2 1}}`
	set, err := New(Config{FS: fstest.MapFS{
		"a/sms.tmpl":  {Data: []byte(source)},
		"a/push.tmpl": {Data: []byte(`{{eq .Data.a .Data.b}} {{lt "10" "9"}} {{eq .Data.word 0}}`)},
	}})
	require.NoError(t, err)
	for _, data := range []string{`{"n":1}`, `{"n":"1"}`} {
		got, err := textFor(t, set, notifyq.ChannelSMS, "", data)
		require.NoError(t, err)
		assert.Equal(t, "1 1.0 reply $0.01 true false true true true", got, data)
	}
	got, err := textFor(t, set, notifyq.ChannelPush, "", `{"a":"007","b":"7","word":"none"}`)
	require.NoError(t, err)
	assert.Equal(t, "false true false", got)
}

func TestStylesFollowTheReader(t *testing.T) {
	at := time.Date(2030, time.March, 5, 16, 30, 0, 0, time.UTC)
	for _, c := range [][4]string{
		{"", "", "date", "March 5, 2030"},
		{"", "", "short datetime", "3/5/30, 4:30 PM"},
		{"", "en-GB", "short datetime", "05/03/2030, 16:30"},
		{"en-gb", "en", "short date", "05/03/2030"},
		{"", "de", "short date", "March 5, 2030"},
		{"de", "de-AT", "full datetime", "Dienstag, 5. März 2030 um 16:30"},
		{"es", "es-419", "time", "4:30 p.m."},
		{"zh", "zh-TW", "time", "16:30"},
	} {
		assert.Equal(t, c[3], formats{language: c[0], readerLocale: c[1]}.date(at, c[2]), c)
	}
	set, err := New(Config{FS: fstest.MapFS{"a/sms.tmpl": {Data: []byte(`{{.Date "short date" "2030-03-05"}}`)}}})
	require.NoError(t, err)
	got, err := textFor(t, set, notifyq.ChannelSMS, "en-GB", `{}`)
	require.NoError(t, err)
	assert.Equal(t, "05/03/2030", got)
}
