package sms

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestTextOfAPayload(t *testing.T) {
	t.Parallel()
	for raw, want := range map[string]string{
		`{"text":"Hi \u00fc"}`: "Hi ü", `{"body":"Hi"}`: "Hi", `{"subject":7,"text":"Hi","html":"<b>"}`: "Hi", `{"text":null,"body":"Hi"}`: "Hi",
		`{"text":"` + strings.Repeat("ü", 10) + `"}`: strings.Repeat("ü", 10),
	} {
		got, err := Parse([]byte(raw), 10)
		require.NoError(t, err, raw)
		require.Equal(t, want, got)
	}
	for raw, want := range map[string]string{
		`[]`: "payload: must be one JSON object", `{"text":7}`: "payload: text must be a string", `{}`: "payload: text is required",
		`{"text":" \n"}`: "payload: text is required", `{"text":"canary-6789"}`: "payload: text must have at most 10 characters",
		`{"text":"a","body":"b"}`: "payload: body is an alias of text; set only one", `{"text":"a","text":"b"}`: "payload: must not repeat a member",
		`{"text":"a\u0000"}`: "payload: text must not have NUL characters",
	} {
		_, err := Parse([]byte(raw), 10)
		require.EqualError(t, err, want)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
}

func TestNumbers(t *testing.T) {
	t.Parallel()
	for recipient, ok := range map[string]bool{
		"+15550100": true, "+4915112345678": true, "+123456789012345": true, "+1234567890123456": false, "15550100": false, "+05550100": false,
		"+1 555 0100": false, "+1555010٠": false, "": false, "+15550100\n": false, "whatsapp:+15550100": false,
	} {
		require.Equal(t, ok, CheckNumber(recipient) == nil, recipient)
	}
}
