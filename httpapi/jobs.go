package httpapi

import (
	"context"
	"maps"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func newReceiverBody(s *notifyq.EndpointStatus) api.Receiver {
	return api.Receiver{
		Name: s.Name, Failures: s.Failures, FailingSince: api.At(s.FailingSince), DisabledAt: api.At(s.DisabledAt),
		Reason: api.Text(s.Reason),
	}
}

func fromReplica() map[string]string { return map[string]string{headerReplicaAge: replicaAgeDoc} }

func (a *apiHandler) getEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-notification", Method: http.MethodGet, Path: "/notifications/{id}", Summary: "Retrieve a job",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeRead,
		grouped:   true,
		successes: []success{{status: http.StatusOK, doc: "The job", body: api.Job{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			job, err := c.client.Get(ctx, id)
			return reply{body: api.NewJob(&job)}, err
		},
	}
}

func (a *apiHandler) attemptsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-attempts", Method: http.MethodGet, Path: "/notifications/{id}/attempts",
			Summary:     "List a job's attempts",
			Description: "Returns the job's attempts, including those before a redrive, oldest first.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The attempts", body: api.Attempts{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			attempts, err := c.client.Attempts(ctx, id)
			items := make([]api.Attempt, len(attempts))
			for i := range attempts {
				items[i] = api.NewAttempt(&attempts[i])
			}
			return reply{body: api.Attempts{Items: items}}, err
		},
	}
}

func (a *apiHandler) listEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-notifications", Method: http.MethodGet, Path: "/notifications", Summary: "List jobs",
			Description: "Returns the jobs that match all filters, newest first. idempotencyKey must be used alone and matches" +
				" at most one job per tenant. Encode the plus sign of a phone number or time offset as %2B.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeRead,
		query: listParameters(),
		successes: []success{{
			status: http.StatusOK, doc: "A page of jobs", body: api.Page{},
			headers: map[string]string{
				"Link": `The URL of the next page, with rel="next". Absent on the last page`, headerReplicaAge: replicaAgeDoc,
			},
		}},
		serve: a.list, warns: true,
	}
}

var statuses = []notifyq.Status{
	notifyq.StatusPending, notifyq.StatusProcessing, notifyq.StatusSent, notifyq.StatusFailed, notifyq.StatusDeadLettered,
	notifyq.StatusCancelled,
}

func listParameters() []parameter {
	const least, most = 1.0, float64(maxLimit)
	text := &huma.Schema{Type: huma.TypeString}
	moment := &huma.Schema{Type: huma.TypeString, Format: "date-time"}
	return []parameter{
		{"status", "Filter by status", enumOf(statuses...)},
		{"recipient", "Filter by recipient", text},
		{"channel", "Filter by channel", text},
		{"tenant", "Filter by tenant", text},
		{"group", "Filter by one of the tenant's groups", text},
		{"user", "Filter by one of the tenant's users", text},
		{"category", "Filter by category", text},
		{"deliveryState", "Filter by delivery state", enumOf(deliveryStates...)},
		{"since", "Include only jobs created at or after this time", moment},
		{"until", "Include only jobs created before this time", moment},
		{"scheduledUntil", "Include only jobs whose scheduledAt is before this time", moment},
		{"error", "Filter by error pattern, as returned by GET /failures", text},
		{"errorContains", "Filter by part of the error pattern, or by error code, in any case", text},
		{"providerId", "Filter by the provider's message ID", text},
		{"idempotencyKey", "Filter by idempotency key. Cannot be combined with other filters", text},
		{"limit", "The maximum number of jobs to return", &huma.Schema{
			Type: huma.TypeInteger, Minimum: new(least), Maximum: new(most), Default: 50,
		}},
		{"cursor", "The nextCursor of the previous page. The filters must be the same", text},
	}
}

