package httpapi_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

const (
	customerKey     = "customer-key-0123456789"
	anyCustomersKey = "customers-key-0123456789"
	revealKey       = "reveal-key-0123456789"
)

// serveCustomers starts a server on db whose application offers the topics.
func serveCustomers(t *testing.T, db *dbtest.DB, topics ...string) *server {
	t.Helper()
	webhooks := webhooktest.Config()
	webhooks.Topics = topics

	withKeys := keys(t, customerKey+":acme:webhooks,"+anyCustomersKey+":*:webhooks,"+revealKey+":acme:reveal,"+
		acmeAll+":acme"+allScopes+"+webhooks,"+acmeRead+":acme:read,"+operator+":acme:operate")
	return serveOn(t, db, func(c *standalone.Config) {
		client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{TenantWebhooks: webhooks, Schema: db.Schema, Logger: c.Logger}))
		require.NoError(t, err)
		c.Client = client
		withKeys(c)
		everything(c)
	})
}

// hook sends a request below /webhook-endpoints that must succeed.
func (s *server) hook(t *testing.T, key, call, body string) map[string]any {
	t.Helper()
	method, path := split(call)
	response := s.do(t, method, hooksPath+path, body, bearer(key)...)
	require.Less(t, response.status, 300, "%s: %s", call, response.body)
	return response.object(t)
}

// column returns one member of each of a page's items.
func column(page map[string]any, name string) (values []string) {
	for _, item := range page["items"].([]any) {
		values = append(values, item.(map[string]any)[name].(string))
	}
	return values
}

// hookRequests has each request about one endpoint, as its method, the end of its path and its body.
var hookRequests = [][3]string{
	{"GET"},
	{"PATCH", "", `{"url":"https://example.test/b"}`},
	{"POST", "/test"},
	{"GET", "/deliveries"},
	{"POST", "/replay", `{"state":"pending"}`},
	{"POST", "/disable"},
	{"POST", "/enable"},
	{"POST", "/rotate-secret"},
	{"DELETE"},
}

func TestWebhooksScopeOpensNoOtherRoute(t *testing.T) {
	t.Parallel()
	s := serveCustomers(t, dbtest.New(t))
	parameter := regexp.MustCompile(`\{.*?\}`)

	refused := 0
	for _, pattern := range s.serves.Patterns() {
		method, path := split(pattern)
		path = parameter.ReplaceAllString(path, "acme")
		if strings.HasPrefix(path, "/webhook-") || s.do(t, method, path, "").status != http.StatusUnauthorized {
			continue
		}

		refused++
		for _, key := range []string{customerKey, anyCustomersKey} {
			assert.Contains(t, s.do(t, method, path, "", bearer(key)...).body, `"missing_scope"`, pattern)
		}
	}
	require.Greater(t, refused, 70)
}

func TestCustomerSeesNoEndpointThatTakesOwnEvents(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	open := serveCustomers(t, db, "invoice.paid", "@notifyq")
	for name, events := range map[string]string{
		"all":   `[]`,
		"star":  `["*"]`,
		"mixed": `["invoice.paid","suppression.*"]`,
		"crm":   `["invoice.*","webhook.test"]`,
	} {
		open.hook(t, customerKey, "POST", `{"name":"`+name+`","url":"https://example.test/a","events":`+events+`}`)
	}
	require.Len(t, open.hook(t, customerKey, "GET", "")["items"], 4)

	customer := bearer(customerKey)
	withoutTopics := serveCustomers(t, db)
	withTopics := serveCustomers(t, db, "invoice.paid")
	for _, s := range []*server{withoutTopics, withTopics} {
		require.Equal(t, []string{"crm"}, column(s.hook(t, customerKey, "GET", ""), "name"))
		require.Len(t, s.hook(t, acmeAll, "GET", "")["items"], 4, "operate is not restricted")

		for _, events := range []string{`[]`, `["*"]`, `["notification.sent"]`, `["invoice.*","s*"]`, `["@notifyq"]`} {
			created := s.post(t, hooksPath, `{"name":"new","url":"https://example.test","events":`+events+`}`, customer...)
			updated := s.do(t, "PATCH", hooksPath+"/crm", `{"events":`+events+`}`, customer...)
			for _, response := range []testResponse{created, updated} {
				require.Equal(t, http.StatusBadRequest, response.status, events)
				require.NotContains(t, response.body, "suppression")
			}
		}
		s.hook(t, customerKey, "PATCH /crm", `{"events":["invoice.*"]}`)
	}

	customer = append(customer, "X-Request-ID", "same")
	for _, r := range hookRequests {
		missing := withTopics.do(t, r[0], hooksPath+"/missing"+r[1], r[2], customer...)
		missing.requireProblem(t, http.StatusNotFound, "not_found")
		require.Equal(t, missing.body, withTopics.do(t, r[0], hooksPath+"/mixed"+r[1], r[2], customer...).body)

		withTopics.do(t, r[0], hooksPath+"/crm"+r[1]+"?tenant=other", r[2], customer...).requireFault(t, "tenant")
		withTopics.hook(t, customerKey, r[0]+" /crm"+r[1], r[2])
	}
}

