package notifyq

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"regexp"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/events"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/store"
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
	if c.base().ScopeErr != nil {
		return nil, c.base().ScopeErr
	}

	rows, ok, err := c.base().Store.Operations(ctx, c.base().Pool, id, c.base().Tenant)
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if !ok {
		return nil, ErrNotFound
	}

	operations := make([]JobOperation, len(rows))
	for i, r := range rows {
		operations[i] = JobOperation{At: action.UTC(r.At), What: r.What}
		if c.base().Tenant == nil { // the actor may not belong to the job's tenant
			operations[i].Operation = Operation{Actor: r.By.Actor, Reason: r.By.Reason}
		}
	}
	return operations, nil
}

// AuditEntry is an entry of the audit log. See [notifyqtype.AuditEntry].
type AuditEntry = notifyqtype.AuditEntry

// AuditParams holds the filters and pagination options for [Client.AuditLog]. See [notifyqtype.AuditParams].
type AuditParams = notifyqtype.AuditParams

var auditAction = regexp.MustCompile(`^[a-z_]{0,40}$`)

var auditCursor = action.CursorFormat[int64]{
	First:   math.MaxInt64,
	Marshal: func(id int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(id)) },
	Unmarshal: func(b []byte) (int64, bool) {
		if len(b) != 8 {
			return 0, false
		}
		return int64(binary.BigEndian.Uint64(b)), true
	},
}

// AuditLog returns one page of the audit log, newest first. Each call examines at most 20,000 rows, and a large
// action has many. A page can therefore be short or empty even though more results follow.
func (c *Client) AuditLog(ctx context.Context, p AuditParams) (page []AuditEntry, next string, err error) {
	if c.base().ScopeErr != nil {
		return nil, "", c.base().ScopeErr
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return nil, "", err
	}
	if !auditAction.MatchString(p.Action) {
		return nil, "", action.Invalid("Action", "must be at most 40 lowercase letters and underscores, such as set_limits")
	}
	if p.Actor != "" && c.base().Tenant != nil { // the results would confirm a guessed name
		return nil, "", action.Invalid("Actor", "can be used only with access to all tenants")
	}

	tenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}

	before, err := auditCursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	if err := action.CheckText("Actor", p.Actor, action.MaxTextBytes); err != nil {
		return nil, "", err
	}

	filter := store.AuditFilter{Tenant: tenant, What: p.Action, Actor: p.Actor}
	rows, last, err := c.base().Store.AuditLog(ctx, c.base().Pool, filter, before, p.Limit)
	if err != nil {
		return nil, "", action.DatabaseError("read the audit log", err)
	}

	for i := range rows {
		page = append(page, c.auditEntry(&rows[i]))
	}

	if last != nil {
		next = auditCursor.Encode(*last)
	}
	return page, next, nil
}

func (c *Client) auditEntry(row *store.AuditEntry) AuditEntry {
	e := AuditEntry{
		At:         action.UTC(row.At),
		Action:     row.What,
		AllTenants: row.Tenant == nil,
		Affected:   row.Affected,
		Details:    string(row.Details.WithFollowing(row.What, row.Others)),
		JobID:      row.JobID,
		EventID:    row.EventID,
		RedriveID:  row.Redrive,
		Channel:    Channel(row.Channel),
		Group:      row.Group,
		Category:   row.Category,
		Endpoint:   row.Endpoint,
		Topic:      row.Topic,
		KeyName:    row.KeyName,
		User:       row.User,
	}

	if row.Tenant != nil {
		e.Tenant = *row.Tenant
	}
	if c.base().Tenant == nil { // the actor may not belong to the entry's tenant
		e.Operation = Operation(row.By)
	}
	return e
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