func (a *apiHandler) list(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, err
	}
	if c.query.Has("idempotencyKey") {
		return a.find(ctx, c)
	}
	since, err := c.queryTime("since")
	if err != nil {
		return reply{}, err
	}
	scheduledUntil, err := c.queryTime("scheduledUntil")
	if err != nil {
		return reply{}, err
	}
	until, err := c.queryTime("until")
	if err != nil {
		return reply{}, err
	}
	page, err := listPage(ctx, c, notifyq.ListParams{
		Status: normalize(c.query.Get("status"), statuses), Recipient: c.query.Get("recipient"),
		Channel: a.channel(c.query.Get("channel")), Limit: limit, Cursor: c.query.Get("cursor"),
		Tenant: c.query.Get("tenant"), Since: since, Until: until, ScheduledUntil: scheduledUntil, ProviderID: c.query.Get("providerId"),
		Error: c.query.Get("error"), ErrorContains: c.query.Get("errorContains"), Group: c.query.Get("group"),
		User: c.query.Get("user"), Category: c.query.Get("category"), DeliveryState: normalize(c.query.Get("deliveryState"), deliveryStates),
	})
	done := reply{body: page}
	if page.NextCursor != "" {
		done.header = [][2]string{{"Link", nextLink(c, string(page.NextCursor))}}
	}
	return done, err
}

// queryTime returns a time parameter, or zero if it is absent.
func (c *call) queryTime(name string) (time.Time, error) {
	t, ok := parseTime(c.query.Get(name))
	if !ok && c.query.Has(name) {
		return t, invalidRequest(name, timeRule)
	}
	return t, nil
}

func listPage(ctx context.Context, c *call, p notifyq.ListParams) (api.Page, error) {
	page, err := c.client.List(ctx, p)
	body := newPage(page.Jobs, page.Next)
	if page.Next != "" {
		body.ScannedTo = new(api.At(page.ScannedTo))
	}
	return body, err
}

func newPage(jobs []notifyq.Job, next string) api.Page {
	body := api.Page{Items: make([]api.Job, len(jobs)), NextCursor: api.Text(next)}
	for i := range jobs {
		body.Items[i] = api.NewJob(&jobs[i])
	}
	return body
}

// onlyFilter is the error for idempotencyKey.
const onlyFilter = "must be the only filter"

// find lists the jobs with an idempotency key, at most one per tenant.
func (a *apiHandler) find(ctx context.Context, c *call) (reply, error) {
	for name := range c.query {
		if name != "idempotencyKey" && name != "limit" {
			return reply{}, invalidRequest("idempotencyKey", onlyFilter)
		}
	}
	return findByKey(ctx, c, c.query.Get("idempotencyKey"))
}

func findByKey(ctx context.Context, c *call, key string) (reply, error) {
	jobs, err := c.client.ListByKey(ctx, key)
	return reply{body: newPage(jobs, "")}, err
}

func nextLink(c *call, cursor string) string {
	next := maps.Clone(c.query)
	next.Set("cursor", cursor)
	return "<" + mountPrefix(c.request) + "/notifications?" + next.Encode() + `>; rel="next"`
}

func (a *apiHandler) searchEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "search-notifications", Method: http.MethodPost, Path: "/notifications/search", Summary: "Search jobs",
			Description: "Works like GET /notifications, but takes the filters in the body, which keeps recipients out of proxy logs. " +
				"Use query to find every spelling of a recipient.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeRead,
		warns: true,
		body:  &bodyType{model: api.Search{}, example: `{"query": "ann@example.com"}`, maxBytes: maxBodyBytes},
		successes: []success{{
			status: http.StatusOK, doc: "A page of jobs", body: api.Page{}, headers: fromReplica(),
		}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, key, err := a.decodeSearch(c.body)
			if err != nil {
				return reply{}, err
			}
			if key != "" {
				return findByKey(ctx, c, key)
			}
			page, err := listPage(ctx, c, params)
			return reply{body: page}, err
		},
	}
}

func (a *apiHandler) decodeSearch(body []byte) (p notifyq.ListParams, key string, err error) {
	d := decoder{whole: "body", model: (*api.Search)(nil)}
	if !d.object(body) {
		return p, "", d.err()
	}
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "query":
			p.Search = d.filter(field, value)
		case "providerId":
			p.ProviderID = d.filter(field, value)
		case "idempotencyKey":
			key = d.filter(field, value)
		case "limit":
			p.Limit = d.count(field, value, maxLimit)
		default:
			a.decodeFilter(&d, &p, name, value)
		}
	}
	if key != "" && p != (notifyq.ListParams{Limit: p.Limit}) {
		d.fault("idempotencyKey", onlyFilter)
	}
	return p, key, d.err()
}

