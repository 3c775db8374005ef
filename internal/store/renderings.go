package store

import (
	"context"
	"encoding/json"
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
	HasCC     bool        `json:"cc,omitempty"`
	Omitted   []uuid.UUID `json:"omitted,omitempty"` // items of a digest

	// PolicyZone is set if the message has a time and the job has no zone. If it is empty, times kept their own offsets. If it was
	// not stored, they were in UTC.
	PolicyZone *string `json:"policyZone,omitempty"`

	// Omissions describes the items in Omitted. It is empty if no reasons were stored.
	Omissions Omissions `json:"omissions,omitempty"`

	// ChosenTitle is set if the digest was joined in full because its user chose it. It is the category's title, which may be empty.
	ChosenTitle *string `json:"chosen,omitempty"`

	// Locale is that of the user, if the digest has only plain items.
	Locale string `json:"locale,omitempty"`

	// Checksum detects any other difference. It is too short to identify a message.
	Checksum *uint16 `json:"sum,omitempty"`
}

// HasOnlyOmissions reports whether the rest of the record is lost, as after a replay.
func (r *Rendering) HasOnlyOmissions() bool { return r.Omissions != nil && r.Checksum == nil }

// IsTranslatedSummary reports whether a digest was sent as the default summary in its user's language, without templates.
func (r *Rendering) IsTranslatedSummary() bool {
	return r.Locale != "" && r.Version == "" && r.ChosenTitle == nil
}

// Omissions has the items that a digest was sent without.
type Omissions = map[uuid.UUID]Omission

// Omission is why a digest was sent without an item.
type Omission struct {
	Reason string `json:"reason"`           // a fixed code, because events show it
	Always bool   `json:"always,omitempty"` // no earlier attempt had the item either
}

// The reasons of an Omission.
const (
	OmittedRead      = "read"
	OmittedRetracted = "retracted"
	OmittedByHook    = "skipped"
)

// WhyOmitted describes the reason of an Omission, as a clause about the item.
func WhyOmitted(reason string) string {
	switch reason {
	case OmittedRead:
		return "the user had read it"
	case OmittedRetracted:
		return "its notice was retracted"
	}
	return "a Prepare hook removed it" // no reason was stored, and package users omits items in that hook too
}

// omissionsOnlySQL is the rendering of the outcome o without what erasure removes. The items' outcomes depend on the rest.
const omissionsOnlySQL = `nullif(o.rendering::jsonb - array['version', 'zone', 'policyZone', 'link', 'essential', 'chosen', 'locale', 'sum'], jsonb_object(array[]::text[]))::json`

// SentAsStored is the encoded Rendering of a digest that passed no Prepare hook.
const SentAsStored = "{}"

// Encode returns the stored form.
func (r *Rendering) Encode() string {
	encoded, _ := json.Marshal(r) // no field can fail
	return string(encoded)
}

// RenderState is what is stored about the rendering of a job.
type RenderState struct {
	Exists         bool
	Sent           bool
	FirstAttemptAt time.Time
	Unread         *int       // nil unless a template has read it
	Rendering      *Rendering // nil if none was recorded
}

var renderStateSQL = register(`
select true, o.status is not distinct from {sent}, coalesce(o.first_attempt_at, q.first_attempt_at), n.unread_items, o.rendering
  from @notifications n` + joinJobStateSQL + `
 where n.id = $1`)

// RenderState returns the zero value if the job does not exist.
func (s *Store) RenderState(ctx context.Context, q Querier, id uuid.UUID) (RenderState, error) {
	var r RenderState
	err := s.Query(ctx, q, s.sql(renderStateSQL), []any{pgUUID(id)}, func(rows pgx.Rows) error {
		return scanOptional(rows, &r.Exists, &r.Sent, timeScanner{&r.FirstAttemptAt}, &r.Unread, &r.Rendering)
	})
	return r, err
}
