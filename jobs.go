package notifyq

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/operate/events"
	"github.com/notifyq/notifyq/internal/operate/inspect"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Get returns the job with the given ID, or [ErrNotFound]. Concurrent calls are batched into one query, which always
// starts after each call began.
func (c *Client) Get(ctx context.Context, id uuid.UUID) (Job, error) {
	return jobs.Get(ctx, c.base(), id)
}

// GetByKey returns the job with the given idempotency key in the client's tenant, or [ErrNotFound]. An unscoped client
// searches only jobs without a tenant; use [Client.ListByKey] to search all tenants.
func (c *Client) GetByKey(ctx context.Context, key string) (Job, error) {
	return jobs.GetByKey(ctx, c.base(), key)
}

// ListByKey returns the jobs with the given idempotency key, newest first. A tenant-scoped client gets at most one job.
// An unscoped client gets one per tenant, up to 1,000.
func (c *Client) ListByKey(ctx context.Context, key string) ([]Job, error) {
	return jobs.ListByKey(ctx, c.base(), key)
}

// ListByKeyPrefix returns up to 50 jobs whose idempotency keys start with prefix, ordered by key. Use it, for example,
// to find all notifications for an order. A tenant-scoped client searches only the first 10,000 matches across all
// tenants.
func (c *Client) ListByKeyPrefix(ctx context.Context, prefix string) ([]Job, error) {
	return jobs.ListByKeyPrefix(ctx, c.base(), prefix)
}

// Attempts returns a job's attempt history, oldest first, including attempts before a redrive. Refunded attempts are
// omitted. StartedAt is not recorded for the successful attempt and is zero. Worker is empty for a tenant-scoped client.
func (c *Client) Attempts(ctx context.Context, id uuid.UUID) ([]Attempt, error) {
	return jobs.Attempts(ctx, c.base(), id)
}

// JobOperation is an audit log entry for an operator action on a job, either alone or as part of a bulk action. See
// [notifyqtype.JobOperation].
type JobOperation = notifyqtype.JobOperation

// Operations returns a job's latest 100 audit log entries, oldest first, or [ErrNotFound]. Only the most recent bulk
// redrive is included; Job.RedriveCount counts every redrive.
func (c *Client) Operations(ctx context.Context, id uuid.UUID) ([]JobOperation, error) {
	return inspect.Operations(ctx, c.base(), id)
}

// AuditEntry is an entry of the audit log. See [notifyqtype.AuditEntry].
type AuditEntry = notifyqtype.AuditEntry

// AuditParams holds the filters and pagination options for [Client.AuditLog]. See [notifyqtype.AuditParams].
type AuditParams = notifyqtype.AuditParams

// AuditLog returns one page of the audit log, newest first. Each call examines at most 20,000 rows, and a large
// action has many. A page can therefore be short or empty even though more results follow.
func (c *Client) AuditLog(ctx context.Context, p AuditParams) (page []AuditEntry, next string, err error) {
	return inspect.AuditLog(ctx, c.base(), p)
}

// JobEvent is an outbox event that reports a job's outcome. See [notifyqtype.JobEvent].
type JobEvent = notifyqtype.JobEvent

// JobEvents returns the retained events for a job's latest 100 outcomes, oldest first, or [ErrNotFound].
func (c *Client) JobEvents(ctx context.Context, id uuid.UUID) ([]JobEvent, error) {
	return events.JobEvents(ctx, c.base(), id)
}

// DeliveryState is the result of a delivery to a job's recipient, according to its reports. See [notifyqtype.DeliveryState].
type DeliveryState = notifyqtype.DeliveryState

// The delivery states, lowest first. See [notifyqtype.DeliveryState].
const (
	DeliveryDropped    = notifyqtype.DeliveryDropped
	DeliveryDelivered  = notifyqtype.DeliveryDelivered
	DeliveryBounced    = notifyqtype.DeliveryBounced
	DeliveryComplained = notifyqtype.DeliveryComplained
)

// Topics of the events that ClientConfig.ReportEvents turns on. See [notifyqtype.TopicDropped].
const (
	TopicDropped    = notifyqtype.TopicDropped
	TopicDelivered  = notifyqtype.TopicDelivered
	TopicBounced    = notifyqtype.TopicBounced
	TopicComplained = notifyqtype.TopicComplained
)
