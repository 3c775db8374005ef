package httpserver

import (
	"context"
	"net/http"

	"github.com/google/uuid"
)

// HeaderRequestID is the request and response header for the request id.
const HeaderRequestID = "X-Request-ID"

const maxRequestIDBytes = 128

type requestIDKey struct{}

// RequestID is the id of the request that ctx belongs to, or empty.
func RequestID(ctx context.Context) string {
	id, _ := ctx.Value(requestIDKey{}).(string)
	return id
}

// withRequestID uses the caller's request ID if it is safe to log, generates one otherwise, and echoes it.
func withRequestID(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var id string
		if given := r.Header.Values(HeaderRequestID); len(given) == 1 && validRequestID(given[0]) {
			id = given[0]
		} else {
			id = newRequestID()
		}

		w.Header().Set(HeaderRequestID, id)
		ctx := context.WithValue(r.Context(), requestIDKey{}, id)
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

func validRequestID(id string) bool {
	if id == "" || len(id) > maxRequestIDBytes {
		return false
	}

	for i := range len(id) {
		b := id[i]
		letter := (b >= 'a' && b <= 'z') || (b >= 'A' && b <= 'Z')
		digit := b >= '0' && b <= '9'
		if !letter && !digit && b != '.' && b != '_' && b != '-' {
			return false
		}
	}
	return true
}

func newRequestID() string {
	id, err := uuid.NewV7()
	if err != nil {
		return "" // no randomness is available; serve the request without an ID
	}
	return id.String()
}
