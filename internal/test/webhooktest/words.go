package webhooktest

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

var ourWords = regexp.MustCompile(`(?i).{0,60}(notifyq|tenant|published|parked|worker|operator|console|relay|database|reason|\bjobs?\b).{0,30}`)

// verbatim matches the bodies of requests and responses. An envelope has the member tenant.
var verbatim = regexp.MustCompile(`(?s)<pre.*?</pre>`)

// RequireCustomersWords fails the test if a page or a header of the portal has a word that only operators know.
func RequireCustomersWords(t testing.TB, portal http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		portal.ServeHTTP(response, r)

		found := ourWords.FindAllString(fmt.Sprint(response.Header(), verbatim.ReplaceAllString(response.Body.String(), "")), -1)
		if found != nil && !strings.Contains(r.URL.Path, "/assets/") {
			t.Errorf("%s %s says %q", r.Method, r.URL, found)
		}

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	})
}
