package api_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users/api"
)

// routes has every route for backends with its scope, in an order in which their examples succeed.
var routes = [][2]string{
	{"PUT /categories/{name}", "operate"},
	{"GET /categories/{name}", "operate"},
	{"GET /categories", "operate"},
	{"PUT /users/{user}", "users"},
	{"POST /users/batch", "users"},
	{"GET /users/{user}", "users"},
	{"POST /users/{user}/devices", "users"},
	{"GET /users/{user}/devices", "users"},
	{"POST /users/{user}/devices/remove", "users"},
	{"POST /notices", "schedule"},
	{"POST /users/{user}/retract", "schedule"},
	{"POST /notices/retract", "schedule"},
	{"POST /users/{user}/tokens", "users"},
	{"GET /users/{user}/preferences", "users"},
	{"PATCH /users/{user}/preferences", "users"},
	{"GET /users/{user}/timing", "users"},
	{"PATCH /users/{user}/timing", "users"},
	{"GET /users/{user}/inbox", "users"},
	{"POST /users/{user}/inbox/mark", "users"},
	{"POST /users/{user}/erase", "operate"},
	{"DELETE /categories/{name}", "operate"},
}

var ownRoutes = []string{"GET /me/inbox", "POST /me/inbox/mark", "GET /me/preferences", "PATCH /me/preferences", "GET /me/timing", "PATCH /me/timing"}

// example returns a route's operation, and its documented request for ann.
func (s *server) example(pattern string) (op *huma.Operation, request, body string) {
	method, path, _ := strings.Cut(pattern, " ")
	item := s.document().Paths[path]
	op = map[string]*huma.Operation{"GET": item.Get, "PUT": item.Put, "POST": item.Post, "PATCH": item.Patch, "DELETE": item.Delete}[method]
	if op.RequestBody != nil {
		body = strings.ReplaceAll(string(op.RequestBody.Content["application/json"].Example.(json.RawMessage)), "u1", ann)
	}
	return op, strings.NewReplacer("{user}", ann, "{name}", "mention").Replace(pattern), body
}

func TestEveryRouteRequiresItsScope(t *testing.T) {
	t.Parallel()
	s := serve(t)
	token := s.token(acme, ann)
	plain, err := httpapi.New(httpapi.Config{Client: new(notifyq.Client), Authenticate: authenticate})
	require.NoError(t, err)
	type lister interface{ Patterns() []string }
	known := slices.Concat(plain.(lister).Patterns(), ownRoutes, []string{"GET /me/stream", "GET /me/inbox.js", "GET /me/inbox/view", "GET /me/page/{link}", "POST /me/page/{link}"})
	known = append(known, "GET /me/page/{link...}", "POST /me/page/{link...}")
	for pattern := range profileRoutes {
		known = append(known, pattern)
	}
	for _, r := range routes {
		known = append(known, r[0])
		_, request, body := s.example(r[0])
		others := strings.Replace("schedule+read+reveal+operate+users+tenants", r[1]+"+", "", 1)
		s.refused("", request, body, http.StatusUnauthorized, "unauthorized")
		s.refused(token, request, body, http.StatusUnauthorized, "unauthorized")
		s.refused("*:"+others, request, body, http.StatusForbidden, "missing_scope")
		if strings.Contains(request, "/categories") {
			continue
		}
		s.refused(root, request+"?tenant=acme", body, http.StatusForbidden, "missing_scope")
		s.refused("rival:"+r[1], request+"?tenant=acme", body, http.StatusBadRequest, "invalid_request")
		s.refused(backend, request+"?tenant=*", body, http.StatusBadRequest, "invalid_request")
		if r[1] == "schedule" {
			s.ok("*:tenants", request+"?tenant=acme", body)
		} else {
			s.refused("*:"+others, request+"?tenant=acme", body, http.StatusForbidden, "missing_scope")
		}
	}
	for _, method := range []string{"PUT", "DELETE"} {
		_, request, body := s.example(method + " /categories/{name}")
		s.refused(acme, request, body, http.StatusForbidden, "tenant_key")
	}
	for _, pattern := range append(ownRoutes, "GET /me/stream") {
		_, request, body := s.example(pattern)
		s.refused(backend, request, body, http.StatusUnauthorized, "unauthorized")
	}
	served := slices.DeleteFunc(slices.Clone(s.handler.(lister).Patterns()), func(p string) bool { return strings.HasPrefix(p, "OPTIONS /me/") })
	require.ElementsMatch(t, known, served, "add the route to routes")
}

