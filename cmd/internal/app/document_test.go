package app

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/manual"
)

var update = flag.Bool("update", false, "regenerate the routes in docs/reference/http-api.md")

// openNode runs an in-process API with every feature enabled.
func openNode(t *testing.T, environ ...string) (base string) {
	t.Helper()
	environ = append(environ, "PORT=0", "API_KEYS=none", "DEMO=true", "WEBHOOK_SECRET="+canarySecret)
	s, err := settings.Load(environ, settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	node, err := NewNode(t.Context(), NodeConfig{
		Name: "notifyq-api", Settings: s, Logger: slog.New(slog.DiscardHandler), API: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	listener, err := node.Listen(t.Context())
	require.NoError(t, err)
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, listener) }()
	t.Cleanup(func() {
		stop()
		require.NoError(t, <-ended)
	})
	return "http://" + listener.Addr().String()
}

// exchange sends a request without keep-alive and returns the response.
func exchange(t *testing.T, method, url, body string, header ...string) (int, http.Header, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	require.NoError(t, err)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(r)
	require.NoError(t, err)
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, resp.Header, string(text)
}

// paths holds the operations in the OpenAPI document, by path and method.
type paths map[string]map[string]struct {
	Summary, Description string
	Responses            map[string]any
}

func documented(t *testing.T, base string) paths {
	t.Helper()
	status, _, text := exchange(t, http.MethodGet, base+"/openapi.json", "")
	require.Equal(t, http.StatusOK, status)
	var document struct{ Paths paths }
	require.NoError(t, json.Unmarshal([]byte(text), &document))
	return document.Paths
}

// check sends a request and requires a documented status and, for an error, the standard problem format.
func (p paths) check(t *testing.T, base, method, path, body string, header ...string) (status int) {
	t.Helper()
	target := strings.NewReplacer("{id}", "01890000-0000-7000-8000-000000000001", "{channel}", "EMAIL", "{name}", "x").Replace(path)
	status, got, text := exchange(t, method, base+target, body, header...)
	known := slices.Collect(maps.Keys(p[path][strings.ToLower(method)].Responses))
	require.Contains(t, known, strconv.Itoa(status), method+" "+path+text)
	probe := slices.Contains([]string{"GET /health", "GET /livez", "GET /readyz"}, http.MethodGet+" "+path) // probes have their own error body format
	if status < http.StatusBadRequest || probe {
		return status
	}
	var problem map[string]any
	require.NoError(t, json.Unmarshal([]byte(text), &problem), text)
	for _, member := range []string{"type", "title", "status", "detail", "code", "errors", "requestId"} {
		require.NotNil(t, problem[member], "%s %s: no %s in %s", method, path, member, text)
	}
	require.Equal(t, "application/problem+json", got.Get("Content-Type"))
	require.Equal(t, got.Get("X-Request-Id"), problem["requestId"])
	return status
}

// Routes mounted alongside the API also match the document, and every route is counted under its own name.
func TestOpenAPIDocumentCoversTheWholeProcess(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	base := openNode(t, fast(db)...)
	document := documented(t, base)
	for path, operations := range document {
		for method := range operations {
			document.check(t, base, strings.ToUpper(method), path, "")
		}
	}
	const receiver = "/webhooks/mock"
	for status, c := range map[int]struct{ body, kind string }{
		http.StatusUnsupportedMediaType:  {"{}", "text/plain"},
		http.StatusUnauthorized:          {"{}", "application/json"},
		http.StatusRequestEntityTooLarge: {strings.Repeat(" ", 2<<20), "application/json"},
	} {
		require.Equal(t, status, document.check(t, base, http.MethodPost, receiver, c.body, "Content-Type", c.kind))
	}
	exchange(t, http.MethodGet, base+"/docs", "")
	exchange(t, http.MethodGet, base+"/docs/start.js", "")
	_, _, text := exchange(t, http.MethodGet, base+"/metrics", "")
	require.NotContains(t, text, `route="other"`)
	for path := range document {
		if strings.HasPrefix(path, "/reports/") { // the document also describes two providers under their own paths
			path = "/reports/{provider}"
		}
		if path != "/metrics" { // not counted until this scrape ends
			require.Contains(t, text, `route="`+path+`"`)
		}
	}
}

func TestReferenceMatchesRoutes(t *testing.T) {
	t.Parallel()
	// With ENCRYPTION_KEYS, the routes of webhook endpoints are open to tenants.
	environ := append(fast(dbtest.New(t)), append(portalSettings(), "USERS=true")...)
	document := documented(t, openNode(t, environ...))
	var table strings.Builder
	table.WriteString("| Request | Action | Details |\n|---|---|---|\n")
	for _, path := range slices.Sorted(maps.Keys(document)) {
		for _, method := range slices.Sorted(maps.Keys(document[path])) {
			op := document[path][method]
			fmt.Fprintf(&table, "| `%s %s` | %s | %s |\n", strings.ToUpper(method), path, op.Summary, op.Description)
		}
	}
	manual.Tables{
		Page:    "../../../docs/reference/http-api.md",
		Command: "go test ./cmd/internal/app -run TestReference -update",
		Text:    table.String(),
	}.Check(t, *update)
}

func TestResponsesMatchOpenAPIWhenDatabaseIsDown(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	base := openNode(t, "DATABASE_URL=postgres://nobody@127.0.0.1:1/x")
	document := documented(t, base)
	for _, path := range []string{"/health", "/readyz", "/metrics", "/notifications"} {
		status := document.check(t, base, http.MethodGet, path, "", "Accept", "application/json")
		require.Equal(t, http.StatusServiceUnavailable, status, path)
	}
	require.Equal(t, http.StatusOK, document.check(t, base, http.MethodGet, "/livez", ""))
}
