package auth

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Errors returned by Ring.Find.
var (
	// ErrUnknownKey means that a key is required and the presented one is not valid.
	ErrUnknownKey = errors.New("no such API key")
	// ErrNoKeys means that no key was ever stored.
	ErrNoKeys = errors.New("there are no API keys")
	// ErrKeysUnavailable wraps a failure to read the stored keys.
	ErrKeysUnavailable = errors.New("cannot read API keys")
)

// Timing of the key cache.
const (
	// renewAfter is the age at which a request triggers a background refresh.
	renewAfter = 2 * time.Second
	// waitAfter is the age at which a request waits for the refresh.
	waitAfter = 5 * time.Second
	// refreshPause is the minimum interval between refreshes, even for unknown keys.
	refreshPause = time.Second
	// retryPause replaces refreshPause after a failure, for requests that would otherwise fail.
	retryPause = 100 * time.Millisecond
	// refreshTimeout bounds a refresh.
	refreshTimeout = 3 * time.Second
	// maxStaleAge is how long cached keys stay valid while the database is unavailable, so that replica reads continue. It
	// is bounded because a key may be revoked while only this process is disconnected.
	maxStaleAge = time.Hour
)

// Known is the result of reading the stored keys.
type Known struct {
	Keys []Key // valid keys
	Ever bool  // a key was stored at some point, even if since revoked
}

// Ring caches the stored keys, and refreshes them every few seconds while requests arrive. A nil Ring has no keys.
type Ring struct {
	read func(ctx context.Context) (Known, error)

	mu             sync.Mutex
	known          *Known        // nil before the first successful refresh
	loadedAt       time.Time     // start of the last successful refresh
	startedAt      time.Time     // start of the last refresh
	lastErr        error         // error of the last completed refresh
	finishedAt     time.Time     // when it ended
	refreshesEnded int           // number of completed refreshes
	refreshing     chan struct{} // closed when the running refresh ends; nil if there is none
}

// NewRing returns a Ring that calls read in a new goroutine for each refresh.
func NewRing(read func(ctx context.Context) (Known, error)) *Ring { return &Ring{read: read} }

// Find returns the presented key, or ErrUnknownKey, ErrNoKeys or the error that prevented the check. It runs in
// constant time, except that an unknown key triggers a refresh in case it was just created.
//
// A request fails only because of a read that started after it arrived, since the database may have just come back.
func (r *Ring) Find(ctx context.Context, presented string) (Key, error) {
	return r.findHash(ctx, HashOf(presented))
}

func (r *Ring) findHash(ctx context.Context, presented Hash) (Key, error) {
	if r == nil {
		return Key{}, ErrNoKeys
	}

	refreshesBefore := r.refreshesStarted()

	// Cached keys stay usable while refreshes fail, so err matters only if the key is not among them.
	known, err := r.load(ctx, waitAfter)
	if key, ok := known.find(presented); ok {
		return key, nil
	}

	// The key may just have been created.
	if !presented.isEmpty() {
		known, err = r.load(ctx, refreshPause)
		if key, ok := known.find(presented); ok {
			return key, nil
		}
	}

	// The failed read may be older than this request, so wait for a new one.
	if err != nil && known.inconclusive(presented) {
		r.awaitRefreshAfter(ctx, refreshesBefore)

		r.mu.Lock()
		known, err = r.cachedKeys(0)
		r.mu.Unlock()

		if key, ok := known.find(presented); ok {
			return key, nil
		}
	}

	switch {
	case known == nil:
		return Key{}, err
	case !known.Ever:
		return Key{}, ErrNoKeys
	case !presented.isEmpty() && err != nil:
		return Key{}, err
	default:
		return Key{}, ErrUnknownKey
	}
}

// Reload reads the keys now, so that the next request sees a change that this process has made. If the read fails, the
// regular refreshes catch up.
func (r *Ring) Reload(ctx context.Context) {
	if r == nil {
		return
	}
	r.awaitRefreshAfter(ctx, r.refreshesStarted())
}

// refreshesStarted returns the number of refreshes that have started.
func (r *Ring) refreshesStarted() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refreshing != nil {
		return r.refreshesEnded + 1
	}
	return r.refreshesEnded
}

// awaitRefreshAfter waits until more than n refreshes have ended, and starts one if necessary.
func (r *Ring) awaitRefreshAfter(ctx context.Context, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for r.refreshesEnded <= n && ctx.Err() == nil {
		// Start a refresh unless one is running. After a failure, keep retryPause between the starts.
		var paused <-chan time.Time
		if r.refreshing == nil {
			pause := retryPause - time.Since(r.startedAt)
			if r.lastErr != nil && pause > 0 {
				paused = time.After(pause)
			} else {
				r.startRefresh() //nolint:contextcheck // shared with other callers
			}
		}

		refreshing := r.refreshing
		r.mu.Unlock()

		select {
		case <-refreshing:
		case <-paused:
		case <-ctx.Done():
		}

		r.mu.Lock()
	}
}

func (k *Known) find(presented Hash) (Key, bool) {
	if k == nil {
		return Key{}, false
	}

	key, found := findHash(k.Keys, presented)
	expired := !key.expiresAt.IsZero() && !time.Now().Before(key.expiresAt)
	if !found || expired {
		return Key{}, false
	}
	return key, true
}

// inconclusive reports whether stale keys that lack the presented one are not enough to answer the request.
func (k *Known) inconclusive(presented Hash) bool {
	return k == nil || (k.Ever && !presented.isEmpty())
}

// load returns keys that are no older than maxAge. If the refresh fails, it returns the error and, for up to maxStaleAge, the
// cached keys. Callers do not wait while refreshes are failing and cached keys exist.
func (r *Ring) load(ctx context.Context, maxAge time.Duration) (*Known, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	due := r.age() >= min(maxAge, renewAfter)
	if due && r.refreshing == nil && time.Since(r.startedAt) >= refreshPause {
		r.startRefresh() //nolint:contextcheck // shared with other callers
	}

	failing := r.lastErr != nil && time.Since(r.finishedAt) < waitAfter
	mustWait := r.age() >= maxAge && (r.known == nil || !failing)
	if r.refreshing != nil && mustWait {
		refreshing := r.refreshing
		r.mu.Unlock()
		select {
		case <-refreshing:
		case <-ctx.Done():
		}
		r.mu.Lock()
	}

	return r.cachedKeys(maxAge)
}

// cachedKeys is like load, but starts no refresh. The caller must hold the lock.
func (r *Ring) cachedKeys(maxAge time.Duration) (*Known, error) {
	switch {
	case r.age() < maxAge:
		return r.known, nil
	case r.age() < maxStaleAge:
		return r.known, r.lastErr
	case r.lastErr != nil:
		return nil, r.lastErr
	default: // ctx ended before the refresh
		return nil, context.Canceled
	}
}

// age returns the age of the cached keys.
func (r *Ring) age() time.Duration {
	if r.known == nil {
		return maxStaleAge
	}
	return time.Since(r.loadedAt)
}

func (r *Ring) startRefresh() {
	began := time.Now()
	done := make(chan struct{})
	r.startedAt = began
	r.refreshing = done

	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), refreshTimeout)
		defer cancel()

		known, err := r.read(ctx)

		r.mu.Lock()
		defer r.mu.Unlock()

		r.lastErr = err
		r.finishedAt = time.Now()
		if err == nil {
			r.known = &known
			r.loadedAt = began
		}

		r.refreshing = nil
		r.refreshesEnded++
		close(done)
	}()
}
