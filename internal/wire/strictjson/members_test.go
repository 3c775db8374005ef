package strictjson

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// FuzzMembers compares the iterators with encoding/json.
func FuzzMembers(f *testing.F) {
	for _, seed := range []string{` { "a" : [1, {"b":"]\\"}] ,"\u0062\"":null,"":1e2}`, `[ ]`, `[true,"\\\"",[[]] ]`, `{"\ud83d":"\/"}`, `7`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if !json.Valid(b) || !utf8.Valid(b) || string(bytes.TrimSpace(b)) == "null" {
			return
		}
		object, members := map[string]json.RawMessage{}, map[string]json.RawMessage{}
		array, elements := []json.RawMessage{}, []json.RawMessage{}
		_, _ = json.Unmarshal(b, &object), json.Unmarshal(b, &array)
		for name, value := range Members(b) {
			members[name] = value
		}
		for _, value := range Elements(b) {
			elements = append(elements, value)
		}
		require.Equal(t, object, members)
		require.Equal(t, array, elements)
	})
}

func FuzzUnquoteString(f *testing.F) {
	for _, seed := range []string{``, `plain`, `<a href=\"\/\">\né\\`, `\u00e9\ud83d\ude00`, `\u003c\uD83D`, `\\ud`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, content string) {
		quoted := []byte(`"` + content + `"`)
		if !json.Valid(quoted) || !utf8.Valid(quoted) {
			return
		}

		var want string
		require.NoError(t, json.Unmarshal(quoted, &want))
		require.Equal(t, want, UnquoteString(quoted))
		require.Equal(t, want, string(Unquote(quoted)))
	})
}

func FuzzQuote(f *testing.F) {
	for _, seed := range []string{"", "a long text with <b>\"quotes\"</b> and \\", "\x00\x1f\x7f\b\f\n\r\t", "1234567é\u2028\u2029\ufffd\xff日本\xe6"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		var want bytes.Buffer
		encoder := json.NewEncoder(&want)
		encoder.SetEscapeHTML(false)
		require.NoError(t, encoder.Encode(s))
		got := string(Quote(s)) + "\n"
		if utf8.ValidString(s) {
			require.Equal(t, want.String(), got)
		}
		// Versions of Go spell the replacement of an invalid byte differently.
		unescape := strings.NewReplacer(`\\`, `\\`, `\ufffd`, "\ufffd").Replace
		require.Equal(t, unescape(want.String()), unescape(got))
	})
}

func TestQuoteEscapesOnlyTheReplacementOfAnInvalidByte(t *testing.T) {
	t.Parallel()
	require.Equal(t, "\"\ufffd\\ufffd\\ufffd\\ufffd\"", string(Quote("\ufffd\xff\xe6\x97")))
}