func TestCustomerCannotReachOwnEventsThatRemainInALog(t *testing.T) {
	t.Parallel()
	s := serveCustomers(t, dbtest.New(t), "invoice.paid")
	exec := func(sql string) {
		_, err := s.db.Pool.Exec(t.Context(), strings.ReplaceAll(sql, "@", s.db.Schema+"."))
		require.NoError(t, err)
	}

	s.hook(t, customerKey, "POST", `{"name":"crm","url":"https://example.test/a","events":["invoice.paid"]}`)
	s.hook(t, customerKey, "POST /crm/test", "")
	hidden := s.hook(t, customerKey, "POST /crm/test", "")["eventId"].(string)
	exec(`update @webhook_deliveries set topic = 'suppression.added' where event_id = '` + hidden + `'`)
	exec(`select @send_webhook('acme', 'invoice.paid', '{}')`)

	page := s.hook(t, customerKey, "GET /crm/deliveries?limit=2", "")
	require.Equal(t, []string{"invoice.paid", "webhook.test"}, column(page, "topic"))
	require.Nil(t, page["nextCursor"])

	customer := bearer(customerKey)
	require.Empty(t, s.hook(t, customerKey, "GET /crm/deliveries?eventId="+hidden, "")["items"])
	s.get(t, hooksPath+"/crm/deliveries/"+hidden, customer...).requireProblem(t, http.StatusNotFound, "not_found")
	s.post(t, hooksPath+"/crm/replay", `{"eventId":"`+hidden+`"}`, customer...).requireProblem(t, http.StatusNotFound, "not_found")

	// The new URL would get the pending event.
	const move = `{"url":"https://example.test/b"}`
	s.do(t, "PATCH", hooksPath+"/crm", move, customer...).requireFault(t, "url")

	exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'disabled'`)
	s.hook(t, customerKey, "PATCH /crm", move)
	s.hook(t, customerKey, "POST /crm/enable", "")
	s.hook(t, customerKey, "POST /crm/replay", `{"state":"parked"}`)
	require.Contains(t, column(s.hook(t, acmeAll, "GET /crm/deliveries?state=parked", ""), "eventId"), hidden)
	s.hook(t, acmeAll, "GET /crm/deliveries/"+hidden, "")
}

func TestWebhooksScopeForAllTenantsActsAsOneCustomer(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveCustomers(t, dbtest.New(t), "invoice.paid")
	s.miss(t, "operators", 1)
	key := bearer(anyCustomersKey)

	s.hook(t, anyCustomersKey, "POST ?tenant=acme", `{"name":"crm","url":"https://example.test/a","events":["invoice.paid"]}`)
	require.Equal(t, []string{"crm"}, column(s.hook(t, anyCustomersKey, "GET ?tenant=acme", ""), "name"))

	for _, query := range []string{"", "?tenant=", "?tenant=*"} {
		s.get(t, hooksPath+query, key...).requireFault(t, "tenant")
		s.post(t, hooksPath+query, `{"name":"crm","url":"https://example.test/a","events":["invoice.paid"]}`, key...).requireFault(t, "tenant")
		s.post(t, hooksPath+"/operators/enable"+query, "", key...).requireFault(t, "tenant")
	}

	s.get(t, hooksPath+"?allTenants=true", key...).requireFault(t, "tenant")
	s.get(t, hooksPath+"?allTenants=true&tenant=acme", key...).requireFault(t, "allTenants")
	s.post(t, hooksPath+"/operators/enable?tenant=acme", "", key...).requireProblem(t, http.StatusNotFound, "not_found")
	require.Equal(t, 1, s.missing(t, "operators"))
}
