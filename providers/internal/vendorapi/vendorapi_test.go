package vendorapi

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

func TestEndpointRequiresTLSExceptOnLoopback(t *testing.T) {
	t.Parallel()
	api := New("vendor", nil, nil)
	for given, want := range map[string]string{
		"": "https://default.example", "https://eu.vendor.example/": "https://eu.vendor.example", "https://h:8443/v2": "https://h:8443/v2",
		"http://127.0.0.1:1": "http://127.0.0.1:1", "http://localhost/a": "http://localhost/a", "http://[::1]:1": "http://[::1]:1",
		"http://vendor.example": "", "http://127.0.0.1.example": "", "vendor.example": "", "https://": "", "https:x": "", "ftp://localhost": "",
		"https://u:p@h": "", "https://h?x": "", "https://h#x": "", "https://h\n": "",
	} {
		got, err := api.Endpoint(given, "https://default.example")
		require.Equal(t, want, got, given)
		require.Equal(t, want == "", errors.Is(err, notifyq.ErrInvalid), given)
	}
}

func TestEndpointCorrectsThePathOnlyOnTheVendorsHosts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ fallback, given, want string }{
		{"https://api.mailgun.net", "https://api.eu.mailgun.net/v3/mg.shop.example", "https://api.eu.mailgun.net"},
		{"https://api.sendgrid.com", "https://API.sendgrid.com/v3/mail/send", "https://API.sendgrid.com"},
		{"https://slack.com/api", "https://slack.com", "https://slack.com/api"},
		{"https://slack.com/api", "https://slack.com/api/chat.postMessage", "https://slack.com/api"},
		{"https://api.postmarkapp.com", "https://api.shop.example/email", "https://api.shop.example/email"},
		{"https://sns.eu-west-1.amazonaws.com", "https://a.execute-api.eu-west-1.amazonaws.com/prod", "https://a.execute-api.eu-west-1.amazonaws.com/prod"},
	} {
		got, err := New("vendor", nil, nil).Endpoint(c.given, c.fallback)
		require.NoError(t, err)
		require.Equal(t, c.want, got)
	}
}

func TestResponseOfAWebServerIsNotAccepted(t *testing.T) {
	t.Parallel()
	api := New("vendor", Responses{{Status: "2xx", Outcome: Accepted}, {Status: Others, Outcome: Permanent}},
		func(http.Header, []byte) (id, code string) { return "", "" })
	plain := httptest.NewRequest(http.MethodPost, "http://localhost", nil)
	for _, c := range []struct {
		status                   int
		body                     string
		ambiguous, misconfigured bool
	}{
		{200, "\n<!doctype html>", true, false},
		{200, "<br />\n<b>Notice</b>: a gateway's script printed this", true, false},
		{200, "\ufeff<!DOCTYPE html>", true, false},
		{200, "<?xml version=\"1.0\"?>\n<html>", true, false},
		{200, "<?xml version=\"1.0\"?>\n<sent><html>1</html></sent>", false, false},
		{200, "Mailgun Magnificent API", true, false},
		{200, "OK", false, false},
		{400, "<html>\r\n<head><title>400 The plain HTTP request was sent to HTTPS port</title>", false, true},
		{400, `{"error":"bad text: Client sent an HTTP request to an HTTPS server"}`, false, false},
	} {
		_, err := api.Classify(Reply{Status: c.status, Body: []byte(c.body), request: plain}, notifyq.Delivery{}, time.Now())
		require.Equal(t, c.ambiguous, notifyq.IsAmbiguous(err), c.body)
		require.Equal(t, c.misconfigured, notifyq.IsMisconfigured(err), c.body)
		require.Equal(t, c.ambiguous || c.misconfigured, notifyq.ScopeOf(err) == notifyq.ScopeProvider, c.body)
	}
	api.AcceptsPages = true
	receipt, err := api.Classify(Reply{Status: 200, Body: []byte("<html>")}, notifyq.Delivery{}, time.Now())
	require.NoError(t, err)
	require.Equal(t, webPageMessage, receipt.Warning)
}

// A code that could contain notification data is reported only if it is in the table.
func TestErrorCodesOfRejections(t *testing.T) {
	t.Parallel()
	api := New("vendor", Responses{
		{Status: "400", Codes: "21211, 300", Outcome: Misconfigured}, {Status: Others, Outcome: Permanent},
	}, func(_ http.Header, body []byte) (id, code string) { return "", string(body) })
	d := notifyq.Delivery{Recipient: "+1555300404", Payload: []byte(`{"text":"your code is 482913, ann"}`), Tenant: "acme"}
	for code, suffix := range map[string]string{
		"300": ": 300", "21211": ": 21211", "404": "", "482913": "", "21610": ": 21610", "ann": "", "acme": "", "no_number": ": no_number",
		"two words": "", "+1555300404": "", "": "", "a\nb": "", "1234567": "",
	} {
		response := Reply{Status: 400, Body: []byte(code)}
		_, err := api.Classify(response, d, time.Now())
		require.EqualError(t, err, "vendor: 400 Bad Request"+suffix, code)
		require.Equal(t, code == "300" || code == "21211", notifyq.IsMisconfigured(err), code)
	}
}

