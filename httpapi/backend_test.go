package httpapi_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

const backendKey = "backend-key-0123456789"

// serveBackend returns a server that also accepts the keys in its database.
func serveBackend(t *testing.T, configured string) *server {
	t.Helper()
	db := dbtest.New(t)
	return serveOn(t, db, func(c *standalone.Config) {
		keys(t, configured)(c)
		c.Stored = auth.NewRing(func(ctx context.Context) (known auth.Known, err error) {
			valid, ever, err := store.NewAPIKeys(db.Schema).Valid(ctx, db.Pool)
			known.Ever = ever
			for _, k := range valid {
				known.Keys = append(known.Keys, auth.Stored(k.Name, k.Tenant, k.Scopes, k.Hash, time.Now().Add(k.Left)))
			}
			return known, err
		})
	})
}

const backendKeys = backendKey + ":*:tenants," + allSystem + ":*" + allScopes + "," + acmeAll + ":acme" + allScopes

func (s *server) backend(t *testing.T, status int, method, target, body string) testResponse {
	t.Helper()
	a := s.do(t, method, target, body, bearer(backendKey)...)
	require.Equal(t, status, a.status, "%s %s: %s", method, target, a.body)
	return a
}

func TestBackendSchedulesAsTheTenantsOwnKeyWould(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	job := s.backend(t, http.StatusCreated, "POST", "/notifications?tenant=acme", body()).object(t)
	require.Equal(t, "acme", job["tenant"])
	for _, target := range []string{"/notifications", "/notifications?tenant=acme"} {
		require.Equal(t, job["id"], s.post(t, target, body(), bearer(acmeAll)...).object(t)["id"], "a replay")
	}
	s.backend(t, http.StatusCreated, "POST", "/notifications?tenant=other", body())

	id := s.backend(t, http.StatusOK, "POST", "/contents?tenant=acme", `{"content":"shared"}`).object(t)["id"].(string)
	batch := `{"notifications":[` + body("idempotencyKey", `"2"`, "payload", `{"t":{"$contentRef":"`+id+`"}}`) + `]}`
	require.Contains(t, s.backend(t, http.StatusOK, "POST", "/notifications/batch?tenant=other", batch).body, "invalid_request")
	require.Contains(t, s.backend(t, http.StatusOK, "POST", "/notifications/batch?tenant=acme", batch).body, `"replayed":false`)
	require.NoError(t, s.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Backlog: 2}, notifyq.Operation{}))
	s.backend(t, http.StatusTooManyRequests, "POST", "/notifications?tenant=acme", body("idempotencyKey", `"3"`))

	for path, text := range map[string]string{"/notifications": body(), "/notifications/batch": batch, "/contents": `{"content":"x"}`} {
		s.post(t, path+"?tenant=third", text, bearer(allSystem)...).requireProblem(t, http.StatusForbidden, "missing_scope")
		s.post(t, path, text, bearer(backendKey)...).requireProblem(t, http.StatusForbidden, "missing_scope")
		s.post(t, path+"?tenant=third", text, bearer(acmeAll)...).requireFault(t, "tenant")
		for _, bad := range []string{"*", "a%0Ab", strings.Repeat("x", 65), "a&tenant=b"} {
			s.post(t, path+"?tenant="+bad, text, bearer(backendKey)...).requireFault(t, "tenant")
		}
	}
	require.Equal(t, 3, s.stored(t))
}

