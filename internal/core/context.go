package core

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// The values that packages pass to each other through the context of a public method.

// Warnings collects the warnings for the caller of notifyq.Client.WithWarnings.
type Warnings struct {
	Tenant *string // of the reader

	mu    sync.Mutex
	texts []string
}

type warningsKey struct{}

// WithWarnings returns a context in which w collects the warnings.
func WithWarnings(ctx context.Context, w *Warnings) context.Context {
	return context.WithValue(ctx, warningsKey{}, w)
}

// WarningsOf returns the argument of [WithWarnings], or nil.
func WarningsOf(ctx context.Context) *Warnings {
	w, _ := ctx.Value(warningsKey{}).(*Warnings)
	return w
}

// Add omits empty warnings, and those that an earlier call added. It does nothing if w is nil.
func (w *Warnings) Add(warnings ...string) {
	if w == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	earlier := w.texts
	for _, text := range warnings {
		if text != "" && !slices.Contains(earlier, text) {
			w.texts = append(w.texts, text)
		}
	}
}

func (w *Warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.texts, " ")
}

// Warn passes warnings to the context's collector, or else logs them.
func Warn(ctx context.Context, log *slog.Logger, action string, warnings ...string) {
	warnings = slices.DeleteFunc(warnings, func(text string) bool { return text == "" })
	if w := WarningsOf(ctx); w != nil {
		w.Add(warnings...)
	} else if len(warnings) > 0 {
		log.Warn("operation.warning", "action", action, "warning", strings.Join(warnings, " "))
	}
}

// Notice lets the validation of jobs call back into the notice that they belong to.
type Notice struct {
	Renders func(channel string, payload []byte) bool // reports whether a complete payload can be rendered
	Warn    func(text string)                         // gets a likely mistake in a template
}

type noticeKey struct{}

// WithNotice says that the jobs scheduled with the returned context belong to one notice.
func WithNotice(ctx context.Context, notice *Notice) context.Context {
	return context.WithValue(ctx, noticeKey{}, notice)
}

// NoticeOf returns the argument of [WithNotice], or nil.
func NoticeOf(ctx context.Context) *Notice {
	notice, _ := ctx.Value(noticeKey{}).(*Notice)
	return notice
}

// RequestMark and the tenant form the Reason of an event from package forward.
//
// The topic cannot be the mark, because applications may use any. A header or an ID would be lost when the caller sets its own. An
// unexported field would make cmp.Diff panic on every event.
const RequestMark = "\x01notifyq.forward:"

// Forwarded is what package forward knows about one notification of a batch.
type Forwarded struct {
	Trace   string
	Transit time.Duration // how long it has been due
	Refusal error         // applies unless the notification repeats the request of an existing job
}

type forwardedKey struct{}

// WithForwarded returns the context for one call of ScheduleMany, with an entry for each notification.
func WithForwarded(ctx context.Context, batch []Forwarded) context.Context {
	return context.WithValue(ctx, forwardedKey{}, batch)
}

// ForwardedOf returns the argument of [WithForwarded], or nil.
func ForwardedOf(ctx context.Context) []Forwarded {
	batch, _ := ctx.Value(forwardedKey{}).([]Forwarded)
	return batch
}

// ReportHop is the place of one database among those at which a proxy repeats a vendor's request.
type ReportHop struct {
	Repeated bool // an earlier database has had the request
	HasNext  bool // a later one can still get it

	// Moved is set by RecordReports if a report concerns a tenant that has moved.
	Moved bool
}

type reportHopKey struct{}

// WithReportHop returns the context for the calls of RecordReports that serve one request.
func WithReportHop(ctx context.Context, hop *ReportHop) context.Context {
	return context.WithValue(ctx, reportHopKey{}, hop)
}

// ReportHopOf returns the argument of [WithReportHop], or else the place of a database without a proxy.
func ReportHopOf(ctx context.Context) *ReportHop {
	if hop, ok := ctx.Value(reportHopKey{}).(*ReportHop); ok {
		return hop
	}
	return &ReportHop{}
}

type actorKey struct{}

// WithActor names the caller for the audit log, for the calls that take no notifyq.Operation.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// ActorOf returns the actor of [WithActor], or "".
func ActorOf(ctx context.Context) string {
	actor, _ := ctx.Value(actorKey{}).(string)
	return actor
}

type skipCopiesKey struct{}

// SkipCopies returns a context in which an erasure does not search other people's jobs for the address.
func SkipCopies(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipCopiesKey{}, true)
}

// SkipsCopies reports whether ctx came from [SkipCopies].
func SkipsCopies(ctx context.Context) bool { return ctx.Value(skipCopiesKey{}) != nil }

type skipProviderIDsKey struct{}

// SkipProviderIDs returns a context in which a search without a match does not go on to scan the history for a provider ID.
func SkipProviderIDs(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipProviderIDsKey{}, true)
}

// SkipsProviderIDs reports whether ctx came from [SkipProviderIDs].
func SkipsProviderIDs(ctx context.Context) bool { return ctx.Value(skipProviderIDsKey{}) != nil }

type userMaskKey struct{}

// WithUserMask limits the users that warnings name. mask returns the ID to show, or "" if the caller may not see the user.
func WithUserMask(ctx context.Context, mask func(tenant, id string) string) context.Context {
	return context.WithValue(ctx, userMaskKey{}, mask)
}

// MaskUser applies the function of [WithUserMask], if there is one.
func MaskUser(ctx context.Context, tenant, id string) string {
	if mask, ok := ctx.Value(userMaskKey{}).(func(tenant, id string) string); ok {
		return mask(tenant, id)
	}
	return id
}
