package httpapi_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
)

func everything(c *standalone.Config) {
	ok := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	c.Health, c.Metrics, c.Demo = ok, ok, ok
}

// usersRoute matches the patterns of package users/api, which are disabled in these tests.
var usersRoute = regexp.MustCompile(` /(users|notices|categories|me)\b`)

// document is the OpenAPI document as a client gets it.
type document struct {
	OpenAPI    string
	Paths      map[string]map[string]operation
	Components struct {
		Schemas         map[string]schema
		SecuritySchemes map[string]any
	}
}

type operation struct {
	OperationID string
	Summary     string
	Tags        []string
	Parameters  []struct{ Name, In string }
	RequestBody struct {
		Content map[string]struct {
			Schema  map[string]any
			Example json.RawMessage
		}
	}
	Responses map[string]struct {
		Description string
		Content     map[string]struct{ Schema map[string]any }
		Headers     map[string]any
	}
}

type schema struct {
	Properties map[string]any
	Required   []string
}

func (s *server) document(t *testing.T) (d document) {
	t.Helper()
	a := s.get(t, "/openapi.json")
	require.Equal(t, "application/json", a.header.Get("Content-Type"))
	require.NoError(t, json.Unmarshal([]byte(a.body), &d))
	return d
}

func TestDocumentAndRoutesAgree(t *testing.T) {
	t.Parallel()
	s := serve(t, everything)
	d := s.document(t)
	require.Equal(t, "3.1.0", d.OpenAPI)
	var documented []string
	ids := map[string]bool{}
	for path, operations := range d.Paths {
		for method, op := range operations {
			method = strings.ToUpper(method)
			documented = append(documented, method+" "+path)
			require.NotEmpty(t, op.Summary)
			require.NotEmpty(t, op.Tags)
			require.False(t, ids[op.OperationID], op.OperationID)
			ids[op.OperationID] = true
			target := strings.NewReplacer("{id}", "01890000-0000-7000-8000-000000000001", "{channel}", "EMAIL", "{name}", "x", "{category}", "news").Replace(path)
			a := s.do(t, method, target, "")
			require.NotEqual(t, http.StatusMethodNotAllowed, a.status, method+path)
			if a.status == http.StatusNotFound {
				require.Contains(t, a.body, "resource does not exist", "the route is there, and the job is not")
			}
			require.Contains(t, slices.Collect(maps.Keys(op.Responses)), strconv.Itoa(a.status), method+path)
		}
	}
	open := slices.DeleteFunc(slices.Clone(s.serves.Patterns()), func(p string) bool {
		return strings.HasPrefix(p, "GET /docs") || strings.Contains(p, " /unsubscribe/") || p == "GET /openapi.json" || usersRoute.MatchString(p)
	})
	require.ElementsMatch(t, open, documented)
	contract := []string{
		"POST /notifications", "POST /notifications/batch", "GET /notifications/{id}", "GET /notifications/{id}/attempts", "GET /notifications",
		"DELETE /notifications/{id}", "POST /notifications/{id}/retry", "POST /notifications/retry", "POST /channels/{channel}/pause",
		"POST /webhook-endpoints", "GET /webhook-endpoints/{name}", "PATCH /webhook-endpoints/{name}", "DELETE /webhook-endpoints/{name}",
		"POST /webhook-endpoints/{name}/disable", "POST /webhook-endpoints/{name}/rotate-secret", "POST /webhook-endpoints/{name}/test",
		"GET /webhook-endpoints/{name}/deliveries", "POST /webhook-endpoints/{name}/replay",
		"POST /channels/{channel}/resume", "GET /webhook-endpoints", "POST /webhook-endpoints/{name}/enable", "GET /health", "GET /livez",
		"GET /readyz", "GET /metrics", "POST /webhooks/mock", "POST /contents",
		"GET /notifications/{id}/explain", "POST /notifications/search", "GET /channels", "GET /workers", "GET /holds",
		"GET /usage", "GET /deliverability", "GET /failures", "POST /redrives", "GET /redrives", "GET /redrives/{id}",
		"GET /tenants", "GET /audit-log", "POST /replay",
		"GET /suppressions", "POST /suppressions", "POST /suppressions/search", "POST /suppressions/remove", "DELETE /suppressions/{id}",
		"POST /suppressions/import", "GET /suppressions/export",
		"GET /tenants/{tenant}/limits", "PUT /tenants/{tenant}/limits", "PATCH /tenants/{tenant}/limits", "DELETE /tenants/{tenant}/limits",
		"GET /limits", "GET /limits/defaults", "PUT /limits/defaults", "PATCH /limits/defaults", "DELETE /limits/defaults",
		"POST /tenants/{tenant}/keys", "GET /tenants/{tenant}/keys", "POST /tenants/{tenant}/keys/{name}/rotate", "DELETE /tenants/{tenant}/keys/{name}",
		"PUT /tenants/{tenant}/senders", "GET /tenants/{tenant}/senders", "DELETE /tenants/{tenant}/senders",
		"PUT /channels/{channel}/budget", "DELETE /channels/{channel}/budget",
		"POST /tenants/{tenant}/purge", "GET /tenants/{tenant}/purge",
		"GET /policies", "GET /policies/{category}", "PUT /policies/{category}", "DELETE /policies/{category}", "POST /policies/{category}/dry-run",
		"POST /redrives/{id}/pause", "POST /redrives/{id}/resume", "POST /redrives/{id}/cancel",
		"GET /status", "GET /notifications/{id}/history", "GET /events/parked", "POST /events/{id}/retry", "POST /events/retry",
		"POST /notifications/cancel", "POST /notifications/{id}/cancel", "POST /notifications/{id}/send-now",
		"POST /notifications/{id}/reveal", "POST /recipients/erase",
		"POST /notifications/cancel-by-key", "GET /groups", "GET /groups/{group}", "POST /groups/{group}/pause", "POST /groups/{group}/resume", "POST /groups/{group}/cancel",
	}
	require.ElementsMatch(t, contract, documented)
}

