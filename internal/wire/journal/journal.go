// Package journal reads what happened after a backup, from stored events or a vendor's log.
//
// # Replay after a restore
//
// replay.go applies jobs, preferences, suppressions, erasures and purges, in that order. internal/wire/journal reads its
// input.
//
//   - Only this audited action ends an unattempted job as sent. A delivery report must not, because a staging copy has
//     the same job IDs.
//   - A digest's ID derives from its items (internal/policy/digest/id.go). A rebuilt digest thus has the same delivery
//     key, and a key in a vendor's log leads back to the items. created_at is the time in that ID, and scheduled_at is
//     when the digest was built.
//   - A replay stores no progress. Each change compares its event's time with the data, which also makes events from
//     before the backup harmless.
//   - Restore events have an option of their own, because an existing receiver may refuse an unknown topic. A replay
//     writes none.
//   - The people behind hashes are found by hashing every stored name. An index would slow scheduling for a rare
//     operation.
package journal

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"
)

// Topics that a replay applies. The first seven are written only for it.
const (
	SuppressionChanged = "suppression.changed"
	PreferenceChanged  = "preference.changed"
	TimingChanged      = "timing.changed"
	RecipientErased    = "recipient.erased"
	TenantPurged       = "tenant.purged"
	NoticeWithdrawn    = "notice.withdrawn"
	ContactChanged     = "contact.changed"
	SuppressionAdded   = "suppression.added"
	SuppressionRemoved = "suppression.removed"
	RequestFinished    = "request.finished"
	Sent               = "notification.sent"
	DeadLettered       = "notification.dead_lettered"
)

// MaxNoticeHashes is the number of notices in one event.
const MaxNoticeHashes = 500

// Event has the members of all those topics. A key in a vendor's log becomes a Sent event, which may lack its ID and time.
type Event struct {
	ID   uuid.UUID `json:"eventId"`
	Type string    `json:"type"`
	At   time.Time `json:"timestamp,omitzero"`

	JobID     uuid.UUID `json:"jobId,omitzero"`
	DecidedBy uuid.UUID `json:"decidedBy,omitzero"`
	Outcome   string    `json:"outcome,omitempty"`
	Sequence  int       `json:"sequence,omitempty"`

	Tenant     string `json:"tenant,omitempty"`
	AllTenants bool   `json:"allTenants,omitempty"`
	Channel    string `json:"channel,omitempty"`
	Category   string `json:"category,omitempty"`
	Reason     string `json:"reason,omitempty"`

	SuppressionID uuid.UUID `json:"suppressionId,omitzero"`
	Address       string    `json:"address,omitempty"`
	Provider      string    `json:"provider,omitempty"`
	Source        string    `json:"source,omitempty"`
	JobCategory   string    `json:"jobCategory,omitempty"`
	ExpiresAt     time.Time `json:"expiresAt,omitzero"`
	Enabled       bool      `json:"enabled,omitempty"`
	Removed       bool      `json:"removed,omitempty"`

	// WholeCategory marks the opt-out of a category, or its removal. Channel is one of its channels, whose row stores the opt-out.
	WholeCategory bool `json:"wholeCategory,omitempty"`

	// A change of timing has a Frequency for its Category and Channel. Otherwise it has quiet hours, which are empty if removed.
	Frequency  string `json:"frequency,omitempty"`
	QuietFrom  string `json:"quietFrom,omitempty"`
	QuietUntil string `json:"quietUntil,omitempty"`

	AddressHashes []string `json:"addressHashes,omitempty"`
	TenantHash    string   `json:"tenantHash,omitempty"` // keeps another installation's purge from applying
	UserHash      string   `json:"userHash,omitempty"`

	// ProfileHash differs between a stored user and a later one with the same ID.
	ProfileHash string `json:"profileHash,omitempty"`

	// Device means that the contact is a device token, which has one owner or none.
	Device bool `json:"device,omitempty"`

	NoticeHashes []string `json:"noticeHashes,omitempty"`
	GroupHash    string   `json:"groupHash,omitempty"`

	// DueFrom limits a withdrawal to the inbox items that were scheduled for this time or later. A retraction has none.
	DueFrom time.Time `json:"dueFrom,omitzero"`
}

// AboutJob reports whether e says how a job ended.
func (e *Event) AboutJob() bool {
	return e.Type == Sent || e.Type == DeadLettered || e.Type == RequestFinished
}

// AboutUsers reports whether e changes stored users or their notices.
func (e *Event) AboutUsers() bool {
	return e.ProfileHash != "" || e.Type == NoticeWithdrawn || e.Type == ContactChanged
}

