package store

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Rendering holds what a message depended on besides its job. It is stored with the outcome of a sent template or digest.
type Rendering struct {
	Version   string      `json:"version,omitempty"` // of the templates, or empty if package templates was not used
	TimeZone  string      `json:"zone,omitempty"`
	LinkBytes int         `json:"link,omitempty"` // the unsubscribe link's length affects how a message is shortened
	Essential bool        `json:"essential,omitempty"`
	Omitted   []uuid.UUID `json:"omitted,omitempty"` // items of a digest
	// Checksum detects any other difference. It is too short to identify a message.
	Checksum *uint16 `json:"sum,omitempty"`
}

// SentAsStored is the encoded Rendering of a digest that passed no Prepare hook.
const SentAsStored = "{}"

// Encode returns the stored form.
func (r *Rendering) Encode() string {
	encoded, _ := json.Marshal(r) // no field can fail
	return string(encoded)
}

// RenderState is what is stored about the rendering of a job.
type RenderState struct {
	Exists, Sent   bool
	FirstAttemptAt time.Time
	Unread         *int       // nil unless a template has read it
	Rendering      *Rendering // nil if none was recorded
}

var renderStateSQL = register(`
select o.status is not distinct from {sent}, coalesce(o.first_attempt_at, q.first_attempt_at), n.unread_items, o.rendering
  from @notifications n
  left join @notification_queue q on q.id = n.id
  left join @notification_outcomes o on o.id = n.id
 where n.id = $1`)

// RenderState returns the zero value if the job does not exist.
func (s *Store) RenderState(ctx context.Context, q Querier, id uuid.UUID) (RenderState, error) {
	r := RenderState{Exists: true}
	err := q.QueryRow(ctx, s.sql(renderStateSQL), pgUUID(id)).Scan(&r.Sent, timeScanner{&r.FirstAttemptAt}, &r.Unread, &r.Rendering)
	if errors.Is(err, pgx.ErrNoRows) {
		return RenderState{}, nil
	}
	return r, err
}
