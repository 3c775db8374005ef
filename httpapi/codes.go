package httpapi

import (
	"fmt"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// problemCodes lists every error code for the OpenAPI document.
var problemCodes = []struct {
	status        int
	code, meaning string
}{
	{http.StatusBadRequest, codeInvalidJSON, "The body is not valid JSON."},
	{http.StatusBadRequest, codeInvalidRequest, "A field or parameter is invalid. See errors."},
	{http.StatusBadRequest, codeIncompleteBody, "The connection closed before the body was complete."},
	{http.StatusUnauthorized, codeUnauthorized, "The key is missing, unknown, expired or revoked."},
	{http.StatusForbidden, codeMissingScope, "The key lacks the required scope."},
	{http.StatusForbidden, codeTenantKey, "The request requires access to all tenants."},
	{http.StatusForbidden, codeUnknownHost, "The API has no keys, and accepts only local host names."},
	{http.StatusForbidden, codeCrossOrigin, "A cross-origin request requires a bearer token."},
	{http.StatusNotFound, httpserver.CodeNotFound, "The path or resource does not exist for this tenant."},
	{http.StatusMethodNotAllowed, httpserver.CodeMethodNotAllowed, "The path does not support the method."},
	{http.StatusRequestTimeout, codeRequestTimeout, "The body took too long to arrive."},
	{http.StatusConflict, codeKeyReused, "The idempotency key belongs to a different request."},
	{http.StatusConflict, codeNotCancellable, "The job cannot be cancelled in its current status."},
	{http.StatusConflict, codeNotRedrivable, "The job cannot be redriven."},
	{http.StatusConflict, codeNotPending, "The job is not pending."},
	{http.StatusConflict, codeCapReached, "The request would exceed a cap on what the tenant stores."},
	{http.StatusConflict, codeNameTaken, "The name is already in use."},
	{http.StatusConflict, codeNotConfigured, "The operator has not set up this feature."},
	{http.StatusConflict, codeNotParked, "The event is pending or published."},
	{http.StatusConflict, codeRedriveOver, "The redrive is done or cancelled."},
	{http.StatusRequestEntityTooLarge, codeBodyTooLarge, "The body exceeds the route's limit."},
	{http.StatusUnsupportedMediaType, codeUnsupportedMediaType, "The body has the wrong content type or is compressed."},
	{http.StatusTooManyRequests, codeTooManyRequests, "The key has too many or too large concurrent requests. Retry later."},
	{http.StatusTooManyRequests, codeBacklogFull, "The tenant has reached its backlog limit. Retry later."},
	{http.StatusInternalServerError, httpserver.CodeInternal, "An internal error occurred."},
	{http.StatusServiceUnavailable, codeUnavailable, "The database is unavailable, read-only or not migrated. Retry later."},
	{http.StatusServiceUnavailable, codeOverloaded, "The server has no free capacity. Retry later."},
	{http.StatusServiceUnavailable, httpserver.CodeUnavailable, "Something other than the database is unavailable. Retry later."},
}

// documentCodes lists the codes as the schema ProblemCode. Members that hold a code also accept any other string, so that a
// generated client survives new codes.
func (a *apiHandler) documentCodes() {
	known := &huma.Schema{Type: huma.TypeString, Description: "The error codes of this version, with their HTTP statuses.\n"}
	for _, c := range problemCodes {
		known.Enum = append(known.Enum, c.code)
		known.Description += fmt.Sprintf("\n- `%s` (%d): %s", c.code, c.status, c.meaning)
	}
	schemas := a.huma.OpenAPI().Components.Schemas
	schemas.Map()["ProblemCode"] = known
	for _, body := range []*huma.Schema{a.schemaOf(httpserver.Problem{}), a.schemaOf(resultErrorBody{})} {
		code := schemas.SchemaFromRef(body.Ref).Properties["code"]
		code.Description = "A ProblemCode. Future versions may add codes, so accept any string"
		code.AnyOf = []*huma.Schema{{Ref: "#/components/schemas/ProblemCode"}, {Type: huma.TypeString}}
		code.Extensions = map[string]any{"x-go-type": "string"} // oapi-codegen would generate a union
	}
}
