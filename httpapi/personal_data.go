package httpapi

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

type revealBody struct {
	Reason string `json:"reason" minLength:"1" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type revealedBody struct {
	_       struct{}        `additionalProperties:"true"`
	Job     jobBody         `json:"job"`
	Payload json.RawMessage `json:"payload" doc:"Null if the job was erased"`
}

func (a *api) revealEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "reveal-notification", Method: http.MethodPost, Path: "/notifications/{id}/reveal", Summary: "Reveal a job's payload",
			Description: "Records the access in the audit log, then returns the job with its payload. No other route returns payloads. " +
				"The operate scope includes the reveal scope.",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeReveal,
		body:      &bodyType{model: revealBody{}, example: `{"reason": "support ticket 4711"}`, maxBytes: maxBodyBytes},
		successes: []success{{status: http.StatusOK, doc: "The job and its payload", body: revealedBody{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			id, op, err := c.jobAction()
			if err != nil {
				return reply{}, err
			}
			r, err := c.client.Reveal(ctx, id, op)
			return reply{body: revealedBody{Job: newJobBody(&r.Job), Payload: r.Payload}}, err
		},
	}
}

type eraseBody struct {
	Recipient string `json:"recipient" minLength:"1" maxLength:"2048" doc:"Matches the same spellings as a search, but never an idempotency key"`
	Tenant    string `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Limits the erasure to one tenant"`
	Reason    string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
	DryRun    bool   `json:"dryRun,omitempty" doc:"Count the matching jobs without erasing them"`
}

type erasedBody struct {
	_         struct{} `additionalProperties:"true"`
	Erased    int      `json:"erased" minimum:"0" doc:"Number of jobs erased, including the cancelled jobs"`
	Cancelled int      `json:"cancelled" minimum:"0" doc:"Number of pending jobs cancelled"`
	InFlight  int      `json:"inFlight" minimum:"0" doc:"Number of jobs skipped because a worker is processing them. Repeat the request until it is 0"`
}

func (a *api) eraseEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "erase-recipient", Method: http.MethodPost, Path: "/recipients/erase", Summary: "Erase a recipient",
			Description: "Cancels the recipient's pending jobs, permanently removes personal data from all of the recipient's jobs, and " +
				"removes the address from operators' reasons. The request is safe to repeat.",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeOperate,
		body:      &bodyType{model: eraseBody{}, example: `{"recipient": "ann@example.com", "dryRun": true}`, maxBytes: maxBodyBytes},
		successes: []success{{status: http.StatusOK, doc: "The number of jobs", body: erasedBody{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			params, err := decodeErase(c.body)
			if err != nil {
				return reply{}, err
			}
			params.Operation.Actor = c.actor
			done, err := c.client.Erase(ctx, params)
			return reply{body: erasedBody{Erased: done.Erased, Cancelled: done.Cancelled, InFlight: done.InFlight}}, err
		},
	}
}

func decodeErase(body []byte) (p notifyq.EraseParams, err error) {
	d := decoder{whole: "body", model: (*eraseBody)(nil), required: []string{"recipient"}}
	if !d.object(body) {
		return p, d.err()
	}
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "recipient":
			p.Recipient = d.filter(field, value)
		case "tenant":
			p.Tenant = d.filter(field, value)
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
