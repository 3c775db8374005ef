package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
)

// Add implements route.Table.
func (a *apiHandler) Add(routes ...route.Route) {
	for _, r := range routes {
		document := a.huma.OpenAPI()
		for _, tag := range r.Op.Tags {
			if !slices.ContainsFunc(document.Tags, func(t *huma.Tag) bool { return t.Name == tag }) {
				document.Tags = append(document.Tags, &huma.Tag{Name: tag})
			}
		}
		if e := a.endpointOf(&r); r.Handler == nil {
			a.add(e)
		} else {
			a.register(a.documentForEndUsers(e, r.Stream), a.withMemory(evictable(r.Handler)))
		}
	}
}

// Disable implements route.Table.
func (a *apiHandler) Disable(detail string, routes ...route.Route) {
	for _, r := range routes {
		a.Handle(&huma.Operation{Method: r.Op.Method, Path: r.Op.Path, Hidden: true}, func(w http.ResponseWriter, r *http.Request) {
			a.fail(w, r, &problem{status: http.StatusConflict, code: codeNotConfigured, detail: detail})
		})
	}
}

func (a *apiHandler) endpointOf(r *route.Route) endpoint {
	e := endpoint{
		op: r.Op, scope: Scope(r.Scope), allTenants: r.AllTenants, anyTenant: !r.Global, problems: r.Problems, warns: r.Warns,
		serve: func(ctx context.Context, c *call) (reply, error) {
			named := c.query.Get("tenant")
			if named != "" && !c.allTenants && named != c.tenant {
				return reply{}, invalidRequest("tenant", "must match the client's tenant")
			}
			file := &httpserver.Download{To: c.response, Name: "export.json", MediaType: "application/json"}
			body, err := r.Serve(ctx, &route.Call{
				Request: c.request, Query: c.query, Actor: c.actor, Tenant: cmp.Or(named, c.tenant),
				AnyTenant: c.actsForTenants && named == "", Download: file,
				Decode: func(into any) error {
					return (&decoder{api: a, channels: r.Channels, unknownLast: true}).decode(c.body, into)
				},
				Limit: func() (int, error) { return readLimit(c.query) },
			})
			return reply{body: body, sent: r.Download}, file.End(ctx, err)
		},
	}
	e.slow = r.Slow
	e.transfer = r.Download
	e.also = r.Also
	for _, p := range r.Query {
		e.query = append(e.query, parameter{p.Name, p.Doc, p.Schema})
	}
	if r.Response != nil {
		e.successes = []success{{status: http.StatusOK, doc: r.Returns, body: r.Response}}
	}
	if r.Body != nil {
		e.body = &bodyType{model: r.Body, example: r.Example, maxBytes: maxBodyBytes, optional: r.BodyOptional}
		if r.Batch {
			e.body.maxBytes = max(maxBatchBytes, a.maxScheduleBytes())
		}
	}
	return e
}

const userScheme = "userToken"

func (a *apiHandler) documentForEndUsers(e endpoint, stream bool) *huma.Operation {
	if e.op.Hidden {
		return &e.op
	}
	a.huma.OpenAPI().Components.SecuritySchemes[userScheme] = &huma.SecurityScheme{
		Type: "http", Scheme: "bearer", Description: "An expiring token for one user. It is not an API key.",
	}
	op := a.document(e)
	op.Description, op.Security = e.op.Description, []map[string][]string{{userScheme: {}}}
	if stream {
		ok := op.Responses[statusText(http.StatusOK)]
		ok.Content = map[string]*huma.MediaType{"text/event-stream": {
			Schema:     &huma.Schema{Type: huma.TypeString},
			Extensions: map[string]any{"x-ogen-raw-response": true}, // ogen would wait for the end of the stream
		}}
	}
	return op
}

// evictable keeps end users, who may be anybody, from occupying the connections that API keys need.
func evictable(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer httpserver.Evictable(r.Context())()
		next.ServeHTTP(w, r)
	}
}