func TestOutcomeOfRequestBuildErrors(t *testing.T) {
	t.Parallel()
	api := New("vendor", nil, nil)
	for _, c := range []struct {
		err error
		is  func(error) bool
	}{
		{errors.New("no subject"), notifyq.IsPermanent},
		{notifyq.Misconfigured(errors.New("the key is expired")), notifyq.IsMisconfigured},
		{notifyq.Unavailable(errors.New("no token")), notifyq.IsUnavailable},
	} {
		api.Build = func(context.Context, notifyq.Delivery) (*http.Request, error) { return nil, c.err }
		_, err := api.Deliver(t.Context(), notifyq.Delivery{})
		require.True(t, c.is(err), "%v", err)
		require.EqualError(t, err, "vendor: "+c.err.Error())
		require.Equal(t, !notifyq.IsPermanent(err), notifyq.ScopeOf(err) == notifyq.ScopeProvider)
	}
}

// A token request uses the same context, but must not count as sending the notification.
func TestCancellationAfterTokenRequestIsNotSent(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	api := New("vendor", nil, nil)
	defer api.Transport.CloseIdleConnections()
	api.Build = func(ctx context.Context, _ notifyq.Delivery) (*http.Request, error) {
		req, err := PostForm(ctx, server.URL, "")
		if err == nil {
			var response *http.Response
			response, err = api.Transport.RoundTrip(req)
			require.NoError(t, err)
			require.NoError(t, response.Body.Close())
		}
		cancel()
		return req, err
	}
	_, err := api.Deliver(ctx, notifyq.Delivery{})
	require.True(t, notifyq.IsNotSent(err), "%v", err)
}

func TestRowOfAResponse(t *testing.T) {
	t.Parallel()
	table := Responses{
		{Status: "409", Later: true}, {Status: "5xx", After: 23 * time.Hour}, {Status: "200", Codes: "9"}, {Status: "409, 5xx"}, {Status: Others},
	}
	now := time.Now()
	for _, c := range []struct {
		status, attempt int
		code            string
		age             time.Duration
		row             int
	}{
		{409, 1, "", 0, 3},
		{409, 2, "", 0, 0},
		{500, 9, "", 23*time.Hour - 1, 3},
		{500, 9, "", 23 * time.Hour, 1},
		{200, 1, "9", 0, 2},
		{200, 1, "90", 0, 4},
		{200, 1, "", 0, 4},
		{600, 1, "", 0, 4},
	} {
		d := notifyq.Delivery{Attempt: c.attempt, FirstAttemptAt: now.Add(-c.age)}
		require.Equal(t, c.row, table.Row(c.status, c.code, d, now), "%+v", c)
	}
	require.Equal(t, 3, table.Row(500, "", notifyq.Delivery{}, now), "a delivery without a first attempt")
}

func TestBuildErrorLeaksNothing(t *testing.T) {
	t.Parallel()
	_, err := PostJSON(t.Context(), "https://vendor.example", json.RawMessage(`{"canary`))
	require.EqualError(t, err, "cannot build the request")
	_, err = PostForm(t.Context(), "https://canary\n", "")
	require.EqualError(t, err, "cannot build the request")
}

func TestRetryDelayFromResponseBody(t *testing.T) {
	t.Parallel()
	api := New("vendor", Responses{{Status: Others, Outcome: Throttled}}, func(http.Header, []byte) (id, code string) { return "", "" })
	api.WaitInBody = func(body []byte) time.Duration { return time.Duration(len(body)) * time.Hour }
	for body, want := range map[string]time.Duration{"": time.Second, "ab": 2 * time.Hour, strings.Repeat("a", 30): 24 * time.Hour} {
		response := Reply{Status: 429, Header: http.Header{"Retry-After": {"1"}}, Body: []byte(body)}
		_, err := api.Classify(response, notifyq.Delivery{}, time.Now())
		wait, _ := notifyq.RetryDelay(err)
		require.Equal(t, want, wait)
	}
}

func TestBlockedAddressIsRecipientError(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	api := New("vendor", nil, nil)
	api.Transport.DialContext = (&net.Dialer{ControlContext: httpclient.Guard{}.Control}).DialContext
	api.Build = func(ctx context.Context, _ notifyq.Delivery) (*http.Request, error) {
		return PostForm(ctx, server.URL, "")
	}
	_, err := api.Deliver(t.Context(), notifyq.Delivery{})
	require.True(t, notifyq.IsPermanent(err))
	require.EqualError(t, err, "vendor: no connection: the address is not allowed")
}

func TestScopeOfTransportErrors(t *testing.T) {
	t.Parallel()
	fixed, variable := &API{}, &API{HostScope: notifyq.ScopeDestination}
	for name, c := range map[string]struct {
		begun bool
		err   error
		want  notifyq.Scope
	}{
		"no connection":      {false, &net.DNSError{}, notifyq.ScopeProvider},
		"bad certificate":    {false, &tls.CertificateVerificationError{}, notifyq.ScopeProvider},
		"no response":        {true, io.EOF, ""},
		"malformed response": {true, errors.New("malformed"), ""},
	} {
		require.Equal(t, c.want, notifyq.ScopeOf(fixed.classifyTransportError(t.Context(), c.begun, c.err)), name)
		require.Equal(t, notifyq.ScopeDestination, notifyq.ScopeOf(variable.classifyTransportError(t.Context(), c.begun, c.err)), name)
	}
}
