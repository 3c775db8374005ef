package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// failureKindBody groups failures that differ only in numbers, IDs and addresses.
type failureKindBody struct {
	_        struct{}  `additionalProperties:"true"`
	Status   string    `json:"status" enum:"DEAD_LETTERED,FAILED"`
	Channel  string    `json:"channel" example:"EMAIL"`
	Error    string    `json:"error" doc:"The error pattern, with * in place of the parts that vary" example:"550 5.1.1 <*> unknown"`
	Count    int       `json:"count" minimum:"1"`
	LatestAt timestamp `json:"latestAt"`
	JobID    string    `json:"jobId" format:"uuid" doc:"The job that most recently failed with this error"`
}

type failuresBody struct {
	_        struct{}          `additionalProperties:"true"`
	Items    []failureKindBody `json:"items" nullable:"false"`
	LookedAt int               `json:"lookedAt" minimum:"0" doc:"Number of recent failures examined"`
}

func (a *api) failuresEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-failures", Method: http.MethodGet, Path: "/failures", Summary: "Summarize recent failures",
			Description: "Groups the 10,000 most recent failures by error pattern, most frequent first.",
			Tags:        []string{tagRedrives},
		},
		scope: ScopeRead,
		query: []parameter{{"status", "Filter by status", &huma.Schema{
			Type: huma.TypeString, Enum: []any{string(notifyq.StatusDeadLettered), string(notifyq.StatusFailed)},
		}}},
		successes: []success{{status: http.StatusOK, doc: "The failures, grouped by error pattern", body: failuresBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			found, err := c.client.Failures(ctx, notifyq.FailuresParams{Status: normalize(c.query.Get("status"), statuses)})
			items := make([]failureKindBody, len(found.Kinds))
			for i := range found.Kinds {
				k := &found.Kinds[i]
				items[i] = failureKindBody{
					Status: string(k.Status), Channel: string(k.Channel), Error: k.Error, Count: k.Count, LatestAt: timestamp(k.LatestAt), JobID: k.JobID.String(),
				}
			}
			return reply{body: failuresBody{Items: items, LookedAt: found.LookedAt}}, err
		},
	}
}
