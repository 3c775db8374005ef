package forward

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/groupcommit"
)

// NewRelay returns a relay that takes the requests for the named database from source's outbox, and stores them without a broker.
// That outbox retries them, and parks the refused ones. Run one for each source and database.
//
// cfg must have no Publisher or Topics. Its Schema and Client are the source's. Retry.MaxDelay defaults to 1 min.
//
// A request below HIGH waits up to 500 ms for others to share its transaction.
// The retries of a tenant that has reached a limit are spread out at 200 a second, over at most 10 min or a tenth of MaxAge.
func (r *Receiver) NewRelay(source *pgxpool.Pool, database string, cfg notifyq.RelayConfig) (*notifyq.Relay, error) {
	if err := checkDatabase(database); err != nil {
		return nil, err
	}
	if cfg.Publisher != nil {
		return nil, invalid("Publisher", "must be nil, because the receiver takes the requests")
	}
	if cfg.Topics != "" {
		return nil, invalid("Topics", "must be empty, because the database's name selects them")
	}

	normal, high := Topics(database)
	cfg.Topics = normal + "," + high
	cfg.Retry.MaxDelay = cmp.Or(cfg.Retry.MaxDelay, max(time.Minute, cfg.Retry.BaseDelay))

	retries := newRetryPacer(min(maxRetrySpread, r.cfg.MaxAge/10))
	batches := map[string]*batcher{normal: r.newBatcher(), high: r.newBatcher()}
	batches[normal].Linger = min(maxLinger, cmp.Or(cfg.Timeout/10, maxLinger))
	batches[normal].MinBatch = min(efficientBatch, cmp.Or(cfg.Concurrency/2, cfg.Concurrency, efficientBatch))

	cfg.Publisher = notifyq.PublisherFunc(func(ctx context.Context, e notifyq.Event) error {
		_, err := batches[e.Topic].Do(ctx, e)
		if isOverLimit(err) {
			return notifyq.RetryAfter(err, retries.book(retryKey{topic: e.Topic, tenant: e.Tenant}, time.Now()))
		}
		return err
	})
	return notifyq.NewRelay(source, cfg)
}

const (
	retrySpacing   = 5 * time.Millisecond
	maxRetrySpread = 10 * time.Minute
)

// retryPacer spreads out each tenant's retries. A topic is claimed in the order of due times, so other tenants would otherwise wait
// behind all of a blocked campaign, again and again.
type retryPacer struct {
	maxWait time.Duration

	mu   sync.Mutex
	last map[retryKey]time.Time
}

type retryKey struct{ topic, tenant string }

func newRetryPacer(maxWait time.Duration) *retryPacer {
	return &retryPacer{maxWait: maxWait, last: make(map[retryKey]time.Time)}
}

// book returns the wait for the next free slot, or a random one if all are taken.
func (p *retryPacer) book(key retryKey, now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	wait := max(p.last[key].Sub(now), 0) + retrySpacing
	if wait > p.maxWait {
		return rand.N(p.maxWait)
	}

	p.last[key] = now.Add(wait)
	return wait
}

// A transaction costs as much as several jobs. With a fixed wait, every database would commit equally often, however few requests
// it got. So a batch waits for a number of requests.
const (
	efficientBatch = 20
	maxLinger      = 500 * time.Millisecond
)

// A batcher combines a relay's concurrent events.
type (
	batcher   = groupcommit.Group[notifyq.Event, struct{}]
	batchCall = groupcommit.Call[notifyq.Event, struct{}]
)

func (r *Receiver) newBatcher() *batcher {
	return &batcher{
		Run:    r.storeCalls,
		Size:   func(e notifyq.Event) int { return len(e.Body) },
		Logger: r.base.Log,
		Name:   "Schedule",
	}
}

func (r *Receiver) storeCalls(ctx context.Context, calls []*batchCall) (separate []*batchCall) {
	requests := make([]notifyq.Event, len(calls))
	for i, call := range calls {
		requests[i] = call.Request
	}

	for i, err := range r.Store(ctx, requests) {
		calls[i].Err = err
	}
	return nil
}
