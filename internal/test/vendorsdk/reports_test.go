package vendorsdk

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"hash"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mailgun/mailgun-go/v4"
	"github.com/resend/resend-go/v3"
	"github.com/sendgrid/sendgrid-go/helpers/eventwebhook"
	"github.com/stretchr/testify/require"
	twilio "github.com/twilio/twilio-go/client"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/reports"
)

// These tests give valid and altered requests to the reports handler and to the vendor's verifier, which must agree.

const webhookSecret = "0123456789abcdef0123456789abcdef"

type discardReports struct{}

func (discardReports) RecordReports(context.Context, []notifyq.Report) (notifyq.RecordedReports, error) {
	return notifyq.RecordedReports{}, nil
}

func handlerAccepts(t *testing.T, cfg reports.Config, target, body string, header ...string) bool {
	t.Helper()
	cfg.Client = discardReports{}
	handler, err := reports.New(cfg)
	require.NoError(t, err)
	r, w := httptest.NewRequest(http.MethodPost, target, strings.NewReader(body)), httptest.NewRecorder()
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	handler.ServeHTTP(w, r)
	require.Contains(t, []int{http.StatusOK, http.StatusUnauthorized}, w.Code, w.Body)
	return w.Code == http.StatusOK
}

func webhookMAC(algorithm func() hash.Hash, text string) []byte {
	mac := hmac.New(algorithm, []byte(webhookSecret))
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

func unixNow() string { return strconv.FormatInt(time.Now().Unix(), 10) }

func TestReportSignatureOfResend(t *testing.T) {
	t.Parallel()
	const event = `{"type":"email.delivered"}`
	secret, now := "whsec_"+base64.StdEncoding.EncodeToString([]byte(webhookSecret)), unixNow()
	signature := "v1,b2xk v1," + base64.StdEncoding.EncodeToString(webhookMAC(sha256.New, "msg_1."+now+"."+event))
	for body, valid := range map[string]bool{event: true, event + "\n": false} {
		err := resend.NewClient("").Webhooks.Verify(&resend.VerifyWebhookOptions{
			Payload: body, WebhookSecret: secret, Headers: resend.WebhookHeaders{Id: "msg_1", Timestamp: now, Signature: signature},
		})
		require.Equal(t, valid, err == nil)
		require.Equal(t, valid, handlerAccepts(t, reports.Config{ResendSecrets: []string{secret}}, "/resend", body,
			"svix-id", "msg_1", "svix-timestamp", now, "svix-signature", signature))
	}
}

func TestReportSignatureOfSendGrid(t *testing.T) {
	t.Parallel()
	const events = `[{"event":"delivered"}]` + "\r\n"
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKIXPublicKey(private.Public())
	require.NoError(t, err)
	key, now := base64.StdEncoding.EncodeToString(der), unixNow()
	public, err := eventwebhook.ConvertPublicKeyBase64ToECDSA(key)
	require.NoError(t, err)
	digest := sha256.Sum256([]byte(now + events))
	raw, err := ecdsa.SignASN1(rand.Reader, private, digest[:])
	require.NoError(t, err)
	signature := base64.StdEncoding.EncodeToString(raw)
	for body, valid := range map[string]bool{events: true, strings.TrimSpace(events): false} {
		verified, err := eventwebhook.VerifySignature(public, []byte(body), signature, now)
		require.NoError(t, err)
		require.Equal(t, valid, verified)
		require.Equal(t, valid, handlerAccepts(t, reports.Config{SendGridKeys: []string{key}}, "/sendgrid", body,
			eventwebhook.VerificationHTTPHeader, signature, eventwebhook.TimestampHTTPHeader, now))
	}
}

func TestReportSignatureOfMailgun(t *testing.T) {
	t.Parallel()
	sdk, now := mailgun.NewMailgun("", ""), unixNow()
	sdk.SetWebhookSigningKey(webhookSecret)
	for token, valid := range map[string]bool{"token": true, "other": false} {
		signature := mailgun.Signature{TimeStamp: now, Token: token, Signature: hex.EncodeToString(webhookMAC(sha256.New, now+"token"))}
		verified, err := sdk.VerifyWebhookSignature(signature)
		require.NoError(t, err)
		require.Equal(t, valid, verified)
		body, err := json.Marshal(map[string]any{"signature": signature, "event-data": map[string]string{"event": "delivered"}})
		require.NoError(t, err)
		require.Equal(t, valid, handlerAccepts(t, reports.Config{MailgunKeys: []string{webhookSecret}}, "/mailgun", string(body)))
	}
}

func TestReportSignatureOfTwilio(t *testing.T) {
	t.Parallel()
	const target, form = "/twilio?b=%2F&a=1", "ToCity=&To=%2B15550100&MessageSid=SM1&Body=Gr%C3%BC%C3%9Fe+%26"
	sdk := twilio.NewRequestValidator(webhookSecret)
	origins := []string{"https://shop.example", "https://shop.example:443", "https://shop.example:8443", "http://shop.example"}
	for _, public := range origins {
		for _, signed := range origins {
			signature := base64.StdEncoding.EncodeToString(webhookMAC(sha1.New, signed+target+"BodyGrüße &MessageSidSM1To+15550100ToCity"))
			valid := sdk.ValidateBody(public+target, []byte(form), signature)
			require.True(t, valid || public != signed)
			cfg := reports.Config{URL: public, TwilioTokens: []string{webhookSecret}}
			require.Equal(t, valid, handlerAccepts(t, cfg, target, form, "X-Twilio-Signature", signature), "%s signed as %s", public, signed)
		}
	}
}
