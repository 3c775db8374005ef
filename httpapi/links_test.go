package httpapi_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestADamagedLinkGivesAPage(t *testing.T) {
	t.Parallel()
	s := serveEverything(t, 16<<20)
	_, page := s.user(t, "acme", "ann")

	for link, status := range map[string]int{
		page + "/":              http.StatusOK,
		page + "/?utm=1":        http.StatusOK,
		page + "/x":             http.StatusNotFound,
		"/me/page/":             http.StatusNotFound,
		"/unsubscribe/":         http.StatusNotFound,
		"/unsubscribe/x/?utm=1": http.StatusNotFound,
	} {
		w := httptest.NewRecorder()
		s.serves.ServeHTTP(w, httptest.NewRequest(http.MethodGet, link, nil))
		assert.Equal(t, status, w.Code, link)
		assert.Contains(t, w.Header().Get("Content-Type"), "text/html", link)
	}
}
