package journal

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/notifyqtype"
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
		require.Equal(t, notifyqtype.TopicSent+key+"2026-01-02T03:04:05Z", e.Type+e.JobID.String()+e.At.Format(time.RFC3339), text)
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

// logs have the outcome for KEY: "sent", "" or the description of an unclear status.
var logs = map[string]string{
	"id,subject,status\nKEY,Hello,Failed to send":                               "",
	"id,subject,status\nKEY,Hello,permanent-failure":                            "",
	"id,subject,status\nKEY,Hello,Failed: mailbox full":                         "",
	"id,subject,status\nKEY,\"Yoga, cancelled\",delivered":                      "sent",
	"id;subject;Status\nKEY;Cancelled;Delivered":                                "sent",
	"subject\tid\tstatus\n\tKEY\tDELIVERED":                                     "sent",
	"id,body,status\nKEY,\"Hello,\n{\"\"a\"\"\nbye\",undelivered":               "",
	"id,subject,status\nKEY,Re: postfix: queue: full,sent":                      "sent",
	"id,subject,status\nKEY,Hello,quarantined":                                  `"quarantined"`,
	"id,subject,status\nKEY,Hello,Sent (maybe)":                                 "other text",
	"id,subject,status\nKEY,Hello,ann@x.test":                                   "other text",
	"id,subject,status\nKEY,Hello":                                              "an empty status",
	"id,subject,status\nKEY,Yoga, cancelled,delivered":                          "a row with more cells than the header",
	"Report\nStatus,All\n\nprocessed,id,event\n,KEY,drop":                       "",
	"id,subject,status\nOTHER,a,failed\n,Event,sent\nKEY,error,sent":            "sent",
	"id,status\nOTHER,failed\nstatus;subject;id\nsent;Cancelled;KEY":            "sent",
	"Reference,Type,Status\nKEY,email,Email address doesn’t exist":              "",
	"processed,event,type,unique_args\n,bounce,blocked,\"{KEY}\"":               "sent",
	"client_ref,status,error_code\nKEY,unknown,1":                               `"unknown"`,
	"id,last_delivery_event,last_engagement_event\nKEY,SEND,":                   "sent",
	"id,Status,Delivery status\nKEY,OK,Failed to send":                          "",
	"id,Status,Delivery status\nKEY,Cancelled,Delivered":                        "sent",
	"id,Payment status,Status\nKEY,failed,delivered":                            "sent",
	"id,status,event\nKEY,success,rejected":                                     `"success" beside "rejected"`,
	"id,type\nKEY,sms":                                                          "sent",
	"id,result\nOTHER,failed\nKEY,held":                                         `"held"`,
	"id,event\nKEY,accepted\nKEY,bounced":                                       "sent",
	"id,event\nKEY,processed\nKEY,deferred":                                     "sent",
	"id,event\nKEY,rejected\nKEY,accepted":                                      "sent",
	"id,event\nKEY,delivered\nKEY,failed\nKEY,archived":                         "sent",
	"id,event\nKEY,queued\nKEY,failed":                                          "",
	"id,event,severity\nKEY,accepted,\nKEY,failed,temporary":                    "sent",
	"id,event,at\nKEY,failed,2026-01-02 03:04:06\nKEY,sent,2026-01-02 03:04:05": "",
	"id,event,at\nKEY,failed,2026-01-02 03:04:05\nKEY,sent,2026-01-02 03:04:05": "",

	`{"event":"bounce","status":"5.1.1","type":"blocked","notifyq":"KEY"}`:                                       "sent",
	`{"subject":"Cancelled","last_event":"delivered","tags":[{"name":"notifyq","value":"KEY"}]}`:                 "sent",
	`{"type":"email.held","data":{"tags":{"notifyq":"KEY","status":"sent"}}}`:                                    `"email.held"`,
	`{"event-data":{"event":"delivered","delivery-status":{"code":250},"user-variables":{"a":"KEY"}}}`:           "sent",
	`{"Type":"Notification","Message":"{\"eventType\":\"Rendering Failure\",\"mail\":{\"id\":\"KEY\"}}"}`:        "",
	`{"RecordType":"Delivery","Tag":"cancelled","Metadata":{"notifyq":"KEY","status":"failed"}}`:                 "sent",
	`{"notifications":[{"reference":"OTHER","status":"technical-failure"},{"reference":"KEY","status":"sent"}]}`: "sent",
	`{"status":"ok","data":{"id":"KEY","status":"Failed to send"}}`:                                              "",
	`{"status":"ok","data":{"items":[{"id":"OTHER","status":"failed"},{"id":"KEY","status":"held"}]}}`:           `"held"`,
	`received {"id":"KEY","subject":"Cancelled","status":"delivered"}`:                                           "sent",
	`id=KEY subject="a status=sent" status=permanent-failure`:                                                    "",

	"KEY,\"Yoga, cancelled\",delivered": "sent",
	"status,line\ninfo,mx postfix/cleanup[7]: 4F: message-id=<KEY@x.test>\ninfo,\"" + strings.TrimSpace(active) + `"`: "sent",
	"KEY,Failed to send":    "",
	"id,subject\nKEY,Hello": "sent",
}

var withKeys = strings.NewReplacer("KEY", key, "OTHER", other)

func TestOnlyTheStatusColumnDecides(t *testing.T) {
	t.Parallel()
	for text, want := range logs {
		var h History
		require.NoError(t, h.Read(strings.NewReader(withKeys.Replace(text)), true), text)
		got := h.Unclear[uuid.MustParse(key)]
		for _, e := range h.Events {
			assert.Equal(t, key, e.JobID.String(), text)
			got = "sent"
		}
		assert.Equal(t, want, got, text)
	}
	for _, text := range []string{"id,status\n\"KEY,sent\nOTHER,failed", "id,a,status\nKEY,\"a,failed\nOTHER,\"b\",sent"} {
		require.ErrorContains(t, new(History).Read(strings.NewReader(withKeys.Replace(text)), true), "must close every quoted cell (line 2)")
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
	for text := range logs {
		f.Add(withKeys.Replace(text), true)
	}
	f.Fuzz(func(t *testing.T, text string, vendorLog bool) {
		var h History
		if err := h.Read(strings.NewReader(text), vendorLog); err != nil {
			require.NotContains(t, err.Error(), key)
		}
		for _, e := range h.Events {
			require.True(t, !vendorLog || e.Type == notifyqtype.TopicSent && strings.Contains(strings.ToLower(text), e.JobID.String()))
			require.NotContains(t, h.Unclear, e.JobID)
		}
		_, warning := h.ListUnclear()
		require.NotRegexp(t, `@|\n|`+key, warning)

		// No subject changes the outcome of its row.
		if subject := `"` + strings.ReplaceAll(text, `"`, `""`) + `"`; !deliveryKey.MatchString(text) {
			var table History
			if table.Read(strings.NewReader("id,subject,status\n"+key+","+subject+",sent\n"+other+","+subject+",failed"), true) == nil {
				require.Len(t, table.Events, 1)
				require.Equal(t, key, table.Events[0].JobID.String())
			}
		}
	})
}
