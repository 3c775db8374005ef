// Package route lets another package add routes to the handler that httpapi.New returns. The routes share its
// authentication, quotas, strict JSON, error responses, logs, metrics and OpenAPI document, and httpapi does not import
// their package.
package route

import (
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// Table is implemented by the handler that httpapi.New returns. Add all routes before serving.
type Table interface {
	Add(routes ...Route)
	// Disable makes the routes respond with not_configured and detail. They are not documented.
	Disable(detail string, routes ...Route)
}

// Route describes one method and path. It has either Serve or Handler.
type Route struct {
	Op    huma.Operation // method, path, ID, summary, description and tags
	Query []Parameter
	// Body is a value of the request's type, or nil. Its tags both document and validate the members; see Call.Decode.
	Body         any
	BodyOptional bool
	Batch        bool // allows a body as large as a batch of notifications
	Example      string
	Channels     []notifyq.Channel // that the body may name, in addition to the server's
	// Response is a value of the type of a 200 response, and Returns describes it.
	Response any
	Returns  string
	Problems []int // statuses in addition to those of every route

	// Serve handles a caller who has Scope, an httpapi.Scope. It returns a value of Response's type, or one of the library's errors.
	Serve func(ctx context.Context, c *Call) (any, error)
	Scope string
	// Also lists further scopes that the caller needs.
	Also []string
	// Download means that Serve writes its JSON to Call.Download instead, and may take as long as an export.
	Download bool
	// Global marks a resource that belongs to no tenant. Other routes take the tenant parameter.
	Global bool
	// AllTenants rejects callers that are restricted to a tenant.
	AllTenants bool
	// Warns adds the library's warnings to the response, as for an operator action.
	Warns bool
	// Slow lets Serve take as long as an import, because its work has no bound and is one transaction.
	Slow bool

	// Handler serves end users, and does its own authentication, validation and limiting. The other fields only document it.
	Handler http.Handler
	// Stream marks a Handler whose response is server-sent events.
	Stream bool
}

// Parameter describes a query parameter.
type Parameter struct {
	Name, Doc string
	Schema    *huma.Schema
}

// Call is a request that has passed the common checks.
type Call struct {
	Request *http.Request
	Query   url.Values
	Actor   string
	// Tenant is the caller's tenant, or the one that it may and did name. The default tenant is empty.
	Tenant string
	// AnyTenant means that the caller may act for every tenant, and has named none.
	AnyTenant bool
	Download  io.Writer
	// Decode fills a pointer to the type of Route.Body. A member without omitempty is required. It applies the tags enum,
	// maxItems and maxProperties, and ignores members tagged readOnly. It leaves other rules to the library.
	Decode func(into any) error
	// Limit returns the limit parameter, or 0 if it is absent.
	Limit func() (int, error)
}

// Seconds is a duration in a JSON body.
type Seconds int64

// InSeconds rounds d up, so that a short duration does not become none.
func InSeconds(d time.Duration) Seconds { return Seconds((d + time.Second - 1) / time.Second) }

// Duration clamps s, so that a value outside the library's range cannot overflow into it.
func (s Seconds) Duration() time.Duration {
	return time.Duration(max(-1, min(s, math.MaxInt32))) * time.Second
}

// Refusals returns the validation error in err, or one for each error that it joins.
func Refusals(err error) (all []*notifyq.InvalidError) {
	parts := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		parts = joined.Unwrap()
	}
	for _, part := range parts {
		if broken, ok := errors.AsType[*notifyq.InvalidError](part); ok {
			all = append(all, broken)
		}
	}
	return all
}
