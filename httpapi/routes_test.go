package httpapi_test

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/level"
)

// access is each key's status on each route, for its own tenant's job, another tenant's, or none. 403* means that the route
// needs a system-wide key. The single-scope keys belong to acme. Jobs are FAILED, except those to be cancelled.
const access = `
route                                          job     nobody unknown schedule read operate acme other empty system
POST   /notifications                          own     401    401     200      403  403     200  200   200   200
POST   /notifications                          theirs  401    401     201      403  403     201  201   201   201
POST   /notifications                          none    401    401     201      403  403     201  201   201   201
POST   /contents                               -       401    401     200      403  403     200  200   200   200
POST   /notifications/batch                    -       401    401     200      403  403     200  200   200   200
GET    /notifications?idempotencyKey={key}     own     401    401     403      200  403     200  200   200   200
GET    /notifications?idempotencyKey={key}     theirs  401    401     403      200  403     200  200   200   200
GET    /notifications?idempotencyKey={key}     none    401    401     403      200  403     200  200   200   200
GET    /notifications?recipient={recipient}    own     401    401     403      200  403     200  200   200   200
GET    /notifications?recipient={recipient}    theirs  401    401     403      200  403     200  200   200   200
GET    /notifications?recipient={recipient}    none    401    401     403      200  403     200  200   200   200
GET    /notifications/{id}                     own     401    401     403      200  403     200  200   200   200
GET    /notifications/{id}                     theirs  401    401     403      404  403     404  404   404   200
GET    /notifications/{id}                     none    401    401     403      404  403     404  404   404   404
GET    /notifications/{id}/attempts            own     401    401     403      200  403     200  200   200   200
GET    /notifications/{id}/attempts            theirs  401    401     403      404  403     404  404   404   200
GET    /notifications/{id}/attempts            none    401    401     403      404  403     404  404   404   404
GET    /notifications/{id}/explain             own     401    401     403      200  403     200  200   200   200
GET    /notifications/{id}/explain             theirs  401    401     403      404  403     404  404   404   200
GET    /notifications/{id}/explain             none    401    401     403      404  403     404  404   404   404
POST   /notifications/search                   own     401    401     403      200  403     200  200   200   200
POST   /notifications/search                   theirs  401    401     403      200  403     200  200   200   200
POST   /notifications/search                   none    401    401     403      200  403     200  200   200   200
DELETE /notifications/{id}                     own     401    401     403      403  200     200  200   200   200
DELETE /notifications/{id}                     theirs  401    401     403      403  404     404  404   404   200
DELETE /notifications/{id}                     none    401    401     403      403  404     404  404   404   404
POST   /notifications/{id}/retry               own     401    401     403      403  200     200  200   200   200
POST   /notifications/{id}/retry               theirs  401    401     403      403  404     404  404   404   200
POST   /notifications/{id}/retry               none    401    401     403      403  404     404  404   404   404
POST   /notifications/retry                    own     401    401     403      403  200     200  200   200   200
POST   /notifications/retry                    theirs  401    401     403      403  200     200  200   200   200
POST   /notifications/retry                    none    401    401     403      403  200     200  200   200   200
POST   /notifications/{id}/cancel              own     401    401     403      403  200     200  200   200   200
POST   /notifications/{id}/cancel              theirs  401    401     403      403  404     404  404   404   200
POST   /notifications/{id}/cancel              none    401    401     403      403  404     404  404   404   404
POST   /notifications/{id}/send-now            own     401    401     403      403  200     200  200   200   200
POST   /notifications/{id}/send-now            theirs  401    401     403      403  404     404  404   404   200
POST   /notifications/{id}/send-now            none    401    401     403      403  404     404  404   404   404
POST   /notifications/{id}/reveal              own     401    401     403      403  200     200  200   200   200
POST   /notifications/{id}/reveal              theirs  401    401     403      403  404     404  404   404   200
POST   /notifications/{id}/reveal              none    401    401     403      403  404     404  404   404   404
POST   /notifications/cancel                   own     401    401     403      403  200     200  200   200   200
POST   /notifications/cancel                   theirs  401    401     403      403  200     200  200   200   200
POST   /notifications/cancel                   none    401    401     403      403  200     200  200   200   200
POST   /recipients/erase                       own     401    401     403      403  200     200  200   200   200
POST   /recipients/erase                       theirs  401    401     403      403  200     200  200   200   200
POST   /recipients/erase                       none    401    401     403      403  200     200  200   200   200
POST   /notifications/cancel-by-key            own     401    401     403      403  200     200  200   200   200
POST   /notifications/cancel-by-key            theirs  401    401     403      403  404     404  404   404   404
POST   /notifications/cancel-by-key            none    401    401     403      403  404     404  404   404   404
POST   /groups/{group}/pause                   -       401    401     403      403  200     200  200   200   200
GET    /groups                                 -       401    401     403      200  403     200  200   200   200
GET    /groups/{group}                         -       401    401     403      200  403     200  200   200   200
POST   /groups/{group}/resume                  -       401    401     403      403  200     200  200   200   200
POST   /groups/{group}/cancel                  -       401    401     403      403  200     200  200   200   200
GET    /usage                                  -       401    401     403      200  403     200  200   200   200
GET    /tenants                                -       401    401     403      200  403     200  200   200   200
GET    /audit-log                              -       401    401     403      200  403     200  200   200   200
GET    /deliverability                         -       401    401     403      200  403     200  200   200   200
GET    /failures                               -       401    401     403      200  403     200  200   200   200
POST   /redrives                               own     401    401     403      403  200     200  200   200   200
POST   /redrives                               theirs  401    401     403      403  200     200  200   200   200
POST   /redrives                               none    401    401     403      403  200     200  200   200   200
GET    /redrives                               -       401    401     403      200  403     200  200   200   200
GET    /redrives/{id}                          own     401    401     403      200  403     200  200   200   200
GET    /redrives/{id}                          theirs  401    401     403      404  403     404  404   404   200
GET    /redrives/{id}                          none    401    401     403      404  403     404  404   404   404
POST   /redrives/{id}/pause                    own     401    401     403      403  200     200  200   200   200
POST   /redrives/{id}/pause                    theirs  401    401     403      403  404     404  404   404   200
POST   /redrives/{id}/pause                    none    401    401     403      403  404     404  404   404   404
POST   /redrives/{id}/resume                   own     401    401     403      403  200     200  200   200   200
POST   /redrives/{id}/resume                   theirs  401    401     403      403  404     404  404   404   200
POST   /redrives/{id}/resume                   none    401    401     403      403  404     404  404   404   404
POST   /redrives/{id}/cancel                   own     401    401     403      403  200     200  200   200   200
POST   /redrives/{id}/cancel                   theirs  401    401     403      403  404     404  404   404   200
POST   /redrives/{id}/cancel                   none    401    401     403      403  404     404  404   404   404
GET    /channels                               -       401    401     403      403* 403     403* 403*  403*  200
GET    /workers                                -       401    401     403      403* 403     403* 403*  403*  200
GET    /holds                                  -       401    401     403      403* 403     403* 403*  403*  200
GET    /suppressions                           -       401    401     403      200  403     200  200   200   200
POST   /suppressions/search                    -       401    401     403      200  403     200  200   200   200
POST   /suppressions                           -       401    401     403      403  200     200  200   200   200
POST   /suppressions/remove                    -       401    401     403      403  200     200  200   200   200
DELETE /suppressions/{id}                      -       401    401     403      403  404     404  404   404   404
POST   /suppressions/import                    -       401    401     403      403  200     200  200   200   200
GET    /suppressions/export                    -       401    401     403      200  403     200  200   200   200
GET    /policies                               -       401    401     403      200  403     200  200   200   200
DELETE /policies/{category}                    -       401    401     403      403  404     404  404   404   404
PATCH  /policies/{category}                    -       401    401     403      403  200     200  200   200   200
PUT    /policies/{category}                    -       401    401     403      403  200     200  200   200   200
GET    /policies/{category}                    -       401    401     403      200  403     200  200   200   200
POST   /policies/{category}/dry-run            -       401    401     403      403  200     200  200   200   200
POST   /tenants/{tenant}/keys                  -       401    401     403      403  403     403  403   403   403
GET    /tenants/{tenant}/keys                  -       401    401     403      403  403     403  403   403   403
POST   /tenants/{tenant}/keys/{name}/rotate    -       401    401     403      403  403     403  403   403   403
DELETE /tenants/{tenant}/keys/{name}           -       401    401     403      403  403     403  403   403   403
PUT    /tenants/{tenant}/senders               -       401    401     403      403  403     403  403   403   403
GET    /tenants/{tenant}/senders               -       401    401     403      403  403     403  403   403   403
DELETE /tenants/{tenant}/senders               -       401    401     403      403  403     403  403   403   403
GET    /limits                                 -       401    401     403      200  403     200  200   200   200
GET    /limits/defaults                        -       401    401     403      403* 403     403* 403*  403*  200
PUT    /limits/defaults                        -       401    401     403      403  403*    403* 403*  403*  200
PATCH  /limits/defaults                        -       401    401     403      403  403*    403* 403*  403*  200
DELETE /limits/defaults                        -       401    401     403      403  403*    403* 403*  403*  200
GET    /tenants/{tenant}/limits                -       401    401     403      404  403     404  200   404   200
PUT    /tenants/{tenant}/limits                -       401    401     403      403  403*    403* 403*  403*  200
PATCH  /tenants/{tenant}/limits                -       401    401     403      403  403*    403* 403*  403*  200
DELETE /tenants/{tenant}/limits                -       401    401     403      403  403*    403* 403*  403*  200
POST   /tenants/{tenant}/purge                 -       401    401     403      403  403     403  403   403   403
GET    /tenants/{tenant}/purge                 -       401    401     403      403  403     403  403   403   403
POST   /channels/{channel}/pause               -       401    401     403      403  403*    403* 403*  403*  200
POST   /channels/{channel}/resume              -       401    401     403      403  403*    403* 403*  403*  200
POST   /copy/release                           -       401    401     403      403  403*    403* 403*  403*  409
POST   /copy/cancel                            -       401    401     403      403  403*    403* 403*  403*  409
PUT    /channels/{channel}/budget              -       401    401     403      403  403*    403* 403*  403*  200
DELETE /channels/{channel}/budget              -       401    401     403      403  403*    403* 403*  403*  200
GET    /webhook-endpoints                      -       401    401     403      403  200     200  200   200   200
POST   /webhook-endpoints                      -       401    401     403      403  201     201  201   201   201
POST   /webhook-endpoints/{name}/enable        -       401    401     403      403  404     404  404   404   200
GET    /webhook-endpoints/{name}               -       401    401     403      403  404     404  404   404   404
PATCH  /webhook-endpoints/{name}               -       401    401     403      403  404     404  404   404   404
DELETE /webhook-endpoints/{name}               -       401    401     403      403  404     404  404   404   404
GET    /webhook-endpoints/{name}/deliveries    -       401    401     403      403  404     404  404   404   404
GET    /webhook-endpoints/{name}/deliveries/{eventId} - 401   401     403      403  404     404  404   404   404
POST   /webhook-endpoints/{name}/deliveries/{eventId}/reveal - 401 401 403  403  404     404  404   404   404
POST   /webhook-endpoints/{name}/disable       -       401    401     403      403  404     404  404   404   404
POST   /webhook-endpoints/{name}/rotate-secret -       401    401     403      403  404     404  404   404   404
POST   /webhook-endpoints/{name}/test          -       401    401     403      403  404     404  404   404   404
POST   /webhook-endpoints/{name}/replay        -       401    401     403      403  404     404  404   404   404
GET    /notice-requests/refused                -       401    401     403      200  403     200  200   200   200
POST   /notice-requests/retry                  -       401    401     403      403  200     200  200   200   200
POST   /notice-requests/discard                -       401    401     403      403  200     200  200   200   200
POST   /notice-requests/stop                   -       401    401     403      403  200     200  200   200   200
GET    /events/parked                          -       401    401     403      403* 403     403* 403*  403*  200
GET    /events/blocked                         -       401    401     403      403* 403     403* 403*  403*  200
POST   /events/{id}/discard                    -       401    401     403      403  403*    403* 403*  403*  404
GET    /events/failing                         -       401    401     403      403* 403     403* 403*  403*  400
POST   /events/discard                         -       401    401     403      403  403*    403* 403*  403*  200
POST   /events/retry                           -       401    401     403      403  403*    403* 403*  403*  200
POST   /replay?vendorLog=true                  -       401    401     403      403  403*    403* 403*  403*  200
POST   /events/{id}/retry                      -       401    401     403      403  403*    403* 403*  403*  404
GET    /notifications/{id}/history             own     401    401     403      200  403     200  200   200   200
GET    /notifications/{id}/history             theirs  401    401     403      404  403     404  404   404   200
GET    /notifications/{id}/history             none    401    401     403      404  403     404  404   404   404
GET    /status                                 -       401    401     403      200  403     200  200   200   200
GET    /health                                 -       200    200     200      200  200     200  200   200   200
GET    /livez                                  -       200    200     200      200  200     200  200   200   200
GET    /readyz                                 -       200    200     200      200  200     200  200   200   200
GET    /metrics                                -       401    401     403      403* 403     403* 403*  403*  200
POST   /webhooks/mock                          -       200    200     200      200  200     200  200   200   200
GET    /openapi.json                           -       200    200     200      200  200     200  200   200   200
GET    /docs                                   -       200    200     200      200  200     200  200   200   200
GET    /docs/start.js                          -       200    200     200      200  200     200  200   200   200
GET    /docs/frame.css                         -       200    200     200      200  200     200  200   200   200
GET    /docs/swagger-ui.css                    -       200    200     200      200  200     200  200   200   200
GET    /docs/swagger-ui-bundle.js              -       200    200     200      200  200     200  200   200   200
GET    /docs/favicon-32x32.png                 -       200    200     200      200  200     200  200   200   200
`

