package httpapi

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

const limitsExample = `{"ratePerSecond": 50, "quotas": {"EMAIL": {"daily": 10000}}, "backlog": 100000}`

func limitRoutes() []route.Route {
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id,
			Method:      method,
			Path:        "/tenants/{tenant}/limits",
			Summary:     summary,
			Description: description,
			Tags:        []string{tagPolicies},
		}
	}

	current := route.OK[api.StoredLimits]("The tenant's current limits")
	body := route.Resource[tenantLimitsBody, api.StoredLimits](limitsExample)
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "list-limits",
			Method:      http.MethodGet,
			Path:        "/limits",
			Summary:     "List tenant limits",
			Tags:        []string{tagPolicies},
			Description: "Returns up to 100 tenants that have limits of their own, in name order. A tenant's key sees only its own limits.",
		},
		Scope:     auth.ScopeRead,
		Query:     []route.Parameter{route.Text("cursor", "The nextCursor of the previous page")},
		Successes: route.OK[api.LimitsPage]("A page of limits"),
		Serve:     listLimits,
	}, {
		Op: op("get-limits", http.MethodGet, "Get a tenant's limits",
			"Returns the tenant's own limits, where 0 means that the default applies, and its effective limits."),
		Scope:     auth.ScopeRead,
		Successes: current,
		Problems:  []int{http.StatusNotFound},
		Serve:     getLimits,
	}, {
		Op: op("set-limits", http.MethodPut, "Replace a tenant's limits",
			"Omitted limits are removed, including a pause. A GET response is a valid body."),
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Body:       body,
		Successes:  current,
		Problems:   []int{http.StatusConflict},
		Serve:      changeLimits,
	}, {
		Op: op("update-limits", http.MethodPatch, "Change some of a tenant's limits",
			"Omitted and null values stay unchanged, and 0 removes a limit with its reserve, so that the default applies."),
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Body:       body,
		Successes:  current,
		Problems:   []int{http.StatusConflict},
		Serve:      changeLimits,
	}, {
		Op:         op("delete-limits", http.MethodDelete, "Remove a tenant's limits", "Also resumes a paused tenant."),
		Query:      []route.Parameter{reasonParameter()},
		Scope:      auth.ScopeOperate,
		AllTenants: true,
		Successes:  current,
		Problems:   []int{http.StatusConflict},
		Serve:      deleteLimits,
	}}
}

// defaultLimitRoutes share their handlers with the limits of a tenant. Their path has no tenant.
func defaultLimitRoutes() []route.Route {
	newRoute := func(verb, method, summary, description string, serve route.Serve) route.Route {
		return route.Route{
			Op: huma.Operation{
				OperationID: verb + "-default-limits",
				Method:      method,
				Path:        "/limits/defaults",
				Summary:     summary,
				Description: description,
				Tags:        []string{tagPolicies},
			},
			Scope:      auth.ScopeOperate,
			AllTenants: true,
			Serve:      serve,
			Successes:  route.OK[api.StoredLimits]("The current default limits"),
		}
	}

	get := newRoute("get", http.MethodGet, "Get the default limits",
		"Each applies to every tenant that has no value of its own and is not exempt.", getLimits)
	get.Scope = auth.ScopeRead

	set := newRoute("set", http.MethodPut, "Replace the default limits",
		"Omitted limits are removed. paused and exempt must not be set.", changeLimits)
	set.Body = route.Resource[tenantLimitsBody, api.StoredLimits](limitsExample)

	update := newRoute("update", http.MethodPatch, "Change some default limits",
		"Omitted and null values stay unchanged, and 0 removes a limit.", changeLimits)
	update.Body = set.Body

	remove := newRoute("delete", http.MethodDelete, "Remove the default limits",
		"Tenants keep their own limits.", deleteLimits)
	remove.Query = []route.Parameter{reasonParameter()}

	return []route.Route{get, set, update, remove}
}

