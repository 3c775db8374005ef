package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestHoldsRequireAKeyForAllTenants(t *testing.T) {
	t.Parallel()
	s, job := serve(t, manyKeys(t)), uuid.New()
	s.db.HoldTenant(t, "acme", job)
	items := s.do(t, http.MethodGet, "/holds", "", bearer(allSystem)...).object(t)["items"].([]any)
	require.Len(t, items, 1)
	hold := items[0].(map[string]any)
	require.NotNil(t, hold["since"])
	require.Equal(t, map[string]any{
		"channel": "EMAIL", "scope": "tenant", "allTenants": false, "tenant": "acme", "destination": nil, "circuitOpen": true,
		"cause": "misconfigured", "jobId": job.String(), "since": hold["since"], "probeAt": hold["since"],
		"provider": nil, "failedOver": false,
	}, hold)
	require.Equal(t, http.StatusForbidden, s.do(t, http.MethodGet, "/holds", "", bearer(acmeAll)...).status)
}