// keyNamed maps a column to its key, a scheduling key of the same tenant, and another tenant's key.
var keyNamed = map[string]struct{ key, own, theirs string }{
	"nobody":   {"", acmeAll, otherAll},
	"unknown":  {"unknown-key-0123456789", acmeAll, otherAll},
	"schedule": {scheduler, acmeAll, otherAll},
	"read":     {acmeRead, acmeAll, otherAll},
	"operate":  {operator, acmeAll, otherAll},
	"acme":     {acmeAll, acmeAll, otherAll},
	"other":    {otherAll, otherAll, noTenant},
	"empty":    {noTenant, noTenant, acmeAll},
	"system":   {allSystem, allSystem, acmeAll},
}

// cell is one table entry and its request.
type cell struct {
	method, route, job, key string
	want                    string
	prepared                string            // a time after the creation of all jobs
	names                   *strings.Replacer // fills in the placeholders in braces
}

func cells() (all []cell) {
	lines := strings.Split(strings.TrimSpace(access), "\n")
	columns := strings.Fields(lines[0])[2:]
	for _, line := range lines[1:] {
		row := strings.Fields(line)
		for i, key := range columns {
			all = append(all, cell{method: row[0], route: row[1], job: row[2], key: key, want: row[3+i]})
		}
	}
	return all
}

