package content

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// TemplateMember is the top-level member of a payload that a worker must render before sending it.
const TemplateMember = "$notifyqTemplate"

// ErrUnrendered is wrapped by a Prepare hook that cannot render a template. The job then waits for a worker that can.
var ErrUnrendered = errors.New("the template was not rendered")

// SplitError is returned by a Prepare hook for a digest that needs several messages.
type SplitError struct {
	Parts [][]uuid.UUID // the items of each message
	Cause error
}

func (e *SplitError) Error() string { return e.Cause.Error() }

// Unwrap returns ErrUnrendered, because a digest that cannot be split must wait.
func (*SplitError) Unwrap() error { return ErrUnrendered }

// ErrNoTemplates is wrapped by templates.New for an empty directory.
var ErrNoTemplates = errors.New("found no templates, such as welcome/email.tmpl")

// Warnings collects what a Prepare hook wants stored with its job. It is safe for concurrent use.
type Warnings struct {
	// PolicyZone is the time zone of the job's policy, for [PolicyZone].
	PolicyZone string

	mu       sync.Mutex
	usedZone bool
	text     string
	version  string
	omitted  map[uuid.UUID]Omission
	choice   *Choice
	locale   string

	incomplete []uuid.UUID
}

// A Choice describes a digest that its user has chosen, and that must therefore show its items in full.
type Choice struct {
	Title string      // of the category; it may be empty
	Items []uuid.UUID // before the application's hook
}

// SetChoice marks the digest that is being prepared, if any.
func SetChoice(ctx context.Context, c *Choice) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.choice = c
}

// ChoiceOf returns the value of [SetChoice], or nil.
func ChoiceOf(ctx context.Context) *Choice {
	if w, ok := ctx.Value(warningsKey{}).(*Warnings); ok {
		return w.Choice()
	}
	return nil
}

// Choice returns the value of [SetChoice], or nil.
func (w *Warnings) Choice() *Choice {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.choice
}

// SetLocale records the user's locale for the digest that is being prepared, if any.
func SetLocale(ctx context.Context, locale string) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.locale = locale
}

// LocaleOf returns the value of [SetLocale], or "".
func LocaleOf(ctx context.Context) string {
	if w, ok := ctx.Value(warningsKey{}).(*Warnings); ok {
		return w.Locale()
	}
	return ""
}

// Locale returns the value of [SetLocale], or "".
func (w *Warnings) Locale() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.locale
}

// An Omission is why a Prepare hook removed an item from a digest, and since when that reason has applied.
type Omission struct {
	Reason string
	Since  time.Time
}

// Omit records why an item was removed from the digest that is being prepared, if any.
func Omit(ctx context.Context, item uuid.UUID, why Omission) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	if w.omitted == nil {
		w.omitted = map[uuid.UUID]Omission{}
	}
	w.omitted[item] = why
}

// Omitted returns the value of [Omit] for an item.
func (w *Warnings) Omitted(item uuid.UUID) (why Omission, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	why, ok = w.omitted[item]
	return why, ok
}

type warningsKey struct{}

// In returns a context in which [Warn] adds to w.
func (w *Warnings) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, warningsKey{}, w)
}

func (w *Warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text
}

// Warn adds a warning to the job that is being prepared, if any. It must contain nothing from the payload.
func Warn(ctx context.Context, text string) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.text = strings.TrimPrefix(w.text+"; "+text, "; ")
}

// SetVersion records the version of the templates that rendered the job that is being prepared, if any.
func SetVersion(ctx context.Context, version string) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok || version == "" {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.version = cmp.Or(w.version, version) // a second hook sees a payload that is already rendered
}

// SetIncomplete records the items of which the rendered digest lacks a part.
func SetIncomplete(ctx context.Context, items []uuid.UUID) {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok || items == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.incomplete = items
}

// Incomplete returns the value of [SetIncomplete]. It may repeat an item.
func (w *Warnings) Incomplete() []uuid.UUID {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.incomplete
}

// Version returns the value of [SetVersion], or "".
func (w *Warnings) Version() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.version
}

// PolicyZone returns the time zone of the policy of the job that is being prepared, or "". It records that the message depends on it.
func PolicyZone(ctx context.Context) string {
	w, ok := ctx.Value(warningsKey{}).(*Warnings)
	if !ok {
		return ""
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.usedZone = true
	return w.PolicyZone
}

// UsedPolicyZone returns the result of [PolicyZone], or nil if that was not called.
func (w *Warnings) UsedPolicyZone() *string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.usedZone {
		return nil
	}
	return &w.PolicyZone
}

