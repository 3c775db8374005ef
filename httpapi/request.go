package httpapi

import (
	"bytes"
	"errors"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

// Limits of bodies.
const (
	maxBodyBytes  = 128 << 10
	maxBatchBytes = 8 << 20
	// maxBodyDepth is well above a payload's 64 levels, so that the library reports overly deep payloads itself.
	maxBodyDepth = 1000
)

// readBody reads a body, which may be empty if the route allows it.
func readBody(w http.ResponseWriter, r *http.Request, rt *route.Route, held *requestQuota) ([]byte, error) {
	if rt.Body == nil {
		return nil, refuseBody(w, r, held)
	}

	body, err := readAll(w, r, rt.MaxBodyBytes, held)
	if err != nil {
		return nil, err
	}
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // Windows editors add a byte order mark

	switch rt.Body.File {
	case route.PlainText:
		return body, nil
	case route.CSV:
		if err := checkCSVType(r); err != nil {
			return nil, err
		}
		return body, nil
	}

	omitted := len(body) == 0 && rt.Body.Optional
	if !omitted || declaresType(r) {
		if err := checkJSONContentType(r); err != nil {
			return nil, err
		}
	}

	if omitted {
		return nil, nil
	}
	return body, nil
}

// refuseBody rejects a body on an endpoint that takes none. Ignoring it would hide the caller's mistake.
func refuseBody(w http.ResponseWriter, r *http.Request, held *requestQuota) error {
	if r.ContentLength == 0 {
		return nil
	}
	if _, err := readAll(w, r, 0, held); err == nil {
		return nil // an empty chunked body
	}

	refused := invalidRequest("body", "must be omitted")
	refused.header = closeConnectionHeader()
	return refused
}

// declaresType reports whether the request declares a content type or encoding.
func declaresType(r *http.Request) bool {
	return len(r.Header.Values("Content-Type"))+len(r.Header.Values("Content-Encoding")) > 0
}

// checkJSONContentType accepts only uncompressed application/json in UTF-8.
func checkJSONContentType(r *http.Request) error {
	for _, encoding := range r.Header.Values("Content-Encoding") {
		if !strings.EqualFold(encoding, "identity") {
			return unsupportedMediaType("Compressed request bodies are not supported. Remove the Content-Encoding header.", "Accept-Encoding", "identity")
		}
	}

	refused := unsupportedMediaType("The request body must be UTF-8 JSON, sent with Content-Type: application/json.", "Accept", "application/json")
	given := r.Header.Values("Content-Type")
	if len(given) != 1 {
		return refused
	}

	mediaType, params, err := mime.ParseMediaType(given[0])
	if err != nil {
		return refused
	}
	if mediaType != "application/json" {
		return refused
	}

	for name, value := range params {
		isUTF8 := strings.EqualFold(value, "utf-8") || strings.EqualFold(value, "utf8")
		if name != "charset" || !isUTF8 {
			return refused
		}
	}
	return nil
}

// unsupportedMediaType returns a 415 with a header that names the accepted value.
func unsupportedMediaType(detail, header, accepted string) error {
	return &problem{
		status: http.StatusUnsupportedMediaType,
		code:   codeUnsupportedMediaType,
		detail: detail,
		header: [][2]string{{header, accepted}},
	}
}

// readAll reads at most maxBytes, within the actor's memory quota.
func readAll(w http.ResponseWriter, r *http.Request, maxBytes int64, held *requestQuota) ([]byte, error) {
	body, err := httpserver.ReadBody(w, r, maxBytes, held.memory)
	if broken, ok := errors.AsType[*httpserver.BodyError](err); ok {
		return nil, &problem{status: broken.Status, code: broken.Code, detail: broken.Detail}
	}
	if err != nil {
		return nil, quotaProblem(err)
	}
	return body, nil
}

// closeConnectionHeader returns the header that sends the response without waiting for the rest of the body.
func closeConnectionHeader() [][2]string { return [][2]string{{"Connection", "close"}} }

const (
	maxCSVBytes = 32 << 20
	// transferTimeout replaces Config.Timeout once an import or export has its connection slot.
	transferTimeout = 15 * time.Minute
)

// checkCSVType rejects only the types that indicate a mistake, because clients label CSV files inconsistently.
func checkCSVType(r *http.Request) error {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if mediaType == "multipart/form-data" || mediaType == "application/json" {
		return unsupportedMediaType("The request body must be the CSV file itself, sent with Content-Type: text/csv.", "Accept", "text/csv")
	}
	return nil
}

// readQuery rejects unknown, repeated and empty parameters. An empty filter would match more than the caller intended.
func readQuery(raw string, known []route.Parameter) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, invalidRequest("query", "must be a well-formed query")
	}

	var fieldErrors []httpserver.FieldError
	for _, p := range known {
		given := query[p.Name]
		switch {
		case len(given) > 1:
			fieldErrors = append(fieldErrors, httpserver.FieldError{Field: p.Name, Rule: "must not be repeated"})
		case len(given) == 1 && given[0] == "":
			fieldErrors = append(fieldErrors, httpserver.FieldError{Field: p.Name, Rule: "must not be empty"})
		}
	}

	for name := range query {
		if !slices.ContainsFunc(known, func(p route.Parameter) bool { return p.Name == name }) {
			fieldErrors = append(fieldErrors, httpserver.FieldError{
				Field: "query",
				Rule:  decode.UnknownRule("parameter", name, parameterNames(known)),
			})
			break
		}
	}

	if fieldErrors != nil {
		return nil, invalidFields(fieldErrors)
	}
	return query, nil
}

// plusWarning explains a + in a filter of a query that readQuery has accepted, or returns "". A caller who types
// ann+shop@example.com means a plus sign. Libraries write a space that way too, so this is only for a request that found nothing.
func plusWarning(rawQuery string) string {
	if !strings.Contains(rawQuery, "+") {
		return ""
	}

	for parameter := range strings.SplitSeq(rawQuery, "&") {
		name, value, _ := strings.Cut(parameter, "=")
		if name != "reason" && strings.Contains(value, "+") {
			return "The + in the parameter " + name + " was read as a space. Write a plus sign as %2B."
		}
	}
	return ""
}

func parameterNames(known []route.Parameter) []string {
	names := make([]string, len(known))
	for i, p := range known {
		names[i] = p.Name
	}
	return names
}

// maxLimit is the most items that one library call returns or changes.
const maxLimit = 1000

// readLimit returns the limit parameter, or 0 if it is absent. It is validated here because the library treats 0 as
// its default, and ListByKey takes no limit.
func readLimit(query url.Values) (int, error) {
	if !query.Has("limit") {
		return 0, nil
	}

	number, whole := spelling.WholeNumber(query.Get("limit"))
	if !whole || number < 1 || number > maxLimit {
		return 0, invalidRequest("limit", "must be a whole number between 1 and 1,000")
	}

	return int(number), nil
}

// mountPrefix returns the path prefix that http.StripPrefix removed from the request, or "" if there is none.
func mountPrefix(r *http.Request) string {
	original, err := url.ParseRequestURI(r.RequestURI)
	if err != nil {
		return ""
	}

	prefix, found := strings.CutSuffix(original.EscapedPath(), r.URL.EscapedPath())

	// Accept only a clean prefix, because a link that starts with two slashes would name another host.
	if !found || prefix == "/" || prefix != path.Clean(prefix) {
		return ""
	}
	return prefix
}

func readBool(query url.Values, name string) (bool, error) {
	value := query.Get(name)
	if query.Has(name) && value != "true" && value != "false" {
		return false, invalidRequest(name, "must be true or false")
	}
	return value == "true", nil
}