func TestBackendManagesATenantsKeys(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	works := func(a testResponse) bool {
		return s.get(t, "/notifications", bearer(a.object(t)["secret"].(string))...).status == http.StatusOK
	}
	const create = `{"name":"acme-app","scopes":["read","schedule"],"lifetimeSeconds":3600,"reason":"signup"}`
	first := s.backend(t, http.StatusCreated, "POST", "/tenants/acme/keys", create)
	require.Equal(t, "no-store", first.header.Get("Cache-Control"))
	require.Equal(t, "acme", s.schedule(t, body(), bearer(first.object(t)["secret"].(string))...)["tenant"])
	s.post(t, "/tenants/other/keys", create, bearer(backendKey)...).requireProblem(t, http.StatusConflict, "name_taken")
	s.backend(t, http.StatusNotFound, "POST", "/tenants/other/keys/acme-app/rotate", "")
	s.backend(t, http.StatusNotFound, "DELETE", "/tenants/other/keys/acme-app", "")

	second := s.backend(t, http.StatusOK, "POST", "/tenants/acme/keys/acme-app/rotate", "")
	require.NotNil(t, second.object(t)["expiresAt"])
	require.True(t, works(first) && works(second))
	list := s.backend(t, http.StatusOK, "GET", "/tenants/acme/keys", "")
	require.Len(t, list.object(t)["items"], 2)
	require.NotContains(t, list.body, "secret")
	third := s.backend(t, http.StatusOK, "POST", "/tenants/acme/keys/acme-app/rotate", `{"graceSeconds":0}`)
	require.Equal(t, []bool{false, false, true}, []bool{works(first), works(second), works(third)})
	s.backend(t, http.StatusOK, "DELETE", "/tenants/acme/keys/acme-app?reason=left", "")
	require.False(t, works(third))
	s.backend(t, http.StatusNotFound, "DELETE", "/tenants/acme/keys/acme-app", "")

	for text, field := range map[string]string{
		`{"name":"a","scopes":["tenants"]}`: "scopes", `{"name":"a","scopes":[]}`: "scopes", `{"name":"a"}`: "scopes",
		`{"name":"anonymous","scopes":["read"]}`: "name", `{"name":"a","scopes":["read"],"lifetimeSeconds":18446744134}`: "lifetimeSeconds",
	} {
		s.post(t, "/tenants/acme/keys", text, bearer(backendKey)...).requireFault(t, field)
	}
	s.post(t, "/tenants/*/keys", create, bearer(backendKey)...).requireFault(t, "tenant")
	s.get(t, "/tenants/*/keys", bearer(backendKey)...).requireFault(t, "tenant")

	var audit []string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), `select array_agg(concat_ws(' ', what, tenant, key_name, nullif(reason, '')) order by at)
		from `+s.db.Schema+`.operations where actor like 'key:%'`).Scan(&audit))
	require.Equal(t, []string{
		"create_key acme acme-app signup", "rotate_key acme acme-app", "rotate_key acme acme-app", "revoke_key acme acme-app left",
	}, audit)
	require.NotContains(t, s.logs.String(), first.object(t)["secret"])
}

func TestTenantsKeyKeepsItsScopesWhenRotated(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	s.backend(t, http.StatusCreated, "POST", "/tenants/acme/keys", `{"name":"people","scopes":["webhooks","users","schedule"]}`)
	require.Equal(t, []any{"schedule", "users", "webhooks"}, s.backend(t, http.StatusOK, "POST", "/tenants/acme/keys/people/rotate", "").object(t)["scopes"])
}

func TestBackendManagesATenantsSenders(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	const path = "/tenants/acme/senders"
	s.backend(t, http.StatusNotFound, "GET", path, "")
	s.backend(t, http.StatusOK, "PUT", path, `{"senders":["@Acme.example","Billing@pay.example","acme.example"]}`)
	stored := s.backend(t, http.StatusOK, "GET", path, "").body
	require.JSONEq(t, `{"senders":["acme.example","billing@pay.example"]}`, stored)
	require.Equal(t, stored, s.backend(t, http.StatusOK, "PUT", path, stored).body)
	for text, field := range map[string]string{
		`{}`: "senders", `{"senders":null}`: "senders", `{"senders":["a.example","*"]}`: "senders[1]", `{"senders":[""]}`: "senders[0]",
		`{"senders":[` + strings.Repeat(`"a.example",`, 100) + `"a.example"]}`: "senders",
	} {
		s.do(t, "PUT", path, text, bearer(backendKey)...).requireFault(t, field)
	}
	s.backend(t, http.StatusOK, "PUT", path, `{"senders":[]}`)
	require.JSONEq(t, `{"senders":[]}`, s.backend(t, http.StatusOK, "GET", path, "").body)
	s.backend(t, http.StatusOK, "DELETE", path, "")
	s.backend(t, http.StatusNotFound, "DELETE", path, "")
}

