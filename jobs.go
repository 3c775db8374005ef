package notifyq

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"math"
	"regexp"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Get returns the job with the given ID, or [ErrNotFound]. Concurrent calls are batched into one query, which always
// starts after each call began.
func (c *Client) Get(ctx context.Context, id uuid.UUID) (Job, error) {
	if c.base().ScopeErr != nil {
		return Job{}, c.base().ScopeErr
	}

	found, err := c.base().Reads.Do(ctx, id)
	if err != nil {
		return Job{}, action.DatabaseError("read", err)
	}
	if c.base().Tenant != nil && found.Job.Tenant != *c.base().Tenant {
		return Job{}, ErrNotFound
	}

	action.RecordReadAge(ctx, found.Server)
	return c.visibleJob(found.Job), nil
}

type readCall = groupcommit.Call[uuid.UUID, action.FoundJob]

func newReads(c *Client) action.Reads {
	return &groupcommit.Group[uuid.UUID, action.FoundJob]{Run: c.readBatch, Name: "Get", Logger: c.base().Log, Unshared: c.base().HasPoolHook}
}

// readBatch completes each call with its job or ErrNotFound. Jobs missing on the replica are read from the primary.
func (c *Client) readBatch(ctx context.Context, calls []*readCall) (separate []*readCall) {
	found := make(map[uuid.UUID]action.FoundJob, len(calls))
	missing := make(map[uuid.UUID]bool, len(calls))
	for _, call := range calls {
		missing[call.Request] = true
	}

	err := c.base().Servers.Do(ctx, action.ReadTimeout+c.base().Margins.Timeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		// Rows are valid even if their read-only transaction then fails to end.
		ids := slices.Collect(maps.Keys(missing))
		rows, err := c.base().Store.Jobs(ctx, from.Pool, nil, ids...)
		c.base().Channels.AddWarnings(ctx, c.base().Store, from.Pool, rows)

		for i := range rows {
			found[rows[i].ID] = action.FoundJob{Job: &rows[i], Server: from}
			delete(missing, rows[i].ID)
		}

		return len(missing) == 0, err
	})

	for _, call := range calls {
		if result, ok := found[call.Request]; ok { // even if the primary then failed for other jobs
			call.Result = result
		} else {
			call.Err = cmp.Or(err, ErrNotFound)
		}
	}

	return nil
}

func (c *Client) getJob(ctx context.Context, q store.Querier, id uuid.UUID) (Job, error) {
	return c.singleJob(c.base().Store.Jobs(ctx, q, c.base().Tenant, id))
}

// GetByKey returns the job with the given idempotency key in the client's tenant, or [ErrNotFound]. An unscoped client
// searches only jobs without a tenant; use [Client.ListByKey] to search all tenants.
func (c *Client) GetByKey(ctx context.Context, key string) (Job, error) {
	if err := action.CheckName("IdempotencyKey", key, MaxIdempotencyKeyBytes); err != nil {
		return Job{}, err
	}

	rows, err := c.readJobs(ctx, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return c.base().Store.JobByKey(ctx, pool, c.base().TenantName(), key)
	})
	return c.singleJob(rows, err)
}

// ListByKey returns the jobs with the given idempotency key, newest first. A tenant-scoped client gets at most one job.
// An unscoped client gets one per tenant, up to 1,000.
func (c *Client) ListByKey(ctx context.Context, key string) ([]Job, error) {
	if err := action.CheckName("IdempotencyKey", key, MaxIdempotencyKeyBytes); err != nil {
		return nil, err
	}

	rows, err := c.readJobs(ctx, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return c.findByKey(ctx, pool, c.base().Tenant, key)
	})
	return c.visibleJobs(rows), action.DatabaseError("read", err)
}

// ListByKeyPrefix returns up to 50 jobs whose idempotency keys start with prefix, ordered by key. Use it, for example,
// to find all notifications for an order. A tenant-scoped client searches only the first 10,000 matches across all
// tenants.
func (c *Client) ListByKeyPrefix(ctx context.Context, prefix string) ([]Job, error) {
	if err := action.CheckName("IdempotencyKey", prefix, MaxIdempotencyKeyBytes); err != nil {
		return nil, err
	}

	rows, err := c.readJobs(ctx, func(ctx context.Context, pool *pgxpool.Pool) ([]store.Job, error) {
		return c.findByKeyPrefix(ctx, pool, c.base().Tenant, prefix)
	})
	return c.visibleJobs(rows), action.DatabaseError("read", err)
}

// readJobs runs find on the replica, and on the primary if the replica has no such job. Rows that were read before an error
// are returned with it.
func (c *Client) readJobs(ctx context.Context, find func(context.Context, *pgxpool.Pool) ([]store.Job, error)) ([]store.Job, error) {
	var rows []store.Job
	err := c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (found bool, err error) {
		rows, err = find(ctx, from.Pool)
		c.base().Channels.AddWarnings(ctx, c.base().Store, from.Pool, rows)
		return len(rows) > 0, err
	})
	return rows, err
}

func (c *Client) visibleJobs(rows []store.Job) []Job { return action.FromRows(rows, c.visibleJob) }

// singleJob converts the result of a query for one job.
func (c *Client) singleJob(rows []store.Job, err error) (Job, error) {
	if err != nil {
		return Job{}, action.DatabaseError("read", err)
	}
	if len(rows) == 0 {
		return Job{}, ErrNotFound
	}
	return c.visibleJob(&rows[0]), nil
}

