package httpprovider

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestErrorIncludesEndpointMessage(t *testing.T) {
	t.Parallel()
	p, _ := endpoint(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = w.Write([]byte(`{"code":"sender_unknown","message":"The sender is not verified"}`))
	})
	_, err := p.Deliver(t.Context(), delivery())
	require.EqualError(t, err, "http provider: 400 Bad Request: sender_unknown: The sender is not verified")
}

// People who may read errors must not learn the endpoint's credentials.
func TestErrorContainsNoSecret(t *testing.T) {
	t.Parallel()
	p, _ := endpoint(t, func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = w.Write([]byte(strings.Join([]string{
			"no", user, "with", password, "or", r.Header.Get("Authorization"), "or", r.Header.Get("X-Door"), "or", r.URL.Query().Get("key"), "at", r.URL.Path,
		}, " ")))
	}, func(cfg *Config) {
		cfg.URL = strings.Replace(cfg.URL, "://", "://shop:opensesame@", 1)
		cfg.URL = strings.SplitN(cfg.URL, "?", 2)[0] + "?key=letmein"
		cfg.Header = http.Header{"X-Door": {"green-door"}}
	})
	_, err := p.Deliver(t.Context(), delivery())
	require.EqualError(t, err, "http provider: 401 Unauthorized: no shop with … or Basic … or … or … at …")
}
