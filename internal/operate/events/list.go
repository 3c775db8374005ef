// Package events lists, redrives and discards outbox events, and enables their endpoints.
package events

import (
	"cmp"
	"context"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ListParked implements notifyq.Client.ListParked.
func ListParked(ctx context.Context, c *action.Client, p notifyqtype.ParkedParams) (notifyqtype.ParkedPage, error) {
	if err := checkOutboxAccess(c); err != nil {
		return notifyqtype.ParkedPage{}, err
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return notifyqtype.ParkedPage{}, err
	}

	if err := action.CheckText("Endpoint", p.Endpoint, MaxEndpointBytes); err != nil {
		return notifyqtype.ParkedPage{}, err
	}

	if err := action.CheckText("Topic", p.Topic, notifyqtype.MaxTopicBytes); err != nil {
		return notifyqtype.ParkedPage{}, err
	}
	if p.Topic != "" && p.Endpoint != "" {
		return notifyqtype.ParkedPage{}, action.Invalid("Endpoint", notWithTopic)
	}

	after, err := ParkedCursor.Decode(p.Cursor)
	if err != nil {
		return notifyqtype.ParkedPage{}, err
	}

	rows, err := parkedRows(ctx, c, p, after)
	if err != nil {
		return notifyqtype.ParkedPage{}, action.DatabaseError("list", err)
	}

	page := notifyqtype.ParkedPage{Events: action.FromRows(rows, parkedFromRow)}
	if err := identifyRequests(ctx, c, page.Events); err != nil {
		return notifyqtype.ParkedPage{}, action.DatabaseError("list", err)
	}

	if len(rows) == p.Limit {
		page.Next = ParkedCursor.Encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func parkedRows(ctx context.Context, c *action.Client, p notifyqtype.ParkedParams, after uuid.UUID) ([]store.ParkedEvent, error) {
	if p.Topic == "" {
		return c.Store.Parked(ctx, c.Pool, p.Endpoint, after, p.Limit)
	}

	untaken, err := c.DiagnosticReader().UntakenTopics(ctx, p.Topic)
	if err != nil {
		return nil, err
	}
	return c.Store.Failing(ctx, c.Pool, p.Topic, untaken, after, p.Limit)
}

// identifyRequests sets the tenant and the idempotency key of the events that are forwarded requests.
func identifyRequests(ctx context.Context, c *action.Client, events []notifyqtype.ParkedEvent) error {
	var ids []uuid.UUID
	for i := range events {
		if strings.HasPrefix(events[i].Topic, topics.ForwardPrefix) {
			ids = append(ids, events[i].ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	requests, err := c.Store.ForwardedRequests(ctx, c.Pool, ids)
	if err != nil {
		return err
	}

	for i := range events {
		request := requests[events[i].ID]
		events[i].Tenant = request.Tenant
		events[i].IdempotencyKey = visibleRequestKey(c, request)
	}
	return nil
}

func visibleRequestKey(c *action.Client, request store.ForwardedRequest) string {
	if action.CheckName("", request.IdempotencyKey, notifyqtype.MaxIdempotencyKeyBytes) != nil {
		return ""
	}
	if c.Options.MaskKeys {
		return mask.Key(request.IdempotencyKey, request.Recipient)
	}
	return request.IdempotencyKey
}

const (
	MaxEndpointBytes = 255
	notWithTopic     = "must not be combined with a topic"
)

var ParkedCursor = action.CursorFormat[uuid.UUID]{
	Marshal: func(id uuid.UUID) []byte { return id[:] },
	Unmarshal: func(b []byte) (uuid.UUID, bool) {
		id, err := uuid.FromBytes(b)
		return id, err == nil
	},
}

func parkedFromRow(r *store.ParkedEvent) notifyqtype.ParkedEvent {
	e := notifyqtype.ParkedEvent{
		ID:        r.ID,
		Topic:     r.Topic,
		Key:       r.Key,
		JobID:     r.JobID,
		Endpoint:  r.Endpoint,
		Reason:    notifyqtype.ParkedReason(r.Reason),
		Failures:  int(r.Failures),
		LastError: r.LastError,
		CreatedAt: action.UTC(r.CreatedAt),
		ParkedAt:  action.UTC(r.ParkedAt),
	}

	if r.JobID != uuid.Nil {
		e.Topic = TopicOf(r.Status)
		e.Key = r.JobID.String()
	}
	return e
}

// ListBlocked implements notifyq.Client.ListBlocked.
func ListBlocked(ctx context.Context, c *action.Client, p notifyqtype.BlockedParams) (notifyqtype.BlockedPage, error) {
	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := cmp.Or(checkOutboxAccess(c), action.CheckPageSize(p.Limit)); err != nil {
		return notifyqtype.BlockedPage{}, err
	}

	after, err := ParkedCursor.Decode(p.Cursor)
	if err != nil {
		return notifyqtype.BlockedPage{}, err
	}

	untaken, err := c.DiagnosticReader().UntakenTopics(ctx, "")
	if err != nil {
		return notifyqtype.BlockedPage{}, action.DatabaseError("list", err)
	}

	rows, err := c.Store.Blocking(ctx, c.Pool, untaken, after, p.Limit)
	if err != nil {
		return notifyqtype.BlockedPage{}, action.DatabaseError("list", err)
	}

	page := notifyqtype.BlockedPage{Keys: action.FromRows(rows, blockedFromRow)}
	if len(rows) == p.Limit {
		page.Next = ParkedCursor.Encode(rows[len(rows)-1].ID)
	}
	return page, nil
}

func blockedFromRow(r *store.BlockingEvent) notifyqtype.BlockedKey {
	return notifyqtype.BlockedKey{
		Tenant:    r.Tenant,
		Key:       r.Key,
		Waiting:   r.Waiting,
		EventID:   r.ID,
		Topic:     r.Topic,
		Reason:    notifyqtype.ParkedReason(r.Reason),
		Failures:  r.Failures,
		LastError: r.LastError,
		CreatedAt: action.UTC(r.CreatedAt),
	}
}

// JobEvents implements notifyq.Client.JobEvents.
func JobEvents(ctx context.Context, c *action.Client, id uuid.UUID) ([]notifyqtype.JobEvent, error) {
	if c.ScopeErr != nil {
		return nil, c.ScopeErr
	}

	rows, ok, err := c.Store.JobEvents(ctx, c.Pool, id, c.Tenant)
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if !ok {
		return nil, notifyqtype.ErrNotFound
	}

	events := make([]notifyqtype.JobEvent, len(rows))
	for i := range rows {
		r := &rows[i]
		events[i] = notifyqtype.JobEvent{
			ID:           r.ID,
			Topic:        TopicOf(r.Status),
			RedriveCount: int(r.RedriveCount),
			CreatedAt:    action.UTC(r.CreatedAt),
			PublishedAt:  action.UTC(r.PublishedAt),
			ParkedAt:     action.UTC(r.ParkedAt),
			Reason:       notifyqtype.ParkedReason(r.Reason),
			Failures:     int(r.Failures),
		}

		if r.PublishedAt.IsZero() && r.ParkedAt.IsZero() {
			events[i].NextAttemptAt = action.UTC(r.NextAttemptAt)
		}
		if c.Tenant == nil { // endpoints are shared by all tenants
			events[i].Endpoint = r.Endpoint
			events[i].LastError = r.LastError
		}
	}

	return events, nil
}

// TopicOf returns the event topic for a stored job status.
func TopicOf(status int16) string {
	switch store.StatusOf(status) {
	case notifyqtype.StatusSent:
		return notifyqtype.TopicSent
	case notifyqtype.StatusFailed:
		return notifyqtype.TopicFailed
	default:
		return notifyqtype.TopicDeadLettered
	}
}

// checkOutboxAccess returns an error for a tenant-scoped client.
func checkOutboxAccess(c *action.Client) error {
	return c.CheckUnscoped("the outbox is shared by all tenants")
}
