// Package warn passes the warnings of a call to its caller, or else to the log.
package warn

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// Collector collects the warnings for the caller of notifyq.Client.WithWarnings.
type Collector struct {
	Tenant  *string // of the reader
	Console bool    // the reader uses the console

	mu    sync.Mutex
	texts []string
}

type collectorKey struct{}

// WithCollector returns a context in which w collects the warnings.
func WithCollector(ctx context.Context, w *Collector) context.Context {
	return context.WithValue(ctx, collectorKey{}, w)
}

// CollectorOf returns the argument of [WithCollector], or nil.
func CollectorOf(ctx context.Context) *Collector {
	w, _ := ctx.Value(collectorKey{}).(*Collector)
	return w
}

// Advice returns the wording that the reader of the context's warnings can follow: the console's controls, or else the
// options of Go, HTTP and the CLI.
func Advice(ctx context.Context, general, inConsole string) string {
	if w := CollectorOf(ctx); w != nil && w.Console {
		return inConsole
	}
	return general
}

// Add omits empty warnings, and those that an earlier call added. It does nothing if w is nil.
func (w *Collector) Add(warnings ...string) {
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

func (w *Collector) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.texts, " ")
}

// Report passes warnings to the context's collector, or else logs them.
func Report(ctx context.Context, log *slog.Logger, action string, warnings ...string) {
	warnings = slices.DeleteFunc(warnings, func(text string) bool { return text == "" })
	if w := CollectorOf(ctx); w != nil {
		w.Add(warnings...)
	} else if len(warnings) > 0 {
		log.Warn("operation.warning", "action", action, "warning", strings.Join(warnings, " "))
	}
}
