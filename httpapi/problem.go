package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/store"
)

// Problem codes, in addition to those in httpserver. Clients depend on them. List each in problemCodes.
const (
	codeInvalidJSON          = "invalid_json"
	codeInvalidRequest       = "invalid_request"
	codeUnauthorized         = "unauthorized"
	codeMissingScope         = "missing_scope"
	codeTenantKey            = "tenant_key"
	codeUnknownHost          = "unknown_host"
	codeCrossOrigin          = "cross_origin"
	codeKeyReused            = "idempotency_key_reused"
	codeNotCancellable       = "not_cancellable"
	codeNotRedrivable        = "not_redrivable"
	codeNameTaken            = "name_taken"
	codeNotConfigured        = "not_configured"
	codeNotParked            = "not_parked"
	codeNotDiscardable       = "not_discardable"
	codeEventInFlight        = "event_in_flight"
	codeNotPending           = "not_pending"
	codeRedriveOver          = "redrive_over"
	codeNotCopy              = "not_a_copy"
	codeRequestTimeout       = "request_timeout"
	codeIncompleteBody       = "incomplete_body"
	codeBodyTooLarge         = "body_too_large"
	codeUnsupportedMediaType = "unsupported_media_type"
	codeUnavailable          = "database_unavailable"
	codeOverloaded           = "overloaded"
	codeTooManyRequests      = "too_many_requests"
	codeBacklogFull          = "backlog_full"
	codeTenantPurging        = "tenant_purging"
	codeTenantMoved          = "tenant_moved"
	codeCapReached           = "cap_reached"
)

// retryAfter is the Retry-After value during an outage or for a full backlog, in seconds.
const retryAfter = "5"

// problem is an error with its HTTP response.
type problem struct {
	status int
	code   string
	detail string
	errors []httpserver.FieldError
	header [][2]string

	// currentStatus is the job status that caused a conflict.
	currentStatus notifyq.Status

	warning string
}

// withWarning adds the client's warnings to the problem for err.
func withWarning(err error, warning string) error {
	if warning == "" || !errors.Is(err, notifyq.ErrNotFound) {
		return err
	}
	p := *problemFor(err)
	p.warning = warning
	return &p
}

func (p *problem) Error() string { return p.code }

func invalidRequest(field, rule string) *problem {
	return invalidFields([]httpserver.FieldError{{Field: field, Rule: rule}})
}

func invalidFields(rules []httpserver.FieldError) *problem {
	return &problem{
		status: http.StatusBadRequest,
		code:   codeInvalidRequest,
		detail: "The request is invalid.",
		errors: rules,
	}
}

// writeError writes the response for err.
func (a *apiHandler) writeError(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil && errors.Is(err, context.Canceled) {
		w.WriteHeader(httpserver.StatusClientGone)
		return
	}

	p := problemFor(err)
	if p.status >= http.StatusInternalServerError && !errors.Is(err, p) {
		httpserver.Explain(r.Context(), store.Describe(err))
	}

	for _, line := range p.header {
		w.Header().Set(line[0], line[1])
	}

	httpserver.WriteProblem(w, r, httpserver.Problem{
		Status:        p.status,
		Code:          p.code,
		Detail:        p.detail,
		Errors:        p.errors,
		CurrentStatus: string(p.currentStatus),
		Warning:       p.warning,
	})
}

