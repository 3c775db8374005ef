// Package journal reads what happened after a backup, from stored events or a vendor's log.
//
// # Replay after a restore
//
// Client.Replay applies jobs, preferences, suppressions, erasures and purges, in that order. This package reads its input.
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

	"github.com/notifyq/notifyq/notifyqtype"
)

// WithdrawnForUser is a topic of its own, so that no reader withdraws the notice for everybody. Package notifyqtype declares
// the other topics that a replay applies; see replayedTopic.
const WithdrawnForUser = "notice.withdrawn_for_user"

// MaxNoticeHashes is the number of notices in one event.
const MaxNoticeHashes = 500

// Event has the members of all those topics. A key in a vendor's log becomes an event of TopicSent, which may lack its ID
// and time.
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
	Refused       bool      `json:"refused,omitempty"`

	// WholeCategory marks the opt-out of a category, or its removal. Channel then has no meaning.
	WholeCategory bool `json:"wholeCategory,omitempty"`

	// ChosenAt orders a preference among its user's choices. Events of 0.10.0 have only At.
	ChosenAt time.Time `json:"chosenAt,omitzero"`

	// A change of timing has a Frequency for its Category and Channel. Otherwise it has quiet hours, which are empty if removed.
	Frequency  string `json:"frequency,omitempty"`
	QuietFrom  string `json:"quietFrom,omitempty"`
	QuietUntil string `json:"quietUntil,omitempty"`

	AddressHashes []string `json:"addressHashes,omitempty"`
	TenantHash    string   `json:"tenantHash,omitempty"` // keeps another installation's purge from applying
	UserHash      string   `json:"userHash,omitempty"`

	// SharedSuppressions means that an operator's erasure for one tenant has also hashed the suppressions for all tenants.
	SharedSuppressions bool `json:"sharedSuppressions,omitempty"`

	// ProfileHash differs between a stored user and a later one with the same ID.
	ProfileHash string `json:"profileHash,omitempty"`

	// Device means that the contact is a device token, which has one owner or none.
	Device bool `json:"device,omitempty"`

	NoticeHashes []string `json:"noticeHashes,omitempty"`
	GroupHash    string   `json:"groupHash,omitempty"`

	// DueFrom limits a withdrawal to the inbox items that were scheduled for this time or later. A retraction has none.
	DueFrom time.Time `json:"dueFrom,omitzero"`

	// StoredBefore limits it further, to the items that were written before this time.
	StoredBefore time.Time `json:"storedBefore,omitzero"`
}

// AboutJob reports whether e says how a job ended.
func (e *Event) AboutJob() bool {
	return e.Type == notifyqtype.TopicSent || e.Type == notifyqtype.TopicDeadLettered || e.Type == notifyqtype.TopicRequestFinished
}

// AboutUsers reports whether e changes stored users or their notices.
func (e *Event) AboutUsers() bool {
	return e.ProfileHash != "" || e.Type == notifyqtype.TopicNoticeWithdrawn || e.Type == notifyqtype.TopicContactChanged
}

// Hashes returns e's keyed hashes, except those of notices and groups, which have another form.
func (e *Event) Hashes() []string {
	hashes := append([]string{e.TenantHash, e.UserHash, e.ProfileHash}, e.AddressHashes...)
	return slices.DeleteFunc(hashes, func(hash string) bool { return hash == "" })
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
		return cmp.Or(
			compareIDs(a.Subject(), b.Subject()),
			a.At.Compare(b.At),
			compareIDs(a.ID, b.ID),
		)
	})
	h.Events = slices.CompactFunc(h.Events, func(a, b Event) bool { return a.ID == b.ID && a.ID != uuid.Nil })

	last := map[contactKey]uuid.UUID{}
	for i := range h.Events {
		switch e := &h.Events[i]; e.Type {
		case notifyqtype.TopicSent:
			delete(h.Unclear, e.JobID)
		case notifyqtype.TopicContactChanged:
			last[e.contact()] = e.ID
		}
	}

	before := len(h.Events)
	isOutdated := func(e Event) bool { return e.Type == notifyqtype.TopicContactChanged && last[e.contact()] != e.ID }
	h.Events = slices.DeleteFunc(h.Events, isOutdated)
	h.Ignored += before - len(h.Events)
}

func compareIDs(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) }

type contactKey struct {
	tenant  string
	channel string
	hash    string
	owner   string
}

func (e *Event) contact() contactKey {
	if e.Device {
		return contactKey{tenant: e.Tenant, channel: Family(e.Channel), hash: e.AddressHashes[0]}
	}
	return contactKey{tenant: e.Tenant, channel: e.Channel, hash: e.AddressHashes[0], owner: e.ProfileHash}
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
	text, err := readText(r)
	if err != nil {
		return err
	}

	log := newLogReader(h)
	addNext := h.addNextEvents
	if vendorLog {
		addNext = log.addNextRecord
	}

	rest := skipBlankLines(text)
	for len(rest) > 0 {
		after, err := addNext(rest)
		if err != nil {
			line := 1 + bytes.Count(text[:len(text)-len(rest)], []byte("\n"))
			return fmt.Errorf("%w (line %d)", err, line)
		}
		rest = skipBlankLines(after)
	}

	log.finish()
	return nil
}

