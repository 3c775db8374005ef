package api_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
	"github.com/notifyq/notifyq/users/api"
)

func TestMain(m *testing.M) {
	dbtest.Main(m)
}

const (
	// ann is a UUID, because the request log fills in other IDs of that form.
	ann     = "01890000-0000-7000-8000-00000000a111"
	acme    = "acme:schedule+users+operate"
	root    = "*:schedule+users+operate"
	backend = root + "+tenants"
)

// server is the handler on a private database.
type server struct {
	t       *testing.T
	handler http.Handler
	logs    bytes.Buffer
	db      *dbtest.DB
	people  *users.Client
}

// authenticate takes keys of the form tenant:scope+scope.
func authenticate(r *http.Request) (httpapi.Identity, error) {
	tenant, scopes, ok := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), ":")
	if !ok {
		return httpapi.Identity{}, httpapi.ErrUnauthenticated
	}
	id := httpapi.Identity{Actor: "test", Tenant: strings.TrimPrefix(tenant, "*"), AllTenants: tenant == "*"}
	for scope := range strings.SplitSeq(scopes, "+") {
		id.Scopes = append(id.Scopes, httpapi.Scope(scope))
	}
	return id, nil
}

// serve declares the category mention, and stores ann in the tenant acme.
func serve(t *testing.T) *server {
	t.Helper()
	db, s := dbtest.New(t), &server{t: t}
	log := slog.New(slog.NewJSONHandler(&s.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	channels := []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, "PUSH.ios", notifyq.ChannelPush}
	queue, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: log, Channels: channels}))
	require.NoError(t, err)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"mention/email.tmpl": {Data: []byte(`{{define "subject"}}{{.Data.issue}}{{end}}{{define "text"}}Hello{{end}}`)},
		"mention/inbox.tmpl": {Data: []byte(`{{define "title"}}{{.Data.issue}}{{end}}`)},
		"mention/push.tmpl":  {Data: []byte(`{{.Data.issue}}`)},

		"account-deleted/email.tmpl": {Data: []byte(`{{define "subject"}}Goodbye{{end}}{{define "text"}}Your account was deleted{{end}}`)},
	}})
	require.NoError(t, err)
	people, err := users.New(db.Pool, queue, users.Config{Templates: set, URL: "https://notify.example", Origins: []string{"https://app.example"}})
	require.NoError(t, err)
	s.db = db
	s.people = people
	s.handler, err = api.New(api.Config{
		Config: httpapi.Config{Client: queue, Authenticate: authenticate, Logger: log, Channels: channels, Timeout: 1 << 40}, Users: people,
	})
	require.NoError(t, err)
	s.ok(root, "PUT /categories/mention", `{"via": [{"channel": "inbox"}, {"channel": "email", "offerDigestAt": "08:00", "offerQuietHours": true}]}`)
	s.ok(acme, "PUT /users/"+ann, `{"name": "Ann", "addresses": {"EMAIL": "ann@example.com"}}`)
	return s
}

func (s *server) document() *huma.OpenAPI {
	return s.handler.(interface{ OpenAPI() *huma.OpenAPI }).OpenAPI()
}

// do sends a request such as "GET /categories".
func (s *server) do(key, request, body string) *httptest.ResponseRecorder {
	method, target, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.t.Context(), method, target, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+key)
	r.Header.Set("Origin", "https://app.example")
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	s.handler.ServeHTTP(w, r)
	return w
}

// ok requires a 200 response, and returns its body.
func (s *server) ok(key, request, body string) string {
	s.t.Helper()
	w := s.do(key, request, body)
	require.Equal(s.t, http.StatusOK, w.Code, "%s by %s: %s", request, key, w.Body)
	return w.Body.String()
}

func (s *server) refused(key, request, body string, status int, code string) httpserver.Problem {
	s.t.Helper()
	w := s.do(key, request, body)
	require.Equal(s.t, status, w.Code, "%s by %s: %s", request, key, w.Body)
	p := parse[httpserver.Problem](s.t, w.Body.String())
	require.Equal(s.t, code, p.Code, request)
	return p
}

func (s *server) token(key, user string) string {
	s.t.Helper()
	return parse[struct{ Token string }](s.t, s.ok(key, "POST /users/"+user+"/tokens", "")).Token
}

func parse[T any](t *testing.T, text string) (value T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(text), &value), text)
	return value
}