func listLimits(ctx context.Context, call *route.Call) (route.Reply, error) {
	page, next, err := call.Client.Limits().List(ctx, call.Query.Get("cursor"))
	if err != nil {
		return route.Reply{}, err
	}

	body := api.LimitsPage{Items: make([]api.StoredLimits, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = encodeLimits(&page[i])
	}
	return route.Reply{Body: body}, nil
}

func getLimits(ctx context.Context, call *route.Call) (route.Reply, error) {
	l, err := storedLimits(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodeLimits(&l)}, nil
}

func storedLimits(ctx context.Context, call *route.Call) (notifyq.StoredLimits, error) {
	if tenant := call.Request.PathValue("tenant"); tenant != "" {
		return call.Client.Limits().Get(ctx, tenant)
	}
	return call.Client.Limits().Defaults(ctx)
}

func changeLimits(ctx context.Context, call *route.Call) (route.Reply, error) {
	given := notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{}}
	var channels []notifyq.Channel
	reason, err := decodeLimits(call, &given)
	if err != nil {
		// The stored quotas may name channels that only other servers have. Try again with those.
		stored, readErr := storedLimits(ctx, call)
		if readErr != nil {
			return route.Reply{}, err
		}

		channels = slices.Collect(maps.Keys(stored.Effective.Quotas))
		reason, err = decodeLimits(call, &given, channels...)
		if err != nil {
			return route.Reply{}, err
		}
	}

	if err := checkIdentity(call.Body, "tenant", call.Request.PathValue("tenant"), ""); err != nil {
		return route.Reply{}, err
	}

	var warning string
	updated, err := updateLimits(ctx, call, reason, func(l *notifyq.TenantLimits) {
		if call.Request.Method == http.MethodPut {
			warning = settingdiff.Replace("all limits", l, given)
		} else {
			_, _ = decodeLimits(call, l, channels...) // validated above
		}
	})
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodeLimits(&updated), Warning: warning}, nil
}

func deleteLimits(ctx context.Context, call *route.Call) (route.Reply, error) {
	updated, err := updateLimits(ctx, call, call.Query.Get("reason"), func(l *notifyq.TenantLimits) {
		*l = notifyq.TenantLimits{}
	})
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodeLimits(&updated)}, nil
}

func updateLimits(ctx context.Context, call *route.Call, reason string, change func(*notifyq.TenantLimits)) (notifyq.StoredLimits, error) {
	if tenant := call.Request.PathValue("tenant"); tenant != "" {
		return call.Client.Limits().Update(ctx, tenant, change, call.Operation(reason))
	}
	return call.Client.Limits().UpdateDefaults(ctx, change, call.Operation(reason))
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
		Tenant:      l.Tenant,
		LimitValues: limitValues(&l.TenantLimits),
		Exempt:      l.Exempt,
		Effective:   new(limitValues(&l.Effective)),
		Paused:      l.Paused,
		PausedAt:    api.At(l.PausedAt),
		UpdatedAt:   api.At(l.UpdatedAt),
	}
}

func limitValues(l *notifyq.TenantLimits) api.LimitValues {
	values := api.LimitValues{
		RatePerSecond:  l.RatePerSecond,
		Quotas:         map[string]api.Quota{},
		Backlog:        l.Backlog,
		BacklogReserve: l.BacklogReserve,
		HorizonSeconds: int(l.Horizon / time.Second),
		Weight:         l.Weight,
		CountCopies:    l.CountCopies,
		Caps:           api.Caps(l.Caps),
	}

	for channel, q := range l.Quotas {
		values.Quotas[string(channel)] = api.Quota(q)
	}
	return values
}

