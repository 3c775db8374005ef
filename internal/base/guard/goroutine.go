package guard

import (
	"context"
	"errors"
	"log/slog"

	"github.com/notifyq/notifyq/internal/base/spawn"
)

// ErrExited means that the application's code called runtime.Goexit, as testing.T.FailNow does.
var ErrExited = errors.New("the function ended its goroutine")

// Crash returns the *PanicError or ErrExited in err's chain, or nil. Its text is safe to log.
func Crash(err error) error {
	if panicked, ok := errors.AsType[*PanicError](err); ok {
		return panicked
	}
	if errors.Is(err, ErrExited) {
		return ErrExited
	}
	return nil
}

// Hook describes a function of the application.
type Hook struct {
	Name string

	// Log receives the event panic.recovered. The default is slog.Default().
	Log *slog.Logger

	// Report, if set, is called instead of logging that event.
	Report func(panicType, stack string)

	// Goroutines, if set, supplies the goroutine for Go.
	Goroutines *spawn.Pool
}

// Pending is a call that Go has started.
type Pending[T any] struct {
	done  chan struct{}
	value T
	err   error
}

// Go runs do on another goroutine, so that the caller can stop waiting for it. If do does not return, its error is a
// *PanicError or ErrExited.
func Go[T any](hook Hook, do func() (T, error)) *Pending[T] {
	p := &Pending[T]{done: make(chan struct{})}
	run := func() {
		defer close(p.done)

		returned := false
		defer func() {
			if !returned {
				p.err = hook.crashed(recover())
			}
		}()

		p.value, p.err = do()
		returned = true
	}

	if hook.Goroutines != nil {
		hook.Goroutines.Go(run)
	} else {
		go run()
	}
	return p
}

// Done is closed when the call has ended.
func (p *Pending[T]) Done() <-chan struct{} { return p.done }

// Result waits for the call to end.
func (p *Pending[T]) Result() (T, error) {
	<-p.done
	return p.value, p.err
}

// Wait is like Result, but returns ctx's error when ctx ends. The call may then still be running.
func (p *Pending[T]) Wait(ctx context.Context) (T, error) {
	select {
	case <-p.done:
		return p.value, p.err
	case <-ctx.Done():
		var zero T
		return zero, ctx.Err()
	}
}
