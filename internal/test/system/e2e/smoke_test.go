package e2e_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestBinariesDeliverAndShutDownGracefully(t *testing.T) {
	begin(t)
	db := dbtest.New(t)
	environ := []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=0", "LOG_LEVEL=debug", "PROVIDER=mock", "API_KEYS=none"}
	api, worker := launch(t, "notifyq-api", environ), launch(t, "notifyq-worker", environ)
	defer requireEndOf(t, []*process{api, worker})
	api.listens()
	until(t, "the API is ready", func() bool { return statusOf(t, api.base()+"/readyz") == http.StatusOK })

	response, err := http.Post(api.base()+"/notifications", "application/json",
		strings.NewReader(`{"idempotencyKey":"smoke","recipient":"ann@example.test","channel":"EMAIL","payload":{}}`))
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, http.StatusCreated, response.StatusCode)
	id := strings.TrimPrefix(response.Header.Get("Location"), "/notifications/")
	until(t, "the job is sent", func() bool { return worker.logged("job.sent", id) == 1 })

	worker.stopping()
	require.Zero(t, worker.code())
}

// statusOf returns the status code of a GET request, or 0 if the request fails.
func statusOf(t *testing.T, url string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	require.NoError(t, err)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(r)
	if err != nil {
		return 0
	}
	_ = response.Body.Close()
	return response.StatusCode
}
