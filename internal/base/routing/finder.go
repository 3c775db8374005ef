package routing

import (
	"context"
	"sync"
	"time"
)

const (
	maxAnswers = 10_000

	// refreshWait is how long the lookup of a usable topic can delay requests. If the topic is gone, publishing to it fails and is retried.
	refreshWait = 250 * time.Millisecond
)

// LookUp asks a broker about a request's own topic. It returns an error if it cannot tell, and must end without a deadline in ctx.
// wasUsable says that the last answer was None.
type LookUp func(ctx context.Context, topic string, wasUsable bool) (Cause, error)

// Finder shares and caches a publisher's lookups. It is safe for concurrent use.
type Finder struct {
	lookUp LookUp

	mu      sync.Mutex
	answers map[string]*answer
}

// answer is the result of a lookup. The fields below done are set before it is closed.
type answer struct {
	startedAt time.Time
	wasUsable bool

	done    chan struct{}
	cause   Cause
	err     error
	expires time.Time
}

// NewFinder returns a Finder with an empty cache.
func NewFinder(lookUp LookUp) *Finder {
	return &Finder{lookUp: lookUp, answers: map[string]*answer{}}
}

// Choose reports whether the request must use its own topic, and reports it as misrouted if not. After an error, do not send it.
func (f *Finder) Choose(ctx context.Context, r *Request) (usable bool, err error) {
	find := func(ctx context.Context) (Cause, error) { return f.find(ctx, r.Topic) }
	cause, err := find(ctx)
	if err != nil {
		return false, err
	}

	if cause == None || cause == Forbidden && r.AwaitsPermission() {
		return true, nil
	}

	r.misroute(cause, find)
	return false, nil
}

// Watch is like Choose, for a request that has only one route. The answer can only be a warning, so the request does not wait for it.
func (f *Finder) Watch(ctx context.Context, r *Request) {
	r.watched.Store(true)
	if _, running := r.monitor.watching.LoadOrStore(r.Topic, true); running {
		return
	}

	go func() {
		defer r.monitor.watching.Delete(r.Topic)
		if usable, _ := f.Choose(context.WithoutCancel(ctx), r); usable { // the next request repeats a failed lookup
			r.monitor.clear(r.Topic)
		}
	}()
}

func (f *Finder) find(ctx context.Context, topic string) (Cause, error) {
	a := f.current(ctx, topic)
	if a.isDone() {
		return a.cause, a.err
	}

	var slow <-chan time.Time
	if a.wasUsable {
		slow = time.After(refreshWait - time.Since(a.startedAt))
	}

	select {
	case <-a.done:
		return a.cause, a.err
	case <-slow:
		return None, nil
	case <-ctx.Done():
		return None, context.Cause(ctx)
	}
}

// current returns a recent answer, which may still be loading.
func (f *Finder) current(ctx context.Context, topic string) *answer {
	f.mu.Lock()
	defer f.mu.Unlock()

	last := f.answers[topic]
	if last != nil && (!last.isDone() || time.Now().Before(last.expires)) {
		return last
	}
	if len(f.answers) >= maxAnswers {
		clear(f.answers)
	}

	wasUsable := last != nil && last.cause == None && last.err == nil
	next := &answer{startedAt: time.Now(), wasUsable: wasUsable, done: make(chan struct{})}
	f.answers[topic] = next

	go f.load(context.WithoutCancel(ctx), topic, next) // other attempts share the answer
	return next
}

func (f *Finder) load(ctx context.Context, topic string, a *answer) {
	defer close(a.done)

	a.cause, a.err = f.lookUp(ctx, topic, a.wasUsable)
	if a.err != nil && a.wasUsable {
		a.cause = None
		a.err = nil
	}
	a.expires = time.Now().Add(a.lifetime())
}

func (a *answer) isDone() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

func (a *answer) lifetime() time.Duration {
	switch {
	case a.err == nil && a.cause == None:
		return time.Second
	case a.cause == Forbidden:
		return 5 * time.Second // the broker logs each refusal
	default:
		return 100 * time.Millisecond // requests are misrouted for this long after a fix
	}
}
