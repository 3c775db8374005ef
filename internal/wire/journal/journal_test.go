package journal

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	key    = "019b7ca9-8c88-7abc-8000-0123456789ab"
	other  = "019b7ca9-8c88-7abc-8000-ba9876543210"
	active = "mx postfix/qmgr[8]: 4F: from=<a@x.test>, size=618, nrcpt=1 (queue active)\n"
	sent   = `{"eventId":"019b7ca9-8c88-8000-8000-0123456789ab","jobId":"` + key + `","status":"SENT","attemptCount":1,"timestamp":"2026-01-02T03:04:05.000Z"}`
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

	"2026-01-02T04:04:05.1+01:00 mx postfix/cleanup[7]: 4F: message-id=<" + key + "@shop.example>\n" + active:                   true,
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

func TestOnlyAcceptedMessagesCountAsSent(t *testing.T) {
	t.Parallel()
	const (
		offered  = "Jan  2 03:04:05 mx postfix/cleanup[7]: 4F: message-id=<KEY@x.test>\n"
		rejected = "Jan  2 03:04:05 mx postfix/cleanup[7]: 4F: milter-reject: END-OF-MESSAGE from app[192.0.2.1]: 4.7.1 Try later\n"
		sendmail = "mx sm-mta[7]: x0A: from=<a@x.test>, size=9, nrcpts=1, msgid=<KEY@x.test>\nmx sm-mta[7]: x0A: to=<b@x.test>, stat="
	)
	for _, c := range []struct {
		sent int
		log  string
	}{
		{0, offered},
		{0, offered + "mx spamd[9]: processing message <KEY@x.test>\n" + rejected},
		{0, offered + rejected + strings.Replace(offered, "KEY", "other", 1) + active},
		{1, offered + rejected + offered + active},
		{1, offered + active + "mx postfix/smtp[9]: 4F: to=<b@x.test>, dsn=4.4.1, status=deferred (timed out)\n" + active},
		{0, sendmail + "Please try again later"},
		{1, sendmail + "Sent (ok)"},
		{1, sendmail + "Deferred: timed out"},
		{0, strings.Replace(offered, "[7]", "", 1)},
		{0, `{"MESSAGE":"4F: message-id=<KEY@x.test>"}`},
		{1, `{"MESSAGE":"4F: message-id=<KEY@x.test>"}{"MESSAGE":"4F: from=<>, size=9, nrcpt=1 (queue active)"}`},
		{0, "Jan  2 03:04:05 mx amavis[9]: (1-2) Blocked SPAM, Message-ID: <KEY@x.test>"},
		{0, "2026-01-02 03:04:05 #9(normal) <1f> task: id: <KEY@x.test>, (default: F (soft reject): [5/15])"},
		{1, `2026-01-02 03:04:05 1a-2b-3c <= error@x.test P=esmtp id=KEY@x.test T="Payment failed again"`},
		{1, "2026-01-02 03:04:05 +0000 UTC,Payment failed again,KEY,delivered"},
		{1, `{"event":"delivered","error":null,"tags":["payment_failed"],"notifyq":"KEY"}`},
		{0, `{"event":"deferred","notifyq":"KEY"}`},
		{0, `{"type":"policy_rejection","notifyq":"KEY"}`},
		{0, `{"Message":"{\"eventType\":\"Reject\",\"notifyq\":[\"KEY\"]}"}`},
		{0, "KEY,not_delivered"},
	} {
		var h History
		require.NoError(t, h.Read(strings.NewReader(strings.ReplaceAll(c.log, "KEY", key)), true))
		require.Len(t, h.Events, c.sent, c.log)
	}

	var h History
	require.NoError(t, h.Read(strings.NewReader(strings.Replace(sent, `"status":"SENT"`, `"type":"notification.delivered"`, 1)), false))
	require.Empty(t, h.Events, "a report can be about a staging copy's job")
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
