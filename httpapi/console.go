package httpapi

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/signin"
)

const consolePath = "/console"

// addConsole serves what people see in a browser. All of it is a route or two in logs and metrics: its paths are people's.
func (a *api) addConsole() {
	logger := a.cfg.Logger
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	console := http.StripPrefix(consolePath, signin.New(signin.Config{
		Client: a.cfg.Client, Door: &a.door, Secret: a.cfg.Console, Share: a.shareConsole, RequireReason: a.cfg.RequireReason, Logger: logger,
	}))
	a.handle(hidden(consolePath), func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "console/") // relative: a proxy may have stripped what is before it
		w.WriteHeader(http.StatusSeeOther)
	})
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		a.handle(&huma.Operation{Method: method, Path: consolePath + "/{page...}", Hidden: true}, console.ServeHTTP)
	}
}

const (
	// pageConnections is how many parts of a page are asked for side by side.
	pageConnections = 3
	// pageMemory is more than a page takes, with what it is made of.
	pageMemory = 2 << 20
)

// shareConsole serves a page within the share of its viewer's key, which is the same as for the key's other requests.
func (a *api) shareConsole(w http.ResponseWriter, r *http.Request, key string, next http.Handler) error {
	v := a.shares.visit(key)
	defer v.end()
	if err := v.request.Take(1); err != nil {
		return err
	}
	if key != signin.Nobody {
		if err := v.memory.Take(pageMemory); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout)
		defer cancel()
		served := a.served.Load()
		if err := v.database.Wait(ctx, int64(min(pageConnections, max(1, a.cfg.Connections/2)))); err != nil {
			return a.blame(ctx, served, err)
		}
	}
	next.ServeHTTP(&ready{ResponseWriter: w, api: a, visit: v}, r)
	return nil
}

// ready gives the connections back when the answer begins: a page has asked for everything by then, and its reader may be slow.
type ready struct {
	http.ResponseWriter
	api   *api
	visit *visit
}

func (a *ready) WriteHeader(status int) {
	if status < http.StatusInternalServerError {
		a.api.served.Add(1)
	}
	a.visit.endTurn()
	a.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (a *ready) Unwrap() http.ResponseWriter { return a.ResponseWriter }
