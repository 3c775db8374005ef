package standalone

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
)

// addInbox mounts the preview and the start page. The preview shows every tenant's messages unmasked, so it needs an unrestricted key
// once keys exist. A browser sends the key as the password of basic authentication.
func (h *Handler) addInbox(keys *auth.Door) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		if authorizeInbox(keys, w, r) {
			h.cfg.Inbox.ServeHTTP(w, r)
		}
	}
	h.Add(route.Hidden(http.MethodGet, "/inbox", serve), route.Hidden(http.MethodGet, "/{$}", serve))
}

// authorizeInbox reports whether the request may see the preview. If not, it writes the response.
func authorizeInbox(keys *auth.Door, w http.ResponseWriter, r *http.Request) bool {
	_, password, _ := r.BasicAuth()
	key, err := keys.Find(r.Context(), cmp.Or(auth.Presented(r), password))
	if errors.Is(err, auth.ErrNoKeys) {
		if err := auth.RequireLoopback(r); err != nil {
			http.Error(w, "Without API keys, the preview is available only on localhost.", http.StatusForbidden)
			return false
		}
		return true
	}
	if errors.Is(err, auth.ErrUnknownKey) {
		promptForKey(w)
		return false
	}
	if err != nil {
		http.Error(w, "The API keys cannot be read because the database is unavailable.", http.StatusServiceUnavailable)
		return false
	}

	if !key.WholeSystem() || !key.Allows(auth.ScopeOperate) {
		promptForKey(w)
		return false
	}
	return true
}

func promptForKey(w http.ResponseWriter) {
	w.Header().Set("WWW-Authenticate", `Basic realm="notifyq preview"`)
	http.Error(w, "Enter an API key as the password. It needs the operate scope for all tenants.", http.StatusUnauthorized)
}
