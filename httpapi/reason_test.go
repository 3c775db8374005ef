package httpapi_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
)

func TestChangesNeedAReasonWhenConfigured(t *testing.T) {
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { manyKeys(t)(c); c.RequireReason = true })
	asked := 0
	for _, e := range httpapi.OperatorActions() {
		asked++
		require.True(t, e.TakesReason, "%s: who changes something can say why", e.Path)
		if e.Path == "/suppressions/import" {
			continue // not JSON: see TestSuppressionCSVStaysWithinTheTenant
		}
		target := strings.NewReplacer("{id}", nobodysID, "{channel}", "EMAIL", "{name}", "x", "{category}", "news", "{tenant}", "acme").Replace(e.Path)
		required := map[string]string{
			"/suppressions":                    `"channel":"EMAIL","address":"r",`,
			"/tenants/{tenant}/limits":         `"weight":2,`,
			"/webhook-endpoints":               `"name":"x","url":"https://example.test",`,
			"/webhook-endpoints/{name}":        `"events":[],`,
			"/webhook-endpoints/{name}/replay": `"state":"parked",`,
			"/suppressions/remove":             `"address":"r",`,
			"/policies/{category}":             `"limits":[],`,
			"/notifications/cancel-by-key":     `"idempotencyKey":"k",`,
			"/recipients/erase":                `"recipient":"r",`, "/notifications/cancel": `"until":"2020-01-01T00:00:00Z",`,
		}[e.Path]
		because := func(reason string) testResponse {
			query, text := "", `{`+required+`"reason":"`+reason+`"}`
			if !e.HasBody {
				query, text = "?reason="+url.QueryEscape(reason), ""
			}
			return s.do(t, e.Method, target+query, text, bearer(allSystem)...)
		}
		if required == "" || !e.HasBody {
			s.do(t, e.Method, target, "", bearer(allSystem)...).requireFault(t, "reason")
		}
		because("  ").requireFault(t, "reason")
		require.NotEqual(t, http.StatusBadRequest, because("the provider is back").status, target)
		if e.HasBody {
			for text, field := range map[string]string{`{}`: "reason", `{"reason":7}`: "reason", `{"reason":null}`: "reason", `[]`: "body"} {
				s.do(t, e.Method, target, text, bearer(allSystem)...).requireFault(t, field)
			}
		}
	}
	require.GreaterOrEqual(t, asked, 6)
	require.Equal(t, http.StatusOK, s.do(t, http.MethodPost, "/redrives", `{"dryRun":true}`, bearer(allSystem)...).status, "counting changes nothing")
	s.do(t, http.MethodPost, "/redrives", `{"dryRun":false}`, bearer(allSystem)...).requireFault(t, "reason")
	require.Equal(t, http.StatusOK, s.get(t, "/webhook-endpoints", bearer(allSystem)...).status, "reading needs none")
	s.schedule(t, body(), bearer(acmeAll)...)
}
