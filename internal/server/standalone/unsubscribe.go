package standalone

import (
	"net/http"

	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/unsubscribe"
)

// UnsubscribePath is the path under which the handler serves unsubscribe links.
const UnsubscribePath = "/unsubscribe"

// addUnsubscribe does not depend on any setting, because links that were already sent must keep working. Like the console,
// the routes serve HTML and are not in the OpenAPI document.
func (h *Handler) addUnsubscribe() {
	page := unsubscribe.Handler(h.cfg.Client, unsubscribe.Options{
		Logger:     h.cfg.Logger,
		Templates:  h.cfg.Templates,
		SenderName: h.cfg.SenderName,
	})

	// The second path gives a page for a link that was cut off or has gained a slash.
	for _, path := range []string{UnsubscribePath + "/{token}", UnsubscribePath + "/{token...}"} {
		h.Add(route.Hidden(http.MethodGet, path, page.ServeHTTP))
		h.Add(route.Hidden(http.MethodPost, path, page.ServeHTTP))
	}
}
