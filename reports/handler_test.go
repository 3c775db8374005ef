package reports

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// retriedRefusal returns the status for a wrong secret. Postmark and SNS would never send the report again after a 401.
func retriedRefusal(provider string) int {
	if provider == "postmark" || provider == "ses" {
		return http.StatusTooManyRequests
	}
	return http.StatusUnauthorized
}

func TestRejectionsAreRecordedOnceAMinuteUntilAnAuthenticReport(t *testing.T) {
	t.Parallel()
	f, now := newFixture(testSecret), testNow
	f.now = func() time.Time { return now }
	reject := func(after time.Duration) {
		now = now.Add(after)
		f.expect(t, http.StatusTooManyRequests, post("postmark", samples["postmark"]))
	}
	reject(0)
	reject(59 * time.Second)
	require.Equal(t, []bool{false}, f.authentic)
	reject(time.Second)
	for range 2 {
		f.expect(t, http.StatusOK, signed("postmark", samples["postmark"]))
	}
	reject(9 * time.Minute) // a stranger's request
	require.Equal(t, []bool{false, false, true}, f.authentic)
	reject(time.Minute)
	require.Equal(t, []bool{false, false, true, false}, f.authentic)
}

func TestRequestsMustMatchAConfiguredSecret(t *testing.T) {
	t.Parallel()
	for provider, event := range samples {
		newFixture().expect(t, http.StatusNotFound, signed(provider, event))
		newFixture(otherSecret).expect(t, retriedRefusal(provider), signed(provider, event))
		newFixture(testSecret).expect(t, retriedRefusal(provider), post(provider, event))
		newFixture(testSecret, otherSecret).expect(t, http.StatusOK, signed(provider, event))
		newFixture(otherSecret, testSecret).expect(t, http.StatusOK, signed(provider, event))
	}
	r := post("postmark", samples["postmark"])
	require.Contains(t, newFixture(testSecret).serve(r).Header().Get("WWW-Authenticate"), "Basic")
	r.SetBasicAuth("anyone", testSecret)
	newFixture(testSecret).expect(t, http.StatusOK, r)
}

func TestSignatureCannotBeReusedForAnotherEvent(t *testing.T) {
	t.Parallel()
	for _, provider := range []string{"ses", "resend", "sendgrid", "mailgun", "twilio", "vonage"} {
		f := newFixture(testSecret)
		f.expect(t, http.StatusOK, signed(provider, samples[provider]))
		r := signed(provider, samples[provider])
		r.Body = io.NopCloser(strings.NewReader(strings.NewReplacer("ann@", "eve@", "5550100", "5550101").Replace(string(must(io.ReadAll(r.Body))))))
		f.expect(t, retriedRefusal(provider), r)
	}
}

func TestSignaturesExpireAfterTheRetryPeriod(t *testing.T) {
	t.Parallel()
	for provider, limit := range map[string]time.Duration{
		"resend": 5 * time.Minute, "mailgun": 9 * time.Hour, "sendgrid": 25 * time.Hour, "vonage": 25 * time.Hour,
	} {
		for age, status := range map[time.Duration]int{limit: 200, limit + time.Second: 401, -time.Minute: 200, -time.Hour: 401} {
			f := newFixture(testSecret)
			f.now = func() time.Time { return testNow.Add(age) }
			body := f.expect(t, status, signed(provider, samples[provider]))
			if provider == "resend" && age > limit {
				require.Contains(t, body+f.logged.String(), "the header svix-timestamp is too old")
			}
		}
	}
}

func TestFailedWriteIsNotAcknowledgedAndCanBeRetried(t *testing.T) {
	t.Parallel()
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for provider, event := range samples {
		f := newFixture(testSecret)
		f.storeErr = context.DeadlineExceeded
		f.expect(t, http.StatusServiceUnavailable, signed(provider, event))
		f.storeErr = nil
		f.expect(t, http.StatusOK, signed(provider, event))
		f.expect(t, http.StatusOK, signed(provider, event).WithContext(gone))
		require.Equal(t, f.stored[0], f.stored[1], "a repeated request must produce an exact duplicate")
	}
}

