package maintenance

import (
	"context"
	"math"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// Task is one kind of periodic work.
type Task struct {
	Name  string // labels the task's goroutine in profiles
	Every time.Duration

	// Step does a bounded amount of work and logs its own errors. It returns how soon it has more to do, or Idle.
	Step func(ctx context.Context) time.Duration

	// Wake, if set, runs the next step early.
	Wake <-chan struct{}
}

// Idle is returned by a step that has nothing to do before its next interval.
const Idle = time.Duration(math.MaxInt64)

// Run runs each task immediately and then at its interval, with jitter. It returns when ctx has ended and no step is running.
func Run(ctx context.Context, tasks []Task, random func() float64) {
	var wg sync.WaitGroup
	for _, task := range tasks {
		wg.Go(func() {
			pprof.Do(ctx, pprof.Labels("task", task.Name), func(ctx context.Context) { task.loop(ctx, random) })
		})
	}
	wg.Wait()
}

func (t Task) loop(ctx context.Context, random func() float64) {
	for ctx.Err() == nil {
		next := t.Step(ctx)
		wait := min(next, timing.Jitter(t.Every, random()))

		select {
		case <-ctx.Done():
		case <-t.Wake:
		case <-time.After(wait):
		}
	}
}
