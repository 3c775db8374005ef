package httpserver

import (
	"encoding/json"
	"net/http"
	"strconv"
)

// ContentTypeProblem is the content type of all error responses (RFC 9457).
const ContentTypeProblem = "application/problem+json"

// Problem codes common to all servers.
const (
	CodeNotFound         = "not_found"
	CodeMethodNotAllowed = "method_not_allowed"
	CodeInternal         = "internal_error"
	CodeUnavailable      = "unavailable"
)

// Problem is the body of every error response. It names fields and rules, but never includes a submitted value.
type Problem struct {
	_         struct{}     `additionalProperties:"true"`
	Type      string       `json:"type" doc:"Always about:blank. Use code to distinguish problems" example:"about:blank"`
	Title     string       `json:"title" doc:"The HTTP status text" example:"Bad Request"`
	Status    int          `json:"status" doc:"The HTTP status code" example:"400"`
	Detail    string       `json:"detail" doc:"Human-readable description of the error" example:"The request is invalid."`
	Code      string       `json:"code" doc:"Machine-readable error code" example:"invalid_request"`
	Errors    []FieldError `json:"errors" nullable:"false" doc:"The fields that failed validation; may be empty"`
	RequestID string       `json:"requestId" doc:"The value of the X-Request-ID response header" example:"r-17"`

	// CurrentStatus is the status of the job that caused a conflict.
	CurrentStatus string `json:"currentStatus,omitempty" doc:"The job's current status, if that caused a conflict" example:"SENT"`

	Warning string `json:"warning,omitempty" doc:"The probable mistake behind a 404, such as a missing tenant"`
}

// FieldError is a validation error.
type FieldError struct {
	_     struct{} `additionalProperties:"true"`
	Field string   `json:"field" doc:"The name of the field or parameter, or body or query if the error applies to the whole" example:"recipient"`
	Rule  string   `json:"rule" doc:"The validation rule that failed" example:"must be at most 320 bytes"`
}

// WriteProblem fills in p's type, title and request ID, and writes it as the response.
func WriteProblem(w http.ResponseWriter, r *http.Request, p Problem) {
	p.Type = "about:blank"
	p.Title = http.StatusText(p.Status)
	p.RequestID = RequestID(r.Context())
	if p.Errors == nil {
		p.Errors = []FieldError{}
	}

	if entry := entryOf(r.Context()); entry != nil {
		entry.code = p.Code
	}

	body, err := json.Marshal(p)
	if err != nil { // strings and numbers only
		w.WriteHeader(http.StatusInternalServerError)
		return
	}

	h := w.Header()
	h.Set("Content-Type", ContentTypeProblem)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(p.Status)
	_, _ = w.Write(body) // a failed write means that the client is gone
}

// NotFound responds with 404.
func NotFound(w http.ResponseWriter, r *http.Request) {
	WriteProblem(w, r, Problem{
		Status: http.StatusNotFound,
		Code:   CodeNotFound,
		Detail: "No route matches this path.",
	})
}
