package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const policyExample = `{"limits": [{"max": 2, "windowSeconds": 86400}], "quietHours": [{"from": "21:00", "until": "08:00"}], "timeZone": "UTC"}`

func policyRoutes() []route.Route {
	tenant := policyTenant()
	const path = "/policies/{category}"
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "list-policies",
			Method:      http.MethodGet,
			Path:        "/policies",
			Summary:     "List category policies",
			Tags:        []string{tagPolicies},
			Description: "Returns up to 100 policies: the defaults, then the overrides of one tenant or all.",
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			tenant,
			route.Text("cursor", "The nextCursor of the previous page"),
		},
		Successes: route.OK[api.Policies]("A page of policies"),
		Serve:     listPolicies,
	}, {
		Op: huma.Operation{
			OperationID: "get-policy",
			Method:      http.MethodGet,
			Path:        path,
			Summary:     "Get a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Returns the policy in effect for the tenant or, without a tenant, the default.",
		},
		Scope:     auth.ScopeRead,
		Query:     []route.Parameter{tenant},
		Successes: route.OK[api.StoredPolicy]("The policy"),
		Problems:  []int{http.StatusNotFound},
		Serve:     getPolicy,
	}, policyChange(huma.Operation{
		OperationID: "set-policy",
		Method:      http.MethodPut,
		Path:        path,
		Summary:     "Set a category's policy",
		Description: "Creates or replaces the tenant's override or, without a tenant, the default. An override replaces the whole " +
			"default, unless the default is essential. Waiting jobs are checked again. A warning names the removed values.",
	}, policyExample, setPolicy), policyChange(huma.Operation{
		OperationID: "update-policy",
		Method:      http.MethodPatch,
		Path:        path,
		Summary:     "Change some fields of a policy",
		Description: "Omitted and null members stay unchanged. false, 0, an empty string or an empty array removes a value. An array " +
			"replaces the stored one. A missing policy is created, and a tenant's first override starts as a copy of the default.",
	}, `{"unsubscribe": true}`, updatePolicy), {
		Op: huma.Operation{
			OperationID: "dry-run-policy",
			Method:      http.MethodPost,
			Path:        path + "/dry-run",
			Summary:     "Try a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Validates a policy without storing it, and counts the pending jobs that would expire. Repeat the request " +
				"until nextCursor is null, and add up the counts.",
		},
		Scope: auth.ScopeOperate,
		Query: []route.Parameter{
			tenant,
			route.Text("cursor", "The nextCursor of the previous response"),
			route.Boolean("update", "Apply the body to the stored policy, as PATCH does"),
		},
		Body:      route.Resource[api.Policy, api.StoredPolicy](`{"expireAfterSeconds": 600}`),
		Successes: route.OK[api.PolicyDryRun]("The count"),
		Serve:     dryRunPolicy,
		DryRun:    true,
	}, {
		Op: huma.Operation{
			OperationID: "delete-policy",
			Method:      http.MethodDelete,
			Path:        path,
			Summary:     "Delete a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Deletes the tenant's override or, without a tenant, the default. Waiting jobs are checked again.",
		},
		Scope: auth.ScopeOperate,
		Query: []route.Parameter{
			tenant,
			reasonParameter(),
		},
		Successes: route.OK[api.DeletedPolicy]("The policy was deleted"),
		Problems:  []int{http.StatusNotFound},
		Serve:     deletePolicy,
	}}
}

func policyTenant() route.Parameter {
	return route.Text("tenant", "Act as this tenant. Defaults to the key's tenant, if it has one")
}

// policyChange returns a route that stores a policy.
func policyChange(op huma.Operation, example string, serve route.Serve) route.Route {
	op.Tags = []string{tagPolicies}
	return route.Route{
		Op:        op,
		Scope:     auth.ScopeOperate,
		Query:     []route.Parameter{policyTenant()},
		Body:      route.Resource[api.Policy, api.StoredPolicy](example),
		Successes: route.OK[api.StoredPolicy]("The policy now in effect"),
		Problems:  []int{http.StatusConflict}, // cap_reached
		Serve:     serve,
	}
}

func policiesOf(c *route.Call) notifyq.Policies {
	if c.Query.Has("tenant") {
		return c.Client.ForTenant(c.Query.Get("tenant")).Policies()
	}
	return c.Client.Policies()
}

func listPolicies(ctx context.Context, c *route.Call) (route.Reply, error) {
	page, next, err := policiesOf(c).List(ctx, c.Query.Get("cursor"))
	if err != nil {
		return route.Reply{}, err
	}

	body := api.Policies{Items: make([]api.StoredPolicy, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = encodePolicy(&page[i])
	}
	return route.Reply{Body: body}, nil
}

func getPolicy(ctx context.Context, c *route.Call) (route.Reply, error) {
	p, err := policiesOf(c).Get(ctx, c.Request.PathValue("category"))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: encodePolicy(&p)}, nil
}

