package api

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/users"
)

// profileRoutes combine users with their jobs, so they need the scopes for both.
func (s server) profileRoutes() []route.Route {
	const everyTenant = "With the tenants scope and without a tenant, it covers all tenants."
	read := []string{string(httpapi.ScopeRead)}
	paging := func(doc string, most float64) []route.Parameter {
		return []route.Parameter{
			{Name: "limit", Doc: doc, Schema: &huma.Schema{Type: huma.TypeInteger, Minimum: new(1.0), Maximum: &most}},
			{Name: "cursor", Doc: "The nextCursor of the previous page", Schema: &huma.Schema{Type: huma.TypeString}},
		}
	}
	return []route.Route{{
		Op:    operation("list-users", http.MethodGet, "/users", "List users", everyTenant),
		Scope: scopeUsers, Also: read, Serve: s.listUsers, Query: paging("Defaults to 50", 1000), Response: users.UserPage{}, Returns: "A page of users",
	}, {
		Op:    operation("search-users", http.MethodPost, "/users/search", "Find users by ID or address", everyTenant),
		Scope: scopeUsers, Also: read, Serve: s.searchUsers, Body: userSearch{}, Example: `{"query": "ann@example.com"}`,
		Response: users.UserPage{}, Returns: "A page of users",
	}, {
		Op: operation("explain-user", http.MethodGet, userPath+"/explain", "Explain what a user has received",
			"Returns the contacts, preferences, blocks and recent notices, with each channel's outcome or why it was skipped."),
		Scope: scopeUsers, Also: read, Serve: s.explainUser, Query: paging("The number of notices. Defaults to 10", 50),
		Response: users.Profile{}, Returns: "The user's profile", Problems: missing,
	}, {
		Op: operation("export-user", http.MethodPost, userPath+"/export", "Export everything about a user",
			"The access is recorded in the audit log. If the export fails midway, the response is aborted."),
		Scope: scopeUsers, Also: []string{read[0], string(httpapi.ScopeReveal)}, Download: true, Serve: s.exportUser,
		Body: exportUser{}, Example: `{"reason": "Ticket 1234"}`, Response: userExport{}, Returns: "The user's data", Problems: missing,
	}}
}

type userSearch struct {
	Query  string `json:"query" maxLength:"2048" doc:"A user's ID, or a current or past address or device token"`
	Limit  int    `json:"limit,omitempty" minimum:"1" maximum:"1000" doc:"Defaults to 50"`
	Cursor string `json:"cursor,omitempty" doc:"The nextCursor of the previous page"`
}

func (s server) listUsers(ctx context.Context, c *route.Call) (any, error) {
	limit, err := c.Limit()
	if err != nil {
		return nil, err
	}
	return s.list(ctx, c, users.ListParams{Limit: limit, Cursor: c.Query.Get("cursor")})
}

func (s server) searchUsers(ctx context.Context, c *route.Call) (any, error) {
	var body userSearch
	if err := c.Decode(&body); err != nil {
		return nil, err
	}
	if body.Query == "" {
		return nil, invalid("query", "must not be empty")
	}
	return s.list(ctx, c, users.ListParams{Search: body.Query, Limit: body.Limit, Cursor: body.Cursor})
}

func (s server) list(ctx context.Context, c *route.Call, p users.ListParams) (users.UserPage, error) {
	if p.AllTenants = c.AnyTenant; p.AllTenants {
		return s.users.List(ctx, p)
	}
	return s.of(c).List(ctx, p)
}

func (s server) explainUser(ctx context.Context, c *route.Call) (any, error) {
	limit, err := c.Limit()
	if err != nil {
		return nil, invalid("limit", "must be between 1 and 50")
	}
	return s.of(c).Explain(ctx, userID(c), users.ExplainParams{Limit: limit, Cursor: c.Query.Get("cursor")})
}

type exportUser struct {
	Reason string `json:"reason" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// userExport only documents what users.Client.Export writes.
type userExport struct {
	_               struct{}          `additionalProperties:"true"`
	User            users.UserSummary `json:"user"`
	Preferences     []users.Choice    `json:"preferences" nullable:"false" doc:"As they apply now"`
	Choices         []users.Choice    `json:"choices" nullable:"false" doc:"As they are stored, also for deleted categories"`
	Blocks          []users.Block     `json:"blocks" nullable:"false"`
	SharedAddresses []string          `json:"sharedAddresses" nullable:"false" doc:"Another user has or had these, so their jobs without a user are left out"`
	Notices         []json.RawMessage `json:"notices" nullable:"false" doc:"Each notice with its inbox item and skipped channels"`
	Jobs            []json.RawMessage `json:"jobs" nullable:"false" doc:"Each job with its payload, attempts and reports"`
}

func (s server) exportUser(ctx context.Context, c *route.Call) (any, error) {
	var body exportUser
	if err := c.Decode(&body); err != nil {
		return nil, err
	}
	return nil, s.of(c).Export(ctx, userID(c), c.Download, notifyq.Operation{Actor: c.Actor, Reason: body.Reason})
}
