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
)

const testKey = "canary-0123456789abcdef"

var testNow = time.Date(2026, 1, 2, 3, 26, 0, 0, time.UTC)

// fake is an API whose answers are given, by method and path.
type fake struct {
	*httptest.Server
	mu      sync.Mutex
	answers map[string][]string // the last one stays
	asked   []string            // "METHOD /path body"
	last    func()              // called when the last answer of a route is given
}

func newFake(t *testing.T, answers map[string]string) *fake {
	f := &fake{answers: map[string][]string{}}
	for route, answer := range answers {
		f.answers[route] = []string{answer}
	}
	f.Server = httptest.NewServer(f)
	t.Cleanup(f.Close)
	return f
}

// then adds an answer that comes after those before.
func (f *fake) then(route, answer string) *fake {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answers[route] = append(f.answers[route], answer)
	return f
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	route := r.Method + " " + r.URL.Path
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = append(f.asked, strings.TrimSpace(route+" "+string(body)))
	answers := f.answers[route]
	switch {
	case r.Header.Get("Authorization") != "Bearer "+testKey:
		refuse(w, http.StatusUnauthorized, `{"code":"unauthorized"}`)
		return
	case len(answers) == 0:
		refuse(w, http.StatusNotFound, `{"code":"not_found","detail":"There is nothing here."}`)
		return
	case len(answers) > 1:
		f.answers[route] = answers[1:]
	case f.last != nil:
		f.last()
	}
	var problem struct {
		Status int
		Code   string
	}
	if json.Unmarshal([]byte(answers[0]), &problem) == nil && problem.Code != "" {
		refuse(w, problem.Status, answers[0])
		return
	}
	_, _ = io.WriteString(w, answers[0])
}

func refuse(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
}

func (f *fake) requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.asked...)
}

// said is what a call has printed, and its exit code.
type said struct {
	out, err string
	code     int
}

func (s said) first() string { return strings.SplitN(s.out, "\n", 2)[0] }

// person is a call on a terminal; what he types answers questions.
func (f *fake) person(t *testing.T, types string, args ...string) said {
	t.Helper()
	return f.call(t, Program{Args: args, Width: 80, Person: true, Stdin: strings.NewReader(types), Environ: []string{"NO_COLOR=1"}})
}

// run is a call of a script.
func (f *fake) run(t *testing.T, args ...string) said {
	t.Helper()
	return f.call(t, Program{Args: args, Stdin: strings.NewReader("")})
}

// session is one to call the parts of a command with.
func (f *fake) session(t *testing.T) (*session, *strings.Builder) {
	t.Helper()
	var out strings.Builder
	p := Program{Stdout: &out, Stderr: &out, at: func() time.Time { return testNow }}
	s := &session{Program: p, screen: newScreen(&p)}
	var err error
	s.client, err = newClient(f.URL, "", func(name string) string { return map[string]string{envKey: testKey}[name] })
	require.NoError(t, err)
	return s, &out
}

func (f *fake) call(t *testing.T, p Program) said {
	t.Helper()
	var out, err strings.Builder
	p.Stdout, p.Stderr, p.followEvery = &out, &err, time.Microsecond
	p.at = func() time.Time { return testNow }
	p.Environ = append([]string{"NOTIFYQ_URL=" + f.URL, "NOTIFYQ_API_KEY=" + testKey}, p.Environ...)
	code := p.main(t.Context())
	require.NotContains(t, out.String()+err.String(), testKey)
	return said{out.String(), err.String(), code}
}
