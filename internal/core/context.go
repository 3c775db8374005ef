package core

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// A context carries only what belongs to the request. What changes a call's behavior belongs in [Options].

// Warnings collects the warnings for the caller of notifyq.Client.WithWarnings.
type Warnings struct {
	Tenant  *string // of the reader
	Console bool    // the reader uses the console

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

// Advice returns the wording that the reader of the context's warnings can follow: the console's controls, or else the
// options of Go, HTTP and the CLI.
func Advice(ctx context.Context, general, inConsole string) string {
	if w := WarningsOf(ctx); w != nil && w.Console {
		return inConsole
	}
	return general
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

// ReportHop is the place of one database among those at which a proxy repeats a vendor's request.
type ReportHop struct {
	Repeated bool // an earlier database has had the request
	HasNext  bool // a later one can still get it

	// Moved is set by RecordReports if a report concerns a tenant that has moved.
	Moved bool
}

type reportHopKey struct{}

// WithReportHop returns the context for the calls of RecordReports that serve one request. The hop comes from the request's
// header. It cannot be an option, because the application may wrap the client in a reports.Recorder of its own.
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
