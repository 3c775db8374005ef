package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func webhooksCommand() command {
	return command{
		name:    "webhooks",
		args:    "[list | create|show|update|delete|enable|disable|rotate|test|deliveries|replay NAME]",
		summary: "list webhook endpoints, or manage a tenant's endpoint",
		details: "create and rotate print the signing secret, which cannot be retrieved later. replay resends past deliveries. " +
			"Without -events, or with *, a new endpoint gets all of notifyq's events and none of the application's. " +
			"That is refused if the application offers only its own topics.",
		example: "notifyq webhooks create crm -tenant acme -to https://example.com/hooks -reason onboarding",
		access:  "the scope operate",
		prepare: func(flags *flag.FlagSet) runFunc {
			c := &webhookCall{reason: bindReason(flags), query: url.Values{}}
			flags.StringVar(&c.tenant, "tenant", "", "the `tenant` that owns the endpoint; defaults to the key's")
			flags.BoolVar(&c.noTenant, "no-tenant", false, "create: the default tenant owns the endpoint")
			flags.BoolVar(&c.all, "all", false, "list the endpoints of all tenants")
			flags.StringVar(&c.to, "to", "", "create, update: the `URL` that receives events")
			flags.StringVar(&c.topics, "events", "", "create, update: comma-separated `topics` to send, such as invoice.*")
			flags.DurationVar(&c.overlap, "overlap", 24*time.Hour, "rotate: how long the replaced secret also signs")
			flags.StringVar(&c.event, "event", "", "deliveries, replay: only the event with this `ID`")
			flags.StringVar(&c.state, "state", "", "deliveries, replay: only this `state`: pending, published, parked or unpublished (pending and parked)")
			bindTime(flags, &c.since, "since", "deliveries, replay: only events since this `time`, such as 2h")
			bindTime(flags, &c.until, "until", "deliveries, replay: only events before this `time`")
			flags.IntVar(&c.limit, "limit", 50, "deliveries: maximum `number` to list, up to 1,000")
			flags.BoolVar(&c.yes, "yes", false, "delete: do not ask for confirmation")

			return func(s *session, ctx context.Context, args []string) error {
				c.session = s
				return c.run(ctx, flags, args)
			}
		},
	}
}

// webhookCall is one invocation of the webhooks command.
type webhookCall struct {
	*session
	name     string
	tenant   string
	to       string
	topics   string
	event    string
	state    string
	since    api.TimeText
	until    api.TimeText
	overlap  time.Duration
	limit    int
	all      bool
	noTenant bool
	yes      bool
	reason   *string
	query    url.Values
}

func (c *webhookCall) run(ctx context.Context, flags *flag.FlagSet, args []string) error {
	actions := map[string]func(context.Context) error{
		"list":       c.listAll,
		"create":     c.create,
		"show":       c.describe,
		"update":     c.update,
		"delete":     c.remove,
		"enable":     c.enableOne,
		"disable":    c.disable,
		"rotate":     c.rotate,
		"test":       c.test,
		"deliveries": c.deliveries,
		"replay":     c.replay,
	}

	action := "list"
	if len(args) > 0 {
		action = args[0]
	}
	if actions[action] == nil || (action == "list" && len(args) > 1) {
		return usageError("unexpected argument: %s", action)
	}

	if action != "list" {
		if len(args) != 2 || args[1] == "" {
			return usageError("%s needs one endpoint name", action)
		}
		c.name = args[1]
	}

	if err := rejectEmpty(flags, "tenant", "to", "events", "event", "state", "since", "until"); err != nil {
		return err
	}
	if err := checkWebhookFlags(flags, action); err != nil {
		return err
	}

	readOnly := action == "list" || action == "show" || action == "deliveries"
	if !readOnly {
		if err := c.requireReason(ctx, c.reason); err != nil {
			return err
		}
	}

	if c.tenant != "" {
		c.query.Set("tenant", c.tenant)
	}

	err := actions[action](ctx)
	if hasStatus(err, http.StatusNotFound) && action != "list" && action != "create" {
		return c.notFound()
	}
	return err
}

func (c *webhookCall) notFound() error {
	if c.event != "" {
		return &exitError{code: exitNotFound, text: "unknown webhook endpoint or event: see notifyq webhooks deliveries"}
	}
	return &exitError{code: exitNotFound, text: "the tenant has no webhook endpoint " + c.name + ": see notifyq webhooks -all"}
}

// checkWebhookFlags rejects the flags that an action would ignore.
func checkWebhookFlags(flags *flag.FlagSet, action string) error {
	const (
		settings = "create and update"
		filter   = "deliveries and replay"
	)

	usedBy := map[string]string{
		"all":       "list",
		"no-tenant": "create",
		"to":        settings,
		"events":    settings,
		"overlap":   "rotate",
		"limit":     "deliveries",
		"event":     filter,
		"state":     filter,
		"since":     filter,
		"until":     filter,
	}

	var err error
	flags.Visit(func(f *flag.Flag) {
		if actions := usedBy[f.Name]; actions != "" && !strings.Contains(actions, action) {
			err = usageError("-%s applies only to %s", f.Name, actions)
		}
	})
	return err
}

