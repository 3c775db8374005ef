package httpapi

import (
	"net/http"
	"net/url"
	"path"
	"strings"
)

// mountPrefix returns the path prefix that http.StripPrefix removed from the request, or "" if there is none.
func mountPrefix(r *http.Request) string {
	original, err := url.ParseRequestURI(r.RequestURI)
	if err != nil {
		return ""
	}
	prefix, found := strings.CutSuffix(original.EscapedPath(), r.URL.EscapedPath())
	if !found || prefix == "/" || prefix != path.Clean(prefix) { // a link that starts with // would name another host
		return ""
	}
	return prefix
}
