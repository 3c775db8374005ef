package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// TopicWebhookTest is the topic of the event that [WebhookEndpoints.SendTest] sends.
const TopicWebhookTest = "webhook.test"

// WebhookState is the state of a [WebhookDelivery].
type WebhookState string

// The states of a webhook delivery.
const (
	WebhookPending   WebhookState = "pending"
	WebhookPublished WebhookState = "published"
	WebhookParked    WebhookState = "parked"
)

var webhookStates = []WebhookState{
	store.DeliveryPending: WebhookPending, store.DeliveryPublished: WebhookPublished, store.DeliveryParked: WebhookParked,
}

// WebhookDelivery is the delivery of one event to one of a tenant's endpoints.
type WebhookDelivery struct {
	ID            uuid.UUID // identifies the delivery in logs
	EventID       uuid.UUID // the same for every endpoint, attempt and replay
	JobID         uuid.UUID // zero if the event is not about a job
	Topic         string
	State         WebhookState
	ParkedReason  ParkedReason
	Failures      int    // failed attempts since the delivery was created or replayed
	LastError     string // includes the status and the redacted body of the response, if there was one
	CreatedAt     time.Time
	NextAttemptAt time.Time // zero unless an attempt is scheduled
	FinishedAt    time.Time // when it was published or parked
}

// WebhookDeliveryFilter selects one page of an endpoint's deliveries. All fields are optional.
type WebhookDeliveryFilter struct {
	EventID      uuid.UUID
	State        WebhookState
	Since, Until time.Time // bounds on CreatedAt; Until is exclusive
	Limit        int       // 1 to 1,000; the default is 50 for Deliveries and 1,000 for Replay
	Cursor       string    // next from the previous call
}

// SendTest queues a test event for an endpoint, regardless of its filter, and returns the event's ID. The event is retried
// like any other, and its result appears in [WebhookEndpoints.Deliveries].
func (ws WebhookEndpoints) SendTest(ctx context.Context, name string, op Operation) (uuid.UUID, error) {
	id := uuid.New()
	_, err := ws.change(ctx, "test_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) error {
		return ws.c.store.InsertTestDelivery(ctx, q, e, id, TopicWebhookTest)
	})
	if err != nil {
		return uuid.Nil, err
	}
	return id, nil
}

// Deliveries returns one page of an endpoint's delivery log, newest first. next is empty on the last page.
func (ws WebhookEndpoints) Deliveries(ctx context.Context, name string, f WebhookDeliveryFilter) (page []WebhookDelivery, next string, err error) {
	filter, err := f.parse(50)
	if err != nil {
		return nil, "", err
	}
	e, err := ws.find(ctx, ws.c.pool, name, false)
	if err != nil {
		return nil, "", databaseError("list deliveries", err)
	}
	rows, next, err := ws.logPage(ctx, ws.c.pool, e, filter)
	for _, r := range rows {
		page = append(page, WebhookDelivery{
			ID: r.ID, EventID: r.EventID, JobID: r.JobID.UUID, Topic: r.Topic, State: webhookStates[r.State],
			ParkedReason: ParkedReason(r.ParkedReason), Failures: int(r.Failures), LastError: r.LastError,
			CreatedAt: utc(r.CreatedAt), NextAttemptAt: utc(r.NextAttemptAt), FinishedAt: utc(r.EndedAt),
		})
	}
	return page, next, databaseError("list deliveries", err)
}

// Replay makes one page of deliveries due again, with the same event IDs and bodies and a new retry budget. It skips
// deliveries that are in flight. The filter must have an EventID, State or Since. To replay the remaining deliveries, repeat
// the call with next as the cursor until next is empty. Replay returns [ErrNotFound] if no delivery matches an EventID.
func (ws WebhookEndpoints) Replay(ctx context.Context, name string, f WebhookDeliveryFilter, op Operation) (replayed int, next string, err error) {
	filter, err := f.parse(1000)
	if err != nil {
		return 0, "", err
	}
	if f.EventID == uuid.Nil && f.State == "" && f.Since.IsZero() {
		return 0, "", invalid("Since", "is required unless an event ID or a state is given")
	}
	_, err = ws.change(ctx, "replay_webhook", name, op, func(q store.Querier, e *store.TenantEndpoint) (err error) {
		replayed, next, err = ws.replay(ctx, q, e, filter)
		return err
	})
	if err != nil {
		return 0, "", err
	}
	return replayed, next, nil
}

func (ws WebhookEndpoints) replay(ctx context.Context, q store.Querier, e *store.TenantEndpoint, f store.DeliveryFilter) (int, string, error) {
	rows, next, err := ws.logPage(ctx, q, e, f)
	if err != nil || len(rows) == 0 && f.EventID != uuid.Nil {
		return 0, "", cmp.Or(err, ErrNotFound)
	}
	n, err := ws.c.store.ReplayDeliveries(ctx, q, rows)
	return n, next, err
}

func (ws WebhookEndpoints) logPage(
	ctx context.Context, q store.Querier, e *store.TenantEndpoint, f store.DeliveryFilter,
) (rows []store.LoggedDelivery, next string, err error) {
	limit := f.Limit
	f.Endpoint, f.Limit = e.ID, limit+1
	if rows, err = ws.c.store.DeliveryLog(ctx, q, f); len(rows) <= limit {
		return rows, "", err
	}
	last := rows[limit-1]
	cursor := binary.BigEndian.AppendUint64(last.EventID[:], uint64(last.CreatedAt.UnixMicro()))
	return rows[:limit], base64.RawURLEncoding.EncodeToString(cursor), err
}

// endOfLog is later than every delivery.
var endOfLog = time.Date(9999, time.December, 31, 0, 0, 0, 0, time.UTC)

func (f *WebhookDeliveryFilter) parse(defaultLimit int) (store.DeliveryFilter, error) {
	out := store.DeliveryFilter{
		States: []int32{store.DeliveryPending, store.DeliveryPublished, store.DeliveryParked},
		Since:  f.Since, Before: store.Mark{At: endOfLog}, EventID: f.EventID, Limit: cmp.Or(f.Limit, defaultLimit),
	}
	if i := slices.Index(webhookStates, f.State); i >= 0 {
		out.States = out.States[i : i+1]
	} else if f.State != "" {
		return out, invalid("State", "must be pending, published or parked")
	}
	if out.Limit < 1 || out.Limit > 1000 {
		return out, invalid("Limit", "must be between 1 and 1,000")
	}
	if !f.Until.IsZero() {
		if !f.Until.After(f.Since) {
			return out, invalid("Until", "must be after the start time")
		}
		out.Before.At = f.Until
	}
	if f.Cursor != "" {
		const idBytes = len(uuid.Nil)
		raw, err := base64.RawURLEncoding.DecodeString(f.Cursor)
		if err != nil || len(raw) != idBytes+8 || binary.BigEndian.Uint64(raw[idBytes:]) > uint64(max(out.Before.At.UnixMicro(), 0)) {
			return out, invalid("Cursor", "must come from the previous page")
		}
		out.Before = store.Mark{At: time.UnixMicro(int64(binary.BigEndian.Uint64(raw[idBytes:]))), ID: uuid.UUID(raw[:idBytes])}
	}
	return out, cmp.Or(checkTime("Since", f.Since), checkTime("Until", f.Until))
}
