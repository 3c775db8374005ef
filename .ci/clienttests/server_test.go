// Package clients_test calls notifyq-api with generated clients. The files with the build tag compile only in the module
// that .ci/clients creates.
package clients_test

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

var base, apiKey, reportToken = os.Getenv("NOTIFYQ_URL"), os.Getenv("NOTIFYQ_API_KEY"), os.Getenv("REPORTS_TOKEN")

const futureProblem = `{"type": "about:blank", "title": "Conflict", "status": 409, "detail": "", "code": "from_the_future", "errors": [],
	"requestId": "r-17", "newMember": 1}`

func check(t *testing.T, err error) {
	t.Helper()
	require(t, err == nil, "%v", err)
}

func require(t *testing.T, ok bool, format string, args ...any) {
	t.Helper()
	if !ok {
		t.Fatalf(format, args...)
	}
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(50 * time.Millisecond) {
		require(t, time.Now().Before(deadline), "timed out waiting until %s", what)
	}
}

// requireMail checks what the mock provider received for a job.
func requireMail(t *testing.T, job, subject string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/inbox?id="+job, nil)
	check(t, err)
	r.Header.Set("Authorization", "Bearer "+apiKey)
	response, err := http.DefaultClient.Do(r)
	check(t, err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	check(t, err)
	require(t, response.StatusCode == http.StatusOK && strings.Contains(string(page), subject), "the inbox lacks %q: %s", subject, page)
}