// prepare creates the cell's job or redrive.
func (c *cell) prepare(t *testing.T, s *server, i int) {
	t.Helper()
	id := nobodysID
	key := "k" + strconv.Itoa(i)
	recipient := "invalid" + strconv.Itoa(i)
	if by := map[string]string{"own": keyNamed[c.key].own, "theirs": keyNamed[c.key].theirs}[c.job]; by != "" {
		text := body("idempotencyKey", strconv.Quote(key), "recipient", strconv.Quote(recipient))
		if c.method == http.MethodDelete || strings.Contains(c.route, "/cancel") || strings.HasSuffix(c.route, "/send-now") {
			text = body("idempotencyKey", strconv.Quote(key), "recipient", strconv.Quote(recipient), "delaySeconds", "3600")
		}
		id = s.schedule(t, text, bearer(by)...)["id"].(string)
		if strings.HasPrefix(c.route, "/redrives/") {
			id = s.do(t, http.MethodPost, "/redrives", "", bearer(by)...).object(t)["id"].(string)
			s.do(t, http.MethodPost, "/redrives/"+id+"/pause", "", bearer(by)...) // so that it does not finish before the request
		}
	}
	c.names = strings.NewReplacer("{id}", id, "{eventId}", id, "{key}", key, "{recipient}", recipient, "{channel}", "EMAIL", "{name}", "x", "{category}", "news", "{group}", "news", "{tenant}", "other")
}

