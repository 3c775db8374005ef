package console

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// overviewAge is how long an overview is cached.
const overviewAge = 5 * time.Second

// overview is the state of the whole system.
type overview struct {
	At        time.Time
	Channels  part[[]notifyq.ChannelState]
	Holds     part[[]notifyq.Hold]
	Workers   part[[]notifyq.KnownWorker]
	Failures  part[notifyq.Failures]
	Endpoints part[[]notifyq.EndpointStatus]
	Stats     part[notifyq.Stats]
	Outcomes  part[[]notifyq.Outcomes]
}

// overviews caches the overview, because many users reload it during an incident.
type overviews struct {
	client  *notifyq.Client
	log     *slog.Logger
	counts  *counts
	mu      sync.Mutex
	started time.Time
	last    func() (*overview, error) // concurrent callers share one load, including its error
}

func newOverviews(client *notifyq.Client, log *slog.Logger) *overviews {
	return &overviews{client: client, log: log, counts: newCounts(client, log)}
}

// latest returns an overview that is at most overviewAge old.
func (o *overviews) latest(ctx context.Context) (*overview, error) {
	o.mu.Lock()
	if o.last == nil || time.Since(o.started) >= overviewAge {
		o.started = time.Now()
		o.last = sync.OnceValues(func() (*overview, error) { return loadOverview(context.WithoutCancel(ctx), o.client, o.log) }) // outlives the request that started it
	}
	last := o.last
	o.mu.Unlock()
	made, err := last()
	if err != nil {
		return nil, err
	}
	counted := *made
	counted.Stats = o.counts.latest(ctx)
	return &counted, nil
}

func loadOverview(ctx context.Context, client *notifyq.Client, log *slog.Logger) (*overview, error) {
	made, g := &overview{At: time.Now()}, newLoader(log)
	load(ctx, g, &made.Channels, client.ChannelStates)
	load(ctx, g, &made.Holds, client.Holds)
	load(ctx, g, &made.Workers, client.Workers)
	load(ctx, g, &made.Endpoints, client.Endpoints)
	load(ctx, g, &made.Outcomes, func(ctx context.Context) ([]notifyq.Outcomes, error) {
		return client.Outcomes(ctx, notifyq.OutcomesParams{Since: made.At.Add(-seriesSpan), Step: seriesStep})
	})
	load(ctx, g, &made.Failures, func(ctx context.Context) (notifyq.Failures, error) {
		return client.Failures(ctx, notifyq.FailuresParams{})
	})
	return made, g.wait()
}

// invalidate drops the cached overview so that the next request sees a change.
func (o *overviews) invalidate() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.last = nil
}
