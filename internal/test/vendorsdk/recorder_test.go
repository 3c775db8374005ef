package vendorsdk

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"mime/multipart"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// request is a recorded client request.
type request struct {
	Host, Method, Path string
	Header             http.Header
	Body               []byte
}

// response is a canned HTTP response.
type response struct {
	Status int
	Header http.Header
	Body   string
}

// recorder stands in for every vendor: it records requests and returns the test's canned responses.
type recorder struct {
	t         *testing.T
	URL       string
	address   string
	requests  chan request
	responses chan response
}

func record(t *testing.T) *recorder {
	t.Helper()
	r := &recorder{t: t, requests: make(chan request, 1), responses: make(chan response, 1)}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.URL, r.address = server.URL, server.Listener.Addr().String()
	return r
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, got *http.Request) {
	body, _ := io.ReadAll(got.Body)
	r.requests <- request{got.Host, got.Method, got.URL.EscapedPath(), got.Header, body}
	a := <-r.responses
	for name, values := range a.Header {
		w.Header()[name] = values
	}
	if json.Valid([]byte(a.Body)) {
		w.Header().Set("Content-Type", "application/json")
	}
	w.WriteHeader(a.Status)
	_, _ = io.WriteString(w, a.Body)
}

// client returns an HTTP client for the third-party SDKs. It sends every request to the recorder, whatever
// the host, so that no test contacts a vendor.
func (r *recorder) client() *http.Client { return &http.Client{Transport: detour{r.address}} }

type detour struct{ address string }

func (d detour) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	if req.Host == "" {
		req.Host = req.URL.Host
	}
	req.URL.Scheme, req.URL.Host = "http", d.address
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != d.address {
			return nil, errors.New("not the recorder's address")
		}
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}}
	return transport.RoundTrip(req)
}

// sent calls send, responds with a, and returns the recorded request.
func (r *recorder) sent(a response, send func()) request {
	r.t.Helper()
	r.responses <- a
	send()
	select {
	case sent := <-r.requests:
		return sent
	default:
		r.t.Fatal("nothing was sent")
		return request{}
	}
}

// The notification that all clients send.
var key = uuid.MustParse("0199c0de-0000-7000-8000-000000000000")

const (
	from = `"Shop" <no-reply@shop.example>`
	mail = `{"subject":"Grüße","text":"Hello","html":"<p>Hello</p>","replyTo":"help@shop.example","headers":{"X-Order":"7"},"attachments":[
		{"name":"a.pdf","type":"application/pdf","content":"aGk="},{"name":"b.png","type":"image/png","content":"aGk=","contentId":"logo"}]}`
	templated = `{"subject":"for SMTP","template":{"id":"welcome","variables":{"name":"Ann"}}}`
)

// deliver sends a payload through our provider. It returns the request, and the provider ID or error text.
func (r *recorder) deliver(p notifyq.Provider, recipient, payload string, a response) (request, string) {
	r.t.Helper()
	var outcome string
	sent := r.sent(a, func() {
		receipt, err := p.Deliver(r.t.Context(), notifyq.Delivery{Key: key, Recipient: recipient, Payload: []byte(payload), Attempt: 1})
		outcome = receipt.ProviderID
		if err != nil {
			outcome = err.Error()
		}
	})
	return sent, outcome
}

// same compares two requests' methods, paths, body members and the named headers.
func same(t *testing.T, theirs, ours request, headers ...string) {
	t.Helper()
	require.Equal(t, theirs.Method+" "+theirs.Path, ours.Method+" "+ours.Path)
	require.Equal(t, members(t, theirs), members(t, ours))
	for _, name := range headers {
		require.NotEmpty(t, theirs.Header.Values(name), name)
		require.Equal(t, theirs.Header.Values(name), ours.Header.Values(name), name)
	}
}

// members returns the members of a request's JSON object or form. Empty members count as absent.
func members(t *testing.T, r request) any {
	t.Helper()
	kind, parameters, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	require.NoError(t, err)
	all := map[string]any{}
	switch kind {
	case "application/json", "application/x-amz-json-1.0":
		if r.Body[0] == '[' {
			r.Body = []byte(`{"batch":` + string(r.Body) + `}`)
		}
		require.NoError(t, json.Unmarshal(r.Body, &all))
	case "application/x-www-form-urlencoded":
		form, err := url.ParseQuery(string(r.Body))
		require.NoError(t, err)
		for name, values := range form {
			require.Len(t, values, 1, name)
			all[name] = values[0]
		}
	case "multipart/form-data":
		form, err := multipart.NewReader(bytes.NewReader(r.Body), parameters["boundary"]).ReadForm(1 << 20)
		require.NoError(t, err)
		for name, values := range form.Value {
			require.Len(t, values, 1, name)
			all[name] = values[0]
		}
		for name, files := range form.File {
			for _, file := range files {
				opened, err := file.Open()
				require.NoError(t, err)
				content, err := io.ReadAll(opened)
				require.NoError(t, err)
				all[name+" "+file.Filename] = string(content)
			}
		}
	default:
		t.Fatalf("unexpected content type %q", kind)
	}
	return filled(all)
}

// filled removes empty values at any depth.
func filled(value any) any {
	switch value := value.(type) {
	case map[string]any:
		full := map[string]any{}
		for name, member := range value {
			if member = filled(member); member != nil {
				full[name] = member
			}
		}
		if len(full) > 0 {
			return full
		}
		return nil
	case []any:
		if len(value) == 0 {
			return nil
		}
		for i := range value {
			value[i] = filled(value[i])
		}
		return value
	case string:
		if value == "" {
			return nil
		}
		return value
	default:
		return value
	}
}
