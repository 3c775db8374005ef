package errorkind

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKindIgnoresNumbersIDsAndAddresses(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                          "",
		"timeout":                   "timeout",
		"550 5.1.1 <ann@x> unknown": "550 5.1.1 <*> unknown",
		"550 5.1.1 <bob@y> unknown": "550 5.1.1 <*> unknown",
		"smtp: RCPT: 550-5.1.1 bob@y.example: no such user.": "smtp: RCPT: 550-5.1.1 *: no such user.",
		"smtp: 421 4.7.0 [192.0.2.7] too many":               "smtp: 421 4.7.0 [*] too many",
		"dial tcp 10.0.0.7:25: connect: connection refused":  "dial tcp *: connect: connection refused",
		"dial tcp [::1]:25: refused":                         "dial tcp [*]*: refused",
		"timeout after 30s":                                  "timeout after *",
		"timeout after 309 ms":                               "timeout after * ms",
		"no job 0190f3a0-0000-7000-8000-000000000000":        "no job *",
		"id=12345, at 2026-12-20T18:42:03Z":                  "id=*, at *",
		"see https://example.org/help/309 for more":          "see * for more",
		"+4915112345678 is no number":                        "* is no number",
		"twilio: 400 Bad Request: 21211":                     "twilio: 400 Bad Request: 21211",
		"fcm: the token server answers 503":                  "fcm: the token server answers 503",
		"status=429":                                         "status=429",
		"gateway: 1234567":                                   "gateway: *",
		"one\r\n\ttwo\x01 three ":                            "one two three",
		"* is *":                                             "* is *",
		strings.Repeat("long ", 59) + "text ann@example.org": strings.Repeat("long ", 59) + "text",
		strings.Repeat("x", 400):                             "*",
	} {
		got := Of(text)
		require.Equal(t, want, got, text)
		require.Equal(t, got, Of(got), text)
	}
}

func FuzzKindOfAKindIsItself(f *testing.F) {
	f.Add("550 5.1.1 <ann@x> unknown")
	f.Add("status=429- 1.2.3: ::7")
	f.Fuzz(func(t *testing.T, text string) {
		kind := Of(text)
		require.Equal(t, kind, Of(kind))
		require.LessOrEqual(t, len(kind), MaxBytes)
	})
}