// Hashes returns e's keyed hashes, except those of notices and groups, which have another form.
func (e *Event) Hashes() []string {
	return slices.DeleteFunc(append([]string{e.TenantHash, e.UserHash, e.ProfileHash}, e.AddressHashes...), func(h string) bool { return h == "" })
}

// History is the content of one or more inputs.
type History struct {
	Events  []Event
	Ignored int // records that say nothing to apply

	// Unclear has the jobs whose status in a vendor's log is not understood, with a description that is safe to log.
	Unclear map[uuid.UUID]string
}

// Sort puts the events about jobs first, orders the rest by time, and removes duplicates. It keeps only the last change of
// each contact, because a replay cannot undo a removal.
func (h *History) Sort() {
	slices.SortFunc(h.Events, func(a, b Event) int {
		x := a.Subject()
		y := b.Subject()
		return cmp.Or(bytes.Compare(x[:], y[:]), a.At.Compare(b.At), bytes.Compare(a.ID[:], b.ID[:]))
	})

	h.Events = slices.CompactFunc(h.Events, func(a, b Event) bool { return a.ID == b.ID && a.ID != uuid.Nil })
	last := map[contactKey]uuid.UUID{}
	for i := range h.Events {
		switch e := &h.Events[i]; e.Type {
		case Sent:
			delete(h.Unclear, e.JobID)
		case ContactChanged:
			last[e.contact()] = e.ID
		}
	}

	before := len(h.Events)
	h.Events = slices.DeleteFunc(h.Events, func(e Event) bool { return e.Type == ContactChanged && last[e.contact()] != e.ID })
	h.Ignored += before - len(h.Events)
}

type contactKey struct{ tenant, channel, hash, owner string }

func (e *Event) contact() contactKey {
	if e.Device {
		return contactKey{e.Tenant, Family(e.Channel), e.AddressHashes[0], ""}
	}
	return contactKey{e.Tenant, e.Channel, e.AddressHashes[0], e.ProfileHash}
}

// Family returns a channel without its subchannel. A device token is the same in the whole family.
func Family(channel string) string {
	family, _, _ := strings.Cut(channel, ".")
	return family
}

// Subject returns the job whose outcome e describes, or uuid.Max.
func (e *Event) Subject() uuid.UUID {
	if e.AboutJob() {
		return cmp.Or(e.DecidedBy, e.JobID)
	}
	return uuid.Max
}

const (
	maxBytes = 256 << 20
	maxDepth = 8 // of the envelopes around a record
)

// Read adds one input, which is a sequence of JSON values or of lines. Its errors never quote the input.
func (h *History) Read(r io.Reader, vendorLog bool) error {
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	switch {
	case err != nil:
		return fmt.Errorf("could not be read: %w", err)
	case len(text) > maxBytes:
		return errors.New("must be at most 256 MiB")
	case bytes.IndexByte(text, 0) >= 0:
		return errors.New("must be uncompressed UTF-8 text")
	}

	text = bytes.ReplaceAll(bytes.TrimPrefix(text, []byte("\ufeff")), []byte("\r\n"), []byte("\n"))
	text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	log := newLogReader(h)
	for rest := text; ; {
		trimmed := bytes.TrimLeftFunc(rest, unicode.IsSpace)
		if len(trimmed) == 0 {
			break
		}

		blank := rest[:len(rest)-len(trimmed)]
		rest = rest[bytes.LastIndexByte(blank, '\n')+1:] // a leading tab can be an empty cell
		record, _, _ := bytes.Cut(trimmed, []byte("\n"))
		isJSON := jsonStart.Match(record[:min(len(record), 32)])
		if isJSON {
			var value json.RawMessage
			if json.NewDecoder(bytes.NewReader(trimmed)).Decode(&value) != nil {
				err = errors.New("must be complete JSON")
			}
			record = value
		}

		after := trimmed[len(record):]
		switch {
		case err != nil:
		case !vendorLog:
			err = h.count(h.addEvents, record, 0)
		case isJSON:
			err = log.addJSON(record, 0)
		default:
			after, err = log.addRow(rest)
		}
		if err != nil {
			return fmt.Errorf("%w (line %d)", err, 1+bytes.Count(text[:len(text)-len(rest)], []byte("\n")))
		}

		rest = after
	}

	log.finish()
	return nil
}

var errTooDeep = errors.New("must have at most 8 levels around a record")

// count calls add, and notes a record that yields nothing.
func (h *History) count(add func([]byte, int) error, record []byte, depth int) error {
	if depth > maxDepth {
		return errTooDeep
	}

	before := len(h.Events) + h.Ignored
	err := add(record, depth)

	if len(h.Events)+h.Ignored == before {
		h.Ignored++
	}
	return err
}

