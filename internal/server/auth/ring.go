package auth

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Why a Ring gives no key.
var (
	// ErrUnknownKey means that keys are needed, and that this is none.
	ErrUnknownKey = errors.New("no such API key")
	// ErrNoKeys means that no key was ever stored.
	ErrNoKeys = errors.New("there are no API keys")
	// ErrKeysUnavailable wraps a failure to read the stored keys.
	ErrKeysUnavailable = errors.New("cannot read API keys")
)

// How old may be what a Ring knows.
const (
	// renewAfter is when a request lets it look again, without waiting for that.
	renewAfter = 2 * time.Second
	// waitAfter is when a request waits for the look.
	waitAfter = 5 * time.Second
	// lookPause is how often it looks at most, whatever is presented.
	lookPause = time.Second
	// lookTimeout bounds a look.
	lookTimeout = 3 * time.Second
	// heldFor is for how long keys hold while the database does not answer. Nobody can revoke one then; but this process alone may be cut off.
	// What keys open meanwhile is what a replica answers.
	heldFor = time.Hour
)

// Known is what a look finds.
type Known struct {
	Keys []Key // that hold
	Ever bool  // one was stored at some time, and be it revoked since
}

// Ring has the stored keys at hand, so that requests don't ask the database for them. It looks again every few seconds while requests come. A
// nil Ring has no keys.
type Ring struct {
	read func(ctx context.Context) (Known, error)

	mu       sync.Mutex
	known    *Known        // nil before the first look that succeeded
	seen     time.Time     // when that began which found it
	began    time.Time     // when the last look did
	failed   error         // why the last one that ended found nothing
	failedAt time.Time     // when it ended
	looking  chan struct{} // closed at the end of the look that runs; nil: none does
}

// NewRing looks by read, in a goroutine that ends with it.
func NewRing(read func(ctx context.Context) (Known, error)) *Ring { return &Ring{read: read} }

// Find is the stored key that was presented. Its error is ErrUnknownKey, ErrNoKeys, or why nobody can tell now. It takes as long whatever is
// presented, but for a look at the database if that is no known key: it may have been made a moment ago.
func (r *Ring) Find(ctx context.Context, presented string) (Key, error) {
	if r == nil {
		return Key{}, ErrNoKeys
	}
	known, err := r.at(ctx, waitAfter)
	key, found := known.find(presented)
	if !found && presented != "" {
		known, err = r.at(ctx, lookPause)
		key, found = known.find(presented)
	}
	switch {
	case found:
		return key, nil
	case known == nil:
		return Key{}, err
	case !known.Ever:
		return Key{}, ErrNoKeys
	case presented != "" && err != nil:
		return Key{}, err
	default:
		return Key{}, ErrUnknownKey
	}
}

func (k *Known) find(presented string) (Key, bool) {
	if k == nil {
		return Key{}, false
	}
	key, found := Find(k.Keys, presented)
	if !found || !key.until.IsZero() && !time.Now().Before(key.until) {
		return Key{}, false
	}
	return key, true
}

// at is what was known at most so long ago, if the database can be asked. If it can't, the error says why, and what was known before holds for
// a while: nobody waits while looks fail.
func (r *Ring) at(ctx context.Context, most time.Duration) (*Known, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.age() >= min(most, renewAfter) && r.looking == nil && time.Since(r.began) >= lookPause {
		r.look() //nolint:contextcheck // others wait for it too
	}
	away := r.failed != nil && time.Since(r.failedAt) < waitAfter
	if looking := r.looking; looking != nil && r.age() >= most && (r.known == nil || !away) {
		r.mu.Unlock()
		select {
		case <-looking:
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	switch {
	case r.age() < most:
		return r.known, nil
	case r.age() < heldFor:
		return r.known, r.failed
	case r.failed != nil:
		return nil, r.failed
	default: // the caller left first
		return nil, context.Canceled
	}
}

// age is that of what is known.
func (r *Ring) age() time.Duration {
	if r.known == nil {
		return heldFor
	}
	return time.Since(r.seen)
}

func (r *Ring) look() {
	began, done := time.Now(), make(chan struct{})
	r.began, r.looking = began, done
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), lookTimeout)
		defer cancel()
		known, err := r.read(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.failed, r.failedAt = err, time.Now(); err == nil {
			r.known, r.seen = &known, began
		}
		r.looking = nil
		close(done)
	}()
}