// ErrNoInbox means that the job that is being prepared has no user whose unread items could be counted.
var ErrNoInbox = errors.New("the job has no inbox")

type unreadKey struct{}

// WithUnread returns a context in which templates get .User.Unread from count. They call it only if they need it.
func WithUnread(ctx context.Context, count func() (int, error)) context.Context {
	return context.WithValue(ctx, unreadKey{}, count)
}

// Unread returns the function that [WithUnread] was given, or one that returns ErrNoInbox.
func Unread(ctx context.Context) func() (int, error) {
	if count, ok := ctx.Value(unreadKey{}).(func() (int, error)); ok {
		return count
	}
	return func() (int, error) { return 0, ErrNoInbox }
}

// User is what templates see as .User.
type User struct {
	ID   string `json:"id"`
	Name string `json:"name"`

	// Lenient means that Notify has checked the variables. Scheduling then accepts the job even if it cannot be rendered for
	// this user, so that the notice reaches the others.
	Lenient bool `json:"lenient,omitempty"`
}

// WithTemplate returns a copy of the JSON object others with TemplateMember. Its value is the JSON object reference, plus u.
func WithTemplate(others, reference []byte, u User) []byte {
	user, _ := json.Marshal(u) // strings cannot fail
	payload := make([]byte, 0, len(others)+len(reference)+len(user)+len(TemplateMember+`,"":,"user":`))
	payload = append(payload, others...)
	payload = strictjson.AppendMember(payload, TemplateMember, reference)

	// Without the outer closing brace, the user becomes a member of the reference.
	payload = strictjson.AppendMember(payload[:len(payload)-1], "user", user)
	return append(payload, '}')
}

// CutUser splits a result of [WithTemplate] into the start that all users have in common, and the user as valid JSON. It returns
// a payload with another ending whole.
func CutUser(payload []byte) (common, user []byte) {
	const (
		member   = `,"user":`
		maxBytes = 4096
	)

	rest, closed := bytes.CutSuffix(payload, []byte("}}"))
	if !closed {
		return payload, nil
	}

	from := max(len(rest)-maxBytes, 0)
	i := bytes.LastIndex(rest[from:], []byte(member+"{"))
	if i < 0 {
		return payload, nil
	}

	user = rest[from+i+len(member):]
	if err := strictjson.Check(user, strictjson.Limits{}); err != nil {
		return payload, nil
	}
	return payload[:from+i], user
}

// ReplaceUser returns a result of [WithTemplate] for another user.
func ReplaceUser(payload []byte, u User) []byte {
	common, old := CutUser(payload)
	if old == nil {
		return payload
	}
	user, _ := json.Marshal(u) // strings cannot fail
	return bytes.Join([][]byte{common, []byte(`,"user":`), user, []byte("}}")}, nil)
}

// IsLenient reports whether a user from [CutUser] is lenient.
func IsLenient(user []byte) bool {
	for name, value := range strictjson.Members(user) {
		if name == "lenient" {
			return string(value) == "true"
		}
	}
	return false
}

// MayBeTemplate is the part of [IsTemplate] that needs no parsing.
func MayBeTemplate(payload []byte) bool {
	return bytes.Contains(payload, []byte(TemplateMember)) || mayEscapeMember(payload)
}

// IsTemplate reports whether payload is a JSON object with the member TemplateMember, however its name is escaped.
// References need not be expanded first, because they only stand for strings.
func IsTemplate(payload []byte) bool {
	if !MayBeTemplate(payload) || !strictjson.Valid(payload) {
		return false
	}

	for name := range strictjson.Members(payload) {
		if name == TemplateMember {
			return true
		}
	}
	return false
}

// mayEscapeMember reports whether payload may have an escaped character of TemplateMember. Encoders do not escape those,
// so ordinary payloads are never parsed.
func mayEscapeMember(payload []byte) bool {
	for {
		_, rest, _ := bytes.Cut(payload, []byte(`\u00`))
		if len(rest) < 2 {
			return false
		}

		mayBeLowerCase := rest[0] == '6' || rest[0] == '7'
		if mayBeLowerCase || string(rest[:2]) == "24" || string(rest[:2]) == "54" { // $ and T
			return true
		}
		payload = rest
	}
}

// RenderError is why scheduling cannot render a job's template. Public functions return a notifyq.InvalidError with its text
// as the rule. It does not wrap its cause, which may itself be an InvalidError for another field.
type RenderError struct{ Cause error }

func (e *RenderError) Error() string { return "cannot be rendered: " + e.Cause.Error() }

// ErrNeverShortened is wrapped by the Cause of a RenderError for a sensitive message that is too long.
var ErrNeverShortened = errors.New("a sensitive message is never shortened")
