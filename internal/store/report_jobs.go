package store

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// ReportedJob is a job that a delivery report names.
type ReportedJob struct {
	EventDetails
	ID                      uuid.UUID
	Recipient, RecipientKey string
	Sensitive, Erased       bool
	State                   string
	StateAt                 time.Time
}

var lockReportedJobsSQL = register(`
select n.id, n.tenant, n.channel, n.idempotency_key, coalesce(n.group_name, ''), coalesce(n.category, ''),
       n.recipient, n.recipient_key, n.sensitive is true, n.erased_at is not null, coalesce(n.delivery_state, '')
  from @notifications n where n.id = any($1::uuid[]) order by n.id for no key update`)

// LockReportedJobs reads jobs, and locks them against erasure and other reports.
func (s *Store) LockReportedJobs(ctx context.Context, tx Querier, ids []uuid.UUID) ([]ReportedJob, error) {
	return collect(ctx, tx, s.sql(lockReportedJobsSQL), []any{uuids(ids)}, func(row pgx.CollectableRow) (j ReportedJob, err error) {
		err = row.Scan(&j.ID, &j.Tenant, &j.Channel, &j.IdempotencyKey, &j.Group, &j.Category, &j.Recipient, &j.RecipientKey,
			&j.Sensitive, &j.Erased, &j.State)
		if j.Erased {
			j.IdempotencyKey = "" // it may contain the address
		}
		return j, err
	})
}

var deliveryStateColumns = columns[ReportedJob]{
	{"id", "uuid", of(func(j *ReportedJob) pgtype.UUID { return pgUUID(j.ID) })},
	{"state", "text", of(func(j *ReportedJob) pgtype.Text { return text(j.State) })},
	{"state_at", "timestamptz", of(func(j *ReportedJob) pgtype.Timestamptz { return optionalTime(j.StateAt) })},
}

var setDeliveryStatesSQL = register(`
update @notifications n set delivery_state = x.state, delivery_state_at = x.state_at
  from unnest({arrays}) x ({columns}) where n.id = any(array[x.id])`, deliveryStateColumns.parts(1)...)

// SetDeliveryStates writes State and StateAt of locked jobs.
func (s *Store) SetDeliveryStates(ctx context.Context, tx Querier, jobs []ReportedJob) error {
	if len(jobs) == 0 {
		return nil
	}
	_, err := tx.Exec(ctx, s.sql(setDeliveryStatesSQL), deliveryStateColumns.args(jobs)...)
	return err
}

var reportedPayloadSQL = register(`select ` + visiblePayloadSQL + ` from @notifications n where n.id = $1`)

// ReportedPayload returns the payload of a locked job. It is null if it is sensitive, erased or lost.
func (s *Store) ReportedPayload(ctx context.Context, tx Querier, job *ReportedJob) (payload []byte, err error) {
	var packed bool
	if err = tx.QueryRow(ctx, s.sql(reportedPayloadSQL), pgUUID(job.ID)).Scan(&payload, &packed); err != nil || !packed {
		return payload, err
	}
	if payload, err = s.unpack(ctx, tx, job.Tenant, payload); errors.Is(err, content.ErrMissing) {
		return []byte("null"), nil
	}
	return payload, err
}

// SentMessage links a provider's message ID to its job.
type SentMessage struct {
	JobID                       uuid.UUID
	ProviderID, Tenant, Channel string
}

// An index on provider_id would slow every delivery, so this searches each recipient's latest jobs, and the latest of all.
// IS TRUE makes the list of IDs a hashed subplan.
var findMessagesSQL = register(`
select o.id, o.provider_id, n.tenant, n.channel
  from (select o.id, o.provider_id
          from unnest($2::text[]) k (key)
         cross join lateral (select x.id from ` + jobsTo(nil, "", "k.key").latest("x") + ` limit 100) x
         cross join lateral (select o.id, o.provider_id from @notification_outcomes o where o.id = x.id offset 0) o
        union all
        (select o.id, o.provider_id from @notification_outcomes o where o.id < ` + lastID + ` order by o.id desc limit $3)) o
 cross join lateral (select n.tenant, n.channel from @notifications n where n.id = o.id offset 0) n
 where (o.provider_id in (select unnest($1::text[]))) is true`)

// FindMessages looks for provider IDs among the recipients' recent jobs and the given number of latest finished jobs.
func (s *Store) FindMessages(ctx context.Context, tx Querier, providerIDs, recipientKeys []string, latest int) ([]SentMessage, error) {
	return collect(ctx, tx, s.sql(findMessagesSQL), []any{providerIDs, distinct(recipientKeys), latest}, pgx.RowToStructByPos[SentMessage])
}
