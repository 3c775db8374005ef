package httpapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

type reasonBody struct {
	Reason string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name" example:"the provider is back"`
}

const reasonExample = `{"reason": "the provider is back"}`

func reasonOnly() *bodyType {
	return &bodyType{model: reasonBody{}, example: reasonExample, maxBytes: maxBodyBytes, optional: true}
}

// decodeReason reads a reasonBody, or none.
func decodeReason(body []byte) (reason string, err error) {
	if len(body) == 0 {
		return "", nil
	}
	d := decoder{whole: "body", model: (*reasonBody)(nil)}
	if !d.object(body) {
		return "", d.err()
	}
	for name, value := range d.members(body) {
		switch string(name) {
		case "reason":
			reason = d.text("reason", value)
		default:
			d.unknown(name)
		}
	}
	return reason, d.err()
}

func (a *api) cancelEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "cancel-notification", Method: http.MethodDelete, Path: "/notifications/{id}", Summary: "Cancel a job",
			Description: "Cancels a pending job so that it is not delivered. Cancelling it again has no effect.",
			Tags:        []string{tagNotifications},
		},
		scope:     ScopeOperate,
		query:     []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", &huma.Schema{Type: huma.TypeString}}},
		successes: []success{{status: http.StatusOK, doc: "The cancelled job", body: jobBody{}}},
		problems:  []int{http.StatusNotFound, http.StatusConflict},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.pathID()
			if err != nil {
				return reply{}, err
			}
			job, err := c.client.Cancel(ctx, id, c.operation(c.query.Get("reason")))
			return changed(job, err)
		},
	}
}

func (a *api) retryEndpoint() endpoint {
	return jobActionEndpoint((*notifyq.Client).Redrive, huma.Operation{
		OperationID: "retry-notification", Path: "/notifications/{id}/retry", Summary: "Redrive a job",
		Description: "Returns a failed or dead-lettered job to the queue. The job is due immediately, its attempt count is" +
			" reset, and it keeps its delivery key.",
	})
}

func (a *api) sendNowEndpoint() endpoint {
	return jobActionEndpoint((*notifyq.Client).SendNow, huma.Operation{
		OperationID: "send-notification-now", Path: "/notifications/{id}/send-now", Summary: "Send a job now",
		Description: "Makes a scheduled or retrying job due immediately. Channel pauses, open circuits and rate limits still apply.",
	})
}

func (a *api) cancelWithBodyEndpoint() endpoint {
	return jobActionEndpoint((*notifyq.Client).Cancel, huma.Operation{
		OperationID: "cancel-notification-with-reason", Path: "/notifications/{id}/cancel", Summary: "Cancel a job with a reason",
		Description: "Works like DELETE /notifications/{id}, but takes the reason in the body, which keeps it out of proxy logs.",
	})
}

func jobActionEndpoint(act func(*notifyq.Client, context.Context, uuid.UUID, notifyq.Operation) (notifyq.Job, error), op huma.Operation) endpoint {
	op.Method, op.Tags = http.MethodPost, []string{tagNotifications}
	return endpoint{
		op:        op,
		scope:     ScopeOperate,
		body:      reasonOnly(),
		successes: []success{{status: http.StatusOK, doc: "The updated job", body: jobBody{}}},
		problems:  []int{http.StatusNotFound, http.StatusConflict},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, op, err := c.jobAction()
			if err != nil {
				return reply{}, err
			}
			return changed(act(c.client, ctx, id, op))
		},
	}
}

// jobAction reads the job ID from the path and the reason from the body.
func (c *call) jobAction() (uuid.UUID, notifyq.Operation, error) {
	id, err := c.pathID()
	if err != nil {
		return id, notifyq.Operation{}, err
	}
	reason, err := decodeReason(c.body)
	return id, c.operation(reason), err
}

// changed responds with the job, or with a conflict that includes its current status.
func changed(job notifyq.Job, err error) (reply, error) {
	if errors.Is(err, notifyq.ErrNotCancellable) || errors.Is(err, notifyq.ErrNotRedrivable) || errors.Is(err, notifyq.ErrNotPending) {
		conflict := problemFor(err)
		conflict.current = job.Status
		return reply{}, conflict
	}
	return reply{body: newJobBody(&job)}, err
}

// bulkRetryBody documents which jobs to retry.
type bulkRetryBody struct {
	Status    string    `json:"status,omitempty" enum:"DEAD_LETTERED,FAILED" default:"DEAD_LETTERED"`
	Recipient string    `json:"recipient,omitempty" minLength:"1" maxLength:"2048" doc:"Filter by recipient"`
	Since     time.Time `json:"since,omitempty" doc:"Include only jobs that ended at or after this time"`
	Limit     int       `json:"limit,omitempty" minimum:"1" maximum:"1000" default:"100" doc:"The maximum number of jobs to redrive"`
	PerSecond float64   `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Number of jobs that become due per second; 0 makes all of them due immediately"`
	Reason    string    `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type bulkRetriedBody struct {
	_         struct{} `additionalProperties:"true"`
	Retried   int      `json:"retried" minimum:"0"`
	Remaining int      `json:"remaining" minimum:"0" doc:"Number of matching jobs that remain, capped at 100,000"`
}

func (a *api) bulkRetryEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "retry-notifications", Method: http.MethodPost, Path: "/notifications/retry", Summary: "Redrive up to 1,000 jobs",
			Description: "Redrives matching jobs, oldest first. Repeat the request until remaining is 0. Concurrent requests " +
				"never redrive the same job twice.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeOperate,
		body: &bodyType{
			model: bulkRetryBody{}, example: `{"limit": 500, "perSecond": 20, "reason": "the provider is back"}`,
			maxBytes: maxBodyBytes, optional: true,
		},
		successes: []success{{status: http.StatusOK, doc: "The result of the operation", body: bulkRetriedBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, err := decodeBulkRetry(c.body)
			if err != nil {
				return reply{}, err
			}
			params.Operation.Actor = c.actor
			done, err := c.client.RedriveMany(ctx, params)
			return reply{body: bulkRetriedBody{Retried: done.Retried, Remaining: done.Remaining}}, err
		},
	}
}

func decodeBulkRetry(body []byte) (p notifyq.RedriveParams, err error) {
	if len(body) == 0 {
		return p, nil
	}
	d := decoder{whole: "body", model: (*bulkRetryBody)(nil)}
	if !d.object(body) {
		return p, d.err()
	}
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "status":
			p.Status = word(&d, field, value, statuses...)
		case "recipient":
			p.Recipient = d.filter(field, value)
		case "since":
			p.Since = d.time(field, value)
		case "limit":
			p.Limit = d.count(field, value, maxLimit)
		case "perSecond":
			p.PerSecond = d.number(field, value)
		case "reason":
			p.Operation.Reason = d.text(field, value)
		default:
			d.unknown(name)
		}
	}
	return p, d.err()
}
