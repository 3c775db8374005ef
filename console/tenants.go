package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textrule"
)

// tenantPage is the template data for one tenant's limits and usage.
type tenantPage struct {
	limitsForm
	Limits  notifyq.StoredLimits
	Query   string
	AsOf    stamp
	Usage   map[notifyq.Channel]channelUsage
	Days    []notifyq.DailyUsage          // newest first
	Summary part[[]notifyq.TenantSummary] // empty if the tenant is not active
	NoUsage bool                          // it could not be read
}

// Input returns a field of the form. An empty one shows the limit that the tenant inherits.
func (p *tenantPage) Input(kind, name, label string) input {
	field := p.limitsForm.Input(kind, name, label)

	// Format the effective limits as a second form, whose field of the same name gives the placeholder.
	applied := p.Limits.Effective
	applied.Horizon = cmp.Or(applied.Horizon, notifyq.Horizon)
	applied.Weight = max(applied.Weight, 1)

	var channels []notifyq.Channel
	for _, row := range p.QuotaRows() {
		channels = append(channels, notifyq.Channel(p.Get("Channel"+row)))
	}

	own := limitsValues(p.Limits.TenantLimits, channels).Get(name)
	effective := limitsValues(applied, channels).Get(name)
	if own == "" && effective != "" {
		field.Placeholder = effective + " (default)"
	}
	return field
}

type channelUsage struct {
	notifyq.Quota

	// Sent jobs.
	Today     int64
	ThisMonth int64
	LastMonth int64

	// What counts against the quota.
	usedToday     int64
	usedThisMonth int64
}

// periodUsage is the template data for a channel's usage in a day or month.
type periodUsage struct{ Sent, Used, Quota int64 }

// Day returns today's usage.
func (u channelUsage) Day() periodUsage {
	return periodUsage{Sent: u.Today, Used: max(u.Today, u.usedToday), Quota: u.Daily}
}

// Month returns this month's usage.
func (u channelUsage) Month() periodUsage {
	return periodUsage{Sent: u.ThisMonth, Used: max(u.ThisMonth, u.usedThisMonth), Quota: u.Monthly}
}

func addQuotaUse(usage map[notifyq.Channel]channelUsage, t *notifyq.TenantSummary) {
	for channel, u := range usage {
		u.usedToday = t.QuotaUsedToday[channel]
		u.usedThisMonth = t.QuotaUsedThisMonth[channel]
		usage[channel] = u
	}
}

// AtMostLeft reports whether the daily or monthly quota has room for at most n more notifications.
func (u channelUsage) AtMostLeft(n int64) bool {
	dailyLow := u.Daily > 0 && u.Daily-u.Day().Used <= n
	monthlyLow := u.Monthly > 0 && u.Monthly-u.Month().Used <= n

	return dailyLow || monthlyLow
}

func tenantQuery(name string) string { return "?name=" + url.QueryEscape(name) }

// serveTenants serves the tenant that the URL names, or the viewer's own, or else the list.
func (s *site) serveTenants(req *request) error {
	name, err := req.typedTenant(req.r.URL.Query().Get("name"))
	if err != nil {
		return err
	}

	if own := req.viewer.Tenant; own != nil {
		if name != "" && name != *own {
			return errTenantScoped
		}
		name = *own
	}

	if name == "" {
		return req.listTenants()
	}

	var submitted limitsForm
	if req.r.PostForm.Has("RatePerSecond") { // the limits could not be saved
		submitted.formData = newFormData(req.r.PostForm)
	}
	return req.showTenant(name, submitted)
}

// showTenant renders a tenant's page. Without a submitted form, it fills in the current limits.
func (req *request) showTenant(name string, form limitsForm) error {
	asOf, err := req.newStamp()
	if err != nil {
		return err
	}

	limits, err := req.client.Limits().Get(req.ctx(), name)
	if err != nil {
		return err
	}

	if form.Values == nil {
		form = newLimitsForm(limits.TenantLimits, limits.TenantLimits)
	}

	page := &tenantPage{limitsForm: form, Limits: limits, Query: tenantQuery(name), AsOf: asOf}
	err = page.loadUsage(req.ctx(), req.backend)
	logMissing(req.options.Logger, err)
	page.NoUsage = err != nil
	page.Summary = req.tenantSummary(name)

	for i := range page.Summary.Value {
		addQuotaUse(page.Usage, &page.Summary.Value[i])
	}

	req.render(form.status(), "tenant", "Tenant "+name, page)
	return nil
}

// loadUsage reads the usage of this month and the last.
func (p *tenantPage) loadUsage(ctx context.Context, b backend) error {
	ctx, cancel := context.WithTimeout(ctx, partTimeout+b.parts.margin)
	defer cancel()

	today := time.Now().UTC().Truncate(24 * time.Hour)
	month := today.AddDate(0, 0, 1-today.Day())
	params := notifyq.UsageParams{Tenant: p.Limits.Tenant, From: month.AddDate(0, -1, 0)}
	for {
		page, err := b.client.Usage(ctx, params)
		if err != nil {
			return err
		}

		p.Days = append(p.Days, page.Items...)
		if page.Next == "" {
			break
		}
		params.Cursor = page.Next
	}

	slices.SortStableFunc(p.Days, func(x, y notifyq.DailyUsage) int { return y.Day.Compare(x.Day) })
	p.Usage = make(map[notifyq.Channel]channelUsage)
	for channel, quota := range p.Limits.Effective.Quotas {
		p.Usage[channel] = channelUsage{Quota: quota}
	}

	for _, d := range p.Days {
		u := p.Usage[d.Channel]
		if d.Day.Before(month) {
			u.LastMonth += d.Sent
		} else {
			u.ThisMonth += d.Sent
		}

		if d.Day.Equal(today) {
			u.Today = d.Sent
		}

		p.Usage[d.Channel] = u
	}

	return nil
}

func (s *site) pauseTenant(req *request) error {
	tenant, err := req.pausableTenant()
	if err != nil {
		return err
	}
	return req.pause(tenant, "Tenant paused. Attempts that have already started will finish.")
}

func (s *site) resumeTenant(req *request) error {
	tenant, err := req.pausableTenant()
	if err != nil {
		return err
	}
	return req.resume(tenant, "Tenant resumed.")
}

func (req *request) pausableTenant() (pausable, error) {
	name := req.r.URL.Query().Get("name")
	if name == "" || textrule.Text(name, notifyq.MaxTenantBytes) != "" {
		return pausable{}, errNoPage
	}

	return pausable{
		noun: "tenant",
		page: "tenants" + tenantQuery(name),
		set: func(client *notifyq.Client, paused bool, op notifyq.Operation) error {
			_, err := client.Limits().Update(req.ctx(), name, func(l *notifyq.TenantLimits) { l.Paused = paused }, op)
			return err
		},
	}, nil
}

func redirectToTenant(req *request) error {
	return req.redirect("tenants" + tenantQuery(req.r.URL.Query().Get("name")))
}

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
		usage[channel] = channelUsage{
			Quota:     t.Limits.Effective.Quotas[channel],
			Today:     t.SentToday[channel],
			ThisMonth: sent,
		}
	}

	addQuotaUse(usage, &t.TenantSummary)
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
	return loadOne(req.ctx(), req.parts, func(ctx context.Context) ([]notifyq.TenantSummary, error) {
		found, _, err := req.client.Tenants(ctx, notifyq.TenantParams{Tenant: name})
		return found, err
	})
}
