package standalone

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
)

// addInbox mounts the preview. It shows every tenant's messages unmasked, so it needs an unrestricted key
// once keys exist. A browser sends the key as the password of basic authentication.
func (h *Handler) addInbox(keys *auth.Door) {
	h.Add(route.Hidden(http.MethodGet, "/inbox", func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		key, err := keys.Find(r.Context(), cmp.Or(auth.Presented(r), password))
		switch keyless := errors.Is(err, auth.ErrNoKeys); {
		case keyless && auth.RequireLoopback(r) != nil:
			http.Error(w, "Without API keys, the preview is available only on localhost.", http.StatusForbidden)
		case keyless, err == nil && key.WholeSystem() && key.Allows(auth.ScopeOperate):
			h.cfg.Inbox.ServeHTTP(w, r)
		case err == nil, errors.Is(err, auth.ErrUnknownKey):
			w.Header().Set("WWW-Authenticate", `Basic realm="notifyq preview"`)
			http.Error(w, "Enter an API key as the password. It needs the operate scope for all tenants.", http.StatusUnauthorized)
		default:
			http.Error(w, "The API keys cannot be read because the database is unavailable.", http.StatusServiceUnavailable)
		}
	}))
}