func withWebhookQuery(path string, query url.Values) string {
	return strings.TrimSuffix("/webhook-endpoints"+path+"?"+query.Encode(), "?")
}

func (c *webhookCall) path(action string) string {
	return withWebhookQuery("/"+url.PathEscape(c.name)+action, c.query)
}

type webhookEndpoint api.Receiver

func (e *webhookEndpoint) owner() string {
	if e.Tenant == nil {
		return "(operator)"
	}
	return cmp.Or(*e.Tenant, "(default tenant)")
}

func (e *webhookEndpoint) topics() string {
	if e.Events == nil || len(*e.Events) == 0 {
		return "all of notifyq's"
	}
	return strings.Join(*e.Events, ", ")
}

func (c *webhookCall) stateOf(endpoint *webhookEndpoint) string {
	if endpoint.DisabledAt.IsZero() {
		return "enabled"
	}
	return "disabled " + c.ago(endpoint.DisabledAt.Time) + " (" + string(endpoint.Reason) + ")"
}

func (c *webhookCall) listAll(ctx context.Context) error {
	if c.all {
		c.query.Set("allTenants", "true")
	}

	all, err := c.allPages(ctx, "/webhook-endpoints", c.query)
	if err != nil {
		return err
	}

	header := []column{
		{name: "NAME"},
		{name: "STATE"},
		{name: "FAILURES"},
		{name: "FAILING SINCE"},
		{name: "OWNER"},
	}
	return printItems(c.session, all, "No webhook endpoints found.", header, func(endpoint *webhookEndpoint) []string {
		return []string{
			endpoint.Name,
			c.stateOf(endpoint),
			formatNumber(int(endpoint.Failures)),
			c.ago(endpoint.FailingSince.Time),
			endpoint.owner(),
		}
	})
}

func (c *webhookCall) describe(ctx context.Context) error {
	var endpoint webhookEndpoint
	raw, err := c.get(ctx, c.path(""), &endpoint)
	if err != nil {
		return err
	}
	if c.json {
		return c.printJSON(raw)
	}

	c.printFacts(
		"Name", endpoint.Name,
		"ID", endpoint.ID,
		"Owner", endpoint.owner(),
		"URL", endpoint.URL,
		"Events", endpoint.topics(),
		"State", c.stateOf(&endpoint),
		"Failures", formatNumber(int(endpoint.Failures)),
	)
	return nil
}

type webhookRequest struct {
	Name           string   `json:"name,omitempty"`
	URL            string   `json:"url,omitempty"`
	Events         []string `json:"events,omitempty"`
	OverlapSeconds *float64 `json:"overlapSeconds,omitempty"`
	Reason         string   `json:"reason"`
}

func (c *webhookCall) body() webhookRequest {
	return webhookRequest{URL: c.to, Events: strings.Fields(strings.ReplaceAll(c.topics, ",", " ")), Reason: *c.reason}
}

const storeSecret = "Store this signing secret now, because it is not shown again:"

func (c *webhookCall) create(ctx context.Context) error {
	if c.to == "" {
		return usageError("create needs -to, the URL that receives events")
	}

	if c.noTenant {
		c.query.Set("noTenant", "true")
	}

	var endpoint webhookEndpoint
	body := c.body()
	body.Name = c.name
	raw, err := c.post(ctx, withWebhookQuery("", c.query), body, &endpoint)
	if err != nil {
		return err
	}
	return c.printResult(raw, "Endpoint created. "+storeSecret, endpoint.Secret)
}

func (c *webhookCall) update(ctx context.Context) error {
	if c.to == "" && c.topics == "" {
		return usageError("update needs -to or -events")
	}
	raw, err := c.request(ctx, http.MethodPatch, c.path(""), c.body(), &struct{}{})
	if err != nil {
		return err
	}
	return c.printResult(raw, "Endpoint updated.")
}

func (c *webhookCall) remove(ctx context.Context) error {
	if err := c.approve(ctx, "Delete "+c.name+" with its pending events and delivery log?", c.reason, c.yes); err != nil {
		return err
	}
	c.query.Set("reason", *c.reason)
	raw, err := c.request(ctx, http.MethodDelete, c.path(""), nil, &struct{}{})
	if err != nil {
		return err
	}
	return c.printResult(raw, "Endpoint deleted.")
}

func (c *webhookCall) enableOne(ctx context.Context) error {
	return c.enable(ctx, c.name, c.query, api.Enable{Reason: *c.reason})
}

func (c *webhookCall) disable(ctx context.Context) error {
	raw, err := c.post(ctx, c.path("/disable"), c.body(), &struct{}{})
	if err != nil {
		return err
	}
	return c.printResult(raw, "Endpoint disabled. Its events are parked until you enable it.")
}

func (c *webhookCall) rotate(ctx context.Context) error {
	var e api.WebhookSecret
	raw, err := c.post(ctx, c.path("/rotate-secret"), webhookRequest{OverlapSeconds: new(c.overlap.Seconds()), Reason: *c.reason}, &e)
	if err != nil {
		return err
	}
	return c.printResult(raw, "Secret rotated. "+storeSecret, e.Secret)
}

