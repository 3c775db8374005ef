package auth

import (
	"net/http"
	"strings"
)

// Challenge is the WWW-Authenticate header of a 401.
const Challenge = `Bearer realm="notifyq"`

// Presented returns the request's bearer token, or "" unless there is exactly one. Only the Authorization header is
// accepted, because proxies know to keep it out of their logs.
func Presented(r *http.Request) string {
	given := r.Header.Values("Authorization")
	if len(given) != 1 {
		return ""
	}

	scheme, key, _ := strings.Cut(given[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}

	return strings.TrimLeft(key, " ")
}