func TestEveryFailedWriteIsRetriedButNotAnOutage(t *testing.T) {
	t.Parallel()
	for _, err := range []error{errors.New("unknown"), notifyq.ErrTenantPurging, notifyq.ErrNotFound} {
		f := newFixture(testSecret)
		f.storeErr = err
		f.expect(t, http.StatusInternalServerError, signed("generic", samples["generic"]))
	}
}

func TestBadInputIsRejected(t *testing.T) {
	t.Parallel()
	for provider, event := range samples {
		f := newFixture(testSecret)
		f.expect(t, http.StatusBadRequest, signed(provider, `{"canary%zz`))
		for _, body := range []string{"", "null", "{}", "17", `"canary"`, "[null]", "[[]]"} {
			if provider != "ses" && provider != "vonage" { // their envelopes would be valid
				f.expect(t, http.StatusBadRequest, signed(provider, body))
			}
		}
		for status, change := range map[int]func(*http.Request){
			http.StatusMethodNotAllowed:      func(r *http.Request) { r.Method = http.MethodPut },
			http.StatusUnsupportedMediaType:  func(r *http.Request) { r.Header.Set("Content-Encoding", "gzip") },
			http.StatusRequestEntityTooLarge: func(r *http.Request) { r.ContentLength = maxMailBytes + 1 },
			http.StatusBadRequest:            func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF)) },
			http.StatusRequestTimeout:        func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(os.ErrDeadlineExceeded)) },
		} {
			r := signed(provider, event)
			change(r)
			f.expect(t, status, r)
		}
	}
	chunked := signed("generic", samples["generic"]+strings.Repeat(" ", maxBodyBytes))
	chunked.ContentLength = -1
	newFixture(testSecret).expect(t, http.StatusRequestEntityTooLarge, chunked)
}

func TestOneProviderCannotUseAllMemory(t *testing.T) {
	t.Parallel()
	f := newFixture(testSecret)
	held := f.memory.Part(httpserver.Anonymous, "resend")
	held.Add(16 << 20)
	f.expect(t, http.StatusServiceUnavailable, signed("resend", samples["resend"]))
	f.expect(t, http.StatusOK, signed("postmark", samples["postmark"]))
	held.Release()
	require.NoError(t, held.Take(httpserver.OwnMemoryBytes), "requests must release their memory")
}

func TestLongListsAreRefusedBeforeTheyAreDecoded(t *testing.T) {
	t.Parallel()
	f, list := newFixture(testSecret), "["+strings.Repeat(`"",`, notifyq.MaxReports)+`""]`
	for _, c := range [][2]string{
		{"resend", `{"type": "email.sent", "data": {"to": ` + list + `}}`},
		{"resend", `{"type": "email.bounced", "data": {"bounce": {"diagnosticCode": ` + list + `}}}`},
		{"ses", `{"eventType": "Send", "mail": {"destination": ` + list + `}}`},
	} {
		require.Contains(t, f.expect(t, http.StatusBadRequest, signed(c[0], c[1])), "at most 10000 entries")
	}
	f.expect(t, http.StatusOK, signed("resend", `{"type": "new", "data": {"to": `+list+`}}`))
}

func TestLargeBatchSurvivesUnusableEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // its clock stands still, so slow parsing cannot reach recordTimeout
		event := strings.Trim(samples["sendgrid"], "[]\r\n") + ","
		n := 768<<10/len(event) + 1
		f := newFixture(testSecret)
		batch := "[" + strings.Repeat(event, n) + `{"event":"new"},{"event":"bounce"},{"event":"dropped","email":"a\u0000b"}]`
		require.JSONEq(t, fmt.Sprintf(`{"stored":%d,"duplicates":0,"skipped":3}`, n), f.expect(t, http.StatusOK, signed("sendgrid", batch)))
		require.Equal(t, 3, f.skipped)
		tooMany := "[" + strings.Repeat(`{"event":"x"},`, notifyq.MaxReports) + `{"event":"x"}]`
		require.Contains(t, f.expect(t, http.StatusBadRequest, signed("sendgrid", tooMany)), "at most 10000")
	})
}

