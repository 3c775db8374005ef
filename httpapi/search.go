package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

// searchBody documents which jobs to look for.
type searchBody struct {
	Recipient      string `json:"recipient,omitempty" minLength:"1" maxLength:"2048"`
	Status         string `json:"status,omitempty" enum:"PENDING,PROCESSING,SENT,FAILED,DEAD_LETTERED,CANCELLED"`
	Channel        string `json:"channel,omitempty" minLength:"1"`
	IdempotencyKey string `json:"idempotencyKey,omitempty" minLength:"1" maxLength:"255" doc:"Cannot be combined with other filters"`
	Limit          int    `json:"limit,omitempty" minimum:"1" maximum:"1000" default:"50"`
	Cursor         string `json:"cursor,omitempty" doc:"The nextCursor of the previous page. The filters must be the same"`
}

func (a *api) searchEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "search-notifications", Method: http.MethodPost, Path: "/notifications/search", Summary: "Search jobs",
			Description: "Works like GET /notifications, but takes the filters in the body, which keeps recipients out of proxy logs.",
			Tags:        []string{tagNotifications},
		},
		scope: ScopeRead,
		body:  &bodyType{model: searchBody{}, example: `{"recipient": "ann@example.com"}`, maxBytes: maxBodyBytes},
		successes: []success{{
			status: http.StatusOK, doc: "A page of jobs", body: pageBody{}, headers: fromReplica(),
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

func (a *api) decodeSearch(body []byte) (p notifyq.ListParams, key string, err error) {
	d := decoder{whole: "body", model: (*searchBody)(nil)}
	if !d.object(body) {
		return p, "", d.err()
	}
	others := false
	for name, value := range d.members(body) {
		switch string(name) {
		case "recipient":
			p.Recipient, others = d.filter("recipient", value), true
		case "status":
			p.Status, others = word(&d, "status", value, statuses...), true
		case "channel":
			p.Channel, others = a.channel(d.filter("channel", value)), true
		case "idempotencyKey":
			key = d.filter("idempotencyKey", value)
		case "limit":
			p.Limit = d.count("limit", value, maxLimit)
		case "cursor":
			p.Cursor, others = d.filter("cursor", value), true
		default:
			d.unknown(name)
		}
	}
	if key != "" && others {
		d.fault("idempotencyKey", onlyFilter)
	}
	return p, key, d.err()
}
