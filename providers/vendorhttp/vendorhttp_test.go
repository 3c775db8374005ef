package vendorhttp

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var delivery = notifyq.Delivery{Recipient: "ann@example.com", Payload: []byte(`{"text":"Your parcel is at the door"}`)}

func serve(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server
}

func answering(t *testing.T, status int, retryAfter, body string) *httptest.Server {
	return serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/elsewhere")
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

func post(t *testing.T, url, body string) *http.Request {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	require.NoError(t, err)
	return req
}

func TestStatusDecidesTheClass(t *testing.T) {
	t.Parallel()

	for _, c := range []struct {
		statuses []int
		is       func(error) bool
	}{
		{[]int{200, 202, 204}, func(err error) bool { return err == nil }},
		{[]int{301, 307, 401, 402, 403, 404, 405, 406, 407, 410, 411, 415, 426, 451}, notifyq.IsMisconfigured},
		{[]int{408, 421, 425, 503}, func(err error) bool { return notifyq.IsRejected(err) && notifyq.IsTransient(err) }},
		{[]int{420, 429}, notifyq.IsTransient},
		{[]int{400, 413, 422}, notifyq.IsPermanent},
		{[]int{409, 500, 502, 504, 600}, notifyq.IsAmbiguous},
	} {
		for _, status := range c.statuses {
			server := answering(t, status, "", "")
			resp, err := Send(server.Client().Transport, post(t, server.URL, "{}"), delivery)
			require.True(t, c.is(err), "%d: %v", status, err)
			require.Equal(t, status, resp.Status)
			require.Empty(t, notifyq.ScopeOf(err))
			if err != nil {
				require.Equal(t, fmt.Sprint(status), notifyq.CodeOf(err))
			}
		}
	}
}

func TestRetryAfterDelaysTheJob(t *testing.T) {
	t.Parallel()

	for _, status := range []int{408, 429, 503} {
		server := answering(t, status, "90", "")
		_, err := Send(server.Client().Transport, post(t, server.URL, "{}"), delivery)
		delay, _ := notifyq.RetryDelay(err)
		require.Equal(t, 90*time.Second, delay, status)
	}
}

func TestWebPageIsNotAConfirmation(t *testing.T) {
	t.Parallel()

	server := answering(t, 200, "", "<!DOCTYPE html><title>Sign in</title>")
	_, err := Send(server.Client().Transport, post(t, server.URL, "{}"), delivery)
	require.True(t, notifyq.IsAmbiguous(err))
	require.ErrorContains(t, err, "the response is a web page")

	server = answering(t, 200, "", "OK 17")
	resp, err := Send(server.Client().Transport, post(t, server.URL, "{}"), delivery)
	require.NoError(t, err)
	require.Equal(t, "OK 17", string(resp.Body))
}

func TestReasonOmitsCredentialsWhereverTheRequestHasThem(t *testing.T) {
	t.Parallel()

	const reason = "Key OpenSesame cannot send 'parcel is at' to ann@example.com today"
	server := answering(t, 400, "", `{"error":{"message":"`+reason+`"}}`)
	withHeader := func(body, header, value string) *http.Request {
		req := post(t, server.URL, body)
		req.Header.Set(header, value)
		return req
	}

	for place, req := range map[string]*http.Request{
		"bearer":         withHeader("", "Authorization", "Bearer OpenSesame"),
		"header":         withHeader("", "Api-Key", "OpenSesame"),
		"part of header": withHeader("", "Authorization", `Token token="OpenSesame"`),
		"form":           withHeader("to=ann&key=OpenSesame", "Content-Type", "application/x-www-form-urlencoded"),
		"JSON":           post(t, server.URL, `{"auth":{"key":"OpenSesame"}}`),
		"query":          post(t, server.URL+"?key=OpenSesame", ""),
		"user":           post(t, strings.Replace(server.URL, "//", "//OpenSesame@", 1), ""),
		"password":       post(t, strings.Replace(server.URL, "//", "//api:OpenSesame@", 1), ""),
	} {
		resp, err := Send(server.Client().Transport, req, delivery)
		require.EqualError(t, err, "vendor: 400 Bad Request: Key … cannot send … to … today", place)
		require.Equal(t, "Key … cannot send … to … today", resp.Redact(reason), place)
	}

	require.Empty(t, Response{}.Redact(reason))
}

func TestUnsentRequestIsNotAmbiguous(t *testing.T) {
	t.Parallel()

	server := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the request was sent") })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := Send(nil, post(t, server.URL, "{}").WithContext(ctx), delivery)
	require.True(t, notifyq.IsNotSent(err), err)

	req := post(t, server.URL, "{}")
	req.Header.Set("Authorization", "Bearer OpenSesame\n")
	_, err = Send(nil, req, delivery)
	require.True(t, notifyq.IsMisconfigured(err))
	require.EqualError(t, err, "vendor: the header Authorization must not contain a line break")

	_, err = Send(nil, post(t, "vendor.example/OpenSesame", "{}"), delivery)
	require.True(t, notifyq.IsMisconfigured(err))
	require.EqualError(t, err, "vendor: the URL must begin with https:// and a host")
}

func TestRequestIsNotRepeatedWhenAReusedConnectionCloses(t *testing.T) {
	t.Parallel()

	for _, c := range []struct{ method, header string }{
		{http.MethodPost, "Idempotency-Key"},
		{http.MethodPost, "X-Idempotency-Key"},
		{http.MethodGet, "Reference"},
	} {
		var requests atomic.Int32
		server := serve(t, func(_ http.ResponseWriter, r *http.Request) {
			assert.Equal(t, "k1", r.Header.Get(c.header))
			assert.Empty(t, r.TransferEncoding)
			if requests.Add(1) == 2 {
				panic(http.ErrAbortHandler)
			}
		})

		req, err := http.NewRequestWithContext(t.Context(), c.method, server.URL, nil)
		require.NoError(t, err)
		req.Header.Set(c.header, "k1")

		_, err = Send(server.Client().Transport, req, delivery)
		require.NoError(t, err)

		_, err = Send(server.Client().Transport, req, delivery)
		require.True(t, notifyq.IsAmbiguous(err), "%v: %v", c, err)
		require.EqualValues(t, 2, requests.Load(), c)
		require.Equal(t, "k1", req.Header.Get(c.header), "the caller's request is unchanged")
	}
}

func TestGetHasNoBodyOverHTTP2(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, 2, r.ProtoMajor)
		if r.ContentLength != 0 { // as CloudFront does
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)

	for range 2 {
		_, err := Send(server.Client().Transport, get(t, server.URL), delivery)
		require.NoError(t, err)
	}
}