func TestTwilioSignatureCoversThePublicURL(t *testing.T) {
	t.Parallel()
	f, form := newFixture(testSecret), samples["twilio"]
	require.Equal(t, "<Response/>", f.expect(t, http.StatusOK, signedTwilio("https://shop.example:443/queue/reports", form)))
	f.expect(t, http.StatusUnauthorized, signedTwilio("http://backend.test:3000/reports", form))
	r := signedTwilio(publicURL, form)
	r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "0001", "0002", 1)
	f.expect(t, http.StatusUnauthorized, r)
}

func TestVonageAcceptsQueriesFormsAndJSON(t *testing.T) {
	t.Parallel()
	f := newFixture(testSecret)
	form := string(must(io.ReadAll(signed("vonage", samples["vonage"]).Body)))
	object := map[string]string{}
	for name, values := range must(url.ParseQuery(form)) {
		object[name] = values[0]
	}
	get := post("vonage?"+form, "")
	get.Method = http.MethodGet
	for _, r := range []*http.Request{get, post("vonage", form), post("vonage", string(must(json.Marshal(object)))), post("vonage", "")} {
		f.expect(t, http.StatusOK, r)
	}
	require.Equal(t, slices.Repeat(f.stored[:1], 3), f.stored)
}

func TestInvalidConfigNamesTheFieldAndHidesSecrets(t *testing.T) {
	t.Parallel()
	bad := []string{"canary"}
	for field, cfg := range map[string]Config{
		"SESTopics": {SESTopics: []string{testTopic + ":subscription"}}, "ResendSecrets": {ResendSecrets: bad}, "SendGridKeys": {SendGridKeys: bad},
		"PostmarkTokens": {PostmarkTokens: []string{""}}, "MailgunKeys": {MailgunKeys: bad}, "VonageSecrets": {VonageSecrets: bad},
		"TwilioTokens": {TwilioTokens: bad, URL: publicURL}, "URL": {TwilioTokens: []string{testSecret}}, "SMTPTokens": {SMTPTokens: bad},
		"GenericTokens": {GenericTokens: slices.Repeat([]string{testSecret}, maxSecrets+1)},
	} {
		cfg.Client = &fixture{}
		_, err := New(cfg)
		var broken *notifyq.InvalidError
		require.ErrorAs(t, err, &broken)
		require.Equal(t, field, broken.Field)
		require.NotContains(t, fmt.Sprintf("%v %#v %s", err, cfg, must(json.Marshal(cfg))), "canary")
	}
	_, err := New(Config{Client: (*notifyq.Client)(nil)})
	require.ErrorContains(t, err, "Client")
}

func FuzzWebhook(f *testing.F) {
	providers := strings.Fields("ses resend sendgrid postmark mailgun twilio vonage generic")
	for i, provider := range providers {
		f.Add(uint8(i), samples[provider])
		f.Add(uint8(i), string(must(io.ReadAll(signed(provider, samples[provider]).Body))))
	}
	f.Fuzz(func(t *testing.T, i uint8, body string) {
		provider := providers[int(i)%len(providers)]
		stranger, h := newFixture(otherSecret), newFixture(testSecret)
		require.Less(t, stranger.serve(post(provider, body)).Code, 500)
		require.Empty(t, stranger.stored)
		status := h.serve(signed(provider, body)).Code
		require.True(t, status == http.StatusOK || status/100 == 4 && len(h.stored) == 0, status)
		for _, r := range h.stored {
			require.NotEmpty(t, genericKind(string(r.Kind)))
		}
	})
}

// movedRecorder stands for an application's wrapper around a client whose tenant has moved.
type movedRecorder struct{}

func (movedRecorder) RecordReports(ctx context.Context, _ []notifyq.Report) (notifyq.RecordedReports, error) {
	action.ReportHopOf(ctx).Moved = true
	return notifyq.RecordedReports{}, nil
}

func TestACustomRecorderCanSendReportsOnToTheNextDatabase(t *testing.T) {
	t.Parallel()
	h := must(New(Config{Client: movedRecorder{}, GenericTokens: []string{testSecret}}))

	body := strings.NewReader(`{"kind":"bounced","channel":"EMAIL","address":"ann@example.test"}`)
	r := httptest.NewRequest(http.MethodPost, "/generic", body)
	r.Header.Set("Authorization", "Bearer "+testSecret)
	r.Header.Set(hopHeader, "first")

	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	require.Equal(t, http.StatusGone, w.Code)
}