const nobodysID = "01890000-0000-7000-8000-000000000001"

// ask sends the request with a fixed request ID, so that responses can be compared.
func (c *cell) ask(t *testing.T, s *server) testResponse {
	t.Helper()
	one := body("idempotencyKey", `"{key}"`, "recipient", `"{recipient}"`)
	text := map[string]string{
		"/notifications":               one,
		"/contents":                    `{"content":"shared"}`,
		"/replay?vendorLog=true":       nobodysID,
		"/suppressions":                `{"channel":"EMAIL","address":"gone"}`,
		"/suppressions/search":         `{}`,
		"/suppressions/remove":         `{"address":"gone","type":"manual"}`,
		"/policies/{category}":         `{}`,
		"/policies/{category}/dry-run": `{}`,
		"/limits/defaults":             `{}`,
		"/channels/{channel}/budget":   `{"daily":100000}`,
		"/tenants/{tenant}/limits":     `{}`,
		"/notifications/batch":         `{"notifications":[` + one + `]}`,
		"/notifications/retry":         `{"status":"FAILED","recipient":"{recipient}"}`,
		"/notifications/search":        `{"recipient":"{recipient}"}`,
		"/redrives":                    `{"status":"FAILED","recipient":"{recipient}","dryRun":true}`,
		"/notifications/{id}/reveal":   `{"reason":"ticket"}`,
		"/notifications/cancel":        `{"recipient":"{recipient}","until":"` + c.prepared + `"}`,
		"/recipients/erase":            `{"recipient":"{recipient}"}`,
		"/notice-requests/retry":       `{}`,
		"/notice-requests/discard":     `{"dryRun":true}`,
		"/notice-requests/stop":        `{"category":"unused"}`,
		"/events/discard":              `{"topic":"t","dryRun":true}`,

		"/notifications/cancel-by-key": `{"idempotencyKey":"{key}"}`,

		"/webhook-endpoints":               `{"name":"{key}","url":"https://example.test"}`,
		"/webhook-endpoints/{name}":        `{}`,
		"/webhook-endpoints/{name}/replay": `{"state":"parked"}`,

		"/webhook-endpoints/{name}/deliveries/{eventId}/reveal": `{"reason":"ticket"}`,
	}[c.route]
	if c.method != http.MethodPost && c.method != http.MethodPut && c.method != http.MethodPatch {
		text = ""
	}
	headers := []string{"X-Request-ID", "same"}
	if c.route == "/suppressions/import" {
		text, headers = "email,tenant\n", append(headers, "Content-Type", "text/csv")
	}
	if key := keyNamed[c.key].key; key != "" {
		headers = append(headers, bearer(key)...)
	}
	target := c.names.Replace(c.route)
	if c.key == "system" && c.method == http.MethodPost { // it must name a tenant
		switch {
		case c.route == "/suppressions":
			text = `{"noTenant":true,` + text[1:]
		case c.route == "/webhook-endpoints", strings.HasPrefix(c.route, "/groups/"):
			target += "?noTenant=true"
		}
	}
	a := s.do(t, c.method, target, c.names.Replace(text), headers...)
	a.header.Del("Date")
	return a
}