func TestOtherTenantsNeitherSeeNorChangeAUser(t *testing.T) {
	t.Parallel()
	s := serve(t)
	for _, pattern := range []string{"POST /users/{user}/devices", "POST /notices"} {
		_, request, body := s.example(pattern)
		s.ok(acme, request, body)
	}
	state := func() (all []string) {
		for _, part := range []string{"", "/devices", "/preferences", "/inbox"} {
			all = append(all, s.ok(acme, "GET /users/"+ann+part, ""))
		}
		return append(all, s.ok("acme:read", "GET /notifications", ""))
	}
	before := state()
	for _, key := range []string{"rival:schedule+users+operate", backend} { // the second acts in the default tenant
		example := func(pattern string) (request, body string) {
			_, request, body = s.example(pattern)
			if key == backend && pattern == "POST /notices/retract" {
				request += "?noTenant=true"
			}
			return request, body
		}

		for _, r := range routes[5 : len(routes)-1] {
			if request, body := example(r[0]); r[1] == "users" || r[0] == "POST /users/{user}/retract" {
				s.refused(key, request, body, http.StatusNotFound, "not_found")
			} else {
				require.Contains(t, s.ok(key, request, body), `"warning":`, request)
			}
		}
		for _, r := range routes[3 : len(routes)-1] { // a namesake
			request, body := example(r[0])
			s.ok(key, request, body)
		}
	}
	require.Equal(t, before, state())
	require.Equal(t, before[0], s.ok(backend, "GET /users/"+ann+"?tenant=acme", ""))
}

func TestExamplesAndResponsesMatchTheDocument(t *testing.T) {
	t.Parallel()
	s := serve(t)
	s.ok(root, "PUT /policies/mention", `{}`) // otherwise, its category gets a warning
	token, registry := s.token(acme, ann), s.document().Components.Schemas
	fits := func(schema *huma.Schema, text string) {
		result := &huma.ValidateResult{}
		huma.Validate(registry, schema, huma.NewPathBuffer(nil, 0), huma.ModeReadFromServer, parse[any](t, text), result)
		require.Empty(t, result.Errors, text)
	}
	check := func(key, pattern, query string) {
		op, request, body := s.example(pattern)
		if body != "" {
			fits(op.RequestBody.Content["application/json"].Schema, body)
		}
		response := s.ok(key, request+query, body)
		require.NotContains(t, response, "warning", request)
		fits(op.Responses[strconv.Itoa(http.StatusOK)].Content["application/json"].Schema, response)
	}
	for _, r := range routes {
		if strings.HasSuffix(r[0], "/erase") {
			for _, pattern := range ownRoutes {
				check(token, pattern, "")
			}
		}
		if strings.Contains(r[0], "/categories") {
			check("*:"+r[1], r[0], "")
		} else {
			check("*:tenants+"+r[1], r[0], "?tenant=acme")
		}
	}
	s.refused(root, "DELETE /categories/mention", "", http.StatusNotFound, "not_found")
	s.refused(token, "GET /me/inbox", "", http.StatusUnauthorized, "unauthorized")
	require.Contains(t, s.logs.String(), `"path":"/users/{user}/erase"`)
	for _, secret := range []string{ann, token, "ann@example.com", "dQw4w9WgXcQ"} {
		require.NotContains(t, s.logs.String(), secret)
	}
}

func TestATenantsLimitsRefuseUsersAndNotices(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	s.ok(backend, "PUT /tenants/acme/limits", `{"users": 1, "inboxItems": 1}`)
	require.Contains(t, s.refused(acme, "PUT /users/ben", "{}", http.StatusConflict, "cap_reached").Detail, "users")
	_, request, body := s.example("POST /notices")
	s.ok(acme, request, body)
	body = strings.Replace(body, "comment-17", "comment-18", 1)
	require.Contains(t, s.refused(acme, request, body, http.StatusConflict, "cap_reached").Detail, "inboxItems")
	s.ok(backend, "PUT /policies/mention", `{"essential": true}`)
	require.Contains(t, parse[struct{ Warning string }](t, s.ok(acme, request, body)).Warning, "INBOX: the item was not stored")
	s.ok(backend, "DELETE /policies/mention", "")
	body = strings.Replace(body, "comment-18", "comment-19", 1)
	s.ok(backend, "PUT /tenants/acme/limits", `{"backlog": 1}`)
	s.refused(acme, request, body, http.StatusTooManyRequests, "backlog_full")
}

func TestBrowsersOfAnAllowedOriginPassThePreflight(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	for _, pattern := range append(ownRoutes, "GET /me/stream", "GET /me/inbox/view") {
		w := s.do("", "OPTIONS "+strings.Fields(pattern)[1], "")
		require.Equal(t, http.StatusNoContent, w.Code, pattern)
		require.Equal(t, "https://app.example", w.Header().Get("Access-Control-Allow-Origin"))
	}
	require.Empty(t, s.do(acme, "GET /users/"+ann, "").Header().Get("Access-Control-Allow-Origin"))
}

func TestDisabledRoutesSayHowToEnableThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	handler, err := api.New(api.Config{Config: httpapi.Config{Client: new(notifyq.Client), Authenticate: authenticate}})
	require.NoError(t, err)
	s := &server{t: t, handler: handler}
	for _, r := range append(routes, [2]string{"GET /me/stream"}, [2]string{"POST /me/page/{link}"}) {
		require.Contains(t, s.refused(acme, r[0], "", http.StatusConflict, "not_configured").Detail, "USERS=true")
		require.NotContains(t, s.document().Paths, strings.Fields(r[0])[1])
	}
}
