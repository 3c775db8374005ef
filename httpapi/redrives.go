package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// startRedriveBody documents which jobs a redrive takes.
type startRedriveBody struct {
	Status    string    `json:"status,omitempty" enum:"DEAD_LETTERED,FAILED" default:"DEAD_LETTERED"`
	Channel   string    `json:"channel,omitempty" minLength:"1" doc:"Only jobs of this channel"`
	Recipient string    `json:"recipient,omitempty" minLength:"1" maxLength:"320" doc:"Only jobs to this recipient"`
	Since     time.Time `json:"since,omitempty" doc:"Only jobs that ended at this time or later"`
	Until     time.Time `json:"until,omitempty" doc:"Only jobs that ended before this time"`
	Error     string    `json:"error,omitempty" minLength:"1" doc:"Only jobs with such an error: a lastError, or an error of GET /failures"`
	PerSecond float64   `json:"perSecond,omitempty" minimum:"0" maximum:"1000000" doc:"Spaces due times; 0 is all now"`
	Reason    string    `json:"reason,omitempty" maxLength:"255" doc:"Why; kept with who asked"`
	DryRun    bool      `json:"dryRun,omitempty" doc:"Only count the jobs"`
}

// redriveBody is a redrive as it is sent.
type redriveBody struct {
	_         struct{}  `additionalProperties:"true"`
	ID        *string   `json:"id" format:"uuid" doc:"null after a dry run"`
	State     string    `json:"state" enum:"counted,running,paused,failed,done,cancelled"`
	Failure   *string   `json:"failure" doc:"Why it has failed; if it is resumed, it goes on behind the job that is named"`
	Total     int       `json:"total" minimum:"0" doc:"How many jobs were chosen at the start"`
	More      bool      `json:"more" doc:"There were more than that: counting ends after two seconds"`
	Done      int       `json:"done" minimum:"0" doc:"How many went back to the queue"`
	Status    string    `json:"status" enum:"DEAD_LETTERED,FAILED"`
	Tenant    *string   `json:"tenant" doc:"Whose jobs it is limited to"`
	Channel   *string   `json:"channel"`
	Error     *string   `json:"error" doc:"The kind of error, as GET /failures has it"`
	Since     timestamp `json:"since" nullable:"true"`
	Until     timestamp `json:"until" nullable:"true"`
	PerSecond float64   `json:"perSecond" minimum:"0"`
	StartedAt timestamp `json:"startedAt" nullable:"true"`
	EndedAt   timestamp `json:"endedAt" nullable:"true"`
	StartedBy *string   `json:"startedBy"`
	Reason    *string   `json:"reason"`
	ChangedBy *string   `json:"changedBy" doc:"Who paused, resumed or cancelled it last"`
	ChangeFor *string   `json:"changeReason" doc:"And why"`
}

func newRedriveBody(r *notifyq.Redrive) redriveBody {
	return redriveBody{
		ID: idOrNull(r.ID), State: string(r.State), Failure: orNull(r.Failure), Total: r.Total, More: r.More, Done: r.Done,
		Status: string(r.Status), Tenant: orNull(r.Tenant), Channel: orNull(string(r.Channel)), Error: orNull(r.Error), Since: timestamp(r.Since), Until: timestamp(r.Until),
		PerSecond: r.PerSecond, StartedAt: timestamp(r.StartedAt), EndedAt: timestamp(r.EndedAt), StartedBy: orNull(r.StartedBy.Actor),
		Reason: orNull(r.StartedBy.Reason), ChangedBy: orNull(r.ChangedBy.Actor), ChangeFor: orNull(r.ChangedBy.Reason),
	}
}

// redrivesBody is the answer to a list of redrives.
type redrivesBody struct {
	_     struct{}      `additionalProperties:"true"`
	Items []redriveBody `json:"items" nullable:"false"`
}

