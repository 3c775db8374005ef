package standalone

import (
	"cmp"
	"log/slog"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/server/signin"
)

const consolePath = "/console"

// addConsole mounts the console under one wildcard route, which keeps personal data in its paths out of logs and
// metrics.
func (h *Handler) addConsole(keys *auth.Door) {
	console := http.StripPrefix(consolePath, signin.New(signin.Config{
		Client:        h.cfg.Client,
		Door:          keys,
		Sessions:      h.cfg.Console,
		Share:         h.ServePage,
		RequireReason: h.cfg.RequireReason,
		Logger:        cmp.Or(h.cfg.Logger, slog.New(slog.DiscardHandler)),
	}))

	h.Add(route.Hidden(http.MethodGet, consolePath, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "console/") // relative, because a proxy may have stripped a prefix
		w.WriteHeader(http.StatusSeeOther)
	}))

	h.Add(route.Hidden(http.MethodGet, consolePath+"/{page...}", console.ServeHTTP))
	h.Add(route.Hidden(http.MethodPost, consolePath+"/{page...}", console.ServeHTTP))
}
