package optout

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func fillText(t *testing.T, text string) (filled string) {
	t.Helper()
	payload, err := json.Marshal(text)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(Fill(payload, "LINK"), &filled))
	return filled
}

func TestOtherSpellingsCountOnlyAsAWholeHref(t *testing.T) {
	t.Parallel()
	for _, spelling := range []string{"%7b%7b%20unsubscribe_url%20%7d%7d", "{{%20unsubscribe_url}}", "%7B%7B+unsubscribe_url+%7D%7D", "{{  unsubscribe_url }}"} {
		for _, link := range []string{`<a href="_">`, "<a\nHREF = '_'>", `<a href="_"><a href="_">`} {
			assert.Equal(t, strings.ReplaceAll(link, "_", "LINK"), fillText(t, strings.ReplaceAll(link, "_", spelling)))
		}
		for _, other := range []string{`<img src="https://x.test/?_">`, `<a href="https://x.test/?_">`, `<a href="_.x.test">`, `<a data-href="_">`, "_"} {
			text := strings.ReplaceAll(other, "_", spelling)
			assert.Equal(t, text, fillText(t, text))
		}
	}
}

func FuzzEscapedTextGetsNoLink(f *testing.F) {
	for _, seed := range append(placeholders[:], `<a href="%7b%7b%20unsubscribe_url%20%7d%7d">`, "{{unsubscribe_unsubscribe_urlurl}}") {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		payload, err := json.Marshal(Escape(text))
		require.NoError(t, err)
		require.False(t, HasPlaceholder(payload))
		fillText(t, text) // the result is valid JSON
	})
}

func TestSchemeBeforeAPlaceholderIsRemoved(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"http://", "https://", "HTTP://", `http:\/\/`, `https:\u002F\u002f`} {
		for _, spelling := range append(placeholders[:], "%7B%7B%20unsubscribe_url%20%7D%7D") {
			payload := []byte(`"<a href=\"` + scheme + spelling + `\">"`)
			before := string(payload)
			assert.Equal(t, `"<a href=\"LINK\">"`, string(Fill(payload, "LINK")))
			assert.True(t, HasPlaceholder(payload))
			assert.Equal(t, before, string(payload))
		}
	}
	assert.Equal(t, "Stop:\nLINK or LINK", fillText(t, "Stop:\nhttp://{{unsubscribe_url}} or https://{{unsubscribe_url}}"))
	assert.Equal(t, `<a href="LINK"><a href='LINK'>`, fillText(t, `<a href="http://{{unsubscribe_url}}/"><a href='http://%7B%7Bunsubscribe_url%7D%7D/'>`))
	assert.Equal(t, `"https://x.test/LINK/"`, fillText(t, `"https://x.test/{{unsubscribe_url}}/"`))
	assert.Equal(t, "https://x.test/LINK", fillText(t, "https://x.test/{{unsubscribe_url}}"))
	for _, text := range []string{Escape(`<a href="http://{{unsubscribe_url}}">`), `<a href="http://{{%20unsubscribe_url}}.x.test">`} {
		assert.Equal(t, text, fillText(t, text))
	}
}