func TestOnlyAKeyForAllTenantsHasTheScopeTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	_, err := auth.ParseKeys(acmeAll + ":acme:read+tenants")
	require.ErrorContains(t, err, "must have the tenant *")
	require.False(t, auth.Stored("ann", "acme", []string{"tenants"}, nil, time.Time{}).Allows(auth.ScopeTenants))

	keyless := serveBackend(t, "")
	for _, route := range []string{
		"POST /tenants/a/keys", "GET /tenants/a/keys", "POST /tenants/a/keys/k/rotate", "DELETE /tenants/a/keys/k",
		"PUT /tenants/a/senders", "GET /tenants/a/senders", "DELETE /tenants/a/senders", "POST /notifications?tenant=a",
	} {
		method, target := split(route)
		keyless.do(t, method, target, "").requireProblem(t, http.StatusForbidden, "missing_scope")
	}
	keyless.schedule(t, body())
}

func TestPurgeEndsATenantsAccessAtOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	const create = `{"name":"acme-app","scopes":["read"]}`
	key := bearer(s.backend(t, http.StatusCreated, "POST", "/tenants/acme/keys", create).object(t)["secret"].(string))
	require.Equal(t, http.StatusOK, s.get(t, "/notifications", key...).status, "the key is now cached")
	s.backend(t, http.StatusAccepted, "POST", "/tenants/acme/purge", "")
	require.Equal(t, http.StatusUnauthorized, s.get(t, "/notifications", key...).status)

	refused := s.post(t, "/notifications?tenant=acme", body(), bearer(backendKey)...)
	refused.requireProblem(t, http.StatusConflict, "tenant_purging")
	require.Empty(t, refused.header.Get("Retry-After"))
	require.Contains(t, s.backend(t, http.StatusOK, "POST", "/notifications/batch?tenant=acme", `{"notifications":[`+body()+`]}`).body, "tenant_purging")
	s.post(t, "/tenants/acme/keys", create, bearer(backendKey)...).requireProblem(t, http.StatusConflict, "tenant_purging")
	s.do(t, "PUT", "/tenants/acme/senders", `{"senders":[]}`, bearer(backendKey)...).requireProblem(t, http.StatusConflict, "tenant_purging")
	s.do(t, "PUT", "/tenants/acme/limits", `{}`, bearer(allSystem)...).requireProblem(t, http.StatusConflict, "tenant_purging")
}

func TestMovedTenantIsRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBackend(t, backendKeys)
	s.backend(t, http.StatusCreated, "POST", "/tenants/acme/keys", `{"name":"acme-app","scopes":["read"]}`)
	require.NoError(t, s.db.Divide(t.Context(), "..", "tenant = 'acme'"))

	tables, err := s.db.TablesWith(t.Context(), "acme-app")
	require.NoError(t, err)
	require.Equal(t, []string{"operations"}, tables, "the key has left with its tenant")

	s.post(t, "/notifications?tenant=acme", body(), bearer(backendKey)...).requireProblem(t, http.StatusConflict, "tenant_moved")

	batch := s.backend(t, http.StatusOK, "POST", "/notifications/batch?tenant=acme", `{"notifications":[`+body()+`]}`)
	require.Contains(t, batch.body, "tenant_moved")
}

func TestEveryChangeOfAMovedTenantHasADocumentedProblem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, keys(t, allSystem+":*"+allScopes+"+tenants,"+acmeAll+":acme"+allScopes))
	require.NoError(t, s.db.Divide(t.Context(), "..", "tenant = 'acme'"))

	// A batch has the problem in its items.
	others := []string{"search-notifications", "search-suppressions", "reveal-notification", "reveal-webhook-delivery", "schedule-notifications"}
	parameters := strings.NewReplacer("{tenant}", "acme", "{id}", uuid.NewString(), "{channel}", "EMAIL", "{name}", "x", "{category}", "x", "{group}", "x")

	refused := 0
	for path, operations := range s.document(t).Paths {
		for method, op := range operations {
			_, isFile := op.RequestBody.Content["text/csv"]
			if method == "get" || isFile || slices.Contains(others, op.OperationID) {
				continue
			}

			key := acmeAll
			if strings.Contains(path, "{tenant}") {
				key = allSystem
			}

			example := string(op.RequestBody.Content["application/json"].Example)
			response := s.do(t, strings.ToUpper(method), parameters.Replace(path), example, bearer(key)...)
			if response.status == http.StatusForbidden { // it covers all tenants
				continue
			}

			refused++
			assert.Contains(t, response.body, `"tenant_moved"`, op.OperationID)
			assert.Contains(t, op.Responses, "409", op.OperationID)
		}
	}
	require.Greater(t, refused, 35)
}
