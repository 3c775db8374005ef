package console

import (
	"context"
	"net/http"

	"github.com/notifyq/notifyq"
)

// tenantsPage is one page of the active tenants.
type tenantsPage struct {
	Tenants []tenantRow
	Next    string
	Paged   bool
}

type tenantRow struct{ notifyq.TenantSummary }

// Usage returns the channels that have usage this month or a quota.
func (t tenantRow) Usage() map[notifyq.Channel]channelUsage {
	usage := make(map[notifyq.Channel]channelUsage)
	for channel, quota := range t.Limits.Effective.Quotas {
		usage[channel] = channelUsage{Quota: quota}
	}
	for channel, sent := range t.SentThisMonth {
		usage[channel] = channelUsage{Quota: t.Limits.Effective.Quotas[channel], Today: t.SentToday[channel], ThisMonth: sent}
	}
	return usage
}

// QuotaUsed reports whether any channel has used its quota.
func (t tenantRow) QuotaUsed() bool {
	for _, u := range t.Usage() {
		if u.AtMostLeft(0) {
			return true
		}
	}
	return false
}

// BacklogFull reports whether the tenant's new jobs are refused.
func (t tenantRow) BacklogFull() bool {
	return t.Limits.Effective.Backlog > 0 && t.Backlog >= t.Limits.Effective.Backlog
}

// tenantsPerPage keeps the page short, although a tenant can take several lines.
const tenantsPerPage = 50

func (req *request) listTenants() error {
	cursor := req.r.URL.Query().Get("cursor")
	found, next, err := req.client.Tenants(req.ctx(), notifyq.TenantParams{Cursor: cursor, Limit: tenantsPerPage})
	if err != nil {
		return err
	}
	page := tenantsPage{Next: next, Paged: cursor != ""}
	for i := range found {
		page.Tenants = append(page.Tenants, tenantRow{found[i]})
	}
	req.render(http.StatusOK, "tenants", "Tenants", page)
	return nil
}

func (req *request) tenantSummary(name string) part[[]notifyq.TenantSummary] {
	return loadOne(req.ctx(), req.options.Logger, func(ctx context.Context) ([]notifyq.TenantSummary, error) {
		found, _, err := req.client.Tenants(ctx, notifyq.TenantParams{Tenant: name})
		return found, err
	})
}
