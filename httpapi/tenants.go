package httpapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/loss"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const limitsExample = `{"ratePerSecond": 50, "quotas": {"EMAIL": {"daily": 10000}}, "backlog": 100000}`

// cappedOperations can return cap_reached.
var cappedOperations = []string{"store-content", "set-policy", "update-policy", "pause-group", "start-redrive", "add-suppression", "import-suppressions"}

func (a *apiHandler) limitEndpoints() []endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id, Method: method, Path: "/tenants/{tenant}/limits", Summary: summary, Description: description, Tags: []string{tagPolicies},
		}
	}
	current := []success{{status: http.StatusOK, doc: "The tenant's current limits", body: api.StoredLimits{}}}
	body := &bodyType{model: tenantLimitsBody{}, response: api.StoredLimits{}, example: limitsExample, maxBytes: maxBodyBytes}
	return append(a.defaultLimitEndpoints(body), []endpoint{{
		op: huma.Operation{
			OperationID: "list-limits", Method: http.MethodGet, Path: "/limits", Summary: "List tenant limits", Tags: []string{tagPolicies},
			Description: "Returns up to 100 tenants that have limits of their own, in name order. A tenant's key sees only its own limits.",
		},
		scope:     ScopeRead,
		query:     []parameter{{"cursor", "The nextCursor of the previous page", text}},
		successes: []success{{status: http.StatusOK, doc: "A page of limits", body: api.LimitsPage{}}},
		serve:     listLimits,
	}, {
		op:    op("get-limits", http.MethodGet, "Get a tenant's limits", "Returns the tenant's own limits, where 0 means that the default applies, and its effective limits."),
		scope: ScopeRead, successes: current, problems: []int{http.StatusNotFound}, serve: getLimits,
	}, {
		op:    op("set-limits", http.MethodPut, "Replace a tenant's limits", "Omitted limits are removed, including a pause. A GET response is a valid body."),
		scope: ScopeOperate, allTenants: true, body: body, successes: current, problems: []int{http.StatusConflict}, serve: changeLimits,
	}, {
		op:    op("update-limits", http.MethodPatch, "Change some of a tenant's limits", "Omitted and null values stay unchanged, and 0 removes a limit with its reserve, so that the default applies."),
		scope: ScopeOperate, allTenants: true, body: body, successes: current, problems: []int{http.StatusConflict}, serve: changeLimits,
	}, {
		op:    op("delete-limits", http.MethodDelete, "Remove a tenant's limits", "Also resumes a paused tenant."),
		query: limitsReason(),
		scope: ScopeOperate, allTenants: true, successes: current, problems: []int{http.StatusConflict}, serve: deleteLimits,
	}}...)
}

// defaultLimitEndpoints share their handlers with the limits of a tenant. Their path has no tenant.
func (a *apiHandler) defaultLimitEndpoints(body *bodyType) []endpoint {
	route := func(verb, method, summary, description string, serve func(context.Context, *call) (reply, error)) endpoint {
		return endpoint{
			op: huma.Operation{
				OperationID: verb + "-default-limits", Method: method, Path: "/limits/defaults", Summary: summary, Description: description,
				Tags: []string{tagPolicies},
			},
			scope: ScopeOperate, allTenants: true, serve: serve,
			successes: []success{{status: http.StatusOK, doc: "The current default limits", body: api.StoredLimits{}}},
		}
	}
	get := route("get", http.MethodGet, "Get the default limits", "Each applies to every tenant that has no value of its own and is not exempt.", getLimits)
	set := route("set", http.MethodPut, "Replace the default limits", "Omitted limits are removed. paused and exempt must not be set.", changeLimits)
	update := route("update", http.MethodPatch, "Change some default limits", "Omitted and null values stay unchanged, and 0 removes a limit.", changeLimits)
	remove := route("delete", http.MethodDelete, "Remove the default limits", "Tenants keep their own limits.", deleteLimits)
	get.scope = ScopeRead
	set.body = body
	update.body = body
	remove.query = limitsReason()
	return []endpoint{get, set, update, remove}
}

func limitsReason() []parameter {
	return []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", &huma.Schema{Type: huma.TypeString}}}
}