// decodeLimits overwrites the fields of limits that the body contains. The body may name the stored channels.
func decodeLimits(call *route.Call, limits *notifyq.TenantLimits, stored ...notifyq.Channel) (reason string, err error) {
	// Decode over the current values, so that omitted members stay unchanged.
	current := limitValues(limits)
	req := tenantLimitsBody{
		RatePerSecond:    current.RatePerSecond,
		Quotas:           current.Quotas,
		Backlog:          current.Backlog,
		BacklogReserve:   current.BacklogReserve,
		HorizonSeconds:   current.HorizonSeconds,
		Weight:           current.Weight,
		Paused:           limits.Paused,
		CountCopies:      current.CountCopies,
		Exempt:           limits.Exempt,
		ContentBytes:     current.ContentBytes,
		Policies:         current.Policies,
		PausedGroups:     current.PausedGroups,
		Redrives:         current.Redrives,
		Suppressions:     current.Suppressions,
		WebhookEndpoints: current.WebhookEndpoints,
		Users:            current.Users,
		InboxItems:       current.InboxItems,
	}

	if err := call.Decode(&req, stored...); err != nil {
		return "", err
	}

	limits.RatePerSecond = req.RatePerSecond
	limits.Backlog = req.Backlog
	limits.BacklogReserve = req.BacklogReserve
	limits.Horizon = api.Duration(req.HorizonSeconds)
	limits.Weight = req.Weight
	limits.Paused = req.Paused
	limits.CountCopies = req.CountCopies
	limits.Exempt = req.Exempt

	limits.Caps = notifyq.Caps{
		ContentBytes:     req.ContentBytes,
		Policies:         req.Policies,
		PausedGroups:     req.PausedGroups,
		Redrives:         req.Redrives,
		Suppressions:     req.Suppressions,
		WebhookEndpoints: req.WebhookEndpoints,
		Users:            req.Users,
		InboxItems:       req.InboxItems,
	}

	for channel, q := range req.Quotas {
		limits.Quotas[notifyq.Channel(channel)] = notifyq.Quota(q)
	}
	return req.Reason, nil
}

func (a *apiHandler) listUsage(ctx context.Context, call *route.Call) (route.Reply, error) {
	from, err := readDate(call.Query, "from")
	if err != nil {
		return route.Reply{}, err
	}

	to, err := readDate(call.Query, "to")
	if err != nil {
		return route.Reply{}, err
	}

	limit, err := call.Limit()
	if err != nil {
		return route.Reply{}, err
	}

	page, err := call.Client.Usage(ctx, notifyq.UsageParams{
		Tenant:  call.Query.Get("tenant"),
		Channel: a.channels().Normalize(call.Query.Get("channel")),
		From:    from,
		To:      to,
		Limit:   limit,
		Cursor:  call.Query.Get("cursor"),
	})
	if err != nil {
		return route.Reply{}, err
	}

	items := make([]api.DailyUsage, len(page.Items))
	for i, u := range page.Items {
		items[i] = api.DailyUsage{
			Day:     u.Day.Format(time.DateOnly),
			Tenant:  u.Tenant,
			Channel: string(u.Channel),
			Sent:    u.Sent,
		}
	}

	return route.Reply{Body: api.Usage{Items: items, NextCursor: api.Text(page.Next)}}, nil
}

// readDate returns a date parameter, or the zero time if it is absent.
func readDate(query url.Values, name string) (time.Time, error) {
	if !query.Has(name) {
		return time.Time{}, nil
	}

	const rule = "must be a date such as 2026-01-31"
	date, err := time.Parse(time.DateOnly, query.Get(name))
	if err != nil {
		return time.Time{}, invalidRequest(name, rule)
	}
	if date.IsZero() {
		return time.Time{}, invalidRequest(name, rule)
	}

	return date, nil
}

func (a *apiHandler) tenantRoutes() []route.Route {
	date := &huma.Schema{Type: huma.TypeString, Format: "date"}
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "list-usage",
			Method:      http.MethodGet,
			Path:        "/usage",
			Summary:     "List usage",
			Description: "Returns the number of sent jobs, ordered by day, tenant and channel. Jobs without a tenant are not counted.",
			Tags:        []string{tagNotifications},
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			route.Text("tenant", "Filter by tenant"),
			route.Text("channel", "Filter by channel"),
			{Name: "from", Doc: "The first day to include, in UTC", Schema: date},
			{Name: "to", Doc: "The last day to include, in UTC", Schema: date},
			route.Integer("limit", "The page size, from 1 to 1,000. The default is 1,000"),
			route.Text("cursor", "The nextCursor of the previous page"),
		},
		Successes: route.OK[api.Usage]("A page of usage"),
		Serve:     a.listUsage,
	}, {
		Op: huma.Operation{
			OperationID: "list-tenants",
			Method:      http.MethodGet,
			Path:        "/tenants",
			Summary:     "List active tenants",
			Tags:        []string{tagPolicies},
			Description: "Returns the tenants that have a stored job, their own limits or usage this month, in name order. " +
				"Each has its backlog, its usage and the limits in effect. A tenant's key sees only its own tenant.",
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			route.Text("tenant", "Return only this tenant"),
			route.Integer("limit", "The page size, from 1 to 100. The default is 100"),
			route.Text("cursor", "The nextCursor of the previous page"),
		},
		Successes: route.OK[api.Tenants]("A page of tenants"),
		Serve:     listTenants,
	}}
}

