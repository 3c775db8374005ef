package app

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestReportRoutesWorkBehindAProxy(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const token, public = "0123456789abcdef", "https://shop.example/queue"
	db := dbtest.New(t)
	base := openNode(t, append(fast(db), "PUBLIC_URL="+public, "REPORTS_TWILIO_TOKEN="+token, "REPORTS_VONAGE_SECRET="+token)...)
	for _, step := range []struct {
		sid, reply string
		suppressed int
	}{{"1", "Hello", 0}, {"2", "STOP", 1}, {"3", "START", 0}, {"2", "STOP", 0}, {"4", "STOP", 1}, {"3", "START", 1}} {
		mac := hmac.New(sha1.New, []byte(token))
		mac.Write([]byte(public + "/reports/twilioBody" + step.reply + "From+12025550100MessageSid" + step.sid))
		status, _, body := exchange(t, http.MethodPost, base+"/reports/twilio", "From=%2B12025550100&MessageSid="+step.sid+"&Body="+step.reply,
			"X-Twilio-Signature", base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		require.Equal(t, http.StatusOK, status, body)
		list, _, err := newClient(t, db).Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
		require.NoError(t, err)
		require.Len(t, list, step.suppressed, step)
	}
	status, _, _ := exchange(t, http.MethodPost, base+"/reports/resend", "{}")
	require.Equal(t, http.StatusNotFound, status)
	status, _, _ = exchange(t, http.MethodGet, base+"/reports/vonage?status=delivered", "")
	require.Equal(t, http.StatusUnauthorized, status)
	_, _, text := exchange(t, http.MethodGet, base+"/metrics", "")
	require.Contains(t, text, `notifyq_reports_skipped_total{provider="twilio"} 1`)
}

func TestGenericReportMustNameAChannelOfTheAPI(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const token = "0123456789abcdef"
	db := dbtest.New(t)
	base := openNode(t, append(fast(db), "REPORTS_GENERIC_TOKEN="+token)...)
	post := func(channel string) (int, string) {
		status, _, body := exchange(t, http.MethodPost, base+"/reports/generic",
			`{"kind":"bounced","address":"ann@example.com","channel":"`+channel+`"}`, "Authorization", "Bearer "+token)
		return status, body
	}
	status, body := post("E-MAIL")
	require.Equal(t, http.StatusBadRequest, status, body)
	require.Contains(t, body, "reports[0].channel")
	status, body = post("email")
	require.Equal(t, http.StatusOK, status, body)
	list, _, err := newClient(t, db).Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.Equal(t, notifyq.ChannelEmail, list[0].Channel)
}
