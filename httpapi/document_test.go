package httpapi_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/demo"
	"github.com/notifyq/notifyq/internal/server/health"
	"github.com/notifyq/notifyq/internal/server/sampler"
	"github.com/notifyq/notifyq/internal/server/scrape"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/templates"
)

func everything(c *standalone.Config) {
	ok := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	c.Health = ok
	c.Metrics = ok
	c.Demo = ok
}

// disabledRoute matches the patterns of package users/api and of the portal, which are disabled in these tests.
var disabledRoute = regexp.MustCompile(` /(users|notices|categories|me|webhook-portal-links)\b`)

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
		return strings.HasPrefix(p, "GET /docs") || strings.Contains(p, " /unsubscribe/") || p == "GET /openapi.json" || disabledRoute.MatchString(p)
	})
	require.ElementsMatch(t, open, documented)
	contract := []string{
		"POST /notifications", "POST /notifications/batch", "GET /notifications/{id}", "GET /notifications/{id}/attempts", "GET /notifications",
		"DELETE /notifications/{id}", "POST /notifications/{id}/retry", "POST /notifications/retry", "POST /channels/{channel}/pause",
		"POST /webhook-endpoints", "GET /webhook-endpoints/{name}", "PATCH /webhook-endpoints/{name}", "DELETE /webhook-endpoints/{name}",
		"POST /webhook-endpoints/{name}/disable", "POST /webhook-endpoints/{name}/rotate-secret", "POST /webhook-endpoints/{name}/test",
		"GET /webhook-endpoints/{name}/deliveries", "GET /webhook-endpoints/{name}/deliveries/{eventId}", "POST /webhook-endpoints/{name}/replay",
		"POST /webhook-endpoints/{name}/deliveries/{eventId}/reveal",
		"POST /channels/{channel}/resume", "GET /webhook-endpoints", "POST /webhook-endpoints/{name}/enable", "GET /health", "GET /livez",
		"GET /readyz", "GET /metrics", "POST /webhooks/mock", "POST /contents",
		"GET /notifications/{id}/explain", "POST /notifications/search", "GET /channels", "GET /workers", "GET /holds",
		"GET /usage", "GET /deliverability", "GET /failures", "POST /redrives", "GET /redrives", "GET /redrives/{id}",
		"GET /tenants", "GET /audit-log", "POST /replay", "POST /copy/release", "POST /copy/cancel",
		"GET /suppressions", "POST /suppressions", "POST /suppressions/search", "POST /suppressions/remove", "DELETE /suppressions/{id}",
		"POST /suppressions/import", "GET /suppressions/export",
		"GET /tenants/{tenant}/limits", "PUT /tenants/{tenant}/limits", "PATCH /tenants/{tenant}/limits", "DELETE /tenants/{tenant}/limits",
		"GET /limits", "GET /limits/defaults", "PUT /limits/defaults", "PATCH /limits/defaults", "DELETE /limits/defaults",
		"POST /tenants/{tenant}/keys", "GET /tenants/{tenant}/keys", "POST /tenants/{tenant}/keys/{name}/rotate", "DELETE /tenants/{tenant}/keys/{name}",
		"PUT /tenants/{tenant}/senders", "GET /tenants/{tenant}/senders", "DELETE /tenants/{tenant}/senders",
		"PUT /channels/{channel}/budget", "DELETE /channels/{channel}/budget",
		"POST /tenants/{tenant}/purge", "GET /tenants/{tenant}/purge",
		"GET /policies", "GET /policies/{category}", "PUT /policies/{category}", "PATCH /policies/{category}",
		"DELETE /policies/{category}", "POST /policies/{category}/dry-run",
		"POST /redrives/{id}/pause", "POST /redrives/{id}/resume", "POST /redrives/{id}/cancel",
		"GET /status", "GET /notifications/{id}/history", "GET /events/parked", "POST /events/{id}/retry", "POST /events/retry",
		"GET /events/blocked", "POST /events/{id}/discard", "GET /events/failing", "POST /events/discard",
		"GET /notice-requests/refused", "POST /notice-requests/retry", "POST /notice-requests/discard", "POST /notice-requests/stop",
		"POST /notifications/cancel", "POST /notifications/{id}/cancel", "POST /notifications/{id}/send-now",
		"POST /notifications/{id}/reveal", "POST /recipients/erase",
		"POST /notifications/cancel-by-key", "GET /groups", "GET /groups/{group}", "POST /groups/{group}/pause", "POST /groups/{group}/resume", "POST /groups/{group}/cancel",
	}
	require.ElementsMatch(t, contract, documented)
}

