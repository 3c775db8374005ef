package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

// The exported methods of api let internal/server/standalone add notifyq-api's own routes to the handler that New
// returns. They are not part of the public API.

// OpenAPI returns the document that describes the registered routes.
func (a *api) OpenAPI() *huma.OpenAPI { return a.huma.OpenAPI() }

// Patterns returns the http.ServeMux patterns of the registered routes.
func (a *api) Patterns() []string { return a.patterns }

const (
	// pageConnections is how many queries a console page runs concurrently.
	pageConnections = 3
	// pageMemory is an upper bound on the memory needed to render a page.
	pageMemory = 2 << 20
)

// ServePage serves a console page within the same quota as the actor's API requests. An empty actor has not signed in
// yet and takes only a request slot.
func (a *api) ServePage(w http.ResponseWriter, r *http.Request, actor string, next http.Handler) error {
	q := a.quotas.forRequest(actor)
	defer q.end()
	if err := q.request.Take(1); err != nil {
		return err
	}
	if actor != "" {
		if err := q.memory.Take(pageMemory); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout)
		defer cancel()
		served := a.served.Load()
		if err := q.database.Wait(ctx, int64(min(pageConnections, max(1, a.cfg.PoolSize/2)))); err != nil {
			return a.waitError(ctx, served, err)
		}
	}
	next.ServeHTTP(&pageWriter{ResponseWriter: w, api: a, held: q}, r)
	return nil
}

// pageWriter releases the connection slots when the response starts: the queries are done, and the client may read
// slowly.
type pageWriter struct {
	http.ResponseWriter
	api  *api
	held *requestQuota
}

func (a *pageWriter) WriteHeader(status int) {
	if status < http.StatusInternalServerError {
		a.api.served.Add(1)
	}
	a.held.releaseSlot()
	a.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (a *pageWriter) Unwrap() http.ResponseWriter { return a.ResponseWriter }
