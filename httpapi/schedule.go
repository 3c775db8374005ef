package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

const notificationExample = `{
  "idempotencyKey": "order-1234-confirmation",
  "recipient": "ann@example.com",
  "channel": "EMAIL",
  "payload": {"subject": "Your order", "text": "It is on its way."}
}`

func (a *api) scheduleEndpoint() endpoint {
	location := map[string]string{"Location": "The path of the job"}
	return endpoint{
		op: huma.Operation{
			OperationID: "schedule-notification", Method: http.MethodPost, Path: "/notifications", Summary: "Schedule a notification",
			Description: "Enqueues a notification and responds after it is committed. Repeating the request with the same " +
				"idempotency key returns the same job, so it is safe to retry after any failure.",
			Tags: []string{tagNotifications},
		},
		scope:   ScopeSchedule,
		grouped: true,
		body: &bodyType{
			model: notificationBody{}, doc: notificationDocs(), example: notificationExample, maxBytes: a.maxScheduleBytes(),
		},
		successes: []success{
			{status: http.StatusCreated, doc: "The new job", body: jobBody{}, headers: location},
			{
				status: http.StatusOK, doc: "The current state of the job that an identical earlier request created", body: jobBody{},
				headers: map[string]string{"Location": location["Location"], headerReplayed: "true"},
			},
		},
		problems: []int{http.StatusConflict},
		serve:    a.schedule,
	}
}

const headerReplayed = "Idempotent-Replayed"

func (a *api) schedule(ctx context.Context, c *call) (reply, error) {
	n, broken := a.decodeNotification("body", c.body)
	if broken != nil {
		return reply{}, invalidFields(broken)
	}
	scheduled, err := c.client.Schedule(ctx, n)
	if err != nil {
		return reply{}, err
	}
	header := [][2]string{{"Location", mountPrefix(c.request) + "/notifications/" + scheduled.ID.String()}}
	if scheduled.Replayed {
		header = append(header, [2]string{headerReplayed, "true"})
		return reply{status: http.StatusOK, body: newJobBody(&scheduled.Job), header: header}, nil
	}
	job := newJobBody(&scheduled.Job)
	job.Replaced, job.InFlight = scheduled.Replaced, scheduled.InFlight
	return reply{status: http.StatusCreated, body: job, header: header}, nil
}

func (a *api) batchEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "schedule-notifications", Method: http.MethodPost, Path: "/notifications/batch",
			Summary: "Schedule up to 1,000 notifications",
			Description: "Enqueues all valid notifications in one transaction and returns one result for each, in request " +
				"order. The status is 200 even if every notification is rejected.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeSchedule,
		body: &bodyType{
			model: batchBody{}, example: `{"notifications": [` + notificationExample + `]}`,
			maxBytes: max(maxBatchBytes, a.maxScheduleBytes()), batch: true,
		},
		successes: []success{{status: http.StatusOK, doc: "One result for each notification, in order", body: resultsBody{}}},
		serve:     a.scheduleBatch,
	}
}

// resultsBody is the response to a batch.
type resultsBody struct {
	_       struct{}     `additionalProperties:"true"`
	Results []resultBody `json:"results" nullable:"false"`
}

func (a *api) scheduleBatch(ctx context.Context, c *call) (reply, error) {
	items, err := decodeBatch(c.body)
	if err != nil {
		return reply{}, err
	}
	results := make([]resultBody, len(items))
	notifications, indexes := make([]notifyq.Notification, 0, len(items)), make([]int, 0, len(items))
	for i, item := range items {
		if c.checkItems {
			if err := checkItem(item); err != nil {
				results[i] = refusedResult(err)
				continue
			}
		}
		n, broken := a.decodeNotification("notification", item)
		if broken != nil {
			results[i] = refusedResult(invalidFields(broken))
			continue
		}
		notifications, indexes = append(notifications, n), append(indexes, i)
	}
	scheduled, err := c.client.ScheduleMany(ctx, notifications)
	if err != nil {
		return reply{}, err
	}
	for i := range scheduled {
		s := &scheduled[i]
		if s.Err != nil {
			results[indexes[i]] = refusedResult(s.Err)
			continue
		}
		results[indexes[i]] = resultBody{ID: s.ID.String(), Replayed: &s.Replayed, Replaced: s.Replaced, InFlight: s.InFlight}
	}
	return reply{body: resultsBody{Results: results}}, nil
}