func TestDocumentedExamplesAreAccepted(t *testing.T) {
	t.Parallel()
	s, key := serve(t, withoutTenantKeys(t)), bearer(allSystem)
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
				if kind == "text/csv" || strings.Contains(path, "{id}") || strings.Contains(path, "{eventId}") {
					continue
				}
				tried++
				if strings.HasPrefix(path, "/copy/") {
					_, err := s.db.Pool.Exec(t.Context(), "insert into "+s.db.Schema+".database_origins values (1, 1)")
					require.NoError(t, err)
				}
				target := strings.NewReplacer("{channel}", "EMAIL", "{name}", "x", "{category}", "news", "{tenant}/keys", "acme/keys", "{tenant}/purge", "gone/purge").Replace(path)
				caller := key
				if path == "/suppressions" || path == "/webhook-endpoints" || strings.HasPrefix(path, "/groups/") {
					caller = bearer(noTenant) // these examples name no tenant
				}
				a := s.do(t, strings.ToUpper(method), target, string(content.Example), caller...)
				require.Less(t, a.status, 300, path+a.body)
				if path == "/notifications/batch" {
					require.NotContains(t, a.body, "error")
				}
			}
		}
	}
	require.Equal(t, 44, tried)
}

func TestJobHasTheDocumentedMembers(t *testing.T) {
	level.Slow(t)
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
	level.Slow(t)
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

// visitSchemas calls visit for s and for the schemas that it contains or refers to. at names their place.
func visitSchemas(r huma.Registry, at string, s *huma.Schema, visit func(at string, s *huma.Schema)) {
	if s == nil {
		return
	}
	if s.Ref != "" {
		at, s = s.Ref, r.SchemaFromRef(s.Ref)
	}
	visit(at, s)
	for name, member := range s.Properties {
		visitSchemas(r, at+"."+name, member, visit)
	}
	alternatives := s.OneOf
	if alternatives == nil { // as ogen does
		alternatives = s.AnyOf
	}
	values, _ := s.AdditionalProperties.(*huma.Schema)
	for _, inner := range append([]*huma.Schema{s.Items, values}, alternatives...) {
		visitSchemas(r, at, inner, visit)
	}
}

// This test checks what the generators need without running them, which .ci/clients does.
func TestDocumentSuitsClientGenerators(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	d := serveEverything(t, 0).serves.OpenAPI()
	registry := d.Components.Schemas
	distinctTypes := func(at string, s *huma.Schema) {
		if s.OneOf != nil || s.AnyOf == nil {
			return
		}
		seen := map[string]bool{}
		for _, alternative := range s.AnyOf {
			if alternative.Ref != "" {
				alternative = registry.SchemaFromRef(alternative.Ref)
			}
			assert.False(t, seen[alternative.Type] || alternative.Type == "", "ogen cannot tell the alternatives of %s apart", at)
			seen[alternative.Type] = true
		}
	}
	inRequest := func(at string, s *huma.Schema) {
		distinctTypes(at, s)
		if s.Format == "date-time" {
			assert.Equal(t, time.RFC3339Nano, s.Extensions["x-ogen-time-format"], "ogen would round %s down", at)
		}
	}
	inResponse := func(at string, s *huma.Schema) {
		distinctTypes(at, s)
		assert.NotEqual(t, false, s.AdditionalProperties, "ogen would reject a new member of %s", at)
	}
	for _, item := range slices.Concat(slices.Collect(maps.Values(d.Paths)), slices.Collect(maps.Values(d.Webhooks))) {
		for _, op := range []*huma.Operation{item.Get, item.Post, item.Put, item.Patch, item.Delete} {
			if op == nil {
				continue
			}
			assert.NotNil(t, op.Security, op.OperationID)
			if op.Path == "" { // a webhook
				visitSchemas(registry, op.OperationID, op.RequestBody.Content["application/json"].Schema, inResponse)
				continue
			}
			if op.RequestBody != nil {
				for _, content := range op.RequestBody.Content {
					visitSchemas(registry, op.OperationID, content.Schema, inRequest)
				}
			}
			for status, response := range op.Responses {
				assert.NotEmpty(t, response.Content, "%s has no body for %s", op.OperationID, status)
				for _, content := range response.Content {
					visitSchemas(registry, op.OperationID, content.Schema, inResponse)
				}
				if stream := response.Content["text/event-stream"]; stream != nil {
					assert.Equal(t, true, stream.Extensions["x-ogen-raw-response"], "ogen would wait for the end of %s", op.OperationID)
				}
			}
		}
	}
	for scheme := range d.Components.SecuritySchemes {
		if s := registry.Map()[strings.ToUpper(scheme[:1])+scheme[1:]]; s != nil {
			assert.NotEmpty(t, s.Extensions["x-ogen-name"], "ogen would give a schema the name of the security scheme %s", scheme)
		}
	}
	assert.NotEmpty(t, d.Servers)
}

// requireDocumented checks a JSON text against its schema, which must also list every member.
func requireDocumented(t *testing.T, r huma.Registry, s *huma.Schema, text string) {
	t.Helper()
	require.NotNil(t, s, text)
	require.Empty(t, schemaErrors(t, r, s, text), text)
	if s.Ref != "" {
		s = r.SchemaFromRef(s.Ref)
	}
	var members map[string]json.RawMessage
	if s.Properties != nil && json.Unmarshal([]byte(text), &members) == nil {
		for name, value := range members {
			require.Contains(t, s.Properties, name)
			requireDocumented(t, r, s.Properties[name], string(value))
		}
	}
}

// requireAllMembers checks that a JSON object has exactly the members of a named schema.
func requireAllMembers(t *testing.T, r huma.Registry, name, object string) {
	t.Helper()
	requireDocumented(t, r, r.Map()[name], object)
	var members map[string]json.RawMessage
	require.NoError(t, json.Unmarshal([]byte(object), &members))
	require.ElementsMatch(t, slices.Collect(maps.Keys(r.Map()[name].Properties)), slices.Collect(maps.Keys(members)))
}

func TestTemplatedPayloadIsDocumented(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	registry := serve(t, nil).serves.OpenAPI().Components.Schemas
	const reference = `{"name": "mention", "locale": "de-CH", "data": {"n": 1}, "dataJSON": "{\"n\": 1}",
		"user": {"id": "u1", "name": "Ann", "lenient": false}}`
	const payload = `{"$notifyqTemplate": ` + reference + `}`
	requireAllMembers(t, registry, "TemplateReference", reference)
	requireAllMembers(t, registry, "TemplatedMessage", payload)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{"mention/sms.tmpl": {Data: []byte("{{.User.Name}} has {{.Data.n}}")}}})
	require.NoError(t, err)
	delivery := notifyq.Delivery{Channel: notifyq.ChannelSMS, Payload: []byte(payload)}
	require.NoError(t, set.Prepare(t.Context(), &delivery))
	require.JSONEq(t, `{"text": "Ann has 1"}`, string(delivery.Payload))

	for _, owner := range []string{"Notification", "Fallback"} {
		member := registry.Map()[owner].Properties["payload"]
		require.True(t, slices.ContainsFunc(member.AnyOf, func(s *huma.Schema) bool { return strings.HasSuffix(s.Ref, "/TemplatedMessage") }), owner)
		for _, text := range []string{payload, `{"subject": "Hi", "text": "Hi"}`, `{"own": 1}`, `[1]`, `"text"`} {
			require.Empty(t, schemaErrors(t, registry, member, text), text)
		}
	}
}

