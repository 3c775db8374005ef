package httpapi

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMountPrefix(t *testing.T) {
	t.Parallel()
	for uri, want := range map[string]string{
		"": "", "/notifications": "", "/rewritten": "", "//notifications": "", "//example.test/notifications": "",
		"/v1/queue/notifications?limit=1": "/v1/queue", "/a%20b/notifications": "/a%20b", `/\a/notifications`: "/%5Ca",
		"http://example.test/queue/notifications": "/queue",
	} {
		require.Equal(t, want, mountPrefix(&http.Request{RequestURI: uri, URL: &url.URL{Path: "/notifications"}}), uri)
	}
}
