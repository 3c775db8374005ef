package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// failureKindBody are failures that differ in numbers, ids and addresses only.
type failureKindBody struct {
	_        struct{}  `additionalProperties:"true"`
	Status   string    `json:"status" enum:"DEAD_LETTERED,FAILED"`
	Channel  string    `json:"channel" example:"EMAIL"`
	Error    string    `json:"error" doc:"What they have in common, with a * for what differs" example:"550 5.1.1 <*> unknown"`
	Count    int       `json:"count" minimum:"1"`
	LatestAt timestamp `json:"latestAt"`
	JobID    string    `json:"jobId" format:"uuid" doc:"The latest"`
}

// failuresBody is the answer to why jobs failed.
type failuresBody struct {
	_        struct{}          `additionalProperties:"true"`
	Items    []failureKindBody `json:"items" nullable:"false"`
	LookedAt int               `json:"lookedAt" minimum:"0" doc:"How many failures, the latest ones"`
}

func (a *api) failuresEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-failures", Method: http.MethodGet, Path: "/failures", Summary: "Tell why jobs failed",
			Description: "The latest 10,000 failures by kinds of error, the most frequent first.",
			Tags:        []string{tagRedrives},
		},
		scope: ScopeRead,
		query: []parameter{{"status", "Only jobs of this status", &huma.Schema{
			Type: huma.TypeString, Enum: []any{string(notifyq.StatusDeadLettered), string(notifyq.StatusFailed)},
		}}},
		successes: []success{{status: http.StatusOK, words: "The kinds of failures", body: failuresBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			found, err := c.client.Failures(ctx, notifyq.FailuresParams{Status: meant(c.query.Get("status"), statuses)})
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
