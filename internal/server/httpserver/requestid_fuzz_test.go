package httpserver

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzRequestID checks that a caller's id is echoed if it is safe in logs and headers, and replaced otherwise.
func FuzzRequestID(f *testing.F) {
	for _, id := range []string{"a-1", "", "a b", "a\r\nSet-Cookie: x=y", strings.Repeat("a", 129), "é", "a\x00", "%s", "{}"} {
		f.Add(id)
	}
	form := regexp.MustCompile(`\A[A-Za-z0-9._-]{1,128}\z`)
	f.Fuzz(func(t *testing.T, id string) {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header[http.CanonicalHeaderKey(HeaderRequestID)] = []string{id}
		w, seen := httptest.NewRecorder(), ""
		withRequestID(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen = RequestID(r.Context()) })).ServeHTTP(w, r)
		require.Equal(t, seen, w.Header().Get(HeaderRequestID))
		require.Regexp(t, form, seen)
		require.Equal(t, form.MatchString(id), seen == id)
	})
}
