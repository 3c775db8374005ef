package httpapi

import (
	"mime"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
)

const (
	maxCSVBytes = 32 << 20
	// transferTimeout replaces Config.Timeout once an import or export has its connection slot.
	transferTimeout = 15 * time.Minute
)

// csvFile is the model of a body that is CSV instead of JSON.
type csvFile struct{}

func (t *bodyType) isCSV() bool { return t != nil && t.model == csvFile{} }

func csvContent() map[string]*huma.MediaType {
	return map[string]*huma.MediaType{"text/csv": {Schema: &huma.Schema{Type: huma.TypeString}}}
}

// checkCSVType rejects only the types that indicate a mistake, because clients label CSV files inconsistently.
func checkCSVType(r *http.Request) error {
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind == "multipart/form-data" || kind == "application/json" {
		return unsupported("The request body must be the CSV file itself, sent with Content-Type: text/csv.", "Accept", "text/csv")
	}
	return nil
}

// csvDownload sets its headers on the first write, so that an earlier error still gets an ordinary error response.
type csvDownload struct {
	w       http.ResponseWriter
	name    string
	started bool
}

func (d *csvDownload) Write(b []byte) (int, error) {
	if !d.started {
		d.started = true
		d.w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		d.w.Header().Set("Content-Disposition", `attachment; filename="`+d.name+`"`)
	}
	return d.w.Write(b)
}