// problemFor maps library errors to HTTP responses.
func problemFor(err error) *problem {
	if known, ok := errors.AsType[*problem](err); ok {
		return known
	}

	if refusals := route.Refusals(err); refusals != nil {
		var fields []httpserver.FieldError
		for _, refusal := range refusals {
			fields = append(fields, fieldError(refusal))
		}
		return invalidFields(fields)
	}

	var capped *store.CapError
	switch {
	case errors.Is(err, notifyq.ErrKeyReused):
		return conflict(codeKeyReused, "The idempotency key was already used for a different request.")
	case errors.Is(err, notifyq.ErrBacklogFull):
		return &problem{
			status: http.StatusTooManyRequests,
			code:   codeBacklogFull,
			header: [][2]string{{"Retry-After", retryAfter}},
			detail: "The tenant has reached its limit of unfinished notifications. Nothing was stored.",
		}
	case errors.Is(err, notifyq.ErrTenantPurging):
		return conflict(codeTenantPurging, "The tenant is being purged. Nothing was stored.")
	case errors.Is(err, notifyq.ErrTenantMoved):
		return conflict(codeTenantMoved, "The tenant has moved to another database. Nothing was stored.")
	case errors.As(err, &capped):
		return capProblem(capped)
	case errors.Is(err, core.ErrUnknownUser):
		const detail = "This tenant has no such user. Store the user with PUT /users/{id} first."
		return &problem{status: http.StatusNotFound, code: httpserver.CodeNotFound, detail: detail}
	case errors.Is(err, notifyq.ErrNotFound):
		return &problem{
			status: http.StatusNotFound,
			code:   httpserver.CodeNotFound,
			detail: "The requested resource does not exist.",
		}
	case errors.Is(err, notifyq.ErrNotCancellable):
		return conflict(codeNotCancellable, "Only a pending notification can be cancelled.")
	case errors.Is(err, notifyq.ErrNotRedrivable):
		return conflict(codeNotRedrivable,
			"Only a failed or dead-lettered notification can be redriven, and only if it has not expired or been erased. "+
				"It must not be sensitive or have a fallback that has started.")
	case errors.Is(err, notifyq.ErrEndpointExists):
		return conflict(codeNameTaken, "The tenant already has a webhook endpoint with this name.")
	case errors.Is(err, notifyq.ErrWebhooksNotConfigured):
		return conflict(codeNotConfigured, "Tenant webhooks require the operator to set ENCRYPTION_KEYS.")
	case errors.Is(err, notifyq.ErrKeyNameTaken):
		return conflict(codeNameTaken, "The name belongs to another API key. Names are shared by all tenants.")
	case errors.Is(err, notifyq.ErrKeysNotGranted):
		return conflict(codeNotConfigured,
			"The server's database role may not change API keys. The operator must run notifyq-api keys grant ROLE as the schema owner.")
	case errors.Is(err, notifyq.ErrNotParked):
		return conflict(codeNotParked, "Nothing was redriven. An event must be parked, or have failed and be ordered or selected by topic. "+
			"If no relay takes its topic, start one or discard the event.")
	case errors.Is(err, notifyq.ErrNotDiscardable):
		return conflict(codeNotDiscardable, "Only an unpublished event that has failed, is parked or blocks its key can be discarded.")
	case errors.Is(err, notifyq.ErrEventInFlight):
		return conflict(codeEventInFlight, "A relay is sending the event. Try again when the attempt has ended.")
	case errors.Is(err, notifyq.ErrNotPending):
		return conflict(codeNotPending, "Only a pending notification can be sent now, and only until it expires.")
	case errors.Is(err, notifyq.ErrRedriveOver):
		return conflict(codeRedriveOver, "The redrive has already ended.")
	case errors.Is(err, notifyq.ErrNotCopy):
		return conflict(codeNotCopy, "The database is not a copy, or was already released. It holds nothing back.")
	case errors.Is(err, notifyq.ErrSchema):
		return unavailable(codeUnavailable, "The database schema is missing or incompatible, or the server lacks a privilege on it.")
	case store.IsGuarded(err):
		return unavailable(codeUnavailable, "The database is currently read-only. Nothing was changed. Try again later.")
	case databaseUnavailable(err):
		return unavailable(codeUnavailable, "The database is unavailable. Try again.")
	default:
		return internalError()
	}
}

func conflict(code, detail string) *problem {
	return &problem{status: http.StatusConflict, code: code, detail: detail}
}

func unavailable(code, detail string) *problem {
	return &problem{
		status: http.StatusServiceUnavailable,
		code:   code,
		detail: detail,
		header: [][2]string{{"Retry-After", retryAfter}},
	}
}

func internalError() *problem {
	return &problem{
		status: http.StatusInternalServerError,
		code:   httpserver.CodeInternal,
		detail: "An internal error occurred.",
	}
}

// fieldError translates a library validation error to the API's terms.
func fieldError(e *notifyq.InvalidError) httpserver.FieldError {
	rule := e.Rule
	if e.Field == "Cursor" {
		rule = "must be the nextCursor of a previous page with the same filters"
	}
	return httpserver.FieldError{Field: jsonFieldName(e.Field), Rule: rule}
}

// jsonFieldName translates the name of a library field. For example, Fallback.After becomes fallback.afterSeconds.
func jsonFieldName(field string) string {
	object, member, _ := strings.Cut(field, ".")
	isNestedObject := object == "Fallback" || object == "Digest"
	if member != "" && isNestedObject {
		return strings.ToLower(object) + "." + jsonFieldName(member)
	}

	camelCase := strings.ToLower(field[:1]) + field[1:]
	switch field {
	case "Delay", "After", "Window", "Horizon", "FallbackOnUndelivered", "ExpireAfter", "Lifetime", "Grace":
		return camelCase + "Seconds"
	case "RecipientKey":
		return "recipient"
	case "URL":
		return "url"
	case "Search":
		return "query"
	case "ProviderID":
		return "providerId"
	default:
		return camelCase
	}
}

// databaseUnavailable reports whether a retry may succeed. An error that has no SQLSTATE and is not a programming
// error counts as a connection failure, because pgx has no type for some of those.
func databaseUnavailable(err error) bool {
	if code := store.Code(err); code != "" {
		return store.IsReadOnly(err) || store.IsTransientState(code)
	}
	return !store.IsMismatch(err)
}

