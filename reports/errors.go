package reports

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// statusError is an error with its HTTP response. The text never contains request data.
type statusError struct {
	status int
	code   string
	text   string
}

func (e *statusError) Error() string { return e.text }

var (
	errMethod     = &statusError{http.StatusMethodNotAllowed, httpserver.CodeMethodNotAllowed, "this path does not support the request method"}
	errCompressed = &statusError{http.StatusUnsupportedMediaType, "unsupported_media_type", "compressed request bodies are not supported"}
	errOverloaded = &statusError{http.StatusServiceUnavailable, "overloaded", "too many reports are being received"}
	errTimedOut   = &statusError{http.StatusServiceUnavailable, "overloaded", "the reports were not stored in time, although the database responds"}
	errSignature  = unauthorized("the signature is missing or does not match")
)

const codeUnauthorized = "unauthorized"

// unauthorized returns a 401. Most vendors retry it, so reports survive a wrong secret; see source.dropsUnauthorized.
func unauthorized(text string) error {
	return &statusError{http.StatusUnauthorized, codeUnauthorized, text}
}

// inRequest rewrites a field in an error of RecordReports, such as reports[3].EventID, with its JSON name and its position
// in the request, which also counts skipped events.
func inRequest(err error, positions []int) error {
	broken, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	var i int
	var name string
	if n, _ := fmt.Sscanf(broken.Field, "reports[%d].%s", &i, &name); n < 2 || i >= len(positions) {
		return err
	}

	name = strings.ToLower(name[:1]) + strings.Replace(name[1:], "ID", "Id", 1)
	return invalid(fmt.Sprintf("reports[%d].%s", positions[i], name), broken.Rule)
}

func writeError(w http.ResponseWriter, r *http.Request, err error) {
	p := httpserver.Problem{
		Status: http.StatusServiceUnavailable,
		Code:   "database_unavailable",
		Detail: "The reports could not be stored. Retry the request.",
	}

	if e, ok := errors.AsType[*statusError](err); ok {
		p = httpserver.Problem{Status: e.status, Code: e.code, Detail: strings.ToUpper(e.text[:1]) + e.text[1:] + "."}
	} else if e, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		p = httpserver.Problem{
			Status: http.StatusBadRequest,
			Code:   "invalid_request",
			Detail: "The request is invalid.",
			Errors: []httpserver.FieldError{{Field: e.Field, Rule: e.Rule}},
		}
	}

	if p.Status == http.StatusServiceUnavailable || p.Status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "5")
	}

	httpserver.WriteProblem(w, r, p)
}
