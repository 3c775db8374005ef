package journal

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	key   = "019b7ca9-8c88-7abc-8000-0123456789ab"
	other = "019b7ca9-8c88-7abc-8000-ba9876543210"
	sent  = `{"eventId":"019b7ca9-8c88-8000-8000-0123456789ab","jobId":"` + key + `","status":"SENT","attemptCount":1,"timestamp":"2026-01-02T03:04:05.000Z"}`
)

var failed = strings.NewReplacer("SENT", "FAILED", key, other).Replace(sent)

// inputs each say that key was sent, and nothing else. The value is true for a vendor's log.
var inputs = map[string]bool{
	"\ufeff" + sent + "\r\n\r\n" + failed + "\r" + sent:                                                           false,
	"[\n" + strings.ReplaceAll(sent, ",", ",\n ") + "," + failed + "]":                                            false,
	`{"eventId":7,"body":` + sent + `}{"eventId":1,"job":"` + other + `"}`:                                        false,
	sent + `{"eventId":"` + other + `","type":"tenant.purged","tenant":"own","timestamp":"2026-01-02T03:04:05Z"}`: false,
	`{"rows":[{"body":` + strconv.Quote(sent) + `}]}`:                                                             false,
	"eventId,body\n1,\"" + strings.ReplaceAll(sent, `"`, `""`) + "\",x":                                           false,
	"[2026-03-01] received {hook} " + sent:                                                                        false,
	"1,\"{\"\"host\"\":1}\",\"" + strings.ReplaceAll(sent, `"`, `""`) + "\"":                                      false,

	"2026-01-02T04:04:05.1+01:00 mx postfix/cleanup[7]: 4F: message-id=<" + key + "@shop.example>":                              true,
	"date;subject;tag;status\n2026-01-02 03:04:05;Payment failed;" + strings.ToUpper(key) + ";sent\n;;" + other + ";Rejected":   true,
	`{"items":[{"timestamp":1767323045.2,"failed":0,"notifyq":"` + key + `"},{"event": "rejected","notifyq":"` + other + `"}]}`: true,
}

func TestStoredFormatsAreRead(t *testing.T) {
	t.Parallel()
	for text, vendorLog := range inputs {
		var h History
		require.NoError(t, h.Read(strings.NewReader(text), vendorLog), text)
		h.Sort()
		require.Len(t, h.Events, 1, text)
		e := h.Events[0]
		require.Equal(t, Sent+key+"2026-01-02T03:04:05Z", e.Type+e.JobID.String()+e.At.Format(time.RFC3339), text)
	}
}

func TestDamagedInputIsRefused(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		sent + "\n\n" + sent[:90]:                                "complete JSON (line 3)",
		strings.Replace(sent, "SENT", "sent", 1):                 "must have the status",
		"1," + sent[:90]:                                         "complete event bodies",
		strings.Replace(sent, "2026-", "", 1):                    "whole, unchanged body",
		`{"eventId":"","type":"recipient.erased","userHash":""}`: "whole, unchanged body",
		"\x1f\x8b\x08\x00":                                       "UTF-8",
	} {
		require.ErrorContains(t, new(History).Read(strings.NewReader(text), false), want)
	}
	require.ErrorContains(t, new(History).Read(strings.NewReader(failed), true), "has notifyq's events")
}

func FuzzRead(f *testing.F) {
	for text, vendorLog := range inputs {
		f.Add(text, vendorLog)
	}
	f.Fuzz(func(t *testing.T, text string, vendorLog bool) {
		var h History
		if err := h.Read(strings.NewReader(text), vendorLog); err != nil {
			require.NotContains(t, err.Error(), key)
		}
		for _, e := range h.Events {
			require.True(t, !vendorLog || e.Type == Sent && strings.Contains(strings.ToLower(text), e.JobID.String()))
		}
	})
}