func listTenants(ctx context.Context, call *route.Call) (route.Reply, error) {
	limit, err := call.Limit()
	if err != nil {
		return route.Reply{}, invalidRequest("limit", "must be between 1 and 100")
	}

	page, next, err := call.Client.Tenants(ctx, notifyq.TenantParams{
		Tenant: call.Query.Get("tenant"),
		Limit:  limit,
		Cursor: call.Query.Get("cursor"),
	})
	if err != nil {
		return route.Reply{}, err
	}

	body := api.Tenants{Items: make([]api.TenantSummary, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		t := &page[i]
		body.Items[i] = api.TenantSummary{
			Tenant:             t.Tenant,
			Backlog:            t.Backlog,
			BacklogCapped:      t.BacklogCapped,
			Limits:             encodeLimits(&t.Limits),
			SentToday:          encodeSent(t.SentToday),
			SentThisMonth:      encodeSent(t.SentThisMonth),
			QuotaUsedToday:     encodeSent(t.QuotaUsedToday),
			QuotaUsedThisMonth: encodeSent(t.QuotaUsedThisMonth),
		}
	}

	return route.Reply{Body: body}, nil
}

func encodeSent(sent map[notifyq.Channel]int64) map[string]int64 {
	encoded := make(map[string]int64, len(sent))
	for channel, n := range sent {
		encoded[string(channel)] = n
	}
	return encoded
}

func (a *apiHandler) purgeRoutes() []route.Route {
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id,
			Method:      method,
			Path:        "/tenants/{tenant}/purge",
			Summary:     summary,
			Description: description,
			Tags:        []string{tagPolicies},
		}
	}

	return []route.Route{{
		Op: op("purge-tenant", http.MethodPost, "Purge a tenant",
			"Revokes the tenant's keys and stops its jobs. Workers then permanently delete its data, except usage, the audit log and hashes "+
				"of opt-outs. Repeating the request returns the running purge."),
		Scope:      auth.ScopeTenants,
		AllTenants: true,
		Body:       reasonOnly(),
		Problems:   []int{http.StatusNotFound, http.StatusConflict},
		Successes:  route.Status[api.Purge](http.StatusAccepted, "The running purge"),
		Serve:      a.purgeTenant,
	}, {
		Op: op("get-purge", http.MethodGet, "Get a tenant's purge",
			"Returns the progress of the tenant's latest purge."),
		Scope:      auth.ScopeTenants,
		AllTenants: true,
		Problems:   []int{http.StatusNotFound},
		Successes:  route.OK[api.Purge]("The purge"),
		Serve:      getPurge,
	}}
}

func (a *apiHandler) purgeTenant(ctx context.Context, call *route.Call) (route.Reply, error) {
	reason, err := decodeReason(call)
	if err != nil {
		return route.Reply{}, err
	}

	p, err := call.Client.PurgeTenant(ctx, call.Request.PathValue("tenant"), call.Operation(reason))
	if err != nil {
		return route.Reply{}, err
	}

	a.afterKeyChange(ctx) // a purge revokes the tenant's keys
	return route.Reply{Status: http.StatusAccepted, Body: encodePurge(p)}, nil
}

func getPurge(ctx context.Context, call *route.Call) (route.Reply, error) {
	p, err := call.Client.GetPurge(ctx, call.Request.PathValue("tenant"))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodePurge(p)}, nil
}

func encodePurge(p notifyq.Purge) api.Purge {
	body := api.Purge{
		Tenant:     p.Tenant,
		State:      api.PurgeDone,
		Jobs:       p.Jobs,
		StartedAt:  api.At(p.StartedAt),
		FinishedAt: api.At(p.FinishedAt),
	}

	if p.FinishedAt.IsZero() {
		body.State = api.PurgeRunning
	}
	return body
}
