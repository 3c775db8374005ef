package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTenantsCannotReachEachOthersGroups(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	require.Equal(t, http.StatusOK, s.post(t, "/groups/news/pause?tenant=acme", "", bearer(allSystem)...).status)
	s.get(t, "/groups/news", bearer(otherAll)...).requireProblem(t, http.StatusNotFound, "not_found")
	s.get(t, "/groups/news?tenant=acme", bearer(otherAll)...).requireFault(t, "tenant")
	s.post(t, "/groups/news/cancel?tenant=acme", "", bearer(otherAll)...).requireFault(t, "tenant")
	require.Equal(t, http.StatusOK, s.post(t, "/groups/news/cancel", "", bearer(otherAll)...).status)
	require.NotNil(t, s.get(t, "/groups/news", bearer(acmeAll)...).object(t)["pausedAt"])
	s.post(t, "/groups/a%00/pause", "", bearer(acmeAll)...).requireFault(t, "group")
}