func TestDocumentedExamplesAreAccepted(t *testing.T) {
	t.Parallel()
	s, key := serve(t, keys(t, allSystem+":*"+allScopes+"+tenants")), bearer(allSystem)
	_, err := s.db.Pool.Exec(t.Context(), "insert into "+s.db.Schema+".webhook_endpoints (name, target) values ('x', '')")
	require.NoError(t, err)
	s.schedule(t, body("idempotencyKey", `"reminder-17"`), key...)
	s.post(t, "/webhook-endpoints", `{"name":"x","url":"https://example.test"}`, key...)
	s.post(t, "/tenants/acme/keys", `{"name":"x","scopes":["read"]}`, key...)
	s.post(t, "/notifications?tenant=gone", body(), key...)
	tried := 0
	for path, operations := range s.document(t).Paths {
		for method, op := range operations {
			for kind, content := range op.RequestBody.Content {
				if kind == "text/csv" || strings.Contains(path, "{id}") {
					continue
				}
				tried++
				target := strings.NewReplacer("{channel}", "EMAIL", "{name}", "x", "{category}", "news", "{tenant}/keys", "acme/keys", "{tenant}/purge", "gone/purge").Replace(path)
				a := s.do(t, strings.ToUpper(method), target, string(content.Example), key...)
				require.Less(t, a.status, 300, path+a.body)
				if path == "/notifications/batch" {
					require.NotContains(t, a.body, "error")
				}
			}
		}
	}
	require.Equal(t, 37, tried)
}

func TestJobHasTheDocumentedMembers(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	want := strings.Fields(`id status tenant idempotencyKey recipient channel priority scheduledAt nextAttemptAt expiresAt attemptCount
		maxAttempts lastError reason providerId sentAt failedAt deadLetteredAt cancelledAt redriveCount lastRedrivenAt createdAt updatedAt
		errorCode provider warning user group category timeZone sensitive fallbackId fallbackFor fallbackStarted digest digestId digestSize
		deliveryState deliveryStateAt`)
	slices.Sort(want)
	job := s.schedule(t, body())
	require.Equal(t, want, slices.Sorted(maps.Keys(job)))
	d := s.document(t)
	require.ElementsMatch(t, append([]string{"replaced", "inFlight"}, want...), slices.Collect(maps.Keys(d.Components.Schemas["Job"].Properties)))
	require.ElementsMatch(t, want, d.Components.Schemas["Job"].Required)
	item := s.get(t, "/notifications").object(t)["items"].([]any)[0]
	require.Equal(t, job, item)
}