// decodeFilter decodes a member that search and bulk cancellation share. It reports any other member as unknown.
func (a *apiHandler) decodeFilter(d *decoder, p *notifyq.ListParams, name, value []byte) {
	switch field := string(name); field {
	case "status":
		p.Status = word(d, field, value, statuses...)
	case "channel":
		p.Channel = a.channel(d.filter(field, value))
	case "tenant":
		p.Tenant = d.filter(field, value)
	case "recipient":
		p.Recipient = d.filter(field, value)
	case "group":
		p.Group = d.filter(field, value)
	case "user":
		p.User = d.filter(field, value)
	case "category":
		p.Category = d.filter(field, value)
	case "noTenant":
		p.NoTenant = d.boolean(field, value)
	case "noCategory":
		p.NoCategory = d.boolean(field, value)
	case "priority":
		if name := d.filter(field, value); name != "" {
			p.Priority = d.priority(field, name)
		}
	case "deliveryState":
		p.DeliveryState = word(d, field, value, deliveryStates...)
	case "since":
		p.Since = d.time(field, value)
	case "until":
		p.Until = d.time(field, value)
	case "scheduledUntil":
		p.ScheduledUntil = d.time(field, value)
	case "error":
		p.Error = d.filter(field, value)
	case "errorContains":
		p.ErrorContains = d.filter(field, value)
	case "cursor":
		p.Cursor = d.filter(field, value)
	default:
		d.unknown(name)
	}
}

func (a *apiHandler) explainEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "explain-notification", Method: http.MethodGet, Path: "/notifications/{id}/explain",
			Summary:     "Explain a job's status",
			Description: "Returns why the job is still pending or why it ended. Always reads from the primary database.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The job and the causes of its status", body: api.Explanation{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			why, err := c.client.Explain(ctx, id)
			body := api.Explanation{Job: api.NewJob(&why.Job), Causes: make([]api.Cause, len(why.Causes))}
			for i := range why.Causes {
				body.Causes[i] = newCauseBody(&why.Causes[i])
			}
			return reply{body: body}, err
		},
	}
}

func newCauseBody(c *notifyq.Cause) api.Cause {
	return api.Cause{
		Code: string(c.Code), Text: c.Text, Do: api.Text(c.Do), Until: api.At(c.Until), By: api.Text(c.By), Reason: api.Text(c.Reason),
		JobID: api.OptionalID(c.JobID), EventID: api.OptionalID(c.EventID), Command: api.Text(c.Command),
	}
}

func (a *apiHandler) historyEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-notification-history", Method: http.MethodGet, Path: "/notifications/{id}/history",
			Summary:     "Retrieve a job's audit log, events and delivery reports",
			Description: "Returns the job's latest 100 operator actions and 100 events, and its delivery reports, oldest first.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The job's history", body: api.History{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			operations, err := c.client.Operations(ctx, id)
			if err != nil {
				return reply{}, err
			}
			events, err := c.client.JobEvents(ctx, id)
			if err != nil {
				return reply{}, err
			}
			reports, err := c.client.Reports(ctx, id)
			return reply{body: newHistoryBody(operations, events, reports)}, err
		},
	}
}

func newHistoryBody(operations []notifyq.JobOperation, events []notifyq.JobEvent, reports []notifyq.Report) api.History {
	body := api.History{Operations: make([]api.JobOperation, len(operations)), Events: make([]api.JobEvent, len(events))}
	for i, o := range operations {
		body.Operations[i] = api.JobOperation{At: api.At(o.At), Action: o.What, Actor: api.Text(o.Actor), Reason: api.Text(o.Reason)}
	}
	for i := range events {
		e := &events[i]
		body.Events[i] = api.JobEvent{
			ID: e.ID.String(), Topic: e.Topic, CreatedAt: api.At(e.CreatedAt), NextAttemptAt: api.At(e.NextAttemptAt),
			PublishedAt: api.At(e.PublishedAt), ParkedAt: api.At(e.ParkedAt), ParkedReason: api.Text(e.Reason),
			Failures: e.Failures, Endpoint: api.Text(e.Endpoint), LastError: api.Text(e.LastError),
		}
	}
	body.Reports = make([]api.JobReport, len(reports))
	for i := range reports {
		body.Reports[i] = api.NewJobReport(&reports[i])
	}
	return body
}
