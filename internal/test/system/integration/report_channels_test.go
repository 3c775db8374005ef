package integration

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/reports"
)

func TestStopReplyCoversTheSubchannelsOfWorkers(t *testing.T) {
	t.Parallel()
	const token, url = "0123456789abcdef0123456789abcdef", "https://shop.example/reports"
	b := newBundle(t)
	b.idleWorker()
	b.exec(`update @workers set channels = array['SMS.marketing', 'PUSH.ios']`)
	handler, err := reports.New(reports.Config{Client: b.client, URL: url, TwilioTokens: []string{token}})
	require.NoError(t, err)
	reply := func(word string) []string {
		mac := hmac.New(sha1.New, []byte(token))
		mac.Write([]byte(url + "/twilioBody" + word + "From+15550100MessageSid" + word))
		r := httptest.NewRequest(http.MethodPost, url+"/twilio", strings.NewReader("From=%2B15550100&Body="+word+"&MessageSid="+word))
		r.Header.Set("X-Twilio-Signature", base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		require.Equal(t, http.StatusOK, w.Code)
		return one[[]string](b, `select array(select channel collate "C" from @suppressions order by 1)`)
	}
	require.Equal(t, []string{"SMS", "SMS.marketing"}, reply("STOP"))
	require.Empty(t, reply("START"))
}

func TestMessageIDFindsAJobOnASubchannel(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.sentToAnn(func(n *notifyq.Notification) { n.Channel = "EMAIL.news" })
	b.exec(`update @notification_outcomes set provider_id = 'message-1' where id = $1`, id)
	b.recordReports(notifyq.Report{
		Provider: "ses", Kind: notifyq.ReportComplained, ProviderID: "message-1", Address: "ann@example.test", Channel: notifyq.ChannelEmail,
	})
	require.Equal(t, "t EMAIL.news", one[string](b, `select concat_ws(' ', tenant, channel) from @suppressions`))
}

func TestListOptOutWithoutACategoryIsLoggedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	leave := func(category, list string) int {
		r := reportOf(b.sentToAnn(func(n *notifyq.Notification) { n.Category = category }), notifyq.ReportUnsubscribed)
		r.List = list
		b.recordReports(r)
		return len(b.logs.matching("operation.warning", nil))
	}
	require.Zero(t, leave("news", "weekly"))
	require.Zero(t, leave("", ""))
	require.Equal(t, 1, leave("", "weekly"))
	require.Equal(t, 1, leave("", "daily"))
}