// problemCodes lists every error code for the OpenAPI document.
var problemCodes = []struct {
	status  int
	code    string
	meaning string
}{
	{http.StatusBadRequest, codeInvalidJSON, "The body is not valid JSON."},
	{http.StatusBadRequest, codeInvalidRequest, "A field or parameter is invalid. See errors."},
	{http.StatusBadRequest, codeIncompleteBody, "The connection closed before the body was complete."},
	{http.StatusUnauthorized, codeUnauthorized, "The key is missing, unknown, expired or revoked."},
	{http.StatusForbidden, codeMissingScope, "The key lacks the required scope."},
	{http.StatusForbidden, codeTenantKey, "The request requires access to all tenants."},
	{http.StatusForbidden, codeUnknownHost, "The API has no keys, and accepts only local host names."},
	{http.StatusForbidden, codeCrossOrigin, "A cross-origin request requires a bearer token. An API without keys refuses it."},
	{http.StatusNotFound, httpserver.CodeNotFound, "The path or resource does not exist for this tenant."},
	{http.StatusMethodNotAllowed, httpserver.CodeMethodNotAllowed, "The path does not support the method. Use one from the Allow header."},
	{http.StatusRequestTimeout, codeRequestTimeout, "The body took more than 30 s to arrive."},
	{http.StatusConflict, codeKeyReused, "The idempotency key belongs to a different request."},
	{http.StatusConflict, codeNotCancellable, "The job cannot be cancelled in its currentStatus."},
	{http.StatusConflict, codeNotRedrivable, "The job cannot be redriven."},
	{http.StatusConflict, codeNotPending, "The job is not pending."},
	{http.StatusConflict, codeCapReached, "The request would exceed a cap on what the tenant stores."},
	{http.StatusConflict, codeTenantPurging, "The tenant is being purged. Do not retry."},
	{http.StatusConflict, codeTenantMoved, "Use the tenant's new database. Users' tokens get 410."},
	{http.StatusConflict, codeNameTaken, "The name belongs to another API key, or to another of the tenant's webhook endpoints."},
	{
		http.StatusConflict, codeNotConfigured,
		"Tenant webhooks require ENCRYPTION_KEYS, users require USERS=true, and changing API keys requires a grant.",
	},
	{http.StatusConflict, codeNotParked, "The event is published, or is pending and blocks no key."},
	{http.StatusConflict, codeNotDiscardable, "The event is published, or has neither failed nor been parked."},
	{http.StatusConflict, codeEventInFlight, "A relay is sending the event. Retry later."},
	{http.StatusConflict, codeRedriveOver, "The redrive is done or cancelled."},
	{http.StatusConflict, codeNotCopy, "The database is not a copy, or was already released."},
	{http.StatusRequestEntityTooLarge, codeBodyTooLarge, "The body exceeds the route's limit."},
	{http.StatusUnsupportedMediaType, codeUnsupportedMediaType, "The body has the wrong content type or is compressed."},
	{http.StatusTooManyRequests, codeTooManyRequests, "The key or user has too many or too large concurrent requests. Retry later."},
	{http.StatusTooManyRequests, codeBacklogFull, "The tenant has reached its backlog limit. Retry later."},
	{http.StatusInternalServerError, httpserver.CodeInternal, "An internal error occurred. Report it with the log line."},
	{http.StatusServiceUnavailable, codeUnavailable, "The database is unavailable, read-only or not migrated, or GET /status timed out. Retry later."},
	{
		http.StatusServiceUnavailable, codeOverloaded,
		"Other callers use all capacity, or the request timed out although the database responds. Retry later. " +
			"If it persists, send smaller batches, add API replicas or raise API_MEMORY_MB.",
	},
	{
		http.StatusServiceUnavailable, httpserver.CodeUnavailable,
		"/metrics has too many scrapes or no sample from the last minute, or an embedded API's authentication hook failed. Retry later.",
	},
}

// documentCodes lists the codes as the schema ProblemCode. Members that hold a code also accept any other string, so that a
// generated client survives new codes.
func (a *apiHandler) documentCodes() {
	known := &huma.Schema{Type: huma.TypeString, Description: "The error codes of this version, with their HTTP statuses.\n"}
	for _, c := range problemCodes {
		known.Enum = append(known.Enum, c.code)
		known.Description += fmt.Sprintf("\n- `%s` (%d): %s", c.code, c.status, c.meaning)
	}
	a.schemas().Map()["ProblemCode"] = known

	a.documentCodeMember(reflect.TypeFor[httpserver.Problem]())
	a.documentCodeMember(reflect.TypeFor[resultErrorBody]())
}

func (a *apiHandler) documentCodeMember(body reflect.Type) {
	code := a.definitionOf(body).Properties["code"]
	code.Description = "A ProblemCode. Future versions may add codes, so accept any string"
	code.AnyOf = []*huma.Schema{{Ref: "#/components/schemas/ProblemCode"}, {Type: huma.TypeString}}
	code.Extensions = map[string]any{"x-go-type": "string"} // oapi-codegen would generate a union
	documentGeneralType(code)
}

func capProblem(e *store.CapError) *problem {
	detail := "The request would exceed the tenant's " + string(e.Cap) + " cap. Nothing was stored."
	if e.Refused > 0 {
		detail = fmt.Sprintf("The tenant's suppressions cap has no room for %d of the manual entries. All other entries were stored.", e.Refused)
	}
	return conflict(codeCapReached, detail)
}