// Attempts returns a job's attempt history, oldest first, including attempts before a redrive. Refunded attempts are
// omitted. StartedAt is not recorded for the successful attempt and is zero. Worker is empty for a tenant-scoped client.
func (c *Client) Attempts(ctx context.Context, id uuid.UUID) ([]Attempt, error) {
	var jobs []store.Job
	var rows []store.Attempt
	err := c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (found bool, err error) {
		jobs, err = c.base().Store.Jobs(ctx, from.Pool, c.base().Tenant, id)
		if err != nil {
			return false, err
		}
		if len(jobs) == 0 {
			return false, nil
		}

		rows, err = c.base().Store.Attempts(ctx, from.Pool, id)
		return true, err
	})
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if len(jobs) == 0 {
		return nil, ErrNotFound
	}

	return c.visibleAttempts(rows), nil
}

func attemptsFromRows(rows []store.Attempt) []Attempt {
	attempts := make([]Attempt, len(rows))
	for i, r := range rows {
		attempts[i] = Attempt{
			RedriveCount: int(r.RedriveCount),
			Number:       int(r.Number),
			StartedAt:    action.UTC(r.StartedAt),
			EndedAt:      action.UTC(r.EndedAt),
			Class:        r.Class,
			Error:        r.Error,
			ErrorCode:    r.ErrorCode,
			Provider:     r.Provider,
			Worker:       r.Worker,
		}
	}

	return attempts
}

// jobFromRow converts a stored row to a Job.
func jobFromRow(row *store.Job) Job {
	job := Job{
		ID:                    row.ID,
		Status:                store.StatusOf(row.Status),
		Tenant:                row.Tenant,
		IdempotencyKey:        visibleKey(row),
		Recipient:             row.Recipient,
		Channel:               Channel(row.Channel),
		Priority:              Priority(row.Priority),
		ScheduledAt:           action.UTC(row.ScheduledAt),
		NextAttemptAt:         action.UTC(row.NextAttemptAt),
		ExpiresAt:             action.UTC(row.ExpiresAt),
		AttemptCount:          int(row.AttemptCount),
		MaxAttempts:           int(row.MaxAttempts),
		LastError:             row.LastError,
		Reason:                row.Reason,
		ProviderID:            row.ProviderID,
		LockedBy:              row.LockedBy,
		LeasedUntil:           action.UTC(row.LeasedUntil),
		ErrorCode:             row.ErrorCode,
		Provider:              row.Provider,
		Warning:               row.Warning,
		Group:                 row.Group,
		Category:              row.Category,
		TimeZone:              row.TimeZone,
		Sensitive:             row.Sensitive,
		User:                  row.User,
		FallbackID:            row.FallbackID,
		FallbackFor:           row.FallbackFor,
		FallbackStarted:       row.FallbackStarted,
		Digest:                Digest{Key: row.DigestKey, Window: row.DigestWindow},
		DigestID:              row.DigestID,
		DigestSize:            row.DigestSize,
		DeliveryState:         DeliveryState(row.DeliveryState),
		DeliveryStateAt:       action.UTC(row.DeliveryStateAt),
		ErasedAt:              action.UTC(row.ErasedAt),
		RedriveCount:          int(row.RedriveCount),
		LastRedrivenAt:        action.UTC(row.LastRedrivenAt),
		ReconciliationGranted: row.Granted,
		CreatedAt:             action.UTC(row.Created),
		UpdatedAt:             action.UTC(row.Updated),
	}

	switch job.Status {
	case StatusSent:
		job.SentAt = action.UTC(row.FinishedAt)
	case StatusFailed:
		job.FailedAt = action.UTC(row.FinishedAt)
	case StatusDeadLettered:
		job.DeadLetteredAt = action.UTC(row.FinishedAt)
	case StatusCancelled:
		job.CancelledAt = action.UTC(row.FinishedAt)
	case StatusPending, StatusProcessing:
	}

	return job
}

// visibleJob converts a row for this client. Tenants do not see worker names or operators' reasons.
func (c *Client) visibleJob(row *store.Job) Job {
	j := jobFromRow(row)
	if c.base().Tenant != nil {
		j.LockedBy = ""
		if row.PrivateReason {
			j.Reason = ""
		}
	}
	return j
}

// visibleAttempts is like job, for a job's attempts.
func (c *Client) visibleAttempts(rows []store.Attempt) []Attempt {
	attempts := attemptsFromRows(rows)
	if c.base().Tenant != nil {
		for i := range attempts {
			attempts[i].Worker = ""
		}
	}
	return attempts
}

// visibleKey returns the idempotency key to show. Earlier releases stored no masked key when they erased a job.
func visibleKey(row *store.Job) string {
	if row.ErasedAt.IsZero() {
		return row.Key
	}
	return mask.Key(row.Key, "")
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
	if c.base().ScopeErr != nil {
		return nil, c.base().ScopeErr
	}

	rows, ok, err := c.base().Store.JobEvents(ctx, c.base().Pool, id, c.base().Tenant)
	if err != nil {
		return nil, action.DatabaseError("read", err)
	}
	if !ok {
		return nil, ErrNotFound
	}

	events := make([]JobEvent, len(rows))
	for i := range rows {
		r := &rows[i]
		events[i] = JobEvent{
			ID:           r.ID,
			Topic:        topicOf(r.Status),
			RedriveCount: int(r.RedriveCount),
			CreatedAt:    action.UTC(r.CreatedAt),
			PublishedAt:  action.UTC(r.PublishedAt),
			ParkedAt:     action.UTC(r.ParkedAt),
			Reason:       ParkedReason(r.Reason),
			Failures:     int(r.Failures),
		}

		if r.PublishedAt.IsZero() && r.ParkedAt.IsZero() {
			events[i].NextAttemptAt = action.UTC(r.NextAttemptAt)
		}
		if c.base().Tenant == nil { // endpoints are shared by all tenants
			events[i].Endpoint = r.Endpoint
			events[i].LastError = r.LastError
		}
	}

	return events, nil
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
