package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

type cancelByKeyBody struct {
	IdempotencyKey string `json:"idempotencyKey" minLength:"1" maxLength:"255"`
	Reason         string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

func cancelByKeyEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "cancel-notification-by-key", Method: http.MethodPost, Path: "/notifications/cancel-by-key", Summary: "Cancel a job by key",
			Description: "Cancels the job with an idempotency key. A job in flight is returned as PROCESSING: its current attempt may " +
				"still send it, but it gets no further attempt.",
			Tags: []string{tagNotifications},
		},
		scope:     ScopeOperate,
		query:     ownerQuery(),
		body:      &bodyType{model: cancelByKeyBody{}, example: `{"idempotencyKey": "reminder-17"}`, maxBytes: maxBodyBytes},
		successes: []success{{status: http.StatusOK, doc: "The job", body: jobBody{}}},
		problems:  []int{http.StatusNotFound, http.StatusConflict},
		serve: func(ctx context.Context, c *call) (reply, error) {
			b, err := decodeCancelByKey(c.body)
			if err != nil {
				return reply{}, err
			}
			return changed(c.owner().CancelByKey(ctx, b.IdempotencyKey, c.operation(b.Reason)))
		},
	}
}

func decodeCancelByKey(body []byte) (b cancelByKeyBody, err error) {
	d := decoder{whole: "body", model: (*cancelByKeyBody)(nil)}
	if !d.object(body) {
		return b, d.err()
	}
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "idempotencyKey":
			b.IdempotencyKey = d.text(field, value)
		case "reason":
			b.Reason = d.text(field, value)
		default:
			d.unknown(name)
		}
	}
	return b, d.err()
}
