package store

import (
	"context"
	"encoding/json"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// A sensitive payload is stored only in the job's queue row, so every statement that ends the job erases it.

// claimedPayloadSQL is what a claim reads. A large sensitive payload is loaded later, within the worker's memory budget.
const claimedPayloadSQL = `case when n.sensitive and n.on_ambiguous < {packed} then q.sensitive_payload else n.payload end`

// visiblePayloadSQL reads the payload for a reveal or an archive, and whether it is a manifest.
const visiblePayloadSQL = `case when n.sensitive then 'null' else n.payload end, ` + isPackedSQL + ` and n.sensitive is null`

// storedPayload returns the value of the notification's payload column.
func (j *NewJob) storedPayload() json.RawMessage {
	switch {
	case j.Sensitive && j.Packed != nil:
		return j.Packed.WithoutTexts().Encode()
	case j.Sensitive:
		return json.RawMessage("null")
	case j.Packed != nil:
		return j.Packed.Encode()
	}
	return j.Payload
}

var addSensitiveSQL = register(`
update @notification_queue q set sensitive_payload = p.payload
  from unnest($1::uuid[], $2::json[]) as p(id, payload)
 where q.id = any(array[p.id])`)

// addSensitive stores the payloads of the sensitive jobs that were inserted.
func (s *Store) addSensitive(ctx context.Context, tx Querier, jobs []NewJob, resultIndexes []int, inserted []Inserted) (err error) {
	var ids []uuid.UUID
	var payloads []json.RawMessage
	for i, index := range resultIndexes {
		if id := inserted[index].ID; jobs[i].Sensitive && id != uuid.Nil {
			ids, payloads = append(ids, id), append(payloads, jobs[i].Payload)
		}
	}
	if len(ids) > 0 {
		_, err = tx.Exec(ctx, s.sql(addSensitiveSQL), uuids(ids), payloads)
	}
	return err
}

var sensitivePayloadSQL = register(`select q.sensitive_payload from @notification_queue q where q.id = $1::uuid`)

// LoadSensitive is like LoadPayload for a sensitive job, whose complete payload has the given size.
func (s *Store) LoadSensitive(ctx context.Context, pool *pgxpool.Pool, job *Claimed, size int) ([]byte, error) {
	var payload []byte
	err := patientRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(sensitivePayloadSQL), []any{pgUUID(job.ID)}, func(row pgx.CollectableRow) error { return row.Scan(&payload) })
	})
	if err != nil || (len(payload) == size && !content.HasReference(payload)) {
		return payload, err
	}
	parsed, err := content.Parse(payload)
	if err != nil {
		return nil, content.ErrMissing
	}
	packed := content.Inline(parsed)
	packed.Bytes = size
	return s.LoadPayload(ctx, pool, job.Tenant, &packed.Manifest)
}