func listLimits(ctx context.Context, c *call) (reply, error) {
	page, next, err := c.client.Limits().List(ctx, c.query.Get("cursor"))
	body := api.LimitsPage{Items: make([]api.StoredLimits, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = encodeLimits(&page[i])
	}
	return reply{body: body}, err
}

func getLimits(ctx context.Context, c *call) (reply, error) {
	l, err := c.limits(ctx)
	return reply{body: encodeLimits(&l)}, err
}

func (c *call) limits(ctx context.Context) (notifyq.StoredLimits, error) {
	if tenant := c.request.PathValue("tenant"); tenant != "" {
		return c.client.Limits().Get(ctx, tenant)
	}
	return c.client.Limits().Defaults(ctx)
}

func changeLimits(ctx context.Context, c *call) (reply, error) {
	given := notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{}}
	var channels []notifyq.Channel
	reason, err := decodeLimits(c, &given)
	if err != nil { // the stored quotas may name channels that only other servers have
		if stored, readErr := c.limits(ctx); readErr == nil {
			channels = slices.Collect(maps.Keys(stored.Effective.Quotas))
			reason, err = decodeLimits(c, &given, channels...)
		}
	}
	if err := cmp.Or(err, checkIdentity(c.body, "tenant", c.request.PathValue("tenant"), "")); err != nil {
		return reply{}, err
	}
	var warning string
	done, err := c.updateLimits(ctx, reason, func(l *notifyq.TenantLimits) {
		if c.request.Method == http.MethodPut {
			warning = loss.Replace("all limits", l, given)
		} else {
			_, _ = decodeLimits(c, l, channels...) // validated above
		}
	})
	done.warning = warning
	return done, err
}

func deleteLimits(ctx context.Context, c *call) (reply, error) {
	return c.updateLimits(ctx, c.query.Get("reason"), func(l *notifyq.TenantLimits) { *l = notifyq.TenantLimits{} })
}

func (c *call) updateLimits(ctx context.Context, reason string, change func(*notifyq.TenantLimits)) (reply, error) {
	if tenant := c.request.PathValue("tenant"); tenant != "" {
		l, err := c.client.Limits().Update(ctx, tenant, change, c.operation(reason))
		return reply{body: encodeLimits(&l)}, err
	}
	l, err := c.client.Limits().UpdateDefaults(ctx, change, c.operation(reason))
	return reply{body: encodeLimits(&l)}, err
}

type tenantLimitsBody struct {
	RatePerSecond  float64              `json:"ratePerSecond,omitempty" minimum:"0" maximum:"1000000" doc:"The send rate across all channels and workers"`
	Quotas         map[string]api.Quota `json:"quotas,omitempty" decode:"quotas" maxProperties:"100" doc:"Quotas by channel"`
	Backlog        int                  `json:"backlog,omitempty" minimum:"0" maximum:"10000000" doc:"The number of unfinished jobs at which scheduling returns 429"`
	BacklogReserve int                  `json:"backlogReserve,omitempty" minimum:"0" maximum:"9999999" doc:"The part of the backlog that is kept for HIGH jobs. Less than backlog"`
	HorizonSeconds int                  `json:"horizonSeconds,omitempty" minimum:"0" maximum:"315360000" doc:"How far ahead a job can be scheduled. Defaults to 365 days"`
	Weight         int                  `json:"weight,omitempty" minimum:"0" maximum:"100" doc:"The share of sending relative to other busy tenants. Defaults to 1"`
	Paused         bool                 `json:"paused,omitempty" doc:"Stop sending. The tenant can still schedule jobs"`
	CountCopies    bool                 `json:"countCopies,omitempty" doc:"Make quotas count each cc and bcc address"`
	Exempt         []string             `json:"exempt,omitempty" decode:"exempt" maxItems:"400" doc:"The default limits that do not apply, such as backlog or quotas.EMAIL.daily. Replaces the list"`
	Reason         string               `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`

	ContentBytes     int64 `json:"contentBytes,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on bytes of shared content and large payloads"`
	Policies         int64 `json:"policies,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on policy overrides"`
	PausedGroups     int64 `json:"pausedGroups,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on paused groups"`
	Redrives         int64 `json:"redrives,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on the tenant's unfinished background redrives"`
	Suppressions     int64 `json:"suppressions,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on suppressions of the type manual"`
	WebhookEndpoints int64 `json:"webhookEndpoints,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on webhook endpoints"`
	Users            int64 `json:"users,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on users"`
	InboxItems       int64 `json:"inboxItems,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on the inbox items of all users"`
}

func encodeLimits(l *notifyq.StoredLimits) api.StoredLimits {
	return api.StoredLimits{
		Tenant: l.Tenant, LimitValues: limitValues(&l.TenantLimits), Exempt: l.Exempt, Effective: new(limitValues(&l.Effective)),
		Paused: l.Paused, PausedAt: api.At(l.PausedAt), UpdatedAt: api.At(l.UpdatedAt),
	}
}

func limitValues(l *notifyq.TenantLimits) api.LimitValues {
	values := api.LimitValues{
		RatePerSecond: l.RatePerSecond, Quotas: map[string]api.Quota{}, Backlog: l.Backlog, BacklogReserve: l.BacklogReserve,
		HorizonSeconds: int(l.Horizon / time.Second), Weight: l.Weight, CountCopies: l.CountCopies, Caps: api.Caps(l.Caps),
	}
	for channel, q := range l.Quotas {
		values.Quotas[string(channel)] = api.Quota(q)
	}
	return values
}

