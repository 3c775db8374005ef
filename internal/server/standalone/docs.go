package standalone

import (
	"embed"
	"encoding/json"
	"net/http"
	"sync"

	"github.com/swaggest/swgui/v5emb"

	"github.com/notifyq/notifyq/internal/server/route"
)

// pageFiles hold the documentation page. It has no inline scripts or styles, so its CSP can forbid them.
//
//go:embed page
var pageFiles embed.FS

// pageCSP allows only same-origin resources and the data: images in Swagger UI's stylesheet.
const pageCSP = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// addDocs serves the OpenAPI document and Swagger UI. Call it after all other routes are added.
func (h *Handler) addDocs() {
	// The document is encoded on first use, because that takes several MB of memory.
	encode := sync.OnceValues(func() ([]byte, error) { return json.Marshal(h.OpenAPI()) })
	h.Add(route.Hidden(http.MethodGet, "/openapi.json", func(w http.ResponseWriter, _ *http.Request) {
		document, err := encode()
		if err != nil {
			http.Error(w, "the OpenAPI document could not be encoded", http.StatusInternalServerError)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(document)
	}))

	own := map[string]string{"/docs": "index.html", "/docs/start.js": "start.js", "/docs/frame.css": "frame.css"}
	for path, file := range own {
		h.Add(route.Hidden(http.MethodGet, path, func(w http.ResponseWriter, r *http.Request) {
			setPageHeaders(w)
			http.ServeFileFS(w, r, pageFiles, "page/"+file)
		}))
	}

	bundle := v5emb.New("notifyq", "/openapi.json", "/docs")
	for _, file := range []string{"swagger-ui.css", "swagger-ui-bundle.js", "favicon-32x32.png"} {
		h.Add(route.Hidden(http.MethodGet, "/docs/"+file, func(w http.ResponseWriter, r *http.Request) {
			setPageHeaders(w)
			bundle.ServeHTTP(w, r)
		}))
	}
}

func setPageHeaders(w http.ResponseWriter) {
	w.Header().Set("Content-Security-Policy", pageCSP)
	w.Header().Set("Cache-Control", "no-cache")
}
