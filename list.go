package notifyq

import (
	"context"

	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/operate/tenants"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ListParams holds the filters and pagination options for [Client.List]. See [notifyqtype.ListParams].
type ListParams = notifyqtype.ListParams

// Page is one page of jobs, newest first. See [notifyqtype.Page].
type Page = notifyqtype.Page

// List returns one page of jobs, newest first. A job that matches the filters throughout the pagination appears exactly
// once.
//
// In a search, aliases and the two forms of an internationalized domain match only through ClientConfig.RecipientKey. A
// search also finds jobs whose key was computed by another client's function.
func (c *Client) List(ctx context.Context, p ListParams) (Page, error) {
	return jobs.List(ctx, c.base(), p)
}

// TenantParams holds the filter and pagination options for [Client.Tenants]. See [notifyqtype.TenantParams].
type TenantParams = notifyqtype.TenantParams

// TenantSummary is the current state of one tenant. See [notifyqtype.TenantSummary].
type TenantSummary = notifyqtype.TenantSummary

// Tenants returns one page of active tenants, in name order. A tenant is active if it has a stored job, its own limits
// or usage this month. Jobs without a tenant are not included.
//
// A backlog of up to 10,000 jobs is always exact. The larger backlogs of a page share a count of 1,000,000 jobs.
func (c *Client) Tenants(ctx context.Context, p TenantParams) (page []TenantSummary, next string, err error) {
	return tenants.List(ctx, c.base(), p)
}