func TestSystemEveryRouteEnforcesScopesAndTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for kind, keys := range map[string]func(*standalone.Config){"of the settings": manyKeys(t), "stored": storedKeys(manyKeys(t))} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			everyRoute(t, serve(t, func(c *standalone.Config) { keys(c); everything(c) }))
		})
	}
}

func everyRoute(t *testing.T, s *server) {
	t.Helper()
	_, err := s.db.Pool.Exec(t.Context(), "insert into "+s.db.Schema+".webhook_endpoints (name, target) values ('x', '')")
	require.NoError(t, err)
	all := cells()
	for i := range all {
		all[i].prepare(t, s, i)
	}
	s.deliver(t)
	codes := map[string]string{"401": "unauthorized", "403": "missing_scope", "403*": "tenant_key", "404": "not_found"}
	responses := map[string]testResponse{}
	prepared := s.post(t, "/notifications/cancel", `{"dryRun":true}`, bearer(allSystem)...).object(t)["until"].(string)
	for _, c := range all {
		c.prepared = prepared
		a := c.ask(t, s)
		name := c.method + " " + c.route + " by " + c.key
		require.Equal(t, c.want[:3], strconv.Itoa(a.status), "%s, job: %s: %s", name, c.job, a.body)
		revealed := strings.HasSuffix(c.route, "/reveal") && a.status == http.StatusOK
		require.Equal(t, revealed, strings.Contains(a.body, `{"t":1}`), "%s: only reveal returns the payload", name)
		if code := codes[c.want]; code != "" {
			a.requireProblem(t, a.status, code)
		}
		if c.method == http.MethodGet {
			c.method = http.MethodHead
			require.Equal(t, a.status, c.ask(t, s).status, "HEAD for %s", name)
		}
		responses[name+c.job] = a
		if c.job != "none" || a.status == http.StatusCreated {
			continue
		}
		if c.key != "system" {
			require.Equal(t, a, responses[name+"theirs"], "%s: another tenant's job shows", name)
		}
		if a.status < 300 || a.status == http.StatusNotFound {
			require.NotEqual(t, a, responses[name+"own"], "%s: its own job does not show", name)
		}
	}
}