func setPolicy(ctx context.Context, c *route.Call) (route.Reply, error) {
	apply, reason, err := readPolicyChange(ctx, c)
	if err != nil {
		return route.Reply{}, err
	}

	var p notifyq.Policy
	apply(&p)

	category := c.Request.PathValue("category")
	if err := policiesOf(c).Set(ctx, category, p, c.Operation(reason)); err != nil {
		return route.Reply{}, policyError(c, err)
	}

	stored, err := policiesOf(c).Get(ctx, category)
	if err != nil {
		return route.Reply{}, policyError(c, err)
	}

	return route.Reply{Body: encodePolicy(&stored)}, nil
}

func updatePolicy(ctx context.Context, c *route.Call) (route.Reply, error) {
	apply, reason, err := readPolicyChange(ctx, c)
	if err != nil {
		return route.Reply{}, err
	}

	category := c.Request.PathValue("category")
	if err := policiesOf(c).Update(ctx, category, apply, c.Operation(reason)); err != nil {
		return route.Reply{}, policyError(c, err)
	}

	p, err := policiesOf(c).Get(ctx, category)
	if err != nil {
		return route.Reply{}, policyError(c, err)
	}

	stored := encodePolicy(&p)
	return route.Reply{Body: stored, Warning: ignoredNulls(c.Body, &stored)}, nil
}

// ignoredNulls warns of the null members that still have a value, because null removes one in a JSON merge patch.
func ignoredNulls(body []byte, p *api.StoredPolicy) string {
	text, _ := json.Marshal(p.Policy())
	var ignored []string
	for name, value := range strictjson.Members(body) {
		for stored := range strictjson.Members(text) {
			if isNull(value) && name == stored {
				ignored = append(ignored, name)
			}
		}
	}

	if ignored == nil {
		return ""
	}

	return "null does not change " + strings.Join(ignored, ", ") + `. To remove a value, send false, 0, "" or [].`
}

func dryRunPolicy(ctx context.Context, c *route.Call) (route.Reply, error) {
	update, err := c.Bool("update")
	if err != nil {
		return route.Reply{}, err
	}

	apply, _, err := readPolicyChange(ctx, c)
	if err != nil {
		return route.Reply{}, err
	}

	category := c.Request.PathValue("category")
	var p notifyq.Policy
	if update {
		stored, err := policiesOf(c).Get(ctx, category)
		if err != nil && !errors.Is(err, notifyq.ErrNotFound) {
			return route.Reply{}, policyError(c, err)
		}

		p = stored.Policy
		if !stored.Override && !actsAsOperator(c) { // a first override does not copy these
			p.Essential = false
			p.ExpireAfter = 0
		}
	}
	apply(&p)

	count, next, err := policiesOf(c).CountExpired(ctx, category, p, c.Query.Get("cursor"))
	if err != nil {
		return route.Reply{}, policyError(c, err)
	}

	return route.Reply{Body: api.PolicyDryRun{Expired: count, NextCursor: api.Text(next)}}, nil
}

// readPolicyChange validates the request's body. apply sets the fields that the body contains.
func readPolicyChange(ctx context.Context, c *route.Call) (apply func(*notifyq.Policy), reason string, err error) {
	var channels []notifyq.Channel
	reason, err = decodePolicy(c, new(notifyq.Policy))
	if err != nil {
		// The stored policy may name channels that only other servers have. Try again with those.
		stored, readErr := policiesOf(c).Get(ctx, c.Request.PathValue("category"))
		if readErr != nil {
			return nil, "", err
		}

		channels = policyChannels(&stored.Policy)
		reason, err = decodePolicy(c, new(notifyq.Policy), channels...)
		if err != nil {
			return nil, "", err
		}
	}

	if err := checkPolicyIdentity(c); err != nil {
		return nil, "", err
	}

	apply = func(p *notifyq.Policy) {
		_, _ = decodePolicy(c, p, channels...) // validated above
	}
	return apply, reason, nil
}

// policyError translates the library's error for an invalid policy. For example, Limits[0].Max becomes Limits[0].max.
func policyError(c *route.Call, err error) error {
	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	if invalid.Field == "Essential" && !c.Query.Has("tenant") {
		return forbidden(codeTenantKey, "Marking a category as essential requires access to all tenants.")
	}

	if list, member, nested := strings.Cut(invalid.Field, "]."); nested {
		invalid.Field = list + "]." + strings.ToLower(member)
	}
	return err
}

func deletePolicy(ctx context.Context, c *route.Call) (route.Reply, error) {
	category := c.Request.PathValue("category")
	if err := policiesOf(c).Delete(ctx, category, queryOperation(c)); err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.DeletedPolicy{Category: category}}, nil
}

// dayNames is indexed by time.Weekday, modulo 7.
var dayNames = []string{
	"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sun", "mon", "tue", "wed", "thu", "fri", "sat",
}

