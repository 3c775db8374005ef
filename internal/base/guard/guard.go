// Package guard contains panics in the application's code. On a goroutine that notifyq started, the application cannot recover
// from them, so they would end its process.
package guard

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
)

// PanicError is a recovered panic. It omits the panic's value, which may contain personal data.
type PanicError struct {
	in        string
	valueType string
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic in %s (%s)", e.in, e.valueType) }

// Call runs do. If do panics, Call logs the stack and returns a *PanicError. in names the work.
func Call(log *slog.Logger, in string, do func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = Hook{Name: in, Log: log}.crashed(p)
		}
	}()

	return do()
}

// crashed reports a call that did not return, and returns its error. recovered is nil after runtime.Goexit.
func (h Hook) crashed(recovered any) error {
	if recovered == nil {
		h.report("runtime.Goexit")
		return ErrExited
	}

	valueType := fmt.Sprintf("%T", recovered)
	h.report(valueType)
	return &PanicError{in: h.Name, valueType: valueType}
}

func (h Hook) report(panicType string) {
	stack := string(debug.Stack())
	if h.Report != nil {
		h.Report(panicType, stack)
		return
	}

	log := Logger(cmp.Or(h.Log, slog.Default()))
	log.Error("panic.recovered", "in", h.Name, "panicType", panicType, "stack", stack)
}

// Run is like Call, for work without a result.
func Run(log *slog.Logger, in string, do func()) {
	_ = Call(log, in, func() error {
		do()
		return nil
	})
}

// Logger returns a logger that does not panic. It reports a panic of log's handler on standard error.
func Logger(log *slog.Logger) *slog.Logger {
	if _, guarded := log.Handler().(handler); guarded {
		return log
	}
	return slog.New(handler{next: log.Handler()})
}

type handler struct{ next slog.Handler }

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	defer recoverHandler("")
	return h.next.Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	defer recoverHandler(r.Message)
	return h.next.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) (result slog.Handler) {
	result = h // in case of a panic
	defer recoverHandler("")
	return handler{next: h.next.WithAttrs(attrs)}
}

func (h handler) WithGroup(name string) (result slog.Handler) {
	result = h // in case of a panic
	defer recoverHandler("")
	return handler{next: h.next.WithGroup(name)}
}

func recoverHandler(event string) {
	if p := recover(); p != nil {
		fmt.Fprintf(os.Stderr, "notifyq: the log handler panicked: panicType=%T event=%q\n%s", p, event, debug.Stack())
	}
}