var (
	jsonStart   = regexp.MustCompile(`^(\{\s*("|$)|\[\s*([{"]|$))`)
	objectStart = regexp.MustCompile(`\{\s*\\?"`)
)

// addEvents finds events in a record. A receiver may have stored them in an envelope, a JSON string or a CSV cell.
func (h *History) addEvents(record []byte, depth int) (err error) {
	var object map[string]json.RawMessage
	var parts []json.RawMessage
	var quoted string
	switch start := objectStart.FindIndex(record); {
	case !bytes.Contains(record, []byte("eventId")):
	case json.Unmarshal(record, &object) == nil:
		for _, value := range object {
			if bytes.Contains(value, []byte("eventId")) && bytes.Contains(value, []byte("{")) {
				parts = append(parts, value)
			}
		}

		if parts == nil {
			return h.addEvent(record)
		}
	case json.Unmarshal(record, &parts) == nil:
	case json.Unmarshal(record, &quoted) == nil:
		parts = append(parts, []byte(quoted))
	case start != nil:
		record = record[start[0]:]
		if bytes.HasPrefix(record, []byte(`{""`)) {
			record = bytes.ReplaceAll(record, []byte(`""`), []byte(`"`))
		}

		var value json.RawMessage
		if json.NewDecoder(bytes.NewReader(record)).Decode(&value) != nil {
			return errors.New("must have complete event bodies")
		}

		parts = append(parts, value)
		if bytes.Contains(record[len(value):], []byte("eventId")) {
			parts = append(parts, record[len(value):])
		}
	}

	for _, part := range parts {
		err = cmp.Or(err, h.count(h.addEvents, part, depth+1))
	}
	return err
}

func (h *History) addEvent(body []byte) error {
	var kind struct {
		Type         string
		Status       string
		JobID        string
		AttemptCount *int
	}

	_ = json.Unmarshal(body, &kind) // an application's event can have any members
	var e Event
	err := json.Unmarshal(body, &e)

	switch e.Type = kind.Type; e.Type {
	case "":
		if kind.JobID != "" && kind.Status == "SENT" {
			e.Type = Sent
		} else if kind.JobID != "" && kind.Status == "DEAD_LETTERED" {
			e.Type = DeadLettered
		} else if kind.JobID != "" && kind.AttemptCount != nil && kind.Status != "FAILED" {
			return errors.New("must have the status SENT, FAILED or DEAD_LETTERED in each job's event")
		}
	case SuppressionChanged, PreferenceChanged, TimingChanged, RecipientErased, TenantPurged, NoticeWithdrawn, ContactChanged:
		if !bytes.Contains(body, []byte("Hash")) { // an application may use the same topic
			return nil
		}
	}

	var complete bool
	switch e.Type {
	case Sent, DeadLettered:
		complete = e.JobID != uuid.Nil
	case RequestFinished:
		complete = e.JobID != uuid.Nil && e.DecidedBy != uuid.Nil && e.Outcome != ""
	case SuppressionAdded, SuppressionRemoved:
		if e.Reason == "bounce" || e.Reason == "invalid" { // their removal has no event
			return nil
		}
		complete = e.Channel != "" && e.Reason != "" && e.SuppressionID != uuid.Nil
		e.Removed = e.Type == SuppressionRemoved
	case SuppressionChanged:
		complete = e.Channel != "" && e.Reason != "" && len(e.AddressHashes) == 1
	case PreferenceChanged:
		complete = e.Channel != "" && e.ProfileHash != "" && !e.AllTenants
	case TimingChanged:
		isFrequency := e.Category != "" && e.Channel != "" && slices.Contains([]string{"immediately", "daily", "weekly"}, e.Frequency)
		complete = (isFrequency || e.Category+e.Channel+e.Frequency == "") && e.ProfileHash != "" && !e.AllTenants
	case RecipientErased:
		complete = (len(e.AddressHashes) > 0 && e.UserHash+e.ProfileHash == "") || (e.UserHash != "" && !e.AllTenants)
	case TenantPurged:
		complete = e.Tenant != "" && e.TenantHash != ""
	case NoticeWithdrawn:
		complete = e.TenantHash != "" && len(e.NoticeHashes) > 0 && len(e.NoticeHashes) <= MaxNoticeHashes && !e.AllTenants
	case ContactChanged:
		complete = e.Channel != "" && len(e.AddressHashes) == 1 && e.AddressHashes[0] != "" && !e.AllTenants &&
			(e.ProfileHash != "" || (e.Device && e.Removed))
	default:
		return nil
	}

	if err != nil || !complete || e.ID == uuid.Nil || e.At.IsZero() {
		return fmt.Errorf("must have the whole, unchanged body of each %s event", e.Type)
	}

	h.Events = append(h.Events, e)
	return nil
}