func TestAccessTableCoversEveryRoute(t *testing.T) {
	t.Parallel()
	known := map[string]bool{}
	for _, c := range cells() {
		path, _, _ := strings.Cut(c.route, "?")
		known[c.method+" "+path] = true
	}
	patterns, err := standalone.Patterns()
	require.NoError(t, err)
	for _, pattern := range patterns {
		if strings.Contains(pattern, " /console") {
			continue // the console uses cookies: see access_test.go
		}
		if strings.Contains(pattern, "portal") {
			continue // see package portallink, and portal_test.go in cmd/internal/app
		}
		if strings.Contains(pattern, " /unsubscribe/") {
			continue // the token is the credential: see package unsubscribe
		}
		if disabledRoute.MatchString(pattern) {
			continue // see package users/api
		}
		if strings.Contains(pattern, " /reports/") {
			continue // the vendor's signature is the credential: see package reports
		}
		if !known[pattern] {
			t.Errorf("%s has no row: say in routes_test.go what each key gets", pattern)
		}
		delete(known, pattern)
	}
	require.Empty(t, known, "rows without a route")
}

// The result depends only on the path, not on the caller or the ID.
func TestSystemUnsupportedMethodsAreRejectedForEveryKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { manyKeys(t)(c); everything(c) })
	mux := http.NewServeMux()
	paths := map[string]bool{}
	for _, pattern := range s.serves.Patterns() {
		mux.HandleFunc(pattern, http.NotFound)
		_, path := split(pattern)
		paths[path] = true
	}
	id := s.schedule(t, body(), bearer(acmeAll)...)["id"].(string)
	for path := range paths {
		jobs := []string{id}
		if strings.Contains(path, "{id}") {
			jobs = append(jobs, nobodysID)
		}
		for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"} {
			if _, served := mux.Handler(httptest.NewRequest(method, path, nil)); served != "" {
				continue
			}
			var first *testResponse
			for key := range keyNamed {
				for _, job := range jobs {
					c := cell{method: method, route: path, key: key, names: strings.NewReplacer("{id}", job)}
					got := c.ask(t, s)
					if first == nil {
						first = &got
						got.requireProblem(t, http.StatusMethodNotAllowed, "method_not_allowed")
						require.NotEmpty(t, got.header.Get("Allow"))
					}
					require.Equal(t, *first, got, "%s %s by %s", method, path, key)
				}
			}
		}
	}
}