func TestMountedHandlersMatchTheDocument(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	database := health.Server{Pool: health.Pool{Pool: db.Pool}}
	checker := health.New(health.Config{Database: database, Schema: db.Schema, Note: "a note"})
	s := serveOn(t, db, func(c *standalone.Config) {
		receiver, err := demo.NewReceiver(db.Pool, demo.ReceiverConfig{Schema: db.Schema})
		require.NoError(t, err)
		require.NoError(t, receiver.Setup(t.Context()))
		samples := sampler.For(c.Client, c.Logger)
		samples.Take(t.Context())
		c.Metrics, err = scrape.New(metrics.Config{Client: samples})
		require.NoError(t, err)
		secrets := []string{vendorSecret}
		c.Reports, err = reports.New(reports.Config{Client: c.Client, GenericTokens: secrets, SMTPTokens: secrets})
		require.NoError(t, err)
		c.Health, c.Demo = checker, receiver
	})
	require.Eventually(t, func() bool { return s.get(t, "/readyz").status == http.StatusOK }, time.Minute, 10*time.Millisecond)

	d := s.serves.OpenAPI()
	registry := d.Components.Schemas
	check := func(status int, method, path, body string, header ...string) string {
		t.Helper()
		a := s.do(t, method, path, body, append(header, bearer(vendorSecret)...)...)
		require.Equal(t, status, a.status, a.body)
		require.Contains(t, d.Paths, path)
		mediaType, _, _ := strings.Cut(a.header.Get("Content-Type"), ";")
		content := cmp.Or(d.Paths[path].Get, d.Paths[path].Post).Responses[strconv.Itoa(status)].Content
		require.Contains(t, content, mediaType, path)
		if mediaType == "application/json" {
			requireDocumented(t, registry, content[mediaType].Schema, a.body)
		}
		return a.body
	}
	for _, path := range []string{"/health", "/livez", "/readyz", "/metrics"} {
		check(http.StatusOK, http.MethodGet, path, "")
	}
	check(http.StatusOK, http.MethodGet, "/metrics", "", "Accept", "application/json")
	checker.Drain()
	check(http.StatusServiceUnavailable, http.MethodGet, "/readyz", "")
	check(http.StatusOK, http.MethodPost, "/webhooks/mock", "{}", "X-Webhook-Event-Id", uuid.NewString())
	check(http.StatusOK, http.MethodPost, "/reports/smtp", "From: ann@example.test\r\nSubject: Away\r\n\r\nBack soon.", "Content-Type", "message/rfc822")

	generic := d.Paths["/reports/generic"].Post.RequestBody.Content["application/json"]
	check(http.StatusOK, http.MethodPost, "/reports/generic", string(generic.Example.(json.RawMessage)))
	job := s.made(t, "reported", "ann@example.test")
	for _, kind := range registry.Map()["GenericReport"].Properties["kind"].Enum {
		report := fmt.Sprintf(`{"kind": %q, "jobId": %q, "address": "ann@example.test", "channel": "EMAIL", "providerId": "m-1", "provider": "own",
			"list": "news", "eventId": %[1]q, "at": "2026-01-31T09:00:00Z", "code": "5.1.1", "detail": "Unknown", "suppressForSeconds": 0}`, kind, job)
		requireAllMembers(t, registry, "GenericReport", report)
		requireDocumented(t, registry, generic.Schema, "["+report+"]")
		require.Contains(t, check(http.StatusOK, http.MethodPost, "/reports/generic", "["+report+"]"), `"stored":1`, kind)
	}
	kinds := inSources(t, `\bReport\w+ +ReportKind = "(\w+)"`, "../notifyqtype/*.go")
	require.ElementsMatch(t, kinds, registry.Map()["GenericReport"].Properties["kind"].Enum)
}

func TestDocsPageLoadsNoExternalResources(t *testing.T) {
	level.Slow(t)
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
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { c.Docs = false })
	for _, target := range []string{"/docs", "/openapi.json", "/docs/swagger-ui.css", "/docs/start.js"} {
		s.get(t, target).requireProblem(t, http.StatusNotFound, "not_found")
	}
}

func TestProbesAndTheDemoReceiverNeedNoKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { manyKeys(t)(c); everything(c) })
	for _, target := range []string{"/health", "/livez", "/readyz"} {
		require.Equal(t, http.StatusOK, s.get(t, target+"?verbose=1").status)
	}
	require.Equal(t, http.StatusOK, s.get(t, "/metrics?verbose=1", bearer(allSystem)...).status)
	require.Equal(t, http.StatusOK, s.post(t, "/webhooks/mock", "{}").status)
	require.Equal(t, 1, strings.Count(s.logs.String(), "http.request"), "probes that succeed are not logged")
}
