package notifyq

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// JobOperation is an audit log entry for an operator action on a job, either alone or as part of a bulk action.
type JobOperation struct {
	At time.Time
	// What is "cancel", "cancel_many", "redrive", "redrive_many", "send_now" or "reveal". Later releases may add values.
	What string
	// Operation holds the actor and the reason. It is empty for a client returned by [Client.ForTenant].
	Operation
}

// Operations returns a job's latest 100 audit log entries, oldest first. Only the most recent bulk redrive is
// included; Job.RedriveCount counts every redrive.
//
// It reads from the primary and returns [ErrNotFound] if the job does not exist or belongs to another tenant.
func (c *Client) Operations(ctx context.Context, id uuid.UUID) ([]JobOperation, error) {
	if c.broken != nil {
		return nil, c.broken
	}
	rows, ok, err := c.store.Operations(ctx, c.pool, id, c.tenant)
	switch {
	case err != nil:
		return nil, databaseError("read", err)
	case !ok:
		return nil, ErrNotFound
	}
	done := make([]JobOperation, len(rows))
	for i, r := range rows {
		done[i] = JobOperation{At: utc(r.At), What: r.What}
		if c.tenant == nil { // the actor may not belong to the job's tenant
			done[i].Operation = Operation{Actor: r.By.Actor, Reason: r.By.Reason}
		}
	}
	return done, nil
}

// JobEvent is an outbox event that reports a job's outcome.
type JobEvent struct {
	ID           uuid.UUID
	Topic        string
	RedriveCount int // the job's RedriveCount when it finished
	CreatedAt    time.Time
	// PublishedAt and ParkedAt are when the event was published or parked. NextAttemptAt is set only while the event is
	// pending: it is when the event is due or, if a relay has claimed it, when the lease expires.
	PublishedAt, ParkedAt, NextAttemptAt time.Time
	Reason                               ParkedReason // why the event is parked
	Failures                             int          // failed attempts since the event was created or redriven
	// Endpoint names the webhook endpoint, if known, and LastError is the error from the last failed attempt. Both are
	// empty for a client returned by [Client.ForTenant].
	Endpoint, LastError string
}

// JobEvents returns the retained events for a job's latest 100 outcomes, oldest first. It reads from the primary and
// returns [ErrNotFound] if the job does not exist or belongs to another tenant.
func (c *Client) JobEvents(ctx context.Context, id uuid.UUID) ([]JobEvent, error) {
	if c.broken != nil {
		return nil, c.broken
	}
	rows, ok, err := c.store.JobEvents(ctx, c.pool, id, c.tenant)
	switch {
	case err != nil:
		return nil, databaseError("read", err)
	case !ok:
		return nil, ErrNotFound
	}
	events := make([]JobEvent, len(rows))
	for i := range rows {
		r := &rows[i]
		events[i] = JobEvent{
			ID: r.ID, Topic: topicOf(r.Status), RedriveCount: int(r.RedriveCount), CreatedAt: utc(r.CreatedAt),
			PublishedAt: utc(r.PublishedAt), ParkedAt: utc(r.ParkedAt), Reason: ParkedReason(r.Reason), Failures: int(r.Failures),
		}
		if r.PublishedAt.IsZero() && r.ParkedAt.IsZero() {
			events[i].NextAttemptAt = utc(r.NextAttemptAt)
		}
		if c.tenant == nil { // endpoints are shared by all tenants
			events[i].Endpoint, events[i].LastError = r.Endpoint, r.LastError
		}
	}
	return events, nil
}

// Revealed holds a job and its payload, including personal data.
type Revealed struct {
	Job     Job
	Payload json.RawMessage // null if the job is sensitive or was erased
}

// Reveal returns a job and its payload, and records the access in the audit log (the operations table). Use it in
// tools that mask recipients, errors and payloads by default. op.Reason is required. If the audit entry cannot be
// written, Reveal returns an error and no data. For an erased job, it returns the fields that remain.
//
// It returns [ErrNotFound] if the job does not exist or belongs to another tenant.
func (c *Client) Reveal(ctx context.Context, id uuid.UUID, op Operation) (Revealed, error) {
	if err := checkOperation(op); err != nil {
		return Revealed{}, err
	}
	if strings.TrimSpace(op.Reason) == "" {
		return Revealed{}, invalid("Reason", "must not be blank")
	}
	var found []store.Revealed
	err := c.inTx(ctx, func(q store.Querier) (err error) {
		found, err = c.store.Reveal(ctx, q, id, c.tenant, store.By{Actor: op.Actor, Reason: op.Reason})
		if err == nil && len(found) == 0 {
			return ErrNotFound
		}
		return err
	})
	if err != nil {
		return Revealed{}, databaseError("reveal", err)
	}
	r := Revealed{Job: c.job(&found[0].Job), Payload: found[0].Payload}
	c.logOperation(nil, "job.revealed", r.Job, op)
	return r, nil
}
