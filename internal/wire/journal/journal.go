// Package journal reads what happened after a backup, from stored events or a vendor's log.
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
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
)

// Topics that a replay applies. The first four are written only for it.
const (
	SuppressionChanged = "suppression.changed"
	PreferenceChanged  = "preference.changed"
	RecipientErased    = "recipient.erased"
	TenantPurged       = "tenant.purged"
	SuppressionAdded   = "suppression.added"
	SuppressionRemoved = "suppression.removed"
	RequestFinished    = "request.finished"
	Sent               = "notification.sent"
	DeadLettered       = "notification.dead_lettered"
)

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

	AddressHashes []string `json:"addressHashes,omitempty"`
	TenantHash    string   `json:"tenantHash,omitempty"` // keeps another installation's purge from applying
	UserHash      string   `json:"userHash,omitempty"`
	// ProfileHash differs between a stored user and a later one with the same ID.
	ProfileHash string `json:"profileHash,omitempty"`
}

// AboutJob reports whether e says how a job ended.
func (e *Event) AboutJob() bool {
	return e.Type == Sent || e.Type == DeadLettered || e.Type == RequestFinished
}

// Hashes returns all of e's keyed hashes.
func (e *Event) Hashes() []string {
	return slices.DeleteFunc(append([]string{e.TenantHash, e.UserHash, e.ProfileHash}, e.AddressHashes...), func(h string) bool { return h == "" })
}

// History is the content of one or more inputs.
type History struct {
	Events  []Event
	Ignored int // records that say nothing to apply
}

// Sort puts the events about jobs first, orders the rest by time, and removes duplicates.
func (h *History) Sort() {
	slices.SortFunc(h.Events, func(a, b Event) int {
		x, y := a.Subject(), b.Subject()
		return cmp.Or(bytes.Compare(x[:], y[:]), a.At.Compare(b.At), bytes.Compare(a.ID[:], b.ID[:]))
	})
	h.Events = slices.CompactFunc(h.Events, func(a, b Event) bool { return a.ID == b.ID && a.ID != uuid.Nil })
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
	add := h.addEvents
	if vendorLog {
		add = (&logReader{h, map[string][]Event{}, map[uuid.UUID]bool{}}).add
	}
	for rest := bytes.TrimSpace(text); len(rest) > 0; {
		record, _, _ := bytes.Cut(rest, []byte("\n"))
		if jsonStart.Match(record[:min(len(record), 32)]) {
			var value json.RawMessage
			if json.NewDecoder(bytes.NewReader(rest)).Decode(&value) != nil {
				err = errors.New("must be complete JSON")
			}
			record = value
		}
		if err = cmp.Or(err, h.count(add, record, 0)); err != nil {
			return fmt.Errorf("%w (line %d)", err, 1+bytes.Count(text[:cap(text)-cap(rest)], []byte("\n")))
		}
		rest = bytes.TrimSpace(rest[len(record):])
	}
	return nil
}

// count calls add, and notes a record that yields nothing.
func (h *History) count(add func([]byte, int) error, record []byte, depth int) error {
	if depth > maxDepth {
		return errors.New("must have at most 8 levels around a record")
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
	ownEvent    = regexp.MustCompile(`\b(attemptCount|decidedBy|suppressionId)\b`)
	deliveryKey = regexp.MustCompile(`(?i)[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}`)
	listName    = regexp.MustCompile(`(?i)^(items|messages|data|events|records|results)$`)
	// notSent matches a whole cell or value, so that a subject such as "Payment failed" does not count.
	notSent = regexp.MustCompile(`(?i)(^|[,;\t|]|":)\s*"?(email\.|policy_|generation_)?` + failures + `"?\s*($|[,;\t|}])|\bstatus="?` + failures + `\b`)
	// A server's log line has no cells, so any word outside quotes counts.
	serverLine    = regexp.MustCompile(`^[^,;\t|{"]*\d\d:\d\d:\d\d[^\s,;|]*( [^\s,;|]+){2} `)
	failureWord   = regexp.MustCompile(`(?i)^([^"]|"[^"]*")*[ (=\[]` + failures + `($|[ ):,\]])`)
	queueLine     = regexp.MustCompile(`(?:\b(?:postfix[\w./-]*|sendmail|sm-mta)(?:\[\d+\])?: |"MESSAGE" ?: ?")(\w+): (.*)`)
	queueAccepted = regexp.MustCompile(`^from=.*\(queue active\)|^milter-hold:|^to=.*, (status=sent|stat=(Sent|Deferred|queued))`)
	logTime       = regexp.MustCompile(`(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:\.\d+)? ?(?:([+-]\d\d):?(\d\d)?)?|"timestamp":\s*"?(\d{10})`)
)

const failures = `(failed|(rendering )?failure|error|reject(ed|ion)?|refused|blocked|drop(ped)?|defer(red|ral)?|cancell?ed|expired|invalid|` +
	`suppressed|undelivered|not[ _](sent|delivered)|dead_lettered)`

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
		if record = record[start[0]:]; bytes.HasPrefix(record, []byte(`{""`)) {
			record = bytes.ReplaceAll(record, []byte(`""`), []byte(`"`))
		}
		var value json.RawMessage
		if json.NewDecoder(bytes.NewReader(record)).Decode(&value) != nil {
			return errors.New("must have complete event bodies")
		}
		if parts = append(parts, value); bytes.Contains(record[len(value):], []byte("eventId")) {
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
		Type, Status, JobID string
		AttemptCount        *int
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
	case SuppressionChanged, PreferenceChanged, RecipientErased, TenantPurged:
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
		complete, e.Removed = e.Channel != "" && e.Reason != "" && e.SuppressionID != uuid.Nil, e.Type == SuppressionRemoved
	case SuppressionChanged:
		complete = e.Channel != "" && e.Reason != "" && len(e.AddressHashes) == 1
	case PreferenceChanged:
		complete = e.Channel != "" && e.ProfileHash != "" && !e.AllTenants
	case RecipientErased:
		complete = len(e.AddressHashes) > 0 && e.UserHash+e.ProfileHash == "" || e.UserHash != "" && !e.AllTenants
	case TenantPurged:
		complete = e.Tenant != "" && e.TenantHash != ""
	default:
		return nil
	}
	if err != nil || !complete || e.ID == uuid.Nil || e.At.IsZero() {
		return fmt.Errorf("must have the whole, unchanged body of each %s event", e.Type)
	}
	h.Events = append(h.Events, e)
	return nil
}

