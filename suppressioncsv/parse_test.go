package suppressioncsv

import (
	"encoding/csv"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	utf "golang.org/x/text/encoding/unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

// summarize lists each entry's address and reason.
func summarize(text string, o Options) (string, error) {
	f, err := openFile(strings.NewReader(text), o)
	if err != nil {
		return "", atLine(0, err)
	}
	var words []string
	for s, err := range f.entries {
		if err != nil {
			return "", atLine(f.rows.Line, err)
		}
		words = append(words, s.Address, string(s.Reason))
	}
	return strings.Join(words, " "), nil
}

var validFiles = [][2]string{
	{"status,reason,email,created\n5.1.1,\"550 no\nuser\",a@x.test,1700000000\n4.2.2,full,b@x.test,\n550,550 5.7.1 SPF,c@x.test,", "a@x.test bounce"},
	{"address,code,error,created_at\na@x.test,550,No mailbox,\"Tue, 14 Nov 2023 22:13:20 UTC\"", "a@x.test bounce"},
	{"EmailAddress,SuppressionReason,Origin\na@x.test,HardBounce,Recipient\nb@x.test,ManualSuppression,Recipient", "a@x.test bounce b@x.test unsubscribe"},
	{"EmailAddress,Reason,LastUpdateTime\na@x.test,COMPLAINT,1700000000.5", "a@x.test complaint"},
	{"email,type,bounce_type\na@x.test,Bounce,Transient\nb@x.test,Bounce,Permanent", "b@x.test bounce"},
	{"id,email,unsubscribed\n1,a@x.test,FALSE\n2,b@x.test,TRUE", "b@x.test unsubscribe"},
	{"sep=;\nBounces, May;;\n;;\n E-Mail ;Address;\n \"Lee; Ann <A@x.test>\" ;1 High St;\n;;\n\x1a", "a@x.test manual"},
	{"\ufeff\"email\",note\na@x.test,5\" disk\n\ufeff\"email\",note\nmailto:b@x.test", "a@x.test manual b@x.test manual"},
	{"a@x.test,\n\u00a0'b@x.test\n+44 7700 900123", "a@x.test manual b@x.test manual +447700900123 manual"},
	{"token,channel,code\nAbC:1,push,410", "AbC:1 manual"},
	{"```csv\nemail,status\na@x.test,5.1.1\n```", "a@x.test bounce"},
	{"email\n", ""},
}

func TestLayouts(t *testing.T) {
	for _, c := range validFiles {
		assertImports(t, c[0], c[1])
	}
}

// assertImports expects that a row is manual only if the import names that type, and that the file is otherwise refused.
func assertImports(t *testing.T, file, want string) {
	t.Helper()
	got, err := summarize(file, Options{})
	if strings.Contains(want, "manual") {
		assert.ErrorContains(t, err, "type is required", file)
		got, err = summarize(file, Options{Reason: notifyq.SuppressionManual})
	}

	assert.NoError(t, err, file)
	assert.Equal(t, want, got, file)
}

func TestOnlyAnInvalidAddressIsImportedAsABounce(t *testing.T) {
	const rows = "a@x.test,550,No such user\nb@x.test,552,Mailbox full\nc@x.test,550,SPF check failed\nd@x.test,5.1.8,\ne@x.test,5.3.4,\nf@x.test,5.2.2,"
	for name, c := range map[string]struct {
		file     string
		fallback notifyq.SuppressionReason
		want     string
	}{
		"by status":  {"address,code,error\n" + rows, "", "a@x.test bounce"},
		"by default": {"address,code,error\n" + rows, notifyq.SuppressionBounce, "a@x.test bounce"},
		"by name":    {"email,type,code\na@x.test,Bounce,5.1.1\nb@x.test,Bounce,5.2.2\nc@x.test,Bounce,", "", "a@x.test bounce c@x.test bounce"},
		"a decision": {"email,code\na@x.test,5.2.2", notifyq.SuppressionManual, "a@x.test manual"},
		"our export": {"address,channel,reason,code,address_hash\na@x.test,EMAIL,bounce,'406,", "", "a@x.test bounce"},
	} {
		got, err := summarize(c.file, Options{Reason: c.fallback})
		assert.NoError(t, err, name)
		assert.Equal(t, c.want, got, name)
	}
}

func TestEncodingsDelimitersAndLineBreaks(t *testing.T) {
	for _, e := range []encoding.Encoding{
		utf.UTF8BOM, charmap.Windows1252, utf.UTF16(utf.LittleEndian, utf.UseBOM), utf.UTF16(utf.BigEndian, utf.UseBOM),
	} {
		for _, delimiter := range ",;\t|" {
			for _, end := range []string{"\n", "\r\n", "\r"} {
				text, err := e.NewEncoder().String(strings.NewReplacer(",", string(delimiter), "\n", end).Replace("Email,Type\njörg@x.test,spam\n"))
				require.NoError(t, err)
				got, err := summarize(text, Options{})
				require.NoError(t, err)
				require.Equal(t, "jörg@x.test complaint", got)
			}
		}
	}
}

func TestErrorsNameTheLineButNotTheAddress(t *testing.T) {
	for _, c := range [][2]string{
		{"", "must not be empty"},
		{"a\x00@\x00x\x00.\x00t\x00", "file.*UTF-16 without a byte order mark"},
		{"\xff\xfea\x00@", "file.*incomplete character"},
		{"email,type\n" + strings.Repeat("a@x.test,spam\n", headBytes/8) + "\x00", "file.*NUL bytes"},
		{"PK\x03\x04", "save the workbook as CSV"},
		{"name,contact\nAnn,a@x.test", "line 1.*needs a header"},
		{"email,note\r\na@x.test,\"open\r\nb@x.test,\"closed\"", "line 2.*quoted cell"},
		{"email,note,type\na@x.test,\"two\nlines\",spam\nb@x.test,\"open", "line 4.*quoted cell"},
		{"email\na@x.test,b@x.test", "line 2.*more cells"},
		{"email\na@x.test;b@x.test", "line 2.*single email"},
		{"email,type\n,bounce", "line 2.*required"},
		{"a@x.test\nemail\nb@x.test", "line 1.*below the header"},
		{"email,phone\na@x.test,", "Channel"},
		{"email,Email\na@x.test,b@x.test", "only one address"},
		{"email,status\na@x.test,active", "line 2.*known reason"},
		{"email,expires\na@x.test,1/2/2099", "line 2.*expires_at"},
		{"phone\n4.47701E+11", "line 2.*rounded"},
		{"phone\n-5550324", "line 2.*phone number"},
		{"phone\n2025550123", "line 2.*country"},
		{"phone\n15112345678", "line 2.*country"},
		{"address,channel,address_hash\n4.47701E+11,SMS,", "line 2.*rounded"},
		{"email\n" + strings.Repeat("x", 70_000), "line 2.*64 KiB"},
	} {
		_, err := summarize(c[0], Options{})
		require.ErrorIs(t, err, notifyq.ErrInvalid, c[1])
		assert.Regexp(t, c[1], err)
		assert.NotContains(t, err.Error(), "x.test")
	}
}

func TestPhoneNumbersThatSpreadsheetsChanged(t *testing.T) {
	for country, cells := range map[string][]string{
		"": {
			"442079460123", "'+442079460123", `="+442079460123"`, "=+442079460123", "442079460123.0", "442,079,460,123.00",
			"442.079.460.123", "4,42079460123E+11", "0044 20 7946 0123", "+44 (0)20 7946-0123",
		},
		"GB": {"020 7946 0123", "2079460123", "442079460123"},
		"US": {"442079460123"},
	} {
		for _, cell := range cells {
			got, err := summarize("Phone;Reason\n"+cell+";STOP", Options{Country: country})
			assert.NoError(t, err, cell)
			assert.Equal(t, "+442079460123 stop", got, cell)
		}
	}
}

func TestTimes(t *testing.T) {
	for _, text := range []string{
		"2023-11-14T13:00:00+01:00", "2023-11-14 12:00:00+00", "Tue, 14 Nov 2023 12:00:00 GMT", "1699963200", "1699963200000", "45244,5",
		"14.11.2023 12:00", "11/14/23 12:00 PM", "14/11/2023 12:00",
	} {
		got, _ := parseTime(text)
		assert.Equal(t, time.Date(2023, 11, 14, 12, 0, 0, 0, time.UTC), got, text)
	}
}

func FuzzImport(f *testing.F) {
	for _, c := range slices.Concat(validFiles, contactFiles) {
		f.Add(c[0])
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := summarize(text, Options{Country: "GB"}); err != nil {
			require.ErrorIs(t, err, notifyq.ErrInvalid)
		}
	})
}

func FuzzCellRoundTrip(f *testing.F) {
	for _, text := range []string{"=1", "'=1", "'a", `="a"`, "a; +1;'", `a,"b" `, "\ufeffa"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > 4096 || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return
		}
		require.NotRegexp(t, `(^|;)\s*[-=+@]`, spreadsheet.Escape(text))
		var file strings.Builder
		require.NoError(t, csv.NewWriter(&file).WriteAll([][]string{{spreadsheet.Escape(text), "x"}}))
		cells, err := spreadsheet.NewReader(strings.NewReader(file.String()), ',').Read()
		require.NoError(t, err)
		require.Equal(t, text, spreadsheet.Unescape(cells[0]))
	})
}