func encodePolicy(p *notifyq.StoredPolicy) api.StoredPolicy {
	body := api.StoredPolicy{
		Category:                     p.Category,
		Essential:                    p.Essential,
		Unsubscribe:                  p.Unsubscribe,
		TimeZone:                     api.Text(p.TimeZone),
		UpdatedAt:                    api.At(p.UpdatedAt),
		Limits:                       make([]api.CategoryLimit, len(p.Limits)),
		QuietHours:                   make([]api.QuietHours, len(p.QuietHours)),
		FallbackOnUndeliveredSeconds: int(p.FallbackOnUndelivered / time.Second),
		ExpireAfterSeconds:           int(p.ExpireAfter / time.Second),
		InheritedExpireAfterSeconds:  int(p.InheritedExpireAfter / time.Second),
	}

	if p.Override {
		body.Tenant = &p.Tenant
	}

	for i, l := range p.Limits {
		body.Limits[i] = api.CategoryLimit{
			Max:           l.Max,
			WindowSeconds: int(l.Window / time.Second),
			Channel:       string(l.Channel),
			Drop:          l.Drop,
		}
	}

	for i, q := range p.QuietHours {
		body.QuietHours[i] = api.QuietHours{From: q.From, Until: q.Until, Channel: string(q.Channel)}
		for _, day := range q.Days {
			body.QuietHours[i].Days = append(body.QuietHours[i].Days, dayNames[day])
		}
	}
	return body
}

// checkPolicyIdentity accepts a null tenant anywhere, so that a default policy can be the start of an override.
func checkPolicyIdentity(c *route.Call) error {
	tenant := cmp.Or(c.Query.Get("tenant"), c.Tenant)
	if actsAsOperator(c) {
		tenant = "\x00" // matches no tenant, not even the empty one
	}

	return allFaults(
		checkIdentity(c.Body, "category", c.Request.PathValue("category"), ""),
		checkIdentity(c.Body, "tenant", tenant, "; to change a tenant's override, add the tenant parameter"),
	)
}

func policyChannels(p *notifyq.Policy) []notifyq.Channel {
	var channels []notifyq.Channel
	for _, l := range p.Limits {
		channels = append(channels, l.Channel)
	}

	for _, q := range p.QuietHours {
		channels = append(channels, q.Channel)
	}
	return channels
}

// decodePolicy overwrites the fields of p that the body contains. The body may name the stored channels.
func decodePolicy(c *route.Call, p *notifyq.Policy, stored ...notifyq.Channel) (reason string, err error) {
	current := encodePolicy(&notifyq.StoredPolicy{Policy: *p})
	req := current.Policy()
	if err := c.Decode(&req, stored...); err != nil {
		return "", err
	}

	p.Essential = req.Essential
	p.Unsubscribe = req.Unsubscribe
	p.TimeZone = req.TimeZone
	p.FallbackOnUndelivered = seconds(req.FallbackOnUndeliveredSeconds)
	p.ExpireAfter = seconds(req.ExpireAfterSeconds)

	p.Limits = nil
	for _, l := range req.Limits {
		p.Limits = append(p.Limits, notifyq.CategoryLimit{
			Max:     l.Max,
			Window:  seconds(l.WindowSeconds),
			Channel: notifyq.Channel(l.Channel),
			Drop:    l.Drop,
		})
	}

	p.QuietHours = nil
	for _, q := range req.QuietHours {
		hours := notifyq.QuietHours{From: q.From, Until: q.Until, Channel: notifyq.Channel(q.Channel)}
		for _, day := range q.Days {
			hours.Days = append(hours.Days, time.Weekday(slices.Index(dayNames, day)%7))
		}
		p.QuietHours = append(p.QuietHours, hours)
	}
	return req.Reason, nil
}

// ruleChannel reports whether a policy or limit may name a channel, because a misspelled one would silently disable its rule.
func (d *decoder) ruleChannel(name string) (channel notifyq.Channel, known bool) {
	if slices.Contains(d.channels, notifyq.Channel(name)) {
		return notifyq.Channel(name), true
	}
	return d.api.ruleChannel(name)
}

func (d *decoder) categoryLimit(field string, object []byte, l *api.CategoryLimit) {
	const maxWindowSeconds = 31 * 24 * 60 * 60
	faults := len(d.broken)
	d.object(field, field+".", object, reflect.ValueOf(l).Elem())
	windowOutOfRange := l.WindowSeconds <= 0 || l.WindowSeconds > maxWindowSeconds
	if len(d.broken) == faults && windowOutOfRange {
		d.fault(field+".windowSeconds", "must be between 1 and 2,678,400 (31 days)")
	}
}

// days returns elements of dayNames. It refuses an empty array, which the library would take as every day.
func (d *decoder) days(field string, array []byte, m *member) []string {
	if !d.fits(field, array, m) {
		return nil
	}

	var days []string
	for _, value := range strictjson.Elements(array) {
		var day string
		if isString(value) {
			day = normalize(string(strictjson.Unquote(value)), dayNames)
		}
		days = append(days, day)
	}

	unknown := func(day string) bool { return !slices.Contains(dayNames, day) }
	if len(days) == 0 || slices.ContainsFunc(days, unknown) {
		d.fault(field, `must be an array of one or more days, such as ["saturday", "sunday"]`)
	}
	return days
}
