package httpapi

import (
	"context"
	"maps"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

func fromReplica() map[string]string { return map[string]string{headerReplicaAge: replicaAgeWords} }

func (a *api) getEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-notification", Method: http.MethodGet, Path: "/notifications/{id}", Summary: "Read a job",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeRead,
		grouped:   true,
		successes: []success{{status: http.StatusOK, words: "The job", body: jobBody{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.jobID()
			if err != nil {
				return reply{}, err
			}
			job, err := c.client.Get(ctx, id)
			return reply{body: newJobBody(&job)}, err
		},
	}
}

// attemptsBody is the answer to a list of attempts.
type attemptsBody struct {
	_     struct{}      `additionalProperties:"true"`
	Items []attemptBody `json:"items" nullable:"false"`
}

func (a *api) attemptsEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-attempts", Method: http.MethodGet, Path: "/notifications/{id}/attempts",
			Summary:     "List a job's attempts",
			Description: "Over all retries by hand, oldest first.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, words: "The attempts", body: attemptsBody{}, headers: fromReplica()}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.jobID()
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
	_          struct{}  `additionalProperties:"true"`
	Items      []jobBody `json:"items" nullable:"false"`
	NextCursor *string   `json:"nextCursor" doc:"The cursor of the next page; null at the end. A page may be short before that"`
}

func (a *api) listEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-notifications", Method: http.MethodGet, Path: "/notifications", Summary: "List jobs",
			Description: "Newest first. All filters hold together, but idempotencyKey, which stands alone and finds at most one of each tenant. " +
				"In a query a plus sign means a blank: write that of a phone number as %2B.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeRead,
		query: listParameters(),
		successes: []success{{
			status: http.StatusOK, words: "A page", body: pageBody{},
			headers: map[string]string{
				"Link": `The next page, with rel="next"; absent at the end`, headerReplicaAge: replicaAgeWords,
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
	words := make([]any, len(statuses))
	for i, status := range statuses {
		words[i] = string(status)
	}
	text := &huma.Schema{Type: huma.TypeString}
	return []parameter{
		{"status", "Only jobs of this status", &huma.Schema{Type: huma.TypeString, Enum: words}},
		{"recipient", "Only jobs to this recipient", text},
		{"channel", "Only jobs of this channel", text},
		{"idempotencyKey", "Only jobs of this idempotency key; no other filter with it", text},
		{"limit", "How many at most; 50 unless given", &huma.Schema{
			Type: huma.TypeInteger, Minimum: new(least), Maximum: new(most), Default: 50,
		}},
		{"cursor", "The nextCursor of the page before, with the same filters", text},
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
	page, err := listPage(ctx, c, notifyq.ListParams{
		Status: meant(c.query.Get("status"), statuses), Recipient: c.query.Get("recipient"),
		Channel: a.channel(c.query.Get("channel")), Limit: limit, Cursor: c.query.Get("cursor"),
	})
	done := reply{body: page}
	if page.NextCursor != nil {
		done.header = [][2]string{{"Link", nextLink(c, *page.NextCursor)}}
	}
	return done, err
}

func listPage(ctx context.Context, c *call, p notifyq.ListParams) (pageBody, error) {
	page, err := c.client.List(ctx, p)
	return newPage(page.Jobs, page.Next), err
}

func newPage(jobs []notifyq.Job, next string) pageBody {
	body := pageBody{Items: make([]jobBody, len(jobs)), NextCursor: orNull(next)}
	for i := range jobs {
		body.Items[i] = newJobBody(&jobs[i])
	}
	return body
}

// onlyFilter is the rule of idempotencyKey.
const onlyFilter = "must be the only filter"

// find is a list of the jobs that hold an idempotency key: one of a tenant, or one of each for who may see all.
func (a *api) find(ctx context.Context, c *call) (reply, error) {
	for _, other := range []string{"status", "recipient", "channel", "cursor"} {
		if c.query.Has(other) {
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
