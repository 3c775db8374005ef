package httpapi

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/webhooks"
	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func listDeliveries(ctx context.Context, call *route.Call) (route.Reply, error) {
	limit, err := call.Limit()
	if err != nil {
		return route.Reply{}, err
	}

	var req replayWebhookBody
	if err := fieldsError(decode.Query(call.Query, &req)); err != nil {
		return route.Reply{}, err
	}

	page, next, err := webhooksOf(call).Deliveries(ctx, call.Request.PathValue("name"), req.filter(limit))
	if err != nil {
		return route.Reply{}, err
	}

	body := api.WebhookDeliveries{Items: make([]api.WebhookDelivery, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = newWebhookDeliveryBody(&page[i])
	}
	return route.Reply{Body: body}, nil
}

func getDelivery(ctx context.Context, call *route.Call) (route.Reply, error) {
	eventID, err := pathUUID(call, "eventId")
	if err != nil {
		return route.Reply{}, err
	}

	delivery, err := webhooksOf(call).Delivery(ctx, call.Request.PathValue("name"), eventID)
	if err != nil {
		return route.Reply{}, err
	}
	if !call.ReadsWebhookBodies {
		delivery = delivery.WithoutBodies()
	}

	return route.Reply{Body: newDeliveryDetails(&delivery)}, nil
}

type revealDeliveryBody struct {
	Reason string `json:"reason" decode:"library" minLength:"1" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

func revealDelivery(ctx context.Context, call *route.Call) (route.Reply, error) {
	eventID, err := pathUUID(call, "eventId")
	if err != nil {
		return route.Reply{}, err
	}

	var req revealDeliveryBody
	if err := call.Decode(&req); err != nil {
		return route.Reply{}, err
	}

	delivery, err := webhooks.Reveal(ctx, core.Of(webhookOwner(call)), call.Request.PathValue("name"), eventID, call.Operation(req.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: newDeliveryDetails(&delivery)}, nil
}

func newDeliveryDetails(delivery *notifyq.WebhookDelivery) api.WebhookDeliveryDetails {
	body := api.WebhookDeliveryDetails{
		WebhookDelivery: newWebhookDeliveryBody(delivery),
		RequestBody:     api.Text(delivery.Body),
		Attempts:        make([]api.WebhookAttempt, len(delivery.Attempts)),
	}
	for i, attempt := range delivery.Attempts {
		body.Attempts[i] = api.WebhookAttempt{
			At:              api.At(attempt.At),
			Status:          optionalStatus(attempt.Status),
			DurationSeconds: attempt.Duration.Seconds(),
			Error:           api.Text(attempt.Error),
			Response:        api.Text(attempt.Response),
			Interrupted:     attempt.Interrupted,
		}
	}
	return body
}

// optionalStatus returns nil if there was no response.
func optionalStatus(status int) *int {
	if status == 0 {
		return nil
	}
	return &status
}

func replayDeliveries(ctx context.Context, call *route.Call) (route.Reply, error) {
	var req replayWebhookBody
	if err := call.Decode(&req); err != nil {
		return route.Reply{}, err
	}

	n, next, err := webhooksOf(call).Replay(ctx, call.Request.PathValue("name"), req.filter(0), call.Operation(req.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.ReplayedWebhook{Replayed: n, NextCursor: api.Text(next)}}, nil
}

// replayWebhookBody also holds the parameters that select deliveries for a list.
type replayWebhookBody struct {
	EventID string `json:"eventId,omitempty" decode:"nonempty,eventID" format:"uuid"`
	State   string `json:"state,omitempty" decode:"nonempty,library" enum:"pending,published,parked,unpublished" doc:"Only deliveries in this state. published means succeeded, and parked means failed. unpublished selects all that have not succeeded"`
	Since   string `json:"since,omitempty" decode:"nonempty,time" format:"date-time" doc:"Only events created at or after this time"`
	Until   string `json:"until,omitempty" decode:"nonempty,time" format:"date-time" doc:"Only events created before this time"`
	Cursor  string `json:"cursor,omitempty" decode:"nonempty" doc:"The nextCursor of the previous response"`
	Reason  string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

func (b *replayWebhookBody) filter(limit int) notifyq.WebhookDeliveryFilter {
	id, _ := uuid.Parse(b.EventID) // an absent one is uuid.Nil
	states := []notifyq.WebhookState{notifyq.WebhookPending, notifyq.WebhookPublished, notifyq.WebhookParked, notifyq.WebhookUnpublished}
	return notifyq.WebhookDeliveryFilter{
		EventID: id,
		State:   normalize(b.State, states),
		Since:   timeOf(b.Since),
		Until:   timeOf(b.Until),
		Limit:   limit,
		Cursor:  b.Cursor,
	}
}

func newWebhookDeliveryBody(d *notifyq.WebhookDelivery) api.WebhookDelivery {
	return api.WebhookDelivery{
		ID:            d.ID.String(),
		EventID:       d.EventID.String(),
		Topic:         d.Topic,
		State:         string(d.State),
		ParkedReason:  api.Text(d.ParkedReason),
		JobID:         api.OptionalID(d.JobID),
		Failures:      d.Failures,
		LastStatus:    optionalStatus(d.LastStatus),
		LastError:     api.Text(d.LastError),
		CreatedAt:     api.At(d.CreatedAt),
		NextAttemptAt: api.At(d.NextAttemptAt),
		FinishedAt:    api.At(d.FinishedAt),
	}
}