// readText returns an input without its byte order mark, and with "\n" for every line break.
func readText(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if err != nil {
		return nil, fmt.Errorf("could not be read: %w", err)
	}
	if len(text) > maxBytes {
		return nil, errors.New("must be at most 256 MiB")
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("must be uncompressed UTF-8 text")
	}

	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

// skipBlankLines keeps the indentation of the next line, because a leading tab can be an empty cell.
func skipBlankLines(text []byte) []byte {
	trimmed := bytes.TrimLeftFunc(text, unicode.IsSpace)
	if len(trimmed) == 0 {
		return nil
	}

	blank := text[:len(text)-len(trimmed)]
	return text[bytes.LastIndexByte(blank, '\n')+1:]
}

// cutRecord splits text after its first JSON value, or else at the end of its first line.
func cutRecord(text []byte) (record, rest []byte, isJSON bool, err error) {
	const sniffBytes = 32

	text = bytes.TrimLeftFunc(text, unicode.IsSpace)
	line, _, _ := bytes.Cut(text, []byte("\n"))
	if !jsonStart.Match(line[:min(len(line), sniffBytes)]) {
		return line, text[len(line):], false, nil
	}

	var value json.RawMessage
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&value); err != nil {
		return nil, nil, false, errors.New("must be complete JSON")
	}
	return value, text[len(value):], true, nil
}

// addNextEvents reads the events in the first record of text, and returns the rest.
func (h *History) addNextEvents(text []byte) ([]byte, error) {
	record, rest, _, err := cutRecord(text)
	if err != nil {
		return nil, err
	}
	if err := h.addOrIgnore(record, 0); err != nil {
		return nil, err
	}
	return rest, nil
}

var errTooDeep = errors.New("must have at most 8 levels around a record")

// addOrIgnore calls addEvents, and counts a record that yields nothing as ignored.
func (h *History) addOrIgnore(record []byte, depth int) error {
	if depth > maxDepth {
		return errTooDeep
	}

	before := len(h.Events) + h.Ignored
	if err := h.addEvents(record, depth); err != nil {
		return err
	}

	if len(h.Events)+h.Ignored == before {
		h.Ignored++
	}
	return nil
}

var (
	jsonStart   = regexp.MustCompile(`^(\{\s*("|$)|\[\s*([{"]|$))`)
	objectStart = regexp.MustCompile(`\{\s*\\?"`)
)