func get(t *testing.T, url string) *http.Request {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	return req
}

func TestGetIsNotRepeatedOnAnotherIdleConnection(t *testing.T) {
	t.Parallel()
	var (
		opening  sync.WaitGroup
		messages atomic.Int32
	)
	opening.Add(2)
	server := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/open" {
			opening.Done()
			opening.Wait()
			return
		}
		messages.Add(1)
		panic(http.ErrAbortHandler)
	})

	var calls sync.WaitGroup
	for range 2 {
		req := get(t, server.URL+"/open")
		calls.Go(func() {
			_, err := Send(server.Client().Transport, req, delivery)
			assert.NoError(t, err)
		})
	}
	calls.Wait()

	_, err := Send(server.Client().Transport, get(t, server.URL+"/send"), delivery)
	require.True(t, notifyq.IsAmbiguous(err), err)
	server.Close() // waits for a repeated request
	require.EqualValues(t, 1, messages.Load())
}

// withToken is a transport that makes a request of its own first, with the same context.
type withToken struct{ http.RoundTripper }

func (w withToken) RoundTrip(req *http.Request) (*http.Response, error) {
	token, err := w.RoundTripper.RoundTrip(req.Clone(req.Context()))
	if err != nil {
		return nil, err
	}
	_ = token.Body.Close()
	return w.RoundTripper.RoundTrip(req)
}

func TestTransportMayRequestATokenBeforeAGet(t *testing.T) {
	t.Parallel()
	server := answering(t, http.StatusOK, "", "")
	_, err := Send(withToken{server.Client().Transport}, get(t, server.URL), delivery)
	require.NoError(t, err)
}

// fixedResponse is a transport that refuses every request with its text.
type fixedResponse string

func (f fixedResponse) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusBadRequest, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(string(f)))}, nil
}

func FuzzSendRedactsTheKey(f *testing.F) {
	const key = "topsecretkey"
	f.Add("application/json", `{"a":"b\\`, `{"error":{"message":"bad key=`, `"}}`)
	f.Add("application/x-www-form-urlencoded", "a=%zz&b=c;d", "Refused:", ".")
	f.Add("multipart/form-data", "\"\xff\\", "\xff", "\x00")

	f.Fuzz(func(t *testing.T, contentType, body, before, after string) {
		req := post(t, "https://vendor.invalid/send", body)
		req.Header.Set("Content-Type", contentType)
		req.Header.Set("Authorization", "Token key="+key)

		_, err := Send(fixedResponse(before+" "+key+after), req, delivery)
		require.Error(t, err)
		require.NotContains(t, err.Error(), key)
	})
}