// decodeLimits overwrites the fields of l that the body contains. The body may name the stored channels.
func decodeLimits(c *call, l *notifyq.TenantLimits, stored ...notifyq.Channel) (reason string, err error) {
	v := limitValues(l)
	b := tenantLimitsBody{
		RatePerSecond: v.RatePerSecond, Quotas: v.Quotas, Backlog: v.Backlog, BacklogReserve: v.BacklogReserve,
		HorizonSeconds: v.HorizonSeconds, Weight: v.Weight, Paused: l.Paused, CountCopies: v.CountCopies, Exempt: l.Exempt,
		ContentBytes: v.ContentBytes, Policies: v.Policies, PausedGroups: v.PausedGroups, Redrives: v.Redrives,
		Suppressions: v.Suppressions, WebhookEndpoints: v.WebhookEndpoints, Users: v.Users, InboxItems: v.InboxItems,
	}
	if err := c.decode(&b, stored...); err != nil {
		return "", err
	}
	l.RatePerSecond = b.RatePerSecond
	l.Backlog = b.Backlog
	l.BacklogReserve = b.BacklogReserve
	l.Horizon = seconds(b.HorizonSeconds)
	l.Weight = b.Weight
	l.Paused = b.Paused
	l.CountCopies = b.CountCopies
	l.Exempt = b.Exempt
	l.Caps = notifyq.Caps{
		ContentBytes: b.ContentBytes, Policies: b.Policies, PausedGroups: b.PausedGroups, Redrives: b.Redrives,
		Suppressions: b.Suppressions, WebhookEndpoints: b.WebhookEndpoints, Users: b.Users, InboxItems: b.InboxItems,
	}
	for channel, q := range b.Quotas {
		l.Quotas[notifyq.Channel(channel)] = notifyq.Quota(q)
	}
	return b.Reason, nil
}

// exempt spells channels as quotas do. An unknown one is allowed, because an exemption can precede its default.
func (d *decoder) exempt(field string, array []byte, m *member) (names []string) {
	const rule = "must be an array of strings"
	if !d.is(array[0] == '[', field, array, rule) || !d.fits(field, array, m) {
		return nil
	}
	for _, value := range strictjson.Elements(array) {
		if !d.is(value[0] == '"', field, value, rule) {
			return nil
		}
		name := string(strictjson.Unquote(value))
		if quota, ok := strings.CutPrefix(name, "quotas."); ok && strings.Contains(quota, ".") {
			period := strings.LastIndexByte(quota, '.')
			channel, _ := d.ruleChannel(quota[:period])
			name = "quotas." + string(channel) + quota[period:]
		}
		names = append(names, name)
	}
	return names
}

// quotas overwrites the values that the object contains, and keeps the others.
func (d *decoder) quotas(object []byte, into *map[string]api.Quota) {
	if !d.is(object[0] == '{', "quotas", object, "must be an object with a member for each channel") {
		return
	}
	if *into == nil {
		*into = map[string]api.Quota{}
	}
	quotas := *into
	seen := map[notifyq.Channel]bool{}
	faults := len(d.broken)
	for name, value := range strictjson.Members(object) {
		channel, known := d.ruleChannel(name)
		if !known || seen[channel] {
			d.fault("quotas", "must name only this server's channels, each at most once")
			return
		}
		seen[channel] = true
		if value[0] != 'n' {
			q := quotas[string(channel)]
			d.value("quotas."+string(channel), value, &member{}, reflect.ValueOf(&q).Elem())
			quotas[string(channel)] = q
		}
		if len(d.broken) > faults {
			return // reporting every channel would let a request cause a larger response
		}
	}
}

func (a *apiHandler) usageEndpoint() endpoint {
	text, date := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeString, Format: "date"}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-usage", Method: http.MethodGet, Path: "/usage", Summary: "List usage",
			Description: "Returns the number of sent jobs, ordered by day, tenant and channel. Jobs without a tenant are not counted.",
			Tags:        []string{tagNotifications},
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Filter by tenant", text},
			{"channel", "Filter by channel", text},
			{"from", "The first day to include, in UTC", date},
			{"to", "The last day to include, in UTC", date},
			{"limit", "The page size, from 1 to 1,000. The default is 1,000", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of usage", body: api.Usage{}}},
		serve:     a.usage,
	}
}