func (a *api) startRedriveEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "start-redrive", Method: http.MethodPost, Path: "/redrives", Summary: "Retry any number of jobs",
			Description: "Workers do it, at a pace if one is given. Jobs that fail again are not retried twice.",
			Tags:        []string{tagRedrives},
		},
		scope: ScopeOperate,
		body: &bodyType{
			model: startRedriveBody{}, example: `{"channel": "EMAIL", "perSecond": 20, "reason": "the provider is back"}`,
			maxBytes: maxBodyBytes, optional: true,
		},
		successes: []success{{status: http.StatusOK, words: "The redrive", body: redriveBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, err := a.decodeStartRedrive(c.body)
			if err != nil {
				return reply{}, err
			}
			params.Operation.Actor = c.actor
			r, err := c.client.StartRedrive(ctx, params)
			return reply{body: newRedriveBody(&r)}, err
		},
	}
}

func (a *api) decodeStartRedrive(body []byte) (p notifyq.StartRedriveParams, err error) {
	if len(body) == 0 {
		return p, nil
	}
	d := decoder{whole: "body", model: (*startRedriveBody)(nil)}
	if !d.object(body) {
		return p, d.err()
	}
	for name, value := range members(body) {
		switch field := string(name); field {
		case "status":
			p.Status = word(&d, field, value, statuses...)
		case "channel":
			p.Channel = a.channel(d.filter(field, value))
		case "recipient":
			p.Recipient = d.filter(field, value)
		case "since":
			p.Since = d.time(field, value)
		case "until":
			p.Until = d.time(field, value)
		case "error":
			p.Error = d.filter(field, value)
		case "perSecond":
			p.PerSecond = d.number(field, value)
		case "reason":
			p.Operation.Reason = d.text(field, value)
		case "dryRun":
			p.DryRun = d.boolean(field, value)
		default:
			d.unknown(name)
		}
	}
	return p, d.err()
}

func (a *api) redrivesEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "list-redrives", Method: http.MethodGet, Path: "/redrives", Summary: "List the redrives",
			Description: "Up to 1,000, the latest first.",
			Tags:        []string{tagRedrives},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, words: "The redrives", body: redrivesBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			all, err := c.client.Redrives(ctx)
			items := make([]redriveBody, len(all))
			for i := range all {
				items[i] = newRedriveBody(&all[i])
			}
			return reply{body: redrivesBody{Items: items}}, err
		},
	}
}

func (a *api) redriveEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-redrive", Method: http.MethodGet, Path: "/redrives/{id}", Summary: "Read a redrive",
			Tags: []string{tagRedrives},
		},
		scope:     ScopeRead,
		successes: []success{{status: http.StatusOK, words: "The redrive", body: redriveBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, err := c.jobID()
			if err != nil {
				return reply{}, err
			}
			r, err := c.client.GetRedrive(ctx, id)
			return reply{body: newRedriveBody(&r)}, err
		},
	}
}

// changeRedriveEndpoints pause, resume and cancel.
func (a *api) changeRedriveEndpoints() []endpoint {
	type change = func(*notifyq.Client, context.Context, uuid.UUID, notifyq.Operation) (notifyq.Redrive, error)
	one := func(name, summary, description string, change change) endpoint {
		return endpoint{
			op: huma.Operation{
				OperationID: name + "-redrive", Method: http.MethodPost, Path: "/redrives/{id}/" + name, Summary: summary, Description: description,
				Tags: []string{tagRedrives},
			},
			scope:     ScopeOperate,
			body:      reasonOnly(),
			successes: []success{{status: http.StatusOK, words: "The redrive", body: redriveBody{}}},
			problems:  []int{http.StatusNotFound, http.StatusConflict},
			serve: func(ctx context.Context, c *call) (reply, error) {
				id, err := c.jobID()
				if err != nil {
					return reply{}, err
				}
				reason, err := decodeReason(c.body)
				if err != nil {
					return reply{}, err
				}
				r, err := change(c.client, ctx, id, c.operation(reason))
				return reply{body: newRedriveBody(&r)}, err
			},
		}
	}
	return []endpoint{
		one("pause", "Pause a redrive", "What went back to the queue is delivered.", (*notifyq.Client).PauseRedrive),
		one("resume", "Resume a redrive", "It may be paused, or have failed.", (*notifyq.Client).ResumeRedrive),
		one("cancel", "Cancel a redrive", "What went back to the queue stays there.", (*notifyq.Client).CancelRedrive),
	}
}
