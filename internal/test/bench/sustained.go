package main

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
)

// callers schedule at the same time in sustained.
const callers = 2

// sustainedNotifyq schedules t.PerSecond jobs a second for t.Lasting, while a worker delivers them, and measures how long they
// took. Left is what had not been delivered at the end.
func sustainedNotifyq(ctx context.Context, t task) (figures, error) {
	q, watch, done, err := openTimed(ctx, t)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	var scheduled atomic.Int64
	all, ctx := errgroup.WithContext(ctx)
	for range callers {
		all.Go(func() error { return q.keepPace(ctx, t, began, watch, &scheduled) })
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	took := time.Since(began).Seconds()
	watch.mu.Lock()
	left := len(watch.asked)
	watch.mu.Unlock()
	out := watch.figures()
	out["left"], out["jobs/s"], out["client peak MB"] = float64(left), float64(scheduled.Load())/took, peakMemory()
	out["delivered/s"] = out["jobs"] / took
	out["% below target rate"] = max(0, 100*(1-out["jobs/s"]/t.PerSecond))
	return out, done()
}

// keepPace schedules what is due by the pace and nobody else has taken, up to 1,000 a call.
func (q *queue) keepPace(ctx context.Context, t task, began time.Time, watch *stopwatch, scheduled *atomic.Int64) error {
	for ctx.Err() == nil && time.Since(began) < t.Lasting {
		from := scheduled.Load()
		due := min(int64(time.Since(began).Seconds()*t.PerSecond)-from, 1000)
		if due < 1 {
			time.Sleep(time.Millisecond)
			continue
		}
		if !scheduled.CompareAndSwap(from, from+due) {
			continue
		}
		batch := make([]notifyq.Notification, due)
		for i := range batch {
			batch[i] = numbered(t, int(from)+i)
			watch.start(int(from) + i)
		}
		if _, err := q.client.ScheduleMany(ctx, batch); err != nil {
			return err
		}
	}
	return ctx.Err()
}