func (a *apiHandler) usage(ctx context.Context, c *call) (reply, error) {
	from, fromErr := readDate(c.query, "from")
	to, toErr := readDate(c.query, "to")
	limit, limitErr := readLimit(c.query)
	if err := cmp.Or(fromErr, toErr, limitErr); err != nil {
		return reply{}, err
	}
	page, err := c.client.Usage(ctx, notifyq.UsageParams{
		Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel")), From: from, To: to, Limit: limit,
		Cursor: c.query.Get("cursor"),
	})
	items := make([]api.DailyUsage, len(page.Items))
	for i, u := range page.Items {
		items[i] = api.DailyUsage{Day: u.Day.Format(time.DateOnly), Tenant: u.Tenant, Channel: string(u.Channel), Sent: u.Sent}
	}
	return reply{body: api.Usage{Items: items, NextCursor: api.Text(page.Next)}}, err
}

// readDate returns a date parameter, or the zero time if it is absent.
func readDate(query url.Values, name string) (time.Time, error) {
	date, err := time.Parse(time.DateOnly, query.Get(name))
	if query.Has(name) && (err != nil || date.IsZero()) {
		return time.Time{}, invalidRequest(name, "must be a date such as 2026-01-31")
	}
	return date, nil
}

func tenantsEndpoint() endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-tenants", Method: http.MethodGet, Path: "/tenants", Summary: "List active tenants", Tags: []string{tagPolicies},
			Description: "Returns the tenants that have a stored job, their own limits or usage this month, in name order. " +
				"Each has its backlog, its usage and the limits in effect. A tenant's key sees only its own tenant.",
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Return only this tenant", text},
			{"limit", "The page size, from 1 to 100. The default is 100", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of tenants", body: api.Tenants{}}},
		serve:     listTenants,
	}
}

func listTenants(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, invalidRequest("limit", "must be between 1 and 100")
	}
	page, next, err := c.client.Tenants(ctx, notifyq.TenantParams{Tenant: c.query.Get("tenant"), Limit: limit, Cursor: c.query.Get("cursor")})
	body := api.Tenants{Items: make([]api.TenantSummary, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		t := &page[i]
		body.Items[i] = api.TenantSummary{
			Tenant: t.Tenant, Backlog: t.Backlog, BacklogCapped: t.BacklogCapped, Limits: encodeLimits(&t.Limits),
			SentToday: encodeSent(t.SentToday), SentThisMonth: encodeSent(t.SentThisMonth),
			QuotaUsedToday: encodeSent(t.QuotaUsedToday), QuotaUsedThisMonth: encodeSent(t.QuotaUsedThisMonth),
		}
	}
	return reply{body: body}, err
}

func encodeSent(sent map[notifyq.Channel]int64) map[string]int64 {
	encoded := make(map[string]int64, len(sent))
	for channel, n := range sent {
		encoded[string(channel)] = n
	}
	return encoded
}

func (a *apiHandler) purgeEndpoints() []endpoint {
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id, Method: method, Path: "/tenants/{tenant}/purge", Summary: summary, Description: description, Tags: []string{tagPolicies},
		}
	}
	return []endpoint{{
		op: op("purge-tenant", http.MethodPost, "Purge a tenant",
			"Revokes the tenant's keys and stops its jobs. Workers then permanently delete its data, except usage, the audit log and hashes "+
				"of opt-outs. Repeating the request returns the running purge."),
		scope: ScopeTenants, allTenants: true, body: reasonOnly(), problems: []int{http.StatusNotFound, http.StatusConflict},
		successes: []success{{status: http.StatusAccepted, doc: "The running purge", body: api.Purge{}}},
		serve:     a.purgeTenant,
	}, {
		op:    op("get-purge", http.MethodGet, "Get a tenant's purge", "Returns the progress of the tenant's latest purge."),
		scope: ScopeTenants, allTenants: true, problems: []int{http.StatusNotFound},
		successes: []success{{status: http.StatusOK, doc: "The purge", body: api.Purge{}}},
		serve:     getPurge,
	}}
}

func (a *apiHandler) purgeTenant(ctx context.Context, c *call) (reply, error) {
	reason, err := decodeReason(c)
	if err != nil {
		return reply{}, err
	}
	p, err := c.client.PurgeTenant(ctx, c.request.PathValue("tenant"), c.operation(reason))
	return reply{status: http.StatusAccepted, body: encodePurge(p)}, a.afterKeyChange(ctx, err)
}

func getPurge(ctx context.Context, c *call) (reply, error) {
	p, err := c.client.GetPurge(ctx, c.request.PathValue("tenant"))
	return reply{body: encodePurge(p)}, err
}

func encodePurge(p notifyq.Purge) api.Purge {
	body := api.Purge{Tenant: p.Tenant, State: api.PurgeDone, Jobs: p.Jobs, StartedAt: api.At(p.StartedAt), FinishedAt: api.At(p.FinishedAt)}
	if p.FinishedAt.IsZero() {
		body.State = api.PurgeRunning
	}
	return body
}
