package httpapi

import (
	"context"
	"maps"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

func fromReplica() map[string]string { return map[string]string{headerReplicaAge: replicaAgeDoc} }

func (a *api) getEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-notification", Method: http.MethodGet, Path: "/notifications/{id}", Summary: "Retrieve a job",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeRead,
		grouped:   true,
		successes: []success{{status: http.StatusOK, doc: "The job", body: jobBody{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			job, err := c.client.Get(ctx, id)
			return reply{body: newJobBody(&job)}, err
		},
	}
}

// attemptsBody is the response to a list of attempts.
type attemptsBody struct {
	_     struct{}      `additionalProperties:"true"`
	Items []attemptBody `json:"items" nullable:"false"`
}

func (a *api) attemptsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-attempts", Method: http.MethodGet, Path: "/notifications/{id}/attempts",
			Summary:     "List a job's attempts",
			Description: "Returns the job's attempts, including those before a redrive, oldest first.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, doc: "The attempts", body: attemptsBody{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			attempts, err := c.client.Attempts(ctx, id)
			items := make([]attemptBody, len(attempts))
			for i := range attempts {
				items[i] = newAttemptBody(&attempts[i])
			}
			return reply{body: attemptsBody{Items: items}}, err
		},
	}
}

// pageBody is one page of a list of jobs.
type pageBody struct {
	_          struct{}   `additionalProperties:"true"`
	Items      []jobBody  `json:"items" nullable:"false"`
	NextCursor *string    `json:"nextCursor" doc:"The cursor for the next page, or null on the last page. Any page may have fewer items than the limit"`
	ScannedTo  *timestamp `json:"scannedTo,omitempty" doc:"Jobs created before this time have not been examined yet. Absent on the last page"`
}

func (a *api) listEndpoint() endpoint {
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
			status: http.StatusOK, doc: "A page of jobs", body: pageBody{},
			headers: map[string]string{
				"Link": `The URL of the next page, with rel="next". Absent on the last page`, headerReplicaAge: replicaAgeDoc,
			},
		}},
		serve: a.list,
	}
}

var statuses = []notifyq.Status{
	notifyq.StatusPending, notifyq.StatusProcessing, notifyq.StatusSent, notifyq.StatusFailed, notifyq.StatusDeadLettered,
	notifyq.StatusCancelled,
}

func listParameters() []parameter {
	const least, most = 1.0, float64(maxLimit)
	values := make([]any, len(statuses))
	for i, status := range statuses {
		values[i] = string(status)
	}
	text := &huma.Schema{Type: huma.TypeString}
	moment := &huma.Schema{Type: huma.TypeString, Format: "date-time"}
	return []parameter{
		{"status", "Filter by status", &huma.Schema{Type: huma.TypeString, Enum: values}},
		{"recipient", "Filter by recipient", text},
		{"channel", "Filter by channel", text},
		{"tenant", "Filter by tenant", text},
		{"group", "Filter by one of the tenant's groups", text},
		{"since", "Include only jobs created at or after this time", moment},
		{"until", "Include only jobs created before this time", moment},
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

func (a *api) list(ctx context.Context, c *call) (reply, error) {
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
	until, err := c.queryTime("until")
	if err != nil {
		return reply{}, err
	}
	page, err := listPage(ctx, c, notifyq.ListParams{
		Status: normalize(c.query.Get("status"), statuses), Recipient: c.query.Get("recipient"),
		Channel: a.channel(c.query.Get("channel")), Limit: limit, Cursor: c.query.Get("cursor"),
		Tenant: c.query.Get("tenant"), Since: since, Until: until, ProviderID: c.query.Get("providerId"),
		Error: c.query.Get("error"), ErrorContains: c.query.Get("errorContains"), Group: c.query.Get("group"),
	})
	done := reply{body: page}
	if page.NextCursor != nil {
		done.header = [][2]string{{"Link", nextLink(c, *page.NextCursor)}}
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

func listPage(ctx context.Context, c *call, p notifyq.ListParams) (pageBody, error) {
	page, err := c.client.List(ctx, p)
	body := newPage(page.Jobs, page.Next)
	if page.Next != "" {
		body.ScannedTo = new(timestamp(page.ScannedTo))
	}
	return body, err
}

func newPage(jobs []notifyq.Job, next string) pageBody {
	body := pageBody{Items: make([]jobBody, len(jobs)), NextCursor: orNull(next)}
	for i := range jobs {
		body.Items[i] = newJobBody(&jobs[i])
	}
	return body
}

// onlyFilter is the error for idempotencyKey.
const onlyFilter = "must be the only filter"

// find lists the jobs with an idempotency key, at most one per tenant.
func (a *api) find(ctx context.Context, c *call) (reply, error) {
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
