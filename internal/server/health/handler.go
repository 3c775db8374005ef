package health

import (
	"encoding/json"
	"net/http"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// ServeHTTP serves GET requests for /livez, /readyz and /health.
func (c *Checker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/livez":
		writeJSON(w, http.StatusOK, map[string]string{"status": "ok"})
	case "/readyz":
		c.serveReadiness(w, r)
	case "/health":
		c.serveHealth(w, r)
	default:
		httpserver.NotFound(w, r)
	}
}

// readiness is the body of /readyz.
type readiness struct {
	Status  string   `json:"status"` // ready or unready
	Failing []string `json:"failing"`

	// Impaired lists failing checks that do not make the process unready.
	Impaired []string `json:"impaired,omitempty"`

	Reason string `json:"reason,omitempty"` // human-readable
	Note   string `json:"note,omitempty"`
}

func (c *Checker) serveReadiness(w http.ResponseWriter, r *http.Request) {
	s := c.runChecks(r.Context())
	body := readiness{
		Status:   "ready",
		Failing:  []string{},
		Impaired: s.impaired,
		Reason:   s.reason(),
		Note:     c.cfg.Note,
	}

	if len(s.failing) > 0 {
		body.Status = "unready"
		body.Failing = s.failing
		w.Header().Set("Retry-After", "1")
		writeJSON(w, http.StatusServiceUnavailable, body)
		return
	}

	writeJSON(w, http.StatusOK, body)
}

// report is the body of /health.
type report struct {
	Status  string               `json:"status"` // ok or error
	Info    map[string]component `json:"info"`   // healthy components
	Error   map[string]component `json:"error"`  // failing components
	Details map[string]component `json:"details"`
}

type component struct {
	Status string `json:"status"` // up or down
}

func (c *Checker) serveHealth(w http.ResponseWriter, r *http.Request) {
	none := map[string]component{}

	database, _ := c.primary.get(r.Context())
	if !database.up {
		down := map[string]component{"database": {Status: "down"}}
		w.Header().Set("Retry-After", "1")
		writeJSON(w, http.StatusServiceUnavailable, report{Status: "error", Info: none, Error: down, Details: down})
		return
	}

	up := map[string]component{"database": {Status: "up"}}
	writeJSON(w, http.StatusOK, report{Status: "ok", Info: up, Error: none, Details: up})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	text, _ := json.Marshal(body) // encoding strings cannot fail
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(text, '\n'))
}