// logReader reads one vendor's log.
type logReader struct {
	*History
	offered map[string][]Event // by the mail server's queue ID
	queued  map[uuid.UUID]bool // only the mail server decides about these keys, although its filters log them too
}

// addQueueLine follows a message by its queue ID, because a mail server logs the Message-ID before it accepts the message.
func (h *logReader) addQueueLine(record []byte, id, text string) {
	if queueAccepted.MatchString(text) {
		h.Events = append(h.Events, h.offered[id]...)
		delete(h.offered, id)
	} else if strings.HasPrefix(text, "message-id=") || strings.Contains(text, ", msgid=") {
		h.offered[id] = keysIn(record) // queue IDs are reused
		for _, e := range h.offered[id] {
			h.queued[e.JobID] = true
		}
	}
}

func keysIn(record []byte) (sent []Event) {
	at := timeIn(string(record))
	for _, key := range deliveryKey.FindAll(record, -1) {
		sent = append(sent, Event{Type: Sent, JobID: uuid.MustParse(string(key)), At: at})
	}
	return sent
}

func reportsFailure(record []byte) bool {
	return notSent.Match(bytes.ReplaceAll(record, []byte(`\"`), []byte(`"`))) || serverLine.Match(record) && failureWord.Match(record)
}

// add takes every delivery key in a record as sent, unless the record reports a failure.
func (h *logReader) add(record []byte, depth int) (err error) {
	var object map[string]json.RawMessage
	var parts []json.RawMessage
	if json.Unmarshal(record, &parts) != nil && json.Unmarshal(record, &object) == nil {
		for name, value := range object {
			var list []json.RawMessage
			if listName.MatchString(name) && json.Unmarshal(value, &list) == nil && deliveryKey.Match(value) {
				parts = append(parts, list...)
			}
		}
	}
	for _, part := range parts {
		err = cmp.Or(err, h.count(h.add, part, depth+1))
	}
	switch line := queueLine.FindSubmatch(record); {
	case parts != nil:
	case line != nil:
		h.addQueueLine(record, string(line[1]), string(line[2]))
	case bytes.Contains(record, []byte("eventId")) && ownEvent.Match(record):
		return errors.New("must be a vendor's log, but has notifyq's events")
	case !reportsFailure(record):
		h.Events = append(h.Events, slices.DeleteFunc(keysIn(record), func(e Event) bool { return h.queued[e.JobID] })...)
	}
	return err
}

// timeIn returns the first time in a record, or zero. The default zone is UTC.
func timeIn(record string) (at time.Time) {
	if m := logTime.FindStringSubmatch(record); m != nil && m[5] != "" {
		seconds, _ := strconv.ParseInt(m[5], 10, 64)
		at = time.Unix(seconds, 0)
	} else if m != nil {
		at, _ = time.Parse("2006-01-02 15:04:05 -0700", strings.Join(m[1:3], " ")+" "+cmp.Or(m[3], "+00")+cmp.Or(m[4], "00"))
	}
	return at.UTC()
}
