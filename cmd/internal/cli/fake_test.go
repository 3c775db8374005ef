package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

const testKey = "canary-0123456789abcdef"

var testNow = time.Date(2026, 1, 2, 3, 26, 0, 0, time.UTC)

// fake is an API with canned responses, keyed by method and path.
type fake struct {
	*httptest.Server
	mu        sync.Mutex
	responses map[string][]string // the last one repeats
	received  []string            // "METHOD /path body"
	query     string              // of the latest request
	last      func()              // called when a route's last response is served
}

func newFake(t *testing.T, responses map[string]string) *fake {
	f := &fake{responses: map[string][]string{}}
	for route, response := range responses {
		f.responses[route] = []string{response}
	}
	f.Server = httptest.NewServer(f)
	t.Cleanup(f.Close)
	return f
}

// then queues another response for a route.
func (f *fake) then(route, response string) *fake {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.responses[route] = append(f.responses[route], response)
	return f
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	route := r.Method + " " + r.URL.Path
	f.mu.Lock()
	defer f.mu.Unlock()
	f.received = append(f.received, strings.TrimSpace(route+" "+string(body)))
	f.query = r.URL.RawQuery
	responses := f.responses[route]
	switch {
	case r.Header.Get("Authorization") != "Bearer "+testKey:
		refuse(w, http.StatusUnauthorized, `{"code":"unauthorized"}`)
		return
	case len(responses) == 0:
		refuse(w, http.StatusNotFound, `{"code":"not_found","detail":"There is nothing here."}`)
		return
	case len(responses) > 1:
		f.responses[route] = responses[1:]
	case f.last != nil:
		f.last()
	}
	var apiError struct {
		Status int
		Code   string
	}
	if json.Unmarshal([]byte(responses[0]), &apiError) == nil && apiError.Code != "" {
		refuse(w, apiError.Status, responses[0])
		return
	}
	_, _ = io.WriteString(w, responses[0])
}

func refuse(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
}

func (f *fake) requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.received...)
}

// output is the result of one invocation.
type output struct {
	out, err string
	code     int
}

func (s output) first() string { return strings.SplitN(s.out, "\n", 2)[0] }

// interactive runs the CLI on a terminal with the given input.
func (f *fake) interactive(t *testing.T, types string, args ...string) output {
	t.Helper()
	return f.call(t, Program{Args: args, Width: 80, Interactive: true, Stdin: strings.NewReader(types), Environ: []string{"NO_COLOR=1"}})
}

// run runs the CLI without a terminal.
func (f *fake) run(t *testing.T, args ...string) output {
	t.Helper()
	return f.call(t, Program{Args: args, Stdin: strings.NewReader("")})
}

// session returns a session for testing parts of a command.
func (f *fake) session(t *testing.T) (*session, *strings.Builder) {
	t.Helper()
	var out strings.Builder
	p := Program{Stdout: &out, Stderr: &out, nowFunc: func() time.Time { return testNow }}
	s := &session{Program: p, screen: newScreen(&p)}
	var err error
	s.client, err = newClient(f.URL, "", func(name string) string { return map[string]string{envKey: testKey}[name] })
	require.NoError(t, err)
	s.client.http.Timeout += dbtest.Margins().Timeout
	return s, &out
}

func (f *fake) call(t *testing.T, p Program) output {
	t.Helper()
	var out, err strings.Builder
	p.Stdout = &out
	p.Stderr = &err
	p.margin = dbtest.Margins().Timeout
	p.followEvery = time.Microsecond
	p.nowFunc = func() time.Time { return testNow }
	p.Environ = append([]string{"NOTIFYQ_URL=" + f.URL, "NOTIFYQ_API_KEY=" + testKey}, p.Environ...)
	code := p.main(t.Context())
	require.NotContains(t, out.String()+err.String(), testKey)
	return output{out.String(), err.String(), code}
}

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}
