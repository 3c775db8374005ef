package httpapi_test

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

// server is an API on a real socket with a private database.
type server struct {
	db     *dbtest.DB
	client *notifyq.Client
	logs   *logs
	url    string
	http   *http.Client
	serves *standalone.Handler
}

// logs captures log output.
type logs struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logs) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logs) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func serve(t *testing.T, change func(*standalone.Config)) *server {
	t.Helper()
	return serveOn(t, dbtest.New(t), change)
}

func serveOn(t *testing.T, db *dbtest.DB, change func(*standalone.Config)) *server {
	t.Helper()
	s := &server{db: db, logs: &logs{}}
	logger := slog.New(slog.NewJSONHandler(s.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	var err error
	s.client, err = notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{TenantWebhooks: webhooktest.Config(), Schema: db.Schema, Logger: logger}))
	require.NoError(t, err)
	cfg := standalone.Config{Keyless: true, Docs: true, Config: httpapi.Config{
		Client: s.client, Logger: logger,
		Channels: []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush},
		Timeout:  time.Minute, // generous for busy machines; outage tests shorten it
	}}
	if change != nil {
		change(&cfg)
	}
	handler, err := standalone.New(cfg)
	require.NoError(t, err)
	listening := httptest.NewServer(handler)
	t.Cleanup(listening.Close)
	s.url = listening.URL
	s.http = listening.Client()
	s.serves = handler
	return s
}

// testResponse is a response whose body has been read.
type testResponse struct {
	status int
	header http.Header
	body   string
}

// do sends a request. Headers alternate between name and value; the content type defaults to JSON.
func (s *server) do(t *testing.T, method, target, body string, headers ...string) testResponse {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, s.url+target, strings.NewReader(body))
	require.NoError(t, err)
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for pair := range slices.Chunk(headers, 2) {
		if pair[1] == "" {
			r.Header.Del(pair[0])
			continue
		}
		r.Header.Set(pair[0], pair[1])
	}
	return s.send(t, r)
}

func (s *server) send(t *testing.T, r *http.Request) testResponse {
	t.Helper()
	response, err := s.http.Do(r)
	require.NoError(t, err)
	defer response.Body.Close()
	b, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return testResponse{response.StatusCode, response.Header, string(b)}
}

func (s *server) get(t *testing.T, target string, headers ...string) testResponse {
	t.Helper()
	return s.do(t, http.MethodGet, target, "", headers...)
}

func (s *server) post(t *testing.T, target, body string, headers ...string) testResponse {
	t.Helper()
	return s.do(t, http.MethodPost, target, body, headers...)
}

// schedule makes a job and returns it.
func (s *server) schedule(t *testing.T, body string, headers ...string) map[string]any {
	t.Helper()
	a := s.post(t, "/notifications", body, headers...)
	require.Equal(t, http.StatusCreated, a.status, a.body)
	return a.object(t)
}

// stored counts stored jobs.
func (s *server) stored(t *testing.T) (count int) {
	t.Helper()
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select count(*) from "+s.db.Schema+".notifications").Scan(&count))
	return count
}

func (a testResponse) object(t *testing.T) map[string]any {
	t.Helper()
	var object map[string]any
	require.NoError(t, json.Unmarshal([]byte(a.body), &object), a.body)
	return object
}

// requireProblem fails the test unless the response is a problem in the standard format.
func (a testResponse) requireProblem(t *testing.T, status int, code string) httpserver.Problem {
	t.Helper()
	require.Equal(t, status, a.status, a.body)
	require.Equal(t, "application/problem+json", a.header.Get("Content-Type"))
	keys := slices.Sorted(maps.Keys(a.object(t)))
	keys = slices.DeleteFunc(keys, func(k string) bool { return k == "currentStatus" || k == "warning" && status == http.StatusNotFound })
	require.Equal(t, []string{"code", "detail", "errors", "requestId", "status", "title", "type"}, keys)
	var p httpserver.Problem
	require.NoError(t, json.Unmarshal([]byte(a.body), &p))
	require.Equal(t, status, p.Status)
	require.Equal(t, code, p.Code, a.body)
	require.Equal(t, http.StatusText(status), p.Title)
	require.NotEmpty(t, p.Detail)
	require.NotEmpty(t, p.RequestID)
	require.Equal(t, a.header.Get("X-Request-ID"), p.RequestID)
	return p
}

// requireFault fails the test unless the response is a 400 about one field.
func (a testResponse) requireFault(t *testing.T, field string) {
	t.Helper()
	require.Equal(t, http.StatusBadRequest, a.status, a.body)
	p := a.requireProblem(t, http.StatusBadRequest, a.object(t)["code"].(string))
	require.Len(t, p.Errors, 1, a.body)
	require.Equal(t, field, p.Errors[0].Field, a.body)
	require.NotEmpty(t, p.Errors[0].Rule)
}

var body = httpapi.Body

func keys(t *testing.T, text string) func(*standalone.Config) {
	t.Helper()
	parsed, err := auth.ParseKeys(text)
	require.NoError(t, err)
	return func(c *standalone.Config) { c.Keys = parsed }
}

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}