// addEvents finds events in a record. A receiver may have stored them in an envelope, a JSON string or a CSV cell.
func (h *History) addEvents(record []byte, depth int) error {
	if !mentionsEvent(record) {
		return nil
	}

	parts, isBody, err := unwrap(record)
	if err != nil {
		return err
	}
	if isBody {
		return h.addEvent(record)
	}

	for _, part := range parts {
		if err := h.addOrIgnore(part, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func mentionsEvent(text []byte) bool { return bytes.Contains(text, []byte("eventId")) }

// unwrap returns the parts of a record that may contain events. An object without such parts is itself an event's body.
func unwrap(record []byte) (parts []json.RawMessage, isBody bool, err error) {
	var object map[string]json.RawMessage
	if json.Unmarshal(record, &object) == nil {
		for _, value := range object {
			if mentionsEvent(value) && bytes.Contains(value, []byte("{")) {
				parts = append(parts, value)
			}
		}
		return parts, len(parts) == 0, nil
	}

	var elements []json.RawMessage
	if json.Unmarshal(record, &elements) == nil {
		return elements, false, nil
	}

	var text string
	if json.Unmarshal(record, &text) == nil {
		return []json.RawMessage{[]byte(text)}, false, nil
	}

	// It is a line of text or CSV, which may contain objects.
	start := objectStart.FindIndex(record)
	if start == nil {
		return nil, false, nil
	}
	record = withoutCSVQuoting(record[start[0]:])

	var first json.RawMessage
	if err := json.NewDecoder(bytes.NewReader(record)).Decode(&first); err != nil {
		return nil, false, errors.New("must have complete event bodies")
	}

	parts = append(parts, first)
	if rest := record[len(first):]; mentionsEvent(rest) {
		parts = append(parts, rest)
	}
	return parts, false, nil
}

// withoutCSVQuoting undoes the doubled quotes of text that starts with a JSON object in a CSV cell.
func withoutCSVQuoting(text []byte) []byte {
	if !bytes.HasPrefix(text, []byte(`{""`)) {
		return text
	}
	return bytes.ReplaceAll(text, []byte(`""`), []byte(`"`))
}

func (h *History) addEvent(body []byte) error {
	const incomplete = "must have the whole, unchanged body of each %s event"

	topic, err := replayedTopic(body)
	if err != nil {
		return err
	}
	if topic == "" {
		return nil
	}

	var e Event
	decodeErr := json.Unmarshal(body, &e) // it matters only if the event is not skipped
	e.Type = topic

	if topic == notifyqtype.TopicSuppressionAdded || topic == notifyqtype.TopicSuppressionRemoved {
		if e.Reason == "bounce" || e.Reason == "invalid" { // their removal has no event
			return nil
		}
		e.Removed = topic == notifyqtype.TopicSuppressionRemoved
	}

	if decodeErr != nil {
		return fmt.Errorf(incomplete, topic)
	}
	if !e.isComplete() {
		return fmt.Errorf(incomplete, topic)
	}

	h.Events = append(h.Events, e)
	return nil
}

// replayedTopic returns the topic of an event, or "" if a replay does not apply it.
func replayedTopic(body []byte) (string, error) {
	var kind struct {
		Type         string
		Status       string
		JobID        string
		AttemptCount *int
	}
	_ = json.Unmarshal(body, &kind) // an application's event can have any members

	switch kind.Type {
	case notifyqtype.TopicSent, notifyqtype.TopicDeadLettered, notifyqtype.TopicRequestFinished,
		notifyqtype.TopicSuppressionAdded, notifyqtype.TopicSuppressionRemoved:
		return kind.Type, nil
	case notifyqtype.TopicSuppressionChanged, notifyqtype.TopicPreferenceChanged, notifyqtype.TopicTimingChanged,
		notifyqtype.TopicRecipientErased, notifyqtype.TopicTenantPurged,
		notifyqtype.TopicNoticeWithdrawn, WithdrawnForUser, notifyqtype.TopicContactChanged:
		if !bytes.Contains(body, []byte("Hash")) { // an application may use the same topic
			return "", nil
		}
		return kind.Type, nil
	}

	// A job's event has a status instead of a type.
	if kind.Type != "" || kind.JobID == "" {
		return "", nil
	}
	switch {
	case kind.Status == "SENT":
		return notifyqtype.TopicSent, nil
	case kind.Status == "DEAD_LETTERED":
		return notifyqtype.TopicDeadLettered, nil
	case kind.Status != "FAILED" && kind.AttemptCount != nil:
		return "", errors.New("must have the status SENT, FAILED or DEAD_LETTERED in each job's event")
	default:
		return "", nil
	}
}

// isComplete reports whether e has the members that its topic requires.
func (e *Event) isComplete() bool {
	if e.ID == uuid.Nil || e.At.IsZero() {
		return false
	}

	switch e.Type {
	case notifyqtype.TopicSent, notifyqtype.TopicDeadLettered:
		return e.JobID != uuid.Nil
	case notifyqtype.TopicRequestFinished:
		return e.JobID != uuid.Nil && e.DecidedBy != uuid.Nil && e.Outcome != ""
	case notifyqtype.TopicSuppressionAdded, notifyqtype.TopicSuppressionRemoved:
		return e.Channel != "" && e.Reason != "" && e.SuppressionID != uuid.Nil
	case notifyqtype.TopicSuppressionChanged:
		return e.Channel != "" && e.Reason != "" && len(e.AddressHashes) == 1
	case notifyqtype.TopicPreferenceChanged:
		return e.Channel != "" && e.ProfileHash != "" && !e.AllTenants
	case notifyqtype.TopicTimingChanged:
		knownFrequency := slices.Contains([]string{"immediately", "daily", "weekly"}, e.Frequency)
		isFrequency := e.Category != "" && e.Channel != "" && knownFrequency
		isQuietHours := e.Category == "" && e.Channel == "" && e.Frequency == ""
		return (isFrequency || isQuietHours) && e.ProfileHash != "" && !e.AllTenants
	case notifyqtype.TopicRecipientErased:
		byAddress := len(e.AddressHashes) > 0 && e.UserHash == "" && e.ProfileHash == ""
		byUser := e.UserHash != "" && !e.AllTenants
		return byAddress || byUser
	case notifyqtype.TopicTenantPurged:
		return e.Tenant != "" && e.TenantHash != ""
	case notifyqtype.TopicNoticeWithdrawn:
		return e.namesNotices()
	case WithdrawnForUser:
		return e.namesNotices() && e.ProfileHash != "" && e.DueFrom.IsZero()
	case notifyqtype.TopicContactChanged:
		hasContact := e.Channel != "" && len(e.AddressHashes) == 1 && e.AddressHashes[0] != ""
		removesDevice := e.Device && e.Removed
		return hasContact && (e.ProfileHash != "" || removesDevice) && !e.AllTenants
	default:
		return false
	}
}

// namesNotices reports whether e names some notices of one tenant.
func (e *Event) namesNotices() bool {
	hasNotices := len(e.NoticeHashes) > 0 && len(e.NoticeHashes) <= MaxNoticeHashes
	return hasNotices && e.TenantHash != "" && !e.AllTenants
}