func (c *webhookCall) test(ctx context.Context) error {
	var d api.WebhookTest
	raw, err := c.post(ctx, c.path("/test"), c.body(), &d)
	if err != nil {
		return err
	}
	return c.printResult(raw, "Test event "+d.EventID+" queued. notifyq webhooks deliveries shows the result.")
}

// filter returns the parameters that select deliveries.
func (c *webhookCall) filter() (map[string]string, error) {
	since, err := c.parseTime("-since", c.since)
	if err != nil {
		return nil, err
	}

	until, err := c.parseTime("-until", c.until)
	if err != nil {
		return nil, err
	}

	params := map[string]string{
		"eventId": c.event,
		"state":   c.state,
		"since":   string(since),
		"until":   string(until),
	}
	maps.DeleteFunc(params, func(_, value string) bool { return value == "" })
	return params, nil
}

func (c *webhookCall) deliveries(ctx context.Context) error {
	filter, err := c.filter()
	if err != nil {
		return err
	}

	for name, value := range filter {
		c.query.Set(name, value)
	}

	c.query.Set("limit", strconv.Itoa(c.limit))
	var page items[json.RawMessage]
	if _, err := c.get(ctx, c.path("/deliveries"), &page); err != nil {
		return err
	}

	if page.NextCursor != "" {
		defer c.warn("More deliveries match. Raise -limit, or use -until.")
	}

	header := []column{
		{name: "EVENT"},
		{name: "TOPIC"},
		{name: "STATE"},
		{name: "FAILURES"},
		{name: "CREATED"},
		{name: "LAST ERROR"},
	}
	return printItems(c.session, page.Items, "No deliveries match.", header, func(d *api.WebhookDelivery) []string {
		return []string{d.EventID, d.Topic, d.State, formatNumber(d.Failures), c.ago(d.CreatedAt.Time), truncate(string(d.LastError), 80)}
	})
}

func (c *webhookCall) replay(ctx context.Context) error {
	body, err := c.filter()
	if err != nil {
		return err
	}
	if c.event == "" && c.state == "" && c.since == "" {
		return usageError("replay needs -event, -state or -since")
	}
	body["reason"] = *c.reason

	total := 0
	for {
		var step api.ReplayedWebhook
		if _, err := c.post(ctx, c.path("/replay"), body, &step); err != nil {
			if total > 0 {
				return partialFailure(err, countNoun(total, "event")+" queued to be resent so far")
			}
			return err
		}

		total += step.Replayed
		if step.NextCursor == "" {
			break
		}
		body["cursor"] = string(step.NextCursor)
	}

	raw := fmt.Appendf(nil, `{"replayed":%d}`, total)
	return c.printResult(raw, countNoun(total, "event")+" queued to be resent.")
}

// partialFailure adds to err what was done before it occurred.
func partialFailure(err error, progress string) error {
	return &exitError{code: exitRemain, text: strings.TrimSuffix(err.Error(), ".") + ". " + progress}
}

func enableCommand() command {
	return command{
		name:    "enable",
		args:    "ENDPOINT",
		summary: "enable a webhook endpoint and redrive the events that it missed",
		details: "Make sure that the endpoint has recovered first. notifyq status lists disabled endpoints.",
		example: `notifyq enable default -reason "endpoint fixed"`,
		access:  "the scope operate",
		prepare: func(flags *flag.FlagSet) runFunc {
			reason := bindReason(flags)
			perSecond := flags.Float64("per-second", 0, "maximum `number` of events to redrive per second; 0 means no limit")

			return func(s *session, ctx context.Context, args []string) error {
				name, err := singleArg(args, "endpoint name")
				if err != nil {
					return err
				}

				if err := s.requireReason(ctx, reason); err != nil {
					return err
				}

				return s.enable(ctx, name, nil, api.Enable{PerSecond: *perSecond, Reason: *reason})
			}
		},
	}
}

// enable repeats the request until the API has redriven every parked event.
func (s *session) enable(ctx context.Context, name string, query url.Values, r api.Enable) error {
	path := withWebhookQuery("/"+url.PathEscape(name)+"/enable", query)

	total := 0
	for {
		var step api.Enabled
		raw, err := s.post(ctx, path, r, &step)
		if hasStatus(err, http.StatusNotFound) {
			return &exitError{code: exitNotFound, text: "unknown webhook endpoint " + name + ": see notifyq webhooks"}
		}
		if err != nil {
			if total > 0 {
				s.showProgress("")
				return partialFailure(err, countNoun(total, "event")+" redriven so far; run the same command to continue")
			}
			return err
		}

		total += step.Retried
		if !step.More {
			s.showProgress("")
			return s.printResult(raw, name+" is enabled. "+countNoun(total, "event")+" redriven.")
		}

		if err := s.printResult(raw); err != nil {
			return err
		}
		s.showProgress(countNoun(total, "event") + " redriven so far")
	}
}