func TestResponsesMatchSchemas(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	s.made(t, "1", "ok@example.test")
	failed := s.made(t, "2", "invalid@example.test", "expiresAt", `"2200-01-01T00:00:00Z"`)
	s.made(t, "3", "ok@example.test", "delaySeconds", "60")
	s.deliver(t)
	registry := s.serves.OpenAPI().Components.Schemas
	fits := func(model, text string) {
		t.Helper()
		var value any
		require.NoError(t, json.Unmarshal([]byte(text), &value))
		result := &huma.ValidateResult{}
		huma.Validate(registry, registry.Map()[model], huma.NewPathBuffer(nil, 0), huma.ModeReadFromServer, value, result)
		require.Empty(t, result.Errors, text)
	}
	fits("Page", s.get(t, "/notifications?limit=2").body)
	fits("Page", s.get(t, "/notifications?idempotencyKey=none").body)
	fits("Job", s.get(t, "/notifications/"+failed).body)
	fits("Explanation", s.get(t, "/notifications/"+failed+"/explain").body)
	fits("Failures", s.get(t, "/failures").body)
	fits("Redrive", s.post(t, "/redrives", "").body)
	fits("Redrive", s.post(t, "/redrives", `{"dryRun":true}`).body)
	fits("Redrives", s.get(t, "/redrives").body)
	fits("Holds", s.get(t, "/holds").body)
	fits("StoredPolicy", s.do(t, http.MethodPut, "/policies/news", `{"limits":[{"max":1,"windowSeconds":1}]}`).body)
	fits("Suppression", s.post(t, "/suppressions", `{"channel":"EMAIL","address":"gone@example.com"}`).body)
	fits("Policies", s.get(t, "/policies").body)
	fits("StoredLimits", s.do(t, http.MethodPut, "/tenants/acme/limits", `{"quotas":{"SMS":{"daily":1}}}`).body)
	fits("LimitsPage", s.get(t, "/limits").body)
	fits("Workers", s.get(t, "/workers").body)
	fits("ChannelStates", s.get(t, "/channels").body)
	fits("Attempts", s.get(t, "/notifications/"+failed+"/attempts").body)
	fits("Results", s.post(t, "/notifications/batch", `{"notifications":[`+body()+`,{}]}`).body)
	fits("BulkRetried", s.post(t, "/notifications/retry", "").body)
	fits("Channel", s.post(t, "/channels/SMS/pause", "").body)
	fits("Problem", s.get(t, "/notifications/x").body)
	fits("Problem", s.do(t, http.MethodDelete, "/notifications/"+failed, "").body)
}

func TestDocsPageLoadsNoExternalResources(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	index := s.get(t, "/docs")
	require.Equal(t, "text/html; charset=utf-8", index.header.Get("Content-Type"))
	require.NotRegexp(t, `(?i)https?:|<style|style=|<script>|\son\w+=`, index.body)
	sources := regexp.MustCompile(`(?:src|href)="([^"]*)"`).FindAllStringSubmatch(index.body, -1)
	require.Len(t, sources, 5)
	for _, source := range sources {
		a := s.get(t, "/"+source[1])
		require.Equal(t, http.StatusOK, a.status, source[1])
		require.NotEmpty(t, a.body)
		require.Regexp(t, `^(text|application)/(css|javascript)|^image/png`, a.header.Get("Content-Type"))
		require.Contains(t, a.header.Get("Content-Security-Policy"), "script-src 'self'")
		if strings.HasSuffix(source[1], ".css") {
			require.NotRegexp(t, `@import|url\(\s*["']?(https?:)?//`, a.body)
		}
	}
	s.get(t, "/docs/nothing.js").requireProblem(t, http.StatusNotFound, "not_found")
}

func TestDocsCanBeSwitchedOff(t *testing.T) {
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { c.Docs = false })
	for _, target := range []string{"/docs", "/openapi.json", "/docs/swagger-ui.css", "/docs/start.js"} {
		s.get(t, target).requireProblem(t, http.StatusNotFound, "not_found")
	}
}

func TestMountedHandlersNeedNoKey(t *testing.T) {
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { manyKeys(t)(c); everything(c) })
	for _, target := range []string{"/health", "/livez", "/readyz", "/metrics"} {
		require.Equal(t, http.StatusOK, s.get(t, target+"?verbose=1").status)
	}
	require.Equal(t, http.StatusOK, s.post(t, "/webhooks/mock", "{}").status)
	require.Equal(t, 1, strings.Count(s.logs.String(), "http.request"), "probes that succeed are not logged")
}
